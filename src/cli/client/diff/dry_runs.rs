//! Asks the agents what a spec would change.
//!
//! The question is a short-lived work, so it takes whichever transport the cluster uses.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use muster_api::conditions;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{ManifestWork, ManifestWorkStatus, RawManifestWork};
use muster_core::dry_run::DryRun;
use muster_core::preview::{Manifests, Preview};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use super::plan::{Plan, Sides};
use crate::cli::client::set::{CONCURRENT_WRITES, Target};
use crate::cli::error::{CommandError, api_message};
use crate::{print, runtime};

/// The status of a cluster's dry run, or why there is none.
type Answer = Result<ManifestWorkStatus, NoAnswer>;

#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error("no dry run was asked for")]
    NotAsked,
    #[error("the agent is offline")]
    Offline,
    #[error("the agent did not answer in time")]
    Late,
    #[error("failed to create a dry run: {}", api_message(.0))]
    Refused(Box<kube::Error>),
}

fn parse<T: DeserializeOwned + Default>(raw: Option<&RawValue>) -> T {
    raw.and_then(|raw| serde_json::from_str(raw.get()).ok())
        .unwrap_or_default()
}

/// Returns the preview of each cluster. One without a dry run gets an estimate.
pub(super) async fn preview(
    target: &Target,
    plan: &Plan,
    timeout: Duration,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    let mut runs = DryRuns {
        target,
        name: format!("muster-diff-{:016x}", rand::random::<u64>()),
        answers: BTreeMap::new(),
    };
    if !timeout.is_zero() {
        let stop = runtime::stop_signal();
        let asking = async {
            runs.create(plan).await;
            let _ = tokio::time::timeout(timeout, runs.wait()).await;
        };
        let signal = tokio::select! {
            () = asking => None,
            signal = stop => Some(signal),
        };
        runs.delete().await;
        if let Some(signal) = signal {
            return Err(CommandError::Refused(format!("interrupted by {signal}")));
        }
    }
    let previews = plan.clusters.iter().map(|(cluster, sides)| {
        let answer = runs.answers.remove(&**cluster);
        (
            cluster.clone(),
            compare(sides, answer.unwrap_or(Err(NoAnswer::NotAsked))),
        )
    });
    Ok(previews.collect())
}

fn old_manifests(sides: &Sides) -> Manifests {
    Manifests::of(&parse(sides.old.as_ref().and_then(|it| it.spec.as_deref())))
}

fn compare(sides: &Sides, answer: Answer) -> Preview {
    let mut old = old_manifests(sides);
    let new = match &sides.new {
        None => return Preview::estimate(&old, &Manifests::default(), None),
        Some(Ok(spec)) => Manifests::of(&parse(Some(spec))),
        Some(Err(error)) => {
            let errors = [("the template".to_owned(), error.to_string())].into();
            return Preview {
                errors,
                ..Preview::default()
            };
        }
    };
    let why = match answer.map(|status| Preview::from_dry_run(&old, &new, &status)) {
        Ok(Some(preview)) => return preview,
        Ok(None) => "the agent cannot do this dry run".to_owned(),
        Err(reason) => reason.to_string(),
    };
    if let Some(work) = &sides.old {
        old.update_from_feedback(&parse(work.spec.as_deref()), &parse(work.status.as_deref()));
    }
    Preview::estimate(&old, &new, Some(&why))
}

/// The works of one invocation. They have the same name in every cluster.
struct DryRuns<'a> {
    target: &'a Target,
    name: String,
    answers: BTreeMap<&'a str, Answer>,
}

impl<'a> DryRuns<'a> {
    async fn create(&mut self, plan: &'a Plan) {
        let (client, name) = (&self.target.access.client, &self.name);
        let mut questions = Vec::new();
        for (cluster, sides) in &plan.clusters {
            match &sides.new {
                Some(Ok(_)) if sides.is_offline => {
                    self.answers.insert(cluster, Err(NoAnswer::Offline));
                }
                Some(Ok(spec)) => {
                    self.answers.insert(cluster, Err(NoAnswer::Late));
                    questions.push((&**cluster, sides, spec));
                }
                Some(Err(_)) | None => {}
            }
        }
        let writes = stream::iter(questions).map(|(cluster, sides, spec)| async move {
            let spec: Value = parse(Some(spec));
            let unchanged = Manifests::of(&spec).unchanged(&old_manifests(sides));
            let created = async {
                let spec = serde_json::from_value(DryRun::wrap(&spec, &unchanged));
                let mut work = ManifestWork::new(name, spec.map_err(kube::Error::SerdeError)?);
                work.labels_mut().clone_from(&plan.labels);
                let api = Api::namespaced(client.clone(), cluster);
                api.create(&PostParams::default(), &work).await
            };
            (cluster, created.await.err())
        });
        let mut writes = writes.buffer_unordered(CONCURRENT_WRITES);
        while let Some((cluster, error)) = writes.next().await {
            if let Some(error) = error {
                self.answers
                    .insert(cluster, Err(NoAnswer::Refused(Box::new(error))));
            }
        }
    }

    /// Returns when every agent has answered.
    async fn wait(&mut self) {
        let is_open = |answer: &Answer| matches!(answer, Err(NoAnswer::Late));
        let mut open = self.answers.values().filter(|it| is_open(it)).count();
        let api: Api<RawManifestWork> = Api::all(self.target.access.client.clone());
        let config = watcher::Config::default().fields(&format!("metadata.name={}", self.name));
        let mut works = pin!(watcher(api, config).default_backoff().applied_objects());
        while open > 0
            && let Some(work) = works.next().await
        {
            let Ok(work) = work else { continue };
            let status: ManifestWorkStatus = parse(work.status.as_deref());
            let answer = self.answers.get_mut(&*work.namespace().unwrap_or_default());
            if let Some(answer) = answer.filter(|it| is_open(it))
                && conditions::find(&status.conditions, WORK_APPLIED).is_some()
            {
                *answer = Ok(status);
                open -= 1;
            }
        }
    }

    async fn delete(&self) {
        let created = self.answers.iter();
        let created = created.filter(|(_, it)| matches!(it, Ok(_) | Err(NoAnswer::Late)));
        let writes = stream::iter(created).map(|(cluster, _)| async {
            let api =
                Api::<RawManifestWork>::namespaced(self.target.access.client.clone(), cluster);
            match api.delete(&self.name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => None,
                result => result.err(),
            }
        });
        let results: Vec<_> = writes.buffer_unordered(CONCURRENT_WRITES).collect().await;
        if let Some(error) = results.iter().flatten().next() {
            print::note(format_args!(
                "failed to delete work {}: {}",
                self.name,
                api_message(error)
            ));
        }
    }
}
