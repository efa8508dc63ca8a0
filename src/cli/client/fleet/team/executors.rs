//! Waits until the clusters of a team have its executor, and names those that cannot create it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::ManagedClusterSet;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::conditions::notes::EXECUTOR_UNUSABLE;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::output::print_line;
use muster_ctl::works::Detail;
use muster_ctl::{fetch, print};
use muster_fleet::cluster_sets::Membership;
use muster_fleet::replicaset::revision_hash;
use muster_fleet::teams::EXECUTORS_NAMESPACE;
use muster_inspect::explain::{
    FetchedWork, State, agent_verdict, explain_work_on_cluster, first_cause,
};
use muster_kubeclient::list_each;
use tokio::time::{Instant, sleep};

const FIRST_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(2);
/// The most clusters that are named with their refusal, or in one line.
const MAX_NAMED: usize = 10;

/// The clusters of a team, by how far they are.
#[derive(Default)]
struct Tally {
    ready: usize,
    /// Each with what it has said.
    refused: BTreeMap<String, String>,
    waiting: BTreeSet<String>,
    offline: BTreeSet<String>,
}

/// Fails if a cluster refuses. One that is offline or late gets a note. In a repeat, a refusal may be
/// from before the agent got its rights, so it counts only if it lasts until the `limit`.
pub(super) async fn wait(
    client: &Client,
    team: &str,
    cluster_sets: &[String],
    limit: Duration,
    is_repeat: bool,
) -> Result<(), CommandError> {
    let sets = Api::<ManifestWorkReplicaSet>::namespaced(client.clone(), EXECUTORS_NAMESPACE);
    let set = sets
        .get(team)
        .await
        .map_err(failed_to("read the set of the executor"))?;
    let revision = revision_hash(&set).unwrap_or_default();
    let tally = Box::pin(Tally::of(client, cluster_sets)).await;
    let mut tally = tally.map_err(failed_to("list the team's clusters"))?;
    let (began, mut delay) = (Instant::now(), FIRST_DELAY);
    let is_open = |it: &Tally| !it.waiting.is_empty() || is_repeat && !it.refused.is_empty();
    while is_open(&tally) && began.elapsed() < limit {
        sleep(delay).await;
        delay = MAX_DELAY.min(delay * 3 / 2);
        for work in fetch::works(client, EXECUTORS_NAMESPACE, team, Detail::Status).await? {
            tally.add(&work, &revision);
        }
    }
    tally.report(team)
}

fn clusters(count: usize) -> String {
    format!("{count} cluster{}", if count == 1 { "" } else { "s" })
}

impl Tally {
    async fn of(client: &Client, cluster_sets: &[String]) -> kube::Result<Self> {
        let (all, mut sets, mut tally) = (ListParams::default(), Vec::new(), Self::default());
        list_each(&Api::<ManagedClusterSet>::all(client.clone()), &all, |it| {
            sets.push(it);
        })
        .await?;
        let membership = Membership::new(&sets);
        let each = |cluster: ManagedCluster| {
            let own = membership.sets_of(cluster.labels());
            if cluster.spec.hub_accepts_client && own.iter().any(|it| cluster_sets.contains(it)) {
                let group = if agent_verdict(&cluster).is_ok() {
                    &mut tally.waiting
                } else {
                    &mut tally.offline
                };
                group.insert(cluster.name_any());
            }
        };
        list_each(&Api::all(client.clone()), &all, each).await?;
        Ok(tally)
    }

    fn add(&mut self, work: &FetchedWork, revision: &[u8; 32]) {
        let cluster = work.cluster();
        let is_open = self.waiting.contains(cluster) || self.refused.contains_key(cluster);
        if work.spec_hash != *revision || !is_open {
            return;
        }
        let tree = explain_work_on_cluster(work, None, &[]);
        let unusable = EXECUTOR_UNUSABLE.find(&work.status.conditions);
        match first_cause(&tree).map(|it| it.node) {
            None if unusable.is_some() => {
                (self.refused).extend(unusable.map(|it| (cluster.to_owned(), it.message.clone())));
            }
            None => {
                self.ready += 1;
                self.refused.remove(cluster);
            }
            Some(cause) if cause.own_state == State::Failed => {
                self.refused
                    .insert(cluster.to_owned(), format!("{cause}: {}", cause.message));
            }
            Some(_) => return,
        }
        self.waiting.remove(cluster);
    }

    fn report(&self, team: &str) -> Result<(), CommandError> {
        print_line(format_args!("executor ready in {}", clusters(self.ready)))?;
        if self.ready + self.refused.len() + self.waiting.len() + self.offline.len() == 0 {
            print::note("the team's cluster sets have no clusters; check --cluster-set");
        }
        for (all, state) in [(&self.offline, "offline"), (&self.waiting, "no answer yet")] {
            let named: Vec<_> = all.iter().take(MAX_NAMED).map(String::as_str).collect();
            if !named.is_empty() {
                print::note(format_args!(
                    "{state}: {} ({})",
                    clusters(all.len()),
                    named.join(", ")
                ));
            }
        }
        for (cluster, why) in self.refused.iter().take(MAX_NAMED) {
            print::note(format_args!("{cluster}: {why}"));
        }
        if self.refused.is_empty() {
            return Ok(());
        }
        Err(CommandError::Incomplete(format!(
            "{} cannot create or use the executor; a team's agents need muster join --install --with executors. \
             They keep trying: muster explain mwrs {team} -n {EXECUTORS_NAMESPACE}",
            clusters(self.refused.len())
        )))
    }
}
