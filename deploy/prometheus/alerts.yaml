# Alerts for muster. Each has a runbook in docs/troubleshooting.md. Load this file with
# rule_files, or as a PrometheusRule from kustomize or the chart. The job label must be
# muster-hub or muster-agent.
groups:
  # Process health.
  - name: muster-process
    rules:
      - alert: MusterDown
        expr: up{job=~"muster.*"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "muster is not scraped"
          description: "{{ $labels.job }} at {{ $labels.instance }} has not answered Prometheus for 5 minutes."
          runbook_url: docs/troubleshooting.md#musterdown
      # One process must hold the lease. A failover takes up to 168 s: the 137 s lease plus 1.2
      # times 26 s.
      - alert: MusterNoLeaseHolder
        expr: max by (namespace, job) (muster_lease_held) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "nobody holds the lease of {{ $labels.job }}"
          description: "Every process of {{ $labels.job }} in {{ $labels.namespace }} stands by, and none works."
          runbook_url: docs/troubleshooting.md#musternoleaseholder
      # Transient failures recover within seconds.
      - alert: MusterStreamsFailing
        expr: muster_streams_not_ready > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has not been ready for 10 minutes"
          description: "{{ $value }} streams are dead at {{ $labels.instance }}. Its /readyz names them, and why."
          runbook_url: docs/troubleshooting.md#musterstreamsfailing
      # A new counter shows no increase. The second clause catches its first count.
      - alert: MusterActorRestarts
        expr: |
          increase(muster_actor_restarts_total[15m]) > 0
            or (muster_actor_restarts_total > 0 unless muster_actor_restarts_total offset 15m)
        labels:
          severity: warning
        annotations:
          summary: "an actor of {{ $labels.job }} panicked and was restarted"
          description: "Actors of the role {{ $labels.role }} at {{ $labels.instance }} were restarted. They go on; the cause is a defect of muster."
          runbook_url: docs/troubleshooting.md#musteractorrestarts
      # The hub periodically checks its incremental counters against a full recount. The second
      # clause catches the first mismatch.
      - alert: MusterCountersWrong
        expr: |
          increase(muster_mwrs_recount_differences_total[15m]) > 0
            or (muster_mwrs_recount_differences_total > 0 unless muster_mwrs_recount_differences_total offset 15m)
            or increase(muster_mwrs_sweep_differences_total[15m]) > 0
            or (muster_mwrs_sweep_differences_total > 0 unless muster_mwrs_sweep_differences_total offset 15m)
        labels:
          severity: warning
        annotations:
          summary: "the hub has found its own counters wrong"
          description: "{{ $labels.instance }} compared what it had counted with what there is, and they differed. It has put that right; the cause is a defect of muster."
          runbook_url: docs/troubleshooting.md#mustercounterswrong
      - alert: MusterWatchMissed
        expr: |
          increase(muster_watch_missed_total[15m]) > 0
            or (muster_watch_missed_total > 0 unless muster_watch_missed_total offset 15m)
        labels:
          severity: warning
        annotations:
          summary: "a watch has missed a change"
          description: "A poll at {{ $labels.instance }} found a change that the watch had not shown: a defect of muster or of the network. The value has been reported."
          runbook_url: docs/troubleshooting.md#musterwatchmissed
      # All results are initialized to zero, so the first one shows as an increase.
      - alert: MusterSettingsRefused
        expr: increase(muster_config_reloads_total{result="failed"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "changed settings of {{ $labels.job }} are wrong"
          description: "{{ $labels.instance }} goes on with the settings that it had. Its log names every mistake."
          runbook_url: docs/troubleshooting.md#mustersettingsrefused
  # The clusters, as the hub sees them. This needs no access to their agents.
  - name: muster-fleet
    rules:
      # Some clusters of a large fleet are always offline. Adjust the share to yours.
      - alert: MusterClustersOffline
        expr: |
          max by (namespace, job) (muster_clusters{state="offline"})
            / sum by (namespace, job) (max by (namespace, job, state) (muster_clusters{state!="pending"})) > 0.1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "more than a tenth of the clusters are offline"
          description: "For 30 minutes the hub has missed the agents of {{ $value | humanizePercentage }} of its clusters. muster clusters names them."
          runbook_url: docs/troubleshooting.md#musterclustersoffline
      - alert: MusterMaintenanceWindowInvalid
        expr: max by (namespace, job) (muster_cluster_maintenance_windows{state="invalid"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "clusters have invalid maintenance windows"
          description: "{{ $value }} clusters get no changes until their annotation is corrected. The hub's log names each cluster and field."
          runbook_url: docs/troubleshooting.md#mustermaintenancewindowinvalid
      # An agent renews its certificate when a fifth of its lifetime is left. With a lifetime below
      # 70 days, lower this threshold of 14 days.
      - alert: MusterCertificateExpiring
        expr: (min by (namespace, job) (muster_cluster_certificate_expiry_timestamp_seconds) - time()) / 86400 < 14
        labels:
          severity: warning
        annotations:
          summary: "the certificate of an agent is about to expire"
          description: "An agent has not renewed its certificate, and must join again once that has expired. muster clusters -o wide names it."
          runbook_url: docs/troubleshooting.md#mustercertificateexpiring
  # Delivery of works and their status.
  - name: muster-works
    rules:
      - alert: MusterClusterUnreachable
        expr: muster_agent_spoke_reachable == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "cluster {{ $labels.cluster }} does not answer its agent"
          description: "The API server of {{ $labels.cluster }} has not answered for 10 minutes. Nothing is applied there."
          runbook_url: docs/troubleshooting.md#musterclusterunreachable
      # Includes missed deadlines. It fires until the clusters finish or get a new template.
      - alert: MusterRolloutFailed
        expr: max by (namespace, job, set) (muster_mwrs_phase{phase="Failed"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the rollout of {{ $labels.set }} has failed"
          description: "Clusters of {{ $labels.set }} have failed, missed their deadline or gone back. Its status.message says where and why."
          runbook_url: docs/troubleshooting.md#musterrolloutfailed
      # The metric includes the 30-minute threshold, and excludes pauses and soaks.
      - alert: MusterRolloutStalled
        expr: max by (namespace, job, set) (muster_mwrs_phase{phase="Stalled"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "the rollout of {{ $labels.set }} makes no progress"
          description: "{{ $labels.set }} is under way, and nothing has changed in it for half an hour."
          runbook_url: docs/troubleshooting.md#musterrolloutstalled
      # Approvals, pauses, soaks and windows are waits that someone has asked for.
      - alert: MusterRolloutBlocked
        expr: max by (namespace, job, set, reason) (muster_mwrs_waiting{reason=~"Condition|Dependency|Agents"} or label_replace(muster_mwrs_phase{phase="Empty"}, "reason", "NoClusters", "", "")) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "the rollout of {{ $labels.set }} is blocked"
          description: "{{ $labels.set }} has waited for an hour, with the reason {{ $labels.reason }}."
          runbook_url: docs/troubleshooting.md#musterrolloutblocked
      - alert: MusterMassRemovalPending
        expr: max by (namespace, job, set) (muster_mwrs_pending_removal_clusters) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.set }} is about to be removed from many clusters"
          description: "The removal of {{ $labels.set }} from {{ $value }} clusters is announced. Unless it is undone, it deletes its workloads there."
          runbook_url: docs/troubleshooting.md#mustermassremovalpending
      - alert: MusterWorkWritesFailing
        expr: sum by (namespace, job) (rate(muster_mwrs_work_writes_total{result="error"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the hub cannot write works"
          description: "For 15 minutes the API of the hub has been refusing works of replica sets. status.message of the sets has the first refusal."
          runbook_url: docs/troubleshooting.md#musterworkwritesfailing
      # Covers the hub's set statuses, the agent's work statuses, and work statuses relayed over
      # MQTT. Conflicts are retried at once and counted separately.
      - alert: MusterStatusWritesFailing
        expr: |
          sum by (namespace, job) (rate(muster_mwrs_status_patches_total{result="error"}[5m])) > 0
            or sum by (namespace, job) (rate(muster_agent_status_patches_total{result="failed"}[5m])) > 0
            or sum by (namespace, job) (rate(muster_event_status_writes_failed_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} cannot write statuses"
          description: "For 15 minutes the API of the hub has been refusing statuses. What is shown there is old."
          runbook_url: docs/troubleshooting.md#musterstatuswritesfailing
      - alert: MusterWorksFailing
        expr: sum by (namespace, job) (rate(muster_agent_reconciles_total{result=~"failed|panicked"}[10m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "works fail to be applied"
          description: "For 30 minutes passes over works have been failing. The condition Applied of the works has the reason."
          runbook_url: docs/troubleshooting.md#musterworksfailing
      - alert: MusterWatchCapReached
        expr: muster_watches_waiting > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "the agent of {{ $labels.cluster }} polls what it should watch"
          description: "{{ $value }} watches wait for room below watch.max_watches; their objects are polled."
          runbook_url: docs/troubleshooting.md#musterwatchcapreached
      # A watch does not count as refused during a retry, which happens at least every 30 s.
      - alert: MusterWatchRefused
        expr: max_over_time(muster_watches_refused[5m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "the agent of {{ $labels.cluster }} may not watch"
          description: "The API server refuses {{ $value }} watches for feedback; their objects are polled."
          runbook_url: docs/troubleshooting.md#musterwatchrefused
  # Works over MQTT.
  - name: muster-events
    rules:
      - alert: MusterBrokerAway
        expr: muster_event_client_connected == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "the {{ $labels.side }} {{ $labels.client }} has no connection to its broker"
          description: "For 5 minutes works and statuses of {{ $labels.client }} have been waiting."
          runbook_url: docs/troubleshooting.md#musterbrokeraway
      - alert: MusterEventsWaiting
        expr: min_over_time(muster_event_client_waiting[15m]) > 0 and muster_event_client_connected == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "changes of {{ $labels.client }} do not get to the broker"
          description: "{{ $value }} works have changed, and are not at the broker though there is a connection."
          runbook_url: docs/troubleshooting.md#mustereventswaiting
      # Spoofed or malformed events.
      - alert: MusterEventsDropped
        expr: |
          increase(muster_events_received_total{result=~"imposter|payload"}[15m]) > 0
            or (muster_events_received_total{result=~"imposter|payload"} > 0 unless muster_events_received_total{result=~"imposter|payload"} offset 15m)
        labels:
          severity: warning
        annotations:
          summary: "events for {{ $labels.client }} were dropped"
          description: "{{ $labels.side }} {{ $labels.client }} dropped events {{ $labels.event }} with the result {{ $labels.result }}."
          runbook_url: docs/troubleshooting.md#mustereventsdropped
      - alert: MusterEventsUnsendable
        expr: |
          increase(muster_events_sent_total{result=~"too_large|unsendable"}[15m]) > 0
            or (muster_events_sent_total{result=~"too_large|unsendable"} > 0 unless muster_events_sent_total{result=~"too_large|unsendable"} offset 15m)
        labels:
          severity: warning
        annotations:
          summary: "works or statuses of {{ $labels.client }} cannot be sent"
          description: "Events {{ $labels.event }} of {{ $labels.client }} got the result {{ $labels.result }}, and are not tried again as they are."
          runbook_url: docs/troubleshooting.md#mustereventsunsendable
      - alert: MusterBrokerQueuesFull
        expr: muster_broker_full_queues > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "clients of the broker are too slow"
          description: "For {{ $value }} clients of the broker at {{ $labels.instance }} as many messages wait as may; each further one displaces the oldest."
          runbook_url: docs/troubleshooting.md#musterbrokerqueuesfull
      - alert: MusterConnectionsNearLimit
        expr: |
          muster_http_connections / muster_http_connection_limit > 0.8
            or muster_broker_connections / muster_broker_connection_limit > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "a port of {{ $labels.job }} is nearly full"
          description: "A port at {{ $labels.instance }} has {{ $value | humanizePercentage }} of the connections that it allows."
          runbook_url: docs/troubleshooting.md#musterconnectionsnearlimit
  # Watch rules and their sinks.
  - name: muster-rules
    rules:
      - alert: MusterSinkFailing
        expr: sum by (namespace, job, cluster, sink) (rate(muster_rule_deliveries_total{result="error"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the sink {{ $labels.sink }} of {{ $labels.cluster }} does not take events"
          description: "For 15 minutes deliveries have been failing. Events wait, and none is lost."
          runbook_url: docs/troubleshooting.md#mustersinkfailing
      # The age is measured from the observation, so it grows while nothing is delivered.
      - alert: MusterSinkBehind
        expr: muster_rule_queue_age_seconds > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the sink {{ $labels.sink }} of {{ $labels.cluster }} is behind"
          description: "Its oldest event has been waiting for {{ $value | humanizeDuration }}."
          runbook_url: docs/troubleshooting.md#mustersinkbehind
      # Ignores types that are not installed yet or are deliberately excluded.
      - alert: MusterRulesUnresolved
        expr: muster_watch_manager_unresolved{reason!~"TypeUnknown|Excluded"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "watch rules of {{ $labels.cluster }} name what is not watched"
          description: "{{ $value }} resources with the reason {{ $labels.reason }}. status.unresolved of the rules names them."
          runbook_url: docs/troubleshooting.md#musterrulesunresolved
