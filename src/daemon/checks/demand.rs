//! Compares what works ask for with the limits of agents and of the broker.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::api::ListParams;
use kube::{Client, ResourceExt};
use muster_api::work::RawManifestWork;
use muster_ctl::works::{self, Detail};
use muster_workclient::api_text::text;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::report::{Report, some_of};
use crate::daemon::limits::{is_near, to_usize};
use muster_settings::Broker;

const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// Part of the message of a manifest that is polled for lack of a watch. Released agents report that
/// in no other way.
const NO_WATCH: &str = "(watch.max_watches)";
/// The end of the reasons of a spec and of a status that could not be published.
const NOT_SENDABLE: &str = "NotSendable\"";

/// A summary of works.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The number of works in each cluster.
    works: BTreeMap<String, usize>,
    /// The number of manifests in each cluster that asked for a watch and got none.
    unwatched: BTreeMap<String, usize>,
    /// `CLUSTER/NAME` of each work whose spec or status could not be published.
    unsent: Vec<String>,
}

impl Demand {
    /// Lists the works. A failure is reported under `name`.
    pub(super) async fn read(
        client: &Client,
        cluster: Option<&str>,
        name: &str,
        report: &mut Report,
    ) -> Option<Self> {
        let mut demand = Self::default();
        let all = ListParams::default().labels(muster_contract::query::carrier::OTHER_WORKS);
        let listed = works::list(client, cluster, &all, Detail::Mentions(NO_WATCH), |work| {
            demand.add(&work);
        });
        let listed = timeout(LIST_TIMEOUT, Box::pin(listed)).await;
        match listed {
            Ok(Ok(())) => return Some(demand),
            Ok(Err(error)) => {
                report.warn(name, text(&error), "this user needs to list ManifestWorks");
            }
            Err(elapsed) => report.warn(name, elapsed, "check the server's log"),
        }
        None
    }

    fn add(&mut self, work: &RawManifestWork) {
        let cluster = work.namespace().unwrap_or_default();
        let status = work.status.as_deref().map_or("", RawValue::get);
        if status.contains(NOT_SENDABLE) {
            self.unsent.push(format!("{cluster}/{}", work.name_any()));
        }
        if let unwatched @ 1.. = status.matches(NO_WATCH).count() {
            *self.unwatched.entry(cluster.clone()).or_default() += unwatched;
        }
        *self.works.entry(cluster).or_default() += 1;
    }

    pub(super) fn check_watches(&self, name: &str, report: &mut Report) {
        if self.unwatched.is_empty() {
            return report.ok(name, "no work reports that it lacks one");
        }
        let counts = self.unwatched.iter();
        let counts: Vec<_> = counts
            .map(|(cluster, count)| format!("{count} in {cluster}"))
            .collect();
        report.warn(
            name,
            format_args!(
                "manifests that ask for a watch are polled: {}",
                some_of(&counts)
            ),
            "raise watch.max_watches on these agents, or lower watch.widen_after",
        );
    }

    /// Only the limits of an embedded broker are known. Those of another show in the works.
    pub(super) fn check_broker(
        &self,
        embedded: Option<&Broker>,
        clusters: usize,
        report: &mut Report,
    ) {
        let (name, mut fits) = ("broker limits", self.unsent.is_empty());
        if !fits {
            let hint =
                "muster explain work says why; split the work, or raise the broker's packet size";
            report.fail(
                name,
                format_args!("not sendable: {}", some_of(&self.unsent)),
                hint,
            );
        }
        let Some(broker) = embedded else { return };
        // The hub is a client, too.
        let clients = clusters.max(self.works.len()) + 1;
        let most_works = self.works.values().copied().max().unwrap_or_default();
        for (key, limit, needed, what) in [
            (
                "max_connections",
                broker.max_connections,
                clients,
                "clients",
            ),
            ("max_sessions", broker.max_sessions, clients, "clients"),
            (
                "max_queued_messages",
                broker.max_queued_messages,
                most_works,
                "works of one cluster",
            ),
        ] {
            if is_near(needed, to_usize(limit.get())) {
                fits = false;
                let message = format_args!("broker.{key} is {limit}, for {needed} {what}");
                report.warn(name, message, "raise it, and restart the hub");
            }
        }
        if fits {
            report.ok(
                name,
                format_args!("enough for {clients} clients and their works"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use muster_settings::{Settings, Sources};

    #[test]
    fn each_exceeded_broker_limit_is_named() {
        let mut demand = Demand::default();
        for (name, reason) in [
            ("a", "Applied"),
            ("b", "NotSendable"),
            ("c", "StatusNotSendable"),
        ] {
            let work = json!({"metadata": {"namespace": "c1", "name": name},
                "status": {"conditions": [{"reason": reason}]}});
            demand.add(&serde_json::from_str(&work.to_string()).unwrap());
        }
        let sources = Sources::default()
            .with_flag("broker.max_sessions", "5")
            .with_flag("broker.max_queued_messages", "2");
        let (settings, mut report) = (Settings::load(&sources).unwrap(), Report::default());
        demand.check_broker(Some(&settings.broker), 5, &mut report);
        let findings: Vec<_> = report.lines().into_iter().step_by(2).collect();
        assert_eq!(
            findings,
            [
                "FAILED   broker limits: not sendable: c1/b, c1/c",
                "WARNING  broker limits: broker.max_sessions is 5, for 6 clients",
                "WARNING  broker limits: broker.max_queued_messages is 2, for 3 works of one cluster",
            ]
        );
    }
}
