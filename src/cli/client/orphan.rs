//! Deletes works and leaves their objects, for `delete --orphan`, `detach --orphan` and `uninstall`.
//!
//! ```text
//! patch each work ─► every agent reports on the patched spec ─► delete ─► every agent lets go
//! ```
//!
//! A deletion event has no spec, so each agent must have the patched one beforehand. No work is
//! deleted until all have confirmed, and a second run continues where the first has stopped.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::REMOVAL_ANNOTATION;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::names::cluster_name;
use muster_ctl::print;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_ctl::value_parsers::ValueError;
use muster_kubeclient::list_each;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::diff::parse;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an agent may take before the user learns of it. One that is said to be gone gets this
/// long to prove otherwise.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// The most cluster names in a message.
const MAX_NAMES: usize = 20;
const EVERY_CLUSTER: &str = "*";

/// The clusters whose agents will never answer.
#[derive(Debug, Default, Args)]
pub struct GoneArgs {
    /// Do not wait for the agents of these clusters to confirm, or for any without a value. An agent
    /// that returns may delete the objects.
    #[arg(
        long, value_name = "CLUSTER", num_args = 0..=1, require_equals = true, value_delimiter = ',',
        default_missing_value = EVERY_CLUSTER, value_parser = gone_cluster
    )]
    agent_gone: Vec<String>,
}

impl GoneArgs {
    fn contains(&self, cluster: &str) -> bool {
        let mut all = self.agent_gone.iter();
        all.any(|it| it == cluster || it == EVERY_CLUSTER)
    }
}

fn gone_cluster(text: &str) -> Result<String, ValueError> {
    if text == EVERY_CLUSTER {
        return Ok(text.to_owned());
    }
    cluster_name(text)
}

/// Returns the first of some names, for a message.
pub(super) fn some_of(clusters: &BTreeSet<String>) -> String {
    let first: Vec<_> = clusters.iter().take(MAX_NAMES).cloned().collect();
    match clusters.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Returns the merge patch that makes the spec of a work orphan its objects.
pub(super) fn orphaning_spec() -> Value {
    json!({"deleteOption": {"propagationPolicy": "Orphan", "selectivelyOrphans": null}})
}

/// The clusters whose works went without their agent's word. It continues a command's last line.
#[derive(Debug, Default)]
#[must_use = "the user must learn of these clusters"]
pub struct Unconfirmed(BTreeSet<String>);

impl Unconfirmed {
    /// Adds those of a further run.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let clusters = some_of(&self.0);
        write!(
            f,
            "; not confirmed in {clusters}, where an agent that returns may delete the objects"
        )
    }
}

/// How far a work has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Unpatched,
    Patched,
    Confirmed,
    Deleted,
    /// It was deleted without the patch.
    TooLate,
}

struct Work {
    cluster: String,
    name: String,
    version: Option<String>,
    finalizers: Vec<String>,
    step: Step,
}

impl Work {
    fn read(work: &RawManifestWork) -> Self {
        let spec: Value = parse(work.spec.as_deref());
        let status: ManifestWorkStatus = parse(work.status.as_deref());
        let mut seen = status.conditions.iter().map(|it| it.observed_generation);
        let is_marked = spec["deleteOption"]["propagationPolicy"] == "Orphan";
        Self {
            cluster: work.namespace().unwrap_or_default(),
            name: work.name_any(),
            version: work.resource_version(),
            finalizers: work.finalizers().to_vec(),
            step: match (work.metadata.deletion_timestamp.is_some(), is_marked) {
                (true, true) => Step::Deleted,
                (true, false) => Step::TooLate,
                (false, false) => Step::Unpatched,
                _ if seen.any(|it| it == work.metadata.generation) => Step::Confirmed,
                _ => Step::Patched,
            },
        }
    }
}

/// An order to orphan the objects of some works. The caller must have paused what would restore them.
pub struct Orphaning<'a> {
    /// The hub.
    pub client: &'a Client,
    /// The cluster of the works, or `None` for all.
    pub cluster: Option<&'a str>,
    /// A label selector for the works.
    pub labels: Option<String>,
    /// The value of the works' removal annotation.
    pub cause: &'static str,
    /// The agents not to wait for.
    pub gone: &'a GoneArgs,
    /// How long to wait for the others.
    pub timeout: Duration,
}

/// Omits the client.
impl fmt::Debug for Orphaning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Orphaning")
            .field("cluster", &self.cluster)
            .field("labels", &self.labels)
            .finish_non_exhaustive()
    }
}

impl Orphaning<'_> {
    /// Returns once the works are gone.
    ///
    /// # Errors
    ///
    /// Fails if an agent does not answer in time. The message starts with `state`.
    pub async fn run(&self, state: impl fmt::Display) -> Result<Unconfirmed, CommandError> {
        let mut awaited = BTreeSet::new();
        if let Ok(done) = timeout(self.timeout, Box::pin(self.advance(&mut awaited))).await {
            return done.map_err(failed_to("orphan the objects of the works"));
        }
        let waited = format!("{state}: waited {:?} for", self.timeout);
        Err(CommandError::Incomplete(if awaited.is_empty() {
            format!("{waited} the hub")
        } else {
            format!(
                "{waited} {} to confirm that the objects stay; run this again, with \
                 --agent-gone=CLUSTER for an agent that will not return",
                some_of(&awaited)
            )
        }))
    }

    /// Returns those of some clusters that have no work, through which their agent could confirm.
    pub(super) async fn without_works(
        &self,
        mut clusters: BTreeSet<String>,
    ) -> Result<Unconfirmed, CommandError> {
        for work in self.list().await.map_err(failed_to("list the works"))? {
            clusters.remove(&work.cluster);
        }
        Ok(Unconfirmed(clusters))
    }

    /// Keeps `awaited` up to date with the clusters that it waits for.
    async fn advance(&self, awaited: &mut BTreeSet<String>) -> kube::Result<Unconfirmed> {
        let (mut unconfirmed, mut late) = (BTreeSet::new(), BTreeSet::new());
        let (mut asked, mut has_reported) = (Instant::now(), false);
        loop {
            let works = self.list().await?;
            if works.is_empty() {
                return Ok(Unconfirmed(unconfirmed));
            }
            let is_overdue = asked.elapsed() >= ANSWER_TIME;
            let is_gone = |work: &Work| is_overdue && self.gone.contains(&work.cluster);
            let is_open = |work: &Work| {
                work.step == Step::Unpatched || work.step == Step::Patched && !is_gone(work)
            };
            let may_delete = !works.iter().any(is_open);
            let open = works.iter().filter(|it| may_delete || is_open(it));
            *awaited = open.map(|it| it.cluster.clone()).collect();
            if is_overdue && !may_delete && !std::mem::replace(&mut has_reported, true) {
                print::note(format_args!("waiting for {}", some_of(awaited)));
            }
            let mut due = Vec::new();
            for work in works {
                if work.step == Step::TooLate
                    && late.insert((work.cluster.clone(), work.name.clone()))
                {
                    let Work { cluster, name, .. } = &work;
                    print::note(format_args!(
                        "work {cluster}/{name} was deleted before, too late to keep its objects"
                    ));
                }
                let is_due = match work.step {
                    Step::Unpatched => true,
                    Step::Patched | Step::Confirmed => may_delete,
                    Step::Deleted | Step::TooLate => is_gone(&work),
                };
                if is_due && matches!(work.step, Step::Patched | Step::Deleted) {
                    unconfirmed.insert(work.cluster.clone());
                }
                due.extend(is_due.then_some(work));
            }
            let asks = due
                .iter()
                .any(|it| matches!(it.step, Step::Unpatched | Step::Confirmed));
            let writes = stream::iter(due).map(|work| self.write(work));
            let written = writes.buffer_unordered(CONCURRENT_WRITES);
            written.try_collect::<()>().await?;
            if asks {
                asked = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Leaves out the works of queries, which have no objects.
    async fn list(&self) -> kube::Result<Vec<Work>> {
        let api: Api<RawManifestWork> = match self.cluster {
            Some(cluster) => Api::namespaced(self.client.clone(), cluster),
            None => Api::all(self.client.clone()),
        };
        let params = ListParams::default().labels(self.labels.as_deref().unwrap_or(OTHER_WORKS));
        let mut works = Vec::new();
        list_each(&api, &params, |work| works.push(Work::read(&work))).await?;
        Ok(works)
    }

    /// Takes a work one step further. The next list shows what became of one that has changed.
    async fn write(&self, work: Work) -> kube::Result<()> {
        match Box::pin(self.step(work)).await {
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {
                Ok(())
            }
            written => written,
        }
    }

    async fn step(&self, mut work: Work) -> kube::Result<()> {
        let api = Api::<RawManifestWork>::namespaced(self.client.clone(), &work.cluster);
        let (name, params) = (&work.name, &PatchParams::default());
        let mut metadata = json!({"resourceVersion": work.version});
        match work.step {
            Step::Unpatched => {
                let patch = Patch::Merge(json!({"spec": orphaning_spec()}));
                return api.patch(name, params, &patch).await.map(drop);
            }
            Step::Deleted | Step::TooLate => {
                work.finalizers.retain(|it| it != MANIFEST_WORK_FINALIZER);
                metadata["finalizers"] = json!(work.finalizers);
                let patch = Patch::Merge(json!({"metadata": metadata}));
                return api.patch(name, params, &patch).await.map(drop);
            }
            // Without the annotation, an agent that returns still keeps the objects of a protected work.
            Step::Patched => {}
            Step::Confirmed => {
                metadata["annotations"] = json!({REMOVAL_ANNOTATION: self.cause});
                let patch = Patch::Merge(json!({"metadata": metadata}));
                work.version = api.patch(name, params, &patch).await?.resource_version();
            }
        }
        let unchanged = DeleteParams::default().preconditions(Preconditions {
            uid: None,
            resource_version: work.version,
        });
        api.delete(name, &unchanged).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Namespace;
    use kube::api::PostParams;
    use muster_api::work::ManifestWork;
    use muster_apiserver::{ApiServer, Storage};
    use serde_json::from_value;

    use super::*;

    /// Starts a hub on which `c1` and `c2` each have a work that an agent has reported on.
    async fn hub() -> ApiServer {
        let mut builder = ApiServer::builder().storage(Storage::Memory);
        for crd in muster_api::crds::hub() {
            builder = builder.crd(crd);
        }
        let (server, params) = (builder.build().await.unwrap(), PostParams::default());
        for cluster in ["c1", "c2"] {
            let namespace: Namespace = from_value(json!({"metadata": {"name": cluster}})).unwrap();
            let namespaces = Api::all(server.client());
            namespaces.create(&params, &namespace).await.unwrap();
            let work = json!({"metadata": {"name": "w", "finalizers": [MANIFEST_WORK_FINALIZER]}, "spec": {}});
            let api = works(&server, cluster);
            api.create(&params, &from_value(work).unwrap())
                .await
                .unwrap();
            answer(&api).await;
        }
        server
    }

    fn works(server: &ApiServer, cluster: &str) -> Api<ManifestWork> {
        Api::namespaced(server.client(), cluster)
    }

    /// Does what an agent would.
    async fn answer(api: &Api<ManifestWork>) {
        let Some(work) = api.get_opt("w").await.unwrap() else {
            return;
        };
        let params = PatchParams::default();
        if work.metadata.deletion_timestamp.is_some() {
            assert_eq!(work.annotations()[REMOVAL_ANNOTATION], "Test");
            let patch = Patch::Merge(json!({"metadata": {"finalizers": null}}));
            api.patch("w", &params, &patch).await.unwrap();
            return;
        }
        let patch = Patch::Merge(json!({"status": {"conditions": [{"type": "Applied",
            "status": "True", "observedGeneration": work.metadata.generation, "reason": "Test",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}));
        api.patch_status("w", &params, &patch).await.unwrap();
    }

    /// Orphans all works, while only the agent of `c1` runs.
    async fn orphan(server: &ApiServer, gone: &str, seconds: u64) -> Result<String, CommandError> {
        let orphaning = Orphaning {
            client: &server.client(),
            cluster: None,
            labels: None,
            cause: "Test",
            gone: &GoneArgs {
                agent_gone: vec![gone.to_owned()],
            },
            timeout: Duration::from_secs(seconds),
        };
        let agent = async {
            loop {
                answer(&works(server, "c1")).await;
                sleep(POLL_INTERVAL / 10).await;
            }
        };
        tokio::select! {
            result = orphaning.run("not done") => result.map(|it| it.to_string()),
            never = agent => never,
        }
    }

    #[tokio::test]
    async fn no_work_goes_until_each_agent_has_confirmed_or_is_said_to_be_gone() {
        let server = hub().await;
        let error = orphan(&server, "c3", 5).await.unwrap_err();
        assert_eq!(error.code(), muster_ctl::exit::INCOMPLETE);
        let expected = "not done: waited 5s for c2 to confirm";
        assert!(error.to_string().starts_with(expected), "{error}");
        for cluster in ["c1", "c2"] {
            let work = works(&server, cluster).get("w").await.unwrap();
            assert_eq!(work.metadata.deletion_timestamp, None);
        }

        assert_eq!(
            orphan(&server, EVERY_CLUSTER, 120).await.unwrap(),
            "; not confirmed in c2, where an agent that returns may delete the objects"
        );
        for cluster in ["c1", "c2"] {
            assert_eq!(works(&server, cluster).get_opt("w").await.unwrap(), None);
        }
        server.shutdown().await;
    }
}
