//! Collects the dashboard's data: stream health and actor snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::http::{Dashboard, Login};
use jiff::Timestamp;
use kube::Client;
use muster_runtime::supervision::{ActorReport, Health, Registry, StreamReport};
use serde::Serialize;
use serde_json::json;

use super::Roles;
use super::checks::{Report, check_agents, check_data_dir, check_hub};
use super::context::Context;
use crate::http::{SnapshotFn, dashboard};
use muster_settings::Settings;

/// Timeout for an actor's snapshot. The page leaves a slower actor out, so this must be enough for a
/// set with many clusters on a busy hub.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of failing works to show.
const MAX_FAILING_WORKS: usize = 100;

/// The role of the work actors, which are too numerous to show individually.
const WORK_ROLE: &str = "ManifestWork";

/// The roles whose snapshots are shown.
const SHOWN_ROLES: [&str; 9] = [
    "ReplicaSets",
    "ReplicaSetAggregator",
    "WorkSource",
    "LeaseHolder",
    "ClusterAgent",
    "WatchSupervisor",
    "RuleStore",
    "RuleSupervisor",
    "EventQueue",
];

/// Returns the routes of a dashboard that shows this process.
pub(super) fn routes(
    settings: &Settings,
    roles: Roles,
    context: &Context,
    login: Login,
) -> Dashboard {
    let collector = Collector {
        roles,
        started_at: Timestamp::now(),
        registry: context.registry.clone(),
        health: context.health.clone(),
    };
    let overview: SnapshotFn = Arc::new(move || {
        let collector = collector.clone();
        Box::pin(
            async move { serde_json::to_value(collector.snapshot().await).unwrap_or_default() },
        )
    });
    let (settings, hub) = (Arc::new(settings.clone()), context.hub.clone());
    let checks: SnapshotFn = Arc::new(move || {
        let (settings, hub) = (settings.clone(), hub.get().cloned());
        Box::pin(async move { json!(check(&settings, roles, hub).await) })
    });
    dashboard::router(
        overview,
        checks,
        dashboard::Hub {
            login,
            config: context.hub_config.clone(),
        },
        context.shutdown.clone(),
    )
}

/// Runs the checks of `muster check` for the parts of this process.
async fn check(settings: &Settings, roles: Roles, hub: Option<Client>) -> Report {
    let mut report = Report::default();
    if roles.hub() {
        check_data_dir(settings, &mut report);
        match hub {
            Some(hub) => Box::pin(check_hub(hub, Some(settings), &mut report)).await,
            None => report.fail("hub API", "it is still starting", "try again in a moment"),
        }
    }
    if roles.agents() {
        Box::pin(check_agents(settings, roles.hub(), &mut report)).await;
    }
    report
}

/// The sources of an [`Overview`].
#[derive(Debug, Clone)]
struct Collector {
    roles: Roles,
    started_at: Timestamp,
    registry: Registry,
    health: Health,
}

/// A snapshot of the process.
#[derive(Debug, Serialize)]
struct Overview {
    version: &'static str,
    parts: &'static str,
    started_at: Timestamp,
    streams: Vec<StreamReport>,
    /// Total number of actor panics.
    panics: u64,
    works: Works,
    /// The other actors by role.
    actors: BTreeMap<&'static str, Vec<ActorReport>>,
}

/// The works of the agents of this process.
#[derive(Debug, Default, Serialize)]
struct Works {
    /// The number of works by the result of their last pass: `ok`, `failed` and so on.
    results: BTreeMap<String, usize>,
    /// The errors of the first failing works, in name order.
    #[serde(rename = "troubled")]
    failing: BTreeMap<String, String>,
}

impl Works {
    fn add(&mut self, work: ActorReport) {
        let text = |key: &str| work.state[key].as_str().map(str::to_owned);
        let result = text("last_result").unwrap_or_else(|| "waiting".to_owned());
        *self.results.entry(result.clone()).or_default() += 1;
        if let Some(error) = text("last_error") {
            self.failing.insert(work.name, error);
            if self.failing.len() > MAX_FAILING_WORKS {
                self.failing.pop_last();
            }
        }
    }
}

impl Collector {
    async fn snapshot(&self) -> Overview {
        let is_shown = |role: &str| role == WORK_ROLE || SHOWN_ROLES.contains(&role);
        let mut works = Works::default();
        let mut actors: BTreeMap<_, Vec<ActorReport>> = BTreeMap::new();
        for report in self.registry.report_of(is_shown, SNAPSHOT_TIMEOUT).await {
            if report.role == WORK_ROLE {
                works.add(report);
            } else {
                actors.entry(report.role).or_default().push(report);
            }
        }
        for reports in actors.values_mut() {
            reports.sort_by(|one, other| one.name.cmp(&other.name));
        }
        Overview {
            version: env!("CARGO_PKG_VERSION"),
            parts: match self.roles {
                Roles::HubAndAgents => "hub and agents",
                Roles::Hub => "hub",
                Roles::Agents => "agents",
            },
            started_at: self.started_at,
            streams: self.health.streams(),
            panics: self.registry.panics(),
            works,
            actors,
        }
    }
}

#[cfg(test)]
mod tests {
    use actix::{Actor, Handler, ResponseFuture, Supervised};
    use muster_runtime::supervision::Snapshot;
    use serde_json::json;

    use super::*;

    fn work(index: usize, state: serde_json::Value) -> ActorReport {
        ActorReport {
            role: WORK_ROLE,
            name: format!("edge-1/w{index:03}"),
            restarts: 0,
            last_panic: None,
            started_at: Timestamp::UNIX_EPOCH,
            state,
        }
    }

    #[test]
    fn works_are_counted_and_the_first_failing_ones_listed() {
        let mut works = Works::default();
        works.add(work(500, json!({"last_result": "ok"})));
        works.add(work(501, json!({"last_result": null})));
        works.add(work(502, json!(null)));
        for index in (0..150).rev() {
            let error = format!("error {index}");
            works.add(work(
                index,
                json!({"last_result": "failed", "last_error": error}),
            ));
        }
        let results = json!({"ok": 1, "waiting": 2, "failed": 150});
        assert_eq!(serde_json::to_value(&works.results).unwrap(), results);
        assert_eq!(works.failing.len(), MAX_FAILING_WORKS);
        assert_eq!(works.failing["edge-1/w000"], "error 0");
        assert!(works.failing.contains_key("edge-1/w099"));
    }

    /// Takes three seconds for a snapshot.
    struct Busy;

    impl Actor for Busy {
        type Context = actix::Context<Self>;
    }

    impl Supervised for Busy {}

    impl Handler<Snapshot> for Busy {
        type Result = ResponseFuture<serde_json::Value>;

        fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
            Box::pin(async {
                tokio::time::sleep(Duration::from_secs(3)).await;
                json!({"complete": true})
            })
        }
    }

    #[actix::test]
    async fn a_set_on_a_busy_hub_shows_with_its_state() {
        tokio::time::pause();
        let collector = Collector {
            roles: Roles::Hub,
            started_at: Timestamp::UNIX_EPOCH,
            registry: Registry::new(),
            health: Health::new(),
        };
        let role = "ReplicaSetAggregator";
        let _set = collector.registry.start(role, "default/web", Busy);
        let overview = collector.snapshot().await;
        assert_eq!(overview.actors[role][0].state, json!({"complete": true}));
    }

    #[tokio::test]
    async fn streams_show_with_their_state() {
        let collector = Collector {
            roles: Roles::Hub,
            started_at: Timestamp::UNIX_EPOCH,
            registry: Registry::new(),
            health: Health::new(),
        };
        let stream = collector.health.stream("hub works");
        stream.failing("410 gone");
        let overview = serde_json::to_value(collector.snapshot().await).unwrap();
        assert_eq!(overview["parts"], "hub");
        assert_eq!(overview["streams"][0]["name"], "hub works");
        assert_eq!(overview["streams"][0]["state"], "failing");
        assert_eq!(overview["streams"][0]["error"], "410 gone");
        assert_eq!(overview["actors"], json!({}));
    }
}
