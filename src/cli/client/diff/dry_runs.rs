//! Asks the agents what a spec would change.
//!
//! A question is a [carrier], so it takes whichever transport the cluster uses. A cluster gets
//! one for each work of the set, and one about the objects that would leave.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use muster_api::conditions;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::dry_run::DryRun;
use muster_contract::manifest::Gvk;
use muster_contract::query::carrier::{self, LABEL, Purpose};
use muster_contract::secrets::is_secret;
use muster_ctl::error::{CommandError, api_message};
use muster_ctl::print;
use muster_ctl::progress::Line;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_ctl::target::Target;
use muster_fleet::replicaset::owner_label;
use muster_query::relay;
use muster_work::keys::Keys;
use muster_work::preview::{Diffs, Manifests, Preview};
use serde_json::Value;

use super::alike::{Last, grouped};
use super::plan::Plan;
use super::sides::{Contents, Sides, parse};
use super::spec::manifests;
use crate::cli::client::interrupt::interruptible;

/// How long a change waits for dry runs, before it goes by the manifests.
pub(super) const REMOVALS_TIMEOUT: Duration = Duration::from_secs(10);

/// The hub has to store the questions. Clusters beyond this many bytes get an estimate.
const MAX_QUESTION_BYTES: usize = 256 << 20;

/// Keeps a question about removals and its answer well within the size of a work.
const REMOVALS_PER_QUESTION: usize = 200;

/// What to ask about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Only removals, and only the clusters in which they may include data.
    Data,
    /// Only Secrets, and the workloads that make them keys.
    Keys,
}

#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error("no dry run was asked for")]
    NotAsked,
    #[error("a dry run needs rights to works")]
    NoRight,
    #[error(
        "a dry run needs rights to works, or an executor and a cluster that is open to the namespace"
    )]
    NotRelayed,
    #[error("the agent is offline")]
    Offline,
    #[error("the dry runs of all clusters would be too large; use --cluster")]
    TooLarge,
    #[error("the agent did not answer in time")]
    Late,
    #[error("the agent cannot do this dry run")]
    NotUnderstood,
    #[error("failed to create a dry run: {}", api_message(.0))]
    Refused(Box<kube::Error>),
}

/// Returns the preview of each cluster. One without a dry run gets an estimate.
pub(super) async fn preview(
    target: &Target,
    plan: &Plan,
    scope: Scope,
    timeout: Duration,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    let mut runs = DryRuns {
        target,
        plan,
        scope,
        id: format!("{:016x}", rand::random::<u64>()),
        asked: BTreeMap::new(),
        failures: BTreeMap::new(),
        diffs: Diffs::default(),
    };
    let may_lose_data = |sides: &Sides| {
        let contents = sides.contents();
        let leaves = sides.new.is_empty() && !contents.gone.is_empty();
        sides.error.is_none() && (contents.risk_data() || leaves && plan.is_protected)
    };
    let clusters = plan.clusters.iter().map(|(name, sides)| (&**name, sides));
    let (mut clusters, mut is_risky) = (grouped(clusters), Last::new());
    clusters.retain(|&(_, sides)| match scope {
        Scope::All => true,
        Scope::Data => *is_risky.get(sides, || may_lose_data(sides)),
        Scope::Keys => !sides.new.is_empty(),
    });
    let is_asked = !timeout.is_zero() && !plan.is_estimate && !clusters.is_empty();
    if is_asked && plan.is_relayed {
        Box::pin(runs.relay(&clusters, timeout)).await?;
    } else if is_asked {
        let asked = interruptible(async {
            runs.create(&clusters, MAX_QUESTION_BYTES).await;
            let _ = tokio::time::timeout(timeout, runs.wait()).await;
            Ok(())
        });
        let asked = asked.await;
        runs.delete().await;
        asked?;
    }
    let (mut last, total, mut progress) = (Last::new(), clusters.len(), Line::default());
    let previews = clusters
        .into_iter()
        .enumerate()
        .map(|(done, (cluster, sides))| {
            progress.count("comparing the clusters", done, total);
            let known = last.get(sides, || Known::new(sides));
            (cluster.to_owned(), runs.compare(cluster, sides, known))
        });
    Ok(previews.collect())
}

/// What the previews of clusters that are alike have in common.
struct Known {
    contents: Contents,
    /// The estimates, by the reason for one.
    estimates: HashMap<String, Preview>,
}

impl Known {
    fn new(sides: &Sides) -> Self {
        Self {
            contents: sides.contents(),
            estimates: HashMap::new(),
        }
    }
}

/// The works of one invocation.
struct DryRuns<'a> {
    target: &'a Target,
    plan: &'a Plan,
    scope: Scope,
    id: String,
    /// The answers of each cluster by position, as far as they have come.
    asked: BTreeMap<&'a str, Vec<Option<ManifestWorkStatus>>>,
    failures: BTreeMap<&'a str, NoAnswer>,
    diffs: Diffs,
}

impl<'a> DryRuns<'a> {
    /// Returns the new specs to try.
    fn specs(&self, sides: &Sides) -> Vec<Value> {
        match self.scope {
            Scope::All => sides.new.iter().map(|spec| spec.whole()).collect(),
            Scope::Data => Vec::new(),
            Scope::Keys => {
                let (mut spec, all) = (sides.spec_of_removal(), manifests(&sides.new));
                let all = all.filter(|it| is_secret(Gvk::of(it)) || !Keys::of([*it]).is_empty());
                spec["workload"]["manifests"] = all.cloned().collect();
                vec![spec]
            }
        }
    }

    fn questions(&self, sides: &Sides) -> Vec<Value> {
        let Contents { old, new, gone } = sides.contents();
        let (is_revised, evidence) = (!new.equals(&old), serde_json::json!(new.evidence()));
        let wrap = |spec: &Value| {
            let own = Manifests::of(spec);
            // A cluster that a restore holds has other values than its work.
            let unchanged = (self.scope != Scope::Keys).then(|| own.unchanged(&old));
            let mut question = DryRun::wrap(spec, &unchanged.unwrap_or_default());
            let dry_run = &mut question["workload"]["manifests"][0];
            dry_run["evidence"] = evidence.clone();
            dry_run["known"] = own.known_secrets(&old).into();
            dry_run["revised"] = is_revised.into();
            question
        };
        let mut questions: Vec<_> = self.specs(sides).iter().map(wrap).collect();
        if self.scope == Scope::Keys {
            return questions;
        }
        let owner = owner_label(&self.target.access.namespace, &self.target.name);
        let removals = new.removals(&gone, &owner);
        for objects in removals.objects.chunks(REMOVALS_PER_QUESTION) {
            let mut some = removals.clone();
            some.objects = objects.to_vec();
            let mut question = wrap(&sides.spec_of_removal());
            some.add_to(&mut question);
            questions.push(question);
        }
        questions
    }

    /// Has the hub ask the agents.
    async fn relay(
        &mut self,
        clusters: &[(&'a str, &Sides)],
        timeout: Duration,
    ) -> Result<(), CommandError> {
        let mut asked = relay::DryRuns {
            labels: self.plan.labels.clone(),
            timeout,
            ..relay::DryRuns::default()
        };
        let mut last = Last::new();
        for &(cluster, sides) in clusters.iter().filter(|it| it.1.error.is_none()) {
            if sides.is_offline {
                self.failures.insert(cluster, NoAnswer::Offline);
            } else if asked.documents.bytes() > relay::MAX_BYTES / 4 {
                self.failures.insert(cluster, NoAnswer::TooLarge);
            } else {
                let own: &Vec<_> = last.get(sides, || {
                    let own = self.questions(sides).into_iter();
                    own.map(|it| asked.documents.add(&it.to_string())).collect()
                });
                asked.clusters.insert(cluster.to_owned(), own.clone());
            }
        }
        let tried = self
            .target
            .relay(self.plan.is_preview)
            .try_all(&asked)
            .await;
        let mut tried = tried.map_err(|error| self.target.failed("try", error.into()))?;
        for &(cluster, _) in clusters {
            if let Some(all) = tried.remove(cluster) {
                let read = |it: Option<Value>| serde_json::from_value(it?).ok();
                self.asked
                    .insert(cluster, all.into_iter().map(read).collect());
            } else if asked.clusters.contains_key(cluster) {
                self.failures.insert(cluster, NoAnswer::NotRelayed);
            }
        }
        Ok(())
    }

    async fn create(&mut self, clusters: &[(&'a str, &Sides)], max_bytes: usize) {
        let (mut bytes, mut last) = (0, Last::new());
        let clusters: Vec<_> = clusters.iter().filter(|it| it.1.error.is_none()).collect();
        let mut progress = Line::default();
        for batch in clusters.chunks(CONCURRENT_WRITES) {
            progress.count("asking the clusters", self.asked.len(), clusters.len());
            let mut questions = Vec::new();
            for &&(cluster, sides) in batch {
                if sides.is_offline {
                    self.failures.insert(cluster, NoAnswer::Offline);
                } else if bytes > max_bytes {
                    self.failures.insert(cluster, NoAnswer::TooLarge);
                } else {
                    bytes += sides.new.iter().map(|it| it.bytes).sum::<usize>();
                    let own: &Vec<_> = last.get(sides, || {
                        self.questions(sides).into_iter().map(Arc::new).collect()
                    });
                    self.asked.insert(cluster, vec![None; own.len()]);
                    questions.extend(own.iter().cloned().enumerate().map(|it| (cluster, it)));
                }
            }
            let this = &*self;
            let writes = stream::iter(questions).map(|(cluster, (position, spec))| async move {
                (cluster, this.ask(cluster, position, &spec).await)
            });
            let results: Vec<_> = writes.buffer_unordered(CONCURRENT_WRITES).collect().await;
            for (cluster, result) in results {
                let refused = result.err().map(|error| NoAnswer::Refused(Box::new(error)));
                self.failures.extend(refused.map(|it| (cluster, it)));
            }
        }
    }

    async fn ask(&self, cluster: &str, position: usize, spec: &Value) -> kube::Result<()> {
        let mut work = carrier::work(Purpose::DryRun(position), &self.id, spec);
        work.labels_mut().extend(self.plan.labels.clone());
        let client = self.target.access.client.clone();
        let api = Api::namespaced_with(client, cluster, &carrier::resource());
        api.create(&PostParams::default(), &work).await.map(drop)
    }

    /// Returns when every agent has answered.
    async fn wait(&mut self) {
        let awaited = self
            .asked
            .iter()
            .filter(|it| !self.failures.contains_key(it.0));
        let mut open: usize = awaited.map(|(_, answers)| answers.len()).sum();
        let api: Api<RawManifestWork> = Api::all(self.target.access.client.clone());
        let config = watcher::Config::default().labels(&format!("{LABEL}={}", self.id));
        let mut works = pin!(
            muster_kubeclient::watcher(api, config)
                .default_backoff()
                .applied_objects()
        );
        while open > 0
            && let Some(work) = works.next().await
        {
            let Ok(work) = work else { continue };
            let status: ManifestWorkStatus = parse(work.status.as_deref());
            let cluster = work.namespace().unwrap_or_default();
            if let Some(Purpose::DryRun(position)) = Purpose::of(&work.metadata)
                && let Some(answers) = self.asked.get_mut(&*cluster)
                && let Some(answer @ None) = answers.get_mut(position)
                && conditions::find(&status.conditions, WORK_APPLIED).is_some()
                && !self.failures.contains_key(&*cluster)
            {
                *answer = Some(status);
                open -= 1;
            }
        }
    }

    async fn delete(&self) {
        let asked = self.asked.iter();
        let works = asked.flat_map(|(cluster, all)| (0..all.len()).map(move |at| (*cluster, at)));
        let writes = stream::iter(works).map(|(cluster, position)| async move {
            let api =
                Api::<RawManifestWork>::namespaced(self.target.access.client.clone(), cluster);
            let name = Purpose::DryRun(position).name(&self.id);
            match api.delete(&name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => None,
                // What could not be created need not be deleted.
                Err(_) if self.failures.contains_key(cluster) => None,
                result => result.err().map(|error| (name, error)),
            }
        });
        let results: Vec<_> = writes.buffer_unordered(CONCURRENT_WRITES).collect().await;
        if let Some((name, error)) = results.iter().flatten().next() {
            let error = api_message(error);
            print::note(format_args!("failed to delete work {name}: {error}"));
        }
    }

    fn compare(&mut self, cluster: &str, sides: &Sides, known: &mut Known) -> Preview {
        if let Some(error) = &sides.error {
            let errors = [("the template".to_owned(), error.to_string())].into();
            return Preview {
                errors,
                ..Preview::default()
            };
        }
        let why = match self.combine(cluster, sides, &known.contents) {
            Ok(preview) => return self.complete(preview, sides, &known.contents),
            Err(why) => why,
        };
        let estimate = known
            .estimates
            .entry(why.to_string())
            .or_insert_with_key(|text| {
                let mut estimate = sides.estimate(&known.contents, text, &mut self.diffs);
                estimate.ignores_protection = matches!(why, NoAnswer::NotUnderstood);
                if self.plan.is_protected && !estimate.ignores_protection {
                    estimate.assume_protection();
                }
                self.complete(estimate, sides, &known.contents)
            });
        estimate.clone()
    }

    /// Adds what no agent reports.
    fn complete(&self, mut preview: Preview, sides: &Sides, contents: &Contents) -> Preview {
        if let Some(orphaned) = &sides.orphaned {
            preview.ignores_protection = true;
            preview.keep_orphaned(orphaned, &contents.new);
        }
        if preview.ignores_protection {
            preview.keep_orphaned(&sides.unreported, &contents.new);
        }
        let is_protected = self.plan.is_protected && !preview.ignores_protection;
        preview.add_scaling(&contents.old, &contents.new, is_protected);
        preview.add_operators(&contents.old, &contents.new);
        if sides.runs_hooks && sides.new.is_empty() {
            preview.add_delete_hooks(&contents.old);
        }
        preview
    }

    fn combine(
        &mut self,
        cluster: &str,
        sides: &Sides,
        contents: &Contents,
    ) -> Result<Preview, NoAnswer> {
        self.failures.remove(cluster).map_or(Ok(()), Err)?;
        if self.plan.is_estimate {
            return Err(NoAnswer::NoRight);
        }
        let answers = self.asked.remove(cluster).ok_or(NoAnswer::NotAsked)?;
        // This spares a silent cluster the parsing of its specs.
        if answers.first().is_some_and(Option::is_none) {
            return Err(NoAnswer::Late);
        }
        let none = Manifests::default();
        // An earlier agent does not answer for these.
        let mut all = Preview::estimate(&contents.gone, &none, None);
        let mut specs = self.specs(sides).into_iter();
        for answer in answers {
            let new = Manifests::of(&specs.next().unwrap_or_default());
            let refined = all.with_dry_run(&new, &answer.ok_or(NoAnswer::Late)?);
            all = refined.ok_or(NoAnswer::NotUnderstood)?;
        }
        all.assume_types_of(&contents.new);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use muster_ctl::access::Access;

    #[tokio::test]
    async fn clusters_beyond_the_size_of_all_dry_runs_get_an_estimate() {
        let echo = tower::service_fn(|request: Request<Body>| async {
            Ok::<_, tower::BoxError>(Response::new(request.into_body()))
        });
        let target = Target {
            access: Access {
                client: kube::Client::new(echo, "default"),
                namespace: "default".to_owned(),
            },
            name: "web".to_owned(),
        };
        let manifest = json!({"apiVersion": "v1", "kind": "K", "metadata": {"name": "a"}});
        let spec = json!({"workload": {"manifests": [manifest]}});
        let sides = Sides {
            new: vec![super::super::spec::of(&spec)],
            ..Sides::default()
        };
        let mut runs = DryRuns {
            target: &target,
            plan: &Plan::default(),
            scope: Scope::All,
            id: "1".to_owned(),
            asked: BTreeMap::new(),
            failures: BTreeMap::new(),
            diffs: Diffs::default(),
        };

        let clusters = ["a", "b", "c"].map(|name| (name, &sides));
        runs.create(&clusters, spec.to_string().len()).await;

        assert_eq!(runs.asked.keys().copied().collect::<Vec<_>>(), ["a", "b"]);
        let why = NoAnswer::TooLarge.to_string();
        let estimate = sides.estimate(&sides.contents(), &why, &mut Diffs::default());
        assert_eq!(runs.compare("c", &sides, &mut Known::new(&sides)), estimate);
    }
}
