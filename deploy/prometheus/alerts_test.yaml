# Checks that each alert fires, and not too early: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: MusterDown
    interval: 1m
    input_series:
      - series: 'up{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '1x5 0x20'
    alert_rule_test:
      - alertname: MusterDown
        eval_time: 9m
      - alertname: MusterDown
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
            exp_annotations:
              summary: "muster is not scraped"
              description: "muster-hub at hub-0:9090 has not answered Prometheus for 5 minutes."
              runbook_url: docs/troubleshooting.md#musterdown
  - name: MusterNoLeaseHolder
    interval: 1m
    input_series:
      - series: 'muster_lease_held{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '1x5 0x20'
      - series: 'muster_lease_held{namespace="muster-hub", job="muster-hub", instance="hub-1:9090"}'
        values: '0x25'
    alert_rule_test:
      - alertname: MusterNoLeaseHolder
        eval_time: 9m
      - alertname: MusterNoLeaseHolder
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: muster-hub
              job: muster-hub
            exp_annotations:
              summary: "nobody holds the lease of muster-hub"
              description: "Every process of muster-hub in muster-hub stands by, and none works."
              runbook_url: docs/troubleshooting.md#musternoleaseholder
  - name: MusterStreamsFailing
    interval: 1m
    input_series:
      - series: 'muster_streams_not_ready{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '0x10 1x3 0x10 2x40'
    alert_rule_test:
      - alertname: MusterStreamsFailing
        eval_time: 20m
      - alertname: MusterStreamsFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
            exp_annotations:
              summary: "muster-hub has not been ready for 10 minutes"
              description: "2 streams are dead at hub-0:9090. Its /readyz names them, and why."
              runbook_url: docs/troubleshooting.md#musterstreamsfailing
  - name: MusterActorRestarts
    interval: 1m
    input_series:
      - series: 'muster_actor_restarts_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", role="ManifestWork"}'
        values: '_x20 1x60'
    alert_rule_test:
      - alertname: MusterActorRestarts
        eval_time: 19m
      - alertname: MusterActorRestarts
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              role: ManifestWork
            exp_annotations:
              summary: "an actor of muster-agent panicked and was restarted"
              description: "Actors of the role ManifestWork at agent-0:9090 were restarted. They go on; the cause is a defect of muster."
              runbook_url: docs/troubleshooting.md#musteractorrestarts
  - name: MusterCountersWrong
    interval: 1m
    input_series:
      - series: 'muster_mwrs_sweep_differences_total{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '_x20 1x60'
    alert_rule_test:
      - alertname: MusterCountersWrong
        eval_time: 19m
      - alertname: MusterCountersWrong
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
            exp_annotations:
              summary: "the hub has found its own counters wrong"
              description: "hub-0:9090 compared what it had counted with what there is, and they differed. It has put that right; the cause is a defect of muster."
              runbook_url: docs/troubleshooting.md#mustercounterswrong
  - name: MusterWatchMissed
    interval: 1m
    input_series:
      - series: 'muster_watch_missed_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090"}'
        values: '3x20 4x60'
    alert_rule_test:
      - alertname: MusterWatchMissed
        eval_time: 19m
      - alertname: MusterWatchMissed
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
            exp_annotations:
              summary: "a watch has missed a change"
              description: "A poll at agent-0:9090 found a change that the watch had not shown: a defect of muster or of the network. The value has been reported."
              runbook_url: docs/troubleshooting.md#musterwatchmissed
  - name: MusterSettingsRefused
    interval: 1m
    input_series:
      - series: 'muster_config_reloads_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", result="failed"}'
        values: '0x20 1x60'
    alert_rule_test:
      - alertname: MusterSettingsRefused
        eval_time: 19m
      - alertname: MusterSettingsRefused
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              result: failed
            exp_annotations:
              summary: "changed settings of muster-agent are wrong"
              description: "agent-0:9090 goes on with the settings that it had. Its log names every mistake."
              runbook_url: docs/troubleshooting.md#mustersettingsrefused
  - name: MusterClustersOffline
    interval: 1m
    input_series:
      - series: 'muster_clusters{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", state="offline"}'
        values: '10x9 20x60'
      - series: 'muster_clusters{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", state="online"}'
        values: '90x9 80x60'
      - series: 'muster_clusters{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", state="pending"}'
        values: '500x70'
    alert_rule_test:
      - alertname: MusterClustersOffline
        eval_time: 39m
      - alertname: MusterClustersOffline
        eval_time: 41m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
            exp_annotations:
              summary: "more than a tenth of the clusters are offline"
              description: "For 30 minutes the hub has missed the agents of 20% of its clusters. muster clusters names them."
              runbook_url: docs/troubleshooting.md#musterclustersoffline
  - name: MusterMaintenanceWindowInvalid
    interval: 1m
    input_series:
      - series: 'muster_cluster_maintenance_windows{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", state="invalid"}'
        values: '0x4 2x20'
      - series: 'muster_cluster_maintenance_windows{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", state="closed"}'
        values: '9x25'
    alert_rule_test:
      - alertname: MusterMaintenanceWindowInvalid
        eval_time: 9m
      - alertname: MusterMaintenanceWindowInvalid
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
            exp_annotations:
              summary: "clusters have invalid maintenance windows"
              description: "2 clusters get no changes until their annotation is corrected. The hub's log names each cluster and field."
              runbook_url: docs/troubleshooting.md#mustermaintenancewindowinvalid
  - name: MusterCertificateExpiring
    interval: 1m
    input_series:
      - series: 'muster_cluster_certificate_expiry_timestamp_seconds{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '1210200x40'
    alert_rule_test:
      - alertname: MusterCertificateExpiring
        eval_time: 10m
      - alertname: MusterCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
            exp_annotations:
              summary: "the certificate of an agent is about to expire"
              description: "An agent has not renewed its certificate, and must join again once that has expired. muster clusters -o wide names it."
              runbook_url: docs/troubleshooting.md#mustercertificateexpiring
  - name: MusterClusterUnreachable
    interval: 1m
    input_series:
      - series: 'muster_agent_spoke_reachable{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1"}'
        values: '1x5 0x30'
    alert_rule_test:
      - alertname: MusterClusterUnreachable
        eval_time: 15m
      - alertname: MusterClusterUnreachable
        eval_time: 16m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              cluster: edge-1
            exp_annotations:
              summary: "cluster edge-1 does not answer its agent"
              description: "The API server of edge-1 has not answered for 10 minutes. Nothing is applied there."
              runbook_url: docs/troubleshooting.md#musterclusterunreachable
  - name: MusterRolloutFailed
    interval: 1m
    input_series:
      - series: 'muster_mwrs_phase{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/web", phase="Failed"}'
        values: '_x6 1x5 stale _x5 1x30'
      - series: 'muster_mwrs_phase{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/db", phase="Ready"}'
        values: '1x50'
    alert_rule_test:
      - alertname: MusterRolloutFailed
        eval_time: 30m
      - alertname: MusterRolloutFailed
        eval_time: 35m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              set: shop/web
            exp_annotations:
              summary: "the rollout of shop/web has failed"
              description: "Clusters of shop/web have failed, missed their deadline or gone back. Its status.message says where and why."
              runbook_url: docs/troubleshooting.md#musterrolloutfailed
  - name: MusterRolloutStalled
    interval: 1m
    input_series:
      - series: 'muster_mwrs_phase{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/web", phase="Progressing"}'
        values: '1x29 stale'
      - series: 'muster_mwrs_phase{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/web", phase="Stalled"}'
        values: '_x30 1x20'
    alert_rule_test:
      - alertname: MusterRolloutStalled
        eval_time: 29m
      - alertname: MusterRolloutStalled
        eval_time: 32m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              set: shop/web
            exp_annotations:
              summary: "the rollout of shop/web makes no progress"
              description: "shop/web is under way, and nothing has changed in it for half an hour."
              runbook_url: docs/troubleshooting.md#musterrolloutstalled
  - name: MusterRolloutBlocked
    interval: 1m
    input_series:
      - series: 'muster_mwrs_waiting{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/web", reason="Dependency"}'
        values: '1x70'
      - series: 'muster_mwrs_waiting{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/db", reason="Approval"}'
        values: '1x70'
      - series: 'muster_mwrs_phase{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/idle", phase="Empty"}'
        values: '1x70'
    alert_rule_test:
      - alertname: MusterRolloutBlocked
        eval_time: 55m
      - alertname: MusterRolloutBlocked
        eval_time: 65m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              set: shop/web
              reason: Dependency
            exp_annotations:
              summary: "the rollout of shop/web is blocked"
              description: "shop/web has waited for an hour, with the reason Dependency."
              runbook_url: docs/troubleshooting.md#musterrolloutblocked
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              set: shop/idle
              reason: NoClusters
            exp_annotations:
              summary: "the rollout of shop/idle is blocked"
              description: "shop/idle has waited for an hour, with the reason NoClusters."
              runbook_url: docs/troubleshooting.md#musterrolloutblocked
  - name: MusterMassRemovalPending
    interval: 1m
    input_series:
      - series: 'muster_mwrs_pending_removal_clusters{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", set="shop/web"}'
        values: '0x5 40x10'
    alert_rule_test:
      - alertname: MusterMassRemovalPending
        eval_time: 5m
      - alertname: MusterMassRemovalPending
        eval_time: 7m
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: muster-hub
              job: muster-hub
              set: shop/web
            exp_annotations:
              summary: "shop/web is about to be removed from many clusters"
              description: "The removal of shop/web from 40 clusters is announced. Unless it is undone, it deletes its workloads there."
              runbook_url: docs/troubleshooting.md#mustermassremovalpending
  - name: MusterWorkWritesFailing
    interval: 1m
    input_series:
      - series: 'muster_mwrs_work_writes_total{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", kind="create", result="error"}'
        values: '0x5 0+3x60'
    alert_rule_test:
      - alertname: MusterWorkWritesFailing
        eval_time: 15m
      - alertname: MusterWorkWritesFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
            exp_annotations:
              summary: "the hub cannot write works"
              description: "For 15 minutes the API of the hub has been refusing works of replica sets. status.message of the sets has the first refusal."
              runbook_url: docs/troubleshooting.md#musterworkwritesfailing
  - name: MusterStatusWritesFailing
    interval: 1m
    input_series:
      - series: 'muster_agent_status_patches_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", result="failed"}'
        values: '0x5 0+3x60'
    alert_rule_test:
      - alertname: MusterStatusWritesFailing
        eval_time: 15m
      - alertname: MusterStatusWritesFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
            exp_annotations:
              summary: "muster-agent cannot write statuses"
              description: "For 15 minutes the API of the hub has been refusing statuses. What is shown there is old."
              runbook_url: docs/troubleshooting.md#musterstatuswritesfailing
  - name: MusterWorksFailing
    interval: 1m
    input_series:
      - series: 'muster_agent_reconciles_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", result="failed"}'
        values: '0x5 0+3x90'
    alert_rule_test:
      - alertname: MusterWorksFailing
        eval_time: 30m
      - alertname: MusterWorksFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
            exp_annotations:
              summary: "works fail to be applied"
              description: "For 30 minutes passes over works have been failing. The condition Applied of the works has the reason."
              runbook_url: docs/troubleshooting.md#musterworksfailing
  - name: MusterWatchCapReached
    interval: 1m
    input_series:
      - series: 'muster_watches_waiting{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1"}'
        values: '0x5 7x90'
    alert_rule_test:
      - alertname: MusterWatchCapReached
        eval_time: 60m
      - alertname: MusterWatchCapReached
        eval_time: 70m
        exp_alerts:
          - exp_labels:
              severity: info
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              cluster: edge-1
            exp_annotations:
              summary: "the agent of edge-1 polls what it should watch"
              description: "7 watches wait for room below watch.max_watches; their objects are polled."
              runbook_url: docs/troubleshooting.md#musterwatchcapreached
  - name: MusterWatchRefused
    interval: 1m
    input_series:
      - series: 'muster_watches_refused{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1"}'
        values: '0x5 2x90'
    alert_rule_test:
      - alertname: MusterWatchRefused
        eval_time: 30m
      - alertname: MusterWatchRefused
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              cluster: edge-1
            exp_annotations:
              summary: "the agent of edge-1 may not watch"
              description: "The API server refuses 2 watches for feedback; their objects are polled."
              runbook_url: docs/troubleshooting.md#musterwatchrefused
  - name: MusterBrokerAway
    interval: 1m
    input_series:
      - series: 'muster_event_client_connected{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", side="agent", client="edge-1"}'
        values: '1x5 0x20'
    alert_rule_test:
      - alertname: MusterBrokerAway
        eval_time: 9m
      - alertname: MusterBrokerAway
        eval_time: 12m
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              side: agent
              client: edge-1
            exp_annotations:
              summary: "the agent edge-1 has no connection to its broker"
              description: "For 5 minutes works and statuses of edge-1 have been waiting."
              runbook_url: docs/troubleshooting.md#musterbrokeraway
  - name: MusterEventsWaiting
    interval: 1m
    input_series:
      - series: 'muster_event_client_connected{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", side="agent", client="edge-1"}'
        values: '1x90'
      - series: 'muster_event_client_waiting{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", side="agent", client="edge-1"}'
        values: '0x5 4x90'
    alert_rule_test:
      - alertname: MusterEventsWaiting
        eval_time: 30m
      - alertname: MusterEventsWaiting
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              side: agent
              client: edge-1
            exp_annotations:
              summary: "changes of edge-1 do not get to the broker"
              description: "4 works have changed, and are not at the broker though there is a connection."
              runbook_url: docs/troubleshooting.md#mustereventswaiting
  - name: MusterEventsDropped
    interval: 1m
    input_series:
      - series: 'muster_events_received_total{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", side="source", client="hub", event="status.update_request", result="imposter"}'
        values: '_x20 1x60'
    alert_rule_test:
      - alertname: MusterEventsDropped
        eval_time: 19m
      - alertname: MusterEventsDropped
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
              side: source
              client: hub
              event: status.update_request
              result: imposter
            exp_annotations:
              summary: "events for hub were dropped"
              description: "source hub dropped events status.update_request with the result imposter."
              runbook_url: docs/troubleshooting.md#mustereventsdropped
  - name: MusterEventsUnsendable
    interval: 1m
    input_series:
      - series: 'muster_events_sent_total{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", side="source", client="hub", event="spec.create_request", result="too_large"}'
        values: '_x20 1x60'
    alert_rule_test:
      - alertname: MusterEventsUnsendable
        eval_time: 19m
      - alertname: MusterEventsUnsendable
        eval_time: 22m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
              side: source
              client: hub
              event: spec.create_request
              result: too_large
            exp_annotations:
              summary: "works or statuses of hub cannot be sent"
              description: "Events spec.create_request of hub got the result too_large, and are not tried again as they are."
              runbook_url: docs/troubleshooting.md#mustereventsunsendable
  - name: MusterBrokerQueuesFull
    interval: 1m
    input_series:
      - series: 'muster_broker_full_queues{namespace="muster-hub", job="muster-hub", instance="hub-0:9090"}'
        values: '0x5 1x30'
    alert_rule_test:
      - alertname: MusterBrokerQueuesFull
        eval_time: 14m
      - alertname: MusterBrokerQueuesFull
        eval_time: 17m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
            exp_annotations:
              summary: "clients of the broker are too slow"
              description: "For 1 clients of the broker at hub-0:9090 as many messages wait as may; each further one displaces the oldest."
              runbook_url: docs/troubleshooting.md#musterbrokerqueuesfull
  - name: MusterConnectionsNearLimit
    interval: 1m
    input_series:
      - series: 'muster_http_connections{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", port="hub"}'
        values: '800x5 900x30'
      - series: 'muster_http_connection_limit{namespace="muster-hub", job="muster-hub", instance="hub-0:9090", port="hub"}'
        values: '1000x36'
    alert_rule_test:
      - alertname: MusterConnectionsNearLimit
        eval_time: 14m
      - alertname: MusterConnectionsNearLimit
        eval_time: 17m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-hub
              job: muster-hub
              instance: hub-0:9090
              port: hub
            exp_annotations:
              summary: "a port of muster-hub is nearly full"
              description: "A port at hub-0:9090 has 90% of the connections that it allows."
              runbook_url: docs/troubleshooting.md#musterconnectionsnearlimit
  - name: MusterSinkFailing
    interval: 1m
    input_series:
      - series: 'muster_rule_deliveries_total{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1", sink="record", result="error"}'
        values: '0x5 0+3x60'
    alert_rule_test:
      - alertname: MusterSinkFailing
        eval_time: 15m
      - alertname: MusterSinkFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              cluster: edge-1
              sink: record
            exp_annotations:
              summary: "the sink record of edge-1 does not take events"
              description: "For 15 minutes deliveries have been failing. Events wait, and none is lost."
              runbook_url: docs/troubleshooting.md#mustersinkfailing
  - name: MusterSinkBehind
    interval: 1m
    input_series:
      - series: 'muster_rule_queue_age_seconds{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1", sink="record"}'
        values: '0x5 0+60x60'
    alert_rule_test:
      - alertname: MusterSinkBehind
        eval_time: 16m
      - alertname: MusterSinkBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              cluster: edge-1
              sink: record
            exp_annotations:
              summary: "the sink record of edge-1 is behind"
              description: "Its oldest event has been waiting for 19m 0s."
              runbook_url: docs/troubleshooting.md#mustersinkbehind
  - name: MusterRulesUnresolved
    interval: 1m
    input_series:
      - series: 'muster_watch_manager_unresolved{namespace="muster-agent", job="muster-agent", instance="agent-0:9090", cluster="edge-1", reason="WrongScope"}'
        values: '0x5 2x60'
    alert_rule_test:
      - alertname: MusterRulesUnresolved
        eval_time: 15m
      - alertname: MusterRulesUnresolved
        eval_time: 25m
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: muster-agent
              job: muster-agent
              instance: agent-0:9090
              cluster: edge-1
              reason: WrongScope
            exp_annotations:
              summary: "watch rules of edge-1 name what is not watched"
              description: "2 resources with the reason WrongScope. status.unresolved of the rules names them."
              runbook_url: docs/troubleshooting.md#musterrulesunresolved
