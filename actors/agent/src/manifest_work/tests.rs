//! The backoffs of the actor, and the states of a work that it takes.

use actix::Handler;

use super::*;
use crate::{AgentDeps, AgentSettings};
use muster_runtime::supervision::{Health, Registry};

struct Nobody;

impl Actor for Nobody {
    type Context = Context<Self>;
}

impl Handler<ExecutorUsed> for Nobody {
    type Result = ();

    fn handle(&mut self, _: ExecutorUsed, _: &mut Self::Context) {}
}

fn actor() -> ManifestWork {
    let config = kube::Config::new("http://127.0.0.1:9".parse().unwrap());
    let client = kube::Client::try_from(config).unwrap();
    let deps = AgentDeps {
        unthrottled: None,
        cluster: "c1".into(),
        hub: client.clone(),
        hub_link: None,
        hub_id: "hub".to_owned(),
        agent_id: None,
        rules: None,
        spoke: client,
        settings: AgentSettings::default(),
        io: Io::current(),
        registry: Registry::new(),
        health: Health::new(),
    };
    let owner = Nobody.start().recipient();
    let supervisor = WatchSupervisor::new(
        "c1",
        deps.spoke.clone(),
        deps.settings.watch,
        Io::current(),
        Registry::new(),
        Health::new(),
    );
    let supervisor = supervisor.start();
    let settings = deps.settings.detector();
    let detector = ChangeDetector::new(
        deps.spoke.clone(),
        supervisor.clone(),
        settings,
        Io::current(),
    );
    ManifestWork::new(
        Arc::new(Env::new(&deps)),
        deps.io.clone(),
        work(1, 1),
        owner,
        Observers {
            supervisor,
            detector: detector.start(),
        },
    )
}

fn work(generation: i64, resource_version: u64) -> Work {
    let json = serde_json::json!({"metadata": {
        "name": "w", "uid": "1", "generation": generation,
        "resourceVersion": resource_version.to_string(),
        "finalizers": [muster_api::constants::MANIFEST_WORK_FINALIZER],
    }});
    let raw: muster_api::work::RawManifestWork = serde_json::from_str(&json.to_string()).unwrap();
    raw.into()
}

const REQUESTS: RequeueReasons = RequeueReasons {
    due: None,
    requests: true,
    types: false,
    pending: false,
    denied: false,
    pods: false,
    after: None,
};

#[actix::test]
async fn each_requeue_reason_has_its_own_backoff() {
    let mut actor = actor();
    for _ in 0..10 {
        actor.backoff.delay(REQUESTS);
    }
    assert!(actor.backoff.delay(REQUESTS).unwrap() > Duration::from_secs(20));
    let both = RequeueReasons {
        types: true,
        ..REQUESTS
    };
    assert!(actor.backoff.delay(both).unwrap() <= Duration::from_secs(1));
    assert_eq!(actor.backoff.delay(RequeueReasons::default()), None);
    assert!(
        actor.backoff.delay(REQUESTS).unwrap() <= Duration::from_millis(800),
        "forgotten"
    );
}

#[actix::test]
async fn retry_after_is_respected() {
    let mut actor = actor();
    let after = Some(Duration::from_secs(7));
    let throttled = RequeueReasons { after, ..REQUESTS };
    assert_eq!(actor.backoff.delay(throttled), after);
    for _ in 0..10 {
        actor.backoff.delay(throttled);
    }
    assert!(actor.backoff.delay(throttled).unwrap() > Duration::from_secs(20));
}

#[actix::test]
async fn a_changed_spec_forgets_failures_and_a_late_state_changes_nothing() {
    let mut actor = actor();
    for _ in 0..10 {
        actor.backoff.delay(REQUESTS);
    }
    assert!(!actor.update_work(work(1, 2)), "only the status moved");
    assert!(actor.backoff.delay(REQUESTS).unwrap() > Duration::from_secs(20));
    assert!(actor.update_work(work(2, 5)));
    assert!(actor.backoff.delay(REQUESTS).unwrap() <= Duration::from_millis(800));
    assert!(!actor.update_work(work(1, 4)), "older than what is known");
    assert_eq!(actor.work.generation, 2);
}
