//! Revisions of a set's template, as ControllerRevisions in its namespace.

use k8s_openapi::api::apps::v1::ControllerRevision;

use super::*;

impl Hub {
    fn revisions(&self) -> Api<ControllerRevision> {
        Api::namespaced(self.client.clone(), "default")
    }

    /// Returns the number, template value and change cause of each revision of a set.
    pub(super) async fn history(&self, set: &str) -> Vec<(i64, String, Option<String>)> {
        let label = format!("{}=default.{set}", names::REPLICA_SET_REVISION_LABEL);
        let list = self
            .revisions()
            .list(&ListParams::default().labels(&label))
            .await
            .unwrap();
        let mut history: Vec<_> = list.items.iter().map(summarize).collect();
        history.sort();
        history
    }

    async fn wait_for_history(&self, expected: &[(i64, &str)]) {
        eventually("the revisions are as expected", || async {
            let history = self.history("web").await;
            let seen: Vec<_> = history.iter().map(|(n, v, _)| (*n, v.as_str())).collect();
            if seen == expected {
                Ok(())
            } else {
                Err(history.clone())
            }
        })
        .await;
    }

    async fn set_template(&self, value: &str) {
        self.patch_set(
            "web",
            json!({"spec": {"manifestWorkTemplate": template(value)}}),
        )
        .await;
    }

    pub(super) async fn annotate(&self, name: &str, value: Value) {
        self.patch_set("web", json!({"metadata": {"annotations": {name: value}}}))
            .await;
    }

    async fn wait_for_message(&self, accept: impl Fn(&str) -> bool) -> String {
        eventually("the message is as expected", || async {
            let message = self.status("web").await.message;
            if accept(&message) {
                Ok(message)
            } else {
                Err(message)
            }
        })
        .await
    }

    async fn with_set(clusters: usize) -> Self {
        Self::with_set_and_gate(clusters, Gate::default(), HubSettings::default()).await
    }

    async fn with_set_and_gate(clusters: usize, gate: Gate, settings: HubSettings) -> Self {
        let hub = Self::start_with(clusters, gate, settings).await;
        hub.create_placement("all", json!({})).await;
        hub.create_set("web", &["all"], json!({})).await;
        hub
    }
}

fn summarize(revision: &ControllerRevision) -> (i64, String, Option<String>) {
    let value = revision
        .data
        .0
        .pointer("/spec/manifestWorkTemplate/workload/manifests/0/data/key");
    (
        revision.revision.unwrap(),
        value.unwrap().as_str().unwrap().to_owned(),
        revision
            .annotations()
            .get(names::CHANGE_CAUSE_ANNOTATION)
            .cloned(),
    )
}

/// Returns a gate that responds with 403 to one method on revisions.
fn forbidding_gate(forbidden: &'static str) -> Gate {
    let gate = Gate::default();
    gate.fail(move |method, path| {
        let message = "controllerrevisions.apps is forbidden: access denied";
        let affected = path.contains("controllerrevisions") && method.as_str() == forbidden;
        affected.then_some(Fault::Refused(403, "Forbidden", message))
    });
    gate
}

#[actix::test]
async fn each_template_has_one_revision_that_is_renumbered_on_reuse() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    let list = hub.revisions().list(&ListParams::default()).await.unwrap();
    let (revision, set) = (&list.items[0], hub.sets().get("web").await.unwrap());
    assert!(
        revision.name_any().starts_with("web-"),
        "{}",
        revision.name_any()
    );
    assert_eq!(
        revision.data.0,
        json!({"spec": {"manifestWorkTemplate": template("one")}})
    );
    let owner = &revision.owner_references()[0];
    assert_eq!(
        (owner.kind.as_str(), owner.name.as_str(), owner.controller),
        ("ManifestWorkReplicaSet", "web", Some(true))
    );
    assert_eq!(Some(&owner.uid), set.metadata.uid.as_ref());
    assert_eq!(
        owner.api_version,
        "work.open-cluster-management.io/v1alpha1"
    );

    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (2, "two")]).await;
    hub.set_template("three").await;
    hub.wait_for_history(&[(1, "one"), (2, "two"), (3, "three")])
        .await;
    hub.set_template("one").await;
    hub.wait_for_history(&[(2, "two"), (3, "three"), (4, "one")])
        .await;
    // A change outside the template creates no revision.
    hub.patch_set(
        "web",
        json!({"spec": {"cascadeDeletionPolicy": "Foreground"}}),
    )
    .await;
    hub.annotate(names::CHANGE_CAUSE_ANNOTATION, json!("as it was"))
        .await;
    eventually("the cause is copied", || async {
        let history = hub.history("web").await;
        if history[2] == (4, "one".into(), Some("as it was".into())) {
            Ok(())
        } else {
            Err(history)
        }
    })
    .await;
    let numbers: Vec<_> = hub.history("web").await.into_iter().map(|r| r.0).collect();
    assert_eq!(numbers, [2, 3, 4]);
    hub.patch_set(
        "web",
        json!({"metadata": {"annotations": {names::CHANGE_CAUSE_ANNOTATION: "new"}},
            "spec": {"manifestWorkTemplate": template("four")}}),
    )
    .await;
    hub.wait_for_history(&[(2, "two"), (3, "three"), (4, "one"), (5, "four")])
        .await;
    let causes: Vec<_> = hub.history("web").await.into_iter().map(|r| r.2).collect();
    assert_eq!(
        causes,
        [None, None, Some("as it was".into()), Some("new".into())]
    );
    hub.stop().await;
}

#[actix::test]
async fn old_revisions_are_pruned_to_the_history_limit() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    hub.annotate(names::REVISION_HISTORY_LIMIT_ANNOTATION, json!("1"))
        .await;
    for (number, value) in [(2, "two"), (3, "three")] {
        hub.set_template(value).await;
        eventually("the new revision exists", || async {
            let history = hub.history("web").await;
            match history.last() {
                Some((n, v, _)) if *n == number && v == value => Ok(()),
                _ => Err(history),
            }
        })
        .await;
    }
    hub.wait_for_history(&[(2, "two"), (3, "three")]).await;
    // An invalid limit is reported, and the default of ten applies.
    hub.annotate(names::REVISION_HISTORY_LIMIT_ANNOTATION, json!("few"))
        .await;
    let message = hub
        .wait_for_message(|message| message.contains("revision-history-limit"))
        .await;
    assert!(
        message.ends_with(
            "; annotation muster.dev/revision-history-limit has invalid value \"few\", \
             keeping 10 revisions"
        ),
        "{message}"
    );
    hub.set_template("four").await;
    hub.wait_for_history(&[(2, "two"), (3, "three"), (4, "four")])
        .await;
    hub.annotate(names::REVISION_HISTORY_LIMIT_ANNOTATION, json!("0"))
        .await;
    hub.wait_for_history(&[(4, "four")]).await;
    hub.wait_for_message(|message| !message.contains("revision"))
        .await;
    hub.stop().await;
}

#[actix::test]
async fn a_template_that_comes_during_a_pause_is_a_release_that_no_work_gets() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    let before = hub.wait_for_works(&["c1"]).await;
    hub.annotate(names::PAUSED_ANNOTATION, json!("true")).await;
    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (2, "two")]).await;
    hub.wait_for_message(|it| it.starts_with("release 1 in 1 cluster; "))
        .await;
    let after = hub.wait_for_works(&["c1"]).await;
    assert_eq!(after[0].metadata.generation, before[0].metadata.generation);
    hub.stop().await;
}

#[actix::test]
async fn forbidden_revision_writes_are_reported_and_retried_without_blocking_the_rollout() {
    let gate = forbidding_gate("POST");
    let hub = Hub::with_set_and_gate(2, gate, HubSettings::default()).await;
    for work in hub.wait_for_works(&["c1", "c2"]).await {
        hub.report(&work, &[("Applied", "True"), ("Available", "True")], 1)
            .await;
    }
    let message = hub
        .wait_for_message(|message| {
            message.starts_with("ManifestWorks available in 2/2 clusters; ")
        })
        .await;
    assert_eq!(
        message,
        "ManifestWorks available in 2/2 clusters; revisions are not kept: \
         controllerrevisions.apps is forbidden: access denied"
    );
    assert_eq!(
        hub.status("web").await.phase,
        Some(ReplicaSetPhase::Ready),
        "the rollout itself is done"
    );
    hub.world.gate.allow();
    hub.wait_for_history(&[(1, "one")]).await;
    hub.wait_for_message(|message| message == "ManifestWorks available in 2/2 clusters")
        .await;
    hub.stop().await;
}

#[actix::test]
async fn a_restarted_hub_does_not_rewrite_existing_objects() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (2, "two")]).await;
    hub.wait_for_works(&["c1"]).await;
    // Wait for all writes, or the next hub would make the remaining ones.
    eventually("the change has reached the work and the status", || async {
        let set = hub.sets().get("web").await.unwrap();
        let status = set.status.unwrap_or_default();
        let ready = conditions::find(&status.conditions, "Ready");
        let observed = ready.and_then(|ready| ready.observed_generation);
        if status.summary.updated == 1 && observed == set.metadata.generation {
            Ok(())
        } else {
            Err(status)
        }
    })
    .await;
    assert!(stop(&hub.sets, Duration::from_secs(10)).await);
    let before = hub.revisions().list(&ListParams::default()).await.unwrap();
    let writes = || {
        let stats = hub.world.server.stats();
        ["create", "update", "patch", "delete"].map(|verb| stats.count_verb(verb))
    };
    let counted = writes();
    let sets = ReplicaSets::start(HubDeps {
        client: hub.client.clone(),
        io: hub.world.io.clone(),
        registry: hub.world.registry.clone(),
        health: hub.world.health.clone(),
        agents: None,
        notifications: None,
        room: None,
        health_rules: [].into(),
        events: None,
        settings: HubSettings::default(),
    });
    // Once a new set has its revision, the old set has been reconciled.
    hub.create_set("other", &["none"], json!({})).await;
    eventually("another set has its revision and status", || async {
        let status = hub.status("other").await.message;
        let history = hub.history("other").await;
        if history.len() == 1 && !status.is_empty() {
            Ok(())
        } else {
            Err((history, status))
        }
    })
    .await;
    let after = hub.revisions().list(&ListParams::default()).await.unwrap();
    let web_revisions = |list: &kube::core::ObjectList<ControllerRevision>| -> Vec<_> {
        let owned = list
            .items
            .iter()
            .filter(|r| r.name_any().starts_with("web"));
        owned.cloned().collect()
    };
    assert_eq!(web_revisions(&before), web_revisions(&after));
    // Creates: the set and its revision. Patches: its finalizer, release and status, and the status
    // of the old set, whose deadlines start again.
    let now = writes();
    assert_eq!((now[0] - counted[0], now[2] - counted[2]), (2, 4));
    // The new hub continues the existing history.
    hub.set_template("one").await;
    hub.wait_for_history(&[(2, "two"), (3, "one")]).await;
    assert!(stop(&sets, Duration::from_secs(10)).await);
    hub.stop().await;
}

#[actix::test]
async fn a_deleted_revision_is_recreated() {
    let settings = HubSettings {
        self_check: Duration::from_millis(100),
        ..HubSettings::default()
    };
    let hub = Hub::with_set_and_gate(1, Gate::default(), settings).await;
    hub.wait_for_history(&[(1, "one")]).await;
    let name = hub
        .revisions()
        .list(&ListParams::default())
        .await
        .unwrap()
        .items[0]
        .name_any();
    hub.revisions()
        .delete(&name, &DeleteParams::default())
        .await
        .unwrap();
    hub.wait_for_history(&[(1, "one")]).await;
    hub.stop().await;
}

#[actix::test]
async fn an_unowned_revision_with_the_same_name_is_kept_and_reported() {
    let gate = forbidding_gate("POST");
    let hub = Hub::with_set_and_gate(1, gate, HubSettings::default()).await;
    let set = hub.sets().get("web").await.unwrap();
    let hash = muster_work::apply::spec_hash(&set.spec.manifest_work_template).unwrap();
    let uid = set.metadata.uid.unwrap();
    let name = muster_fleet::replicaset::revision_name("web", &uid, &hash);
    let foreign = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
        "metadata": {"namespace": "default", "name": name}, "data": {}, "revision": 7});
    let foreign = serde_json::from_value(foreign).unwrap();
    let foreign = hub
        .revisions()
        .create(&PostParams::default(), &foreign)
        .await
        .unwrap();
    hub.world.gate.allow();
    let expected = format!(
        "revisions are not kept: ControllerRevision default/{name} exists and does not belong to \
         this replica set"
    );
    hub.wait_for_message(|message| message.contains(&expected))
        .await;
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    hub.wait_for_set_deletion().await;
    assert_eq!(hub.revisions().get(&name).await.unwrap(), foreign);
    hub.stop().await;
}

impl Hub {
    async fn wait_for_set_deletion(&self) {
        eventually("the set is gone", || async {
            match self.sets().get_opt("web").await.unwrap() {
                None => Ok(()),
                Some(set) => Err(set.status.unwrap_or_default().message),
            }
        })
        .await;
    }
}

#[actix::test]
async fn revisions_are_deleted_before_their_set() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (2, "two")]).await;
    // A revision with the set's label that the set does not own.
    let label = json!({names::REPLICA_SET_REVISION_LABEL: "default.web"});
    let foreign = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
        "metadata": {"namespace": "default", "name": "foreign", "labels": label},
        "data": {}, "revision": 7});
    hub.revisions()
        .create(
            &PostParams::default(),
            &serde_json::from_value(foreign).unwrap(),
        )
        .await
        .unwrap();
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    hub.wait_for_set_deletion().await;
    let left = hub.revisions().list(&ListParams::default()).await.unwrap();
    let left: Vec<_> = left.items.iter().map(ResourceExt::name_any).collect();
    assert_eq!(
        left,
        ["foreign"],
        "only the set's own revisions are deleted"
    );
    hub.stop().await;
}

#[actix::test]
async fn a_set_can_be_deleted_without_permission_to_delete_revisions() {
    let gate = forbidding_gate("DELETE");
    let hub = Hub::with_set_and_gate(1, gate, HubSettings::default()).await;
    hub.wait_for_history(&[(1, "one")]).await;
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    hub.wait_for_set_deletion().await;
    assert_eq!(
        hub.history("web").await.len(),
        1,
        "left for garbage collection"
    );
    // A new set of the same name starts its own history.
    hub.world.gate.allow();
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_history(&[(1, "one"), (1, "one")]).await;
    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (1, "one"), (2, "two")])
        .await;
    hub.stop().await;
}

/// An undo tells by this time whether a cluster goes back or forward.
#[actix::test]
async fn a_revision_is_younger_than_what_came_before_it_in_the_same_second() {
    let hub = Hub::with_set(1).await;
    hub.wait_for_history(&[(1, "one")]).await;
    let before = jiff::Timestamp::now();
    hub.set_template("two").await;
    hub.wait_for_history(&[(1, "one"), (2, "two")]).await;
    for revision in hub.revisions().list(&ListParams::default()).await.unwrap() {
        let created = muster_fleet::replicaset::created(&revision.metadata).unwrap();
        assert_eq!(created >= before, revision.revision == Some(2), "{created}");
    }
    hub.stop().await;
}

#[actix::test]
async fn a_blocker_is_stored_with_the_status_and_ends_with_its_cause() {
    let gate = forbidding_gate("POST");
    let hub = Hub::with_set_and_gate(1, gate.clone(), HubSettings::default()).await;
    let blockers = async || {
        let request = kube::core::Request::new(hub.sets().resource_url());
        let request = request.get("web", &kube::api::GetParams::default());
        let mut set: Value = hub.client.request(request.unwrap()).await.unwrap();
        set["status"]["blockers"].take()
    };
    hub.wait_for_message(|it| it.contains("access denied"))
        .await;
    assert_eq!(blockers().await[0]["reason"], "RevisionsNotKept");
    gate.fail(|_, _| None);
    hub.wait_for_message(|it| !it.contains("access denied"))
        .await;
    assert_eq!(blockers().await, json!([]));
    hub.stop().await;
}
