//! The statuses that stand-ins report. Each is made once, and all clusters share it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use jiff::Timestamp;
use kube::api::{ApiResource, GroupVersionKind, ObjectMeta};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL;
use muster_api::work::{
    ManifestCondition, ManifestResourceMeta, ManifestResourceStatus, ManifestWorkSpec,
    ManifestWorkStatus, RawManifestWork, StatusFeedbackResult,
};
use muster_cloudevents::work::status_hash;
use muster_contract::annotations::{PART_LABEL, SET_GENERATION_ANNOTATION};
use muster_contract::conditions::notes::ASSEMBLED;
use muster_contract::manifest::Gvk;
use muster_contract::parts::Header;
use muster_contract::reasons::HEALTH_EVALUATED;
use muster_contract::{conditions, extensions};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::support::fixtures;

/// The type, status, reason and message of a condition.
type Row = (&'static str, bool, &'static str, &'static str);

const OF_WORK: [Row; 4] = [
    (
        "Applied",
        true,
        "AppliedManifestWorkComplete",
        "Apply manifest work complete",
    ),
    (
        "Available",
        true,
        "ResourcesAvailable",
        "All resources are available",
    ),
    ("Degraded", false, HEALTH_EVALUATED, ""),
    ("Progressing", false, HEALTH_EVALUATED, ""),
];
const OF_MANIFEST: [Row; 5] = [
    (
        "Applied",
        true,
        "AppliedManifestComplete",
        "Apply manifest complete",
    ),
    (
        "Available",
        true,
        "ResourceAvailable",
        "Resource is available",
    ),
    ("StatusFeedbackSynced", true, "NoStatusFeedbackSynced", ""),
    (
        "Progressing",
        false,
        HEALTH_EVALUATED,
        "Manifest is healthy",
    ),
    ("Degraded", false, HEALTH_EVALUATED, "Manifest is healthy"),
];

/// A status, in the forms that the drivers need.
pub(super) struct Answer {
    pub(super) status: ManifestWorkStatus,
    pub(super) hash: String,
    /// The merge patch that sets it.
    pub(super) patch: Box<RawValue>,
}

impl Answer {
    pub(super) fn new(status: ManifestWorkStatus) -> serde_json::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            hash: status_hash(&status),
            patch: to_raw_value(&json!({"status": status}))?,
            status,
        }))
    }
}

/// A work's set, part and generation of the set, and its own generation.
type Key = ([Option<String>; 3], i64);

pub(super) struct Statuses {
    /// Reads the first work of each key. Without it, every status has one Deployment.
    admin: Option<Client>,
    made: Mutex<HashMap<Key, Arc<OnceCell<Arc<Answer>>>>>,
}

/// Returns whether a work is of a set. Stand-ins answer no dry runs and no queries.
pub(super) fn is_of_set(work: &ObjectMeta) -> bool {
    work.labels.iter().any(|all| all.contains_key(SET_LABEL))
}

impl Statuses {
    pub(super) fn new(admin: Option<Client>) -> Arc<Self> {
        let made = Mutex::default();
        Arc::new(Self { admin, made })
    }

    /// Returns whether the specs are read here, so that no stand-in needs them.
    pub(super) const fn reads_specs(&self) -> bool {
        self.admin.is_some()
    }

    pub(super) async fn of(&self, work: &ObjectMeta) -> Result<Arc<Answer>> {
        let generation = work.generation.unwrap_or_default();
        let names = [
            (&work.labels, SET_LABEL),
            (&work.labels, PART_LABEL),
            (&work.annotations, SET_GENERATION_ANNOTATION),
        ];
        let names = names.map(|(all, key)| all.as_ref().and_then(|it| it.get(key).cloned()));
        let cell = {
            let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(made.entry((names, generation)).or_default())
        };
        let answer = cell.get_or_try_init(|| Box::pin(self.make(work, generation)));
        answer.await.cloned()
    }

    async fn make(&self, work: &ObjectMeta, generation: i64) -> Result<Arc<Answer>> {
        let Some(admin) = &self.admin else {
            let status = serde_json::from_value(fixtures::event_status(generation))?;
            return Ok(Answer::new(status)?);
        };
        let cluster = work.namespace.as_deref().unwrap_or_default();
        let works = Api::<RawManifestWork>::namespaced(admin.clone(), cluster);
        let whole = works.get(work.name.as_deref().unwrap_or_default()).await?;
        Ok(Answer::new(healthy(&whole, generation)?)?)
    }
}

/// Returns what muster's agent reports once all objects of a work are healthy.
fn healthy(work: &RawManifestWork, generation: i64) -> Result<ManifestWorkStatus> {
    let text = work.spec.as_deref().context("the work has no spec")?.get();
    let spec: ManifestWorkSpec = serde_json::from_str(text)?;
    let now = Timestamp::from_second(Timestamp::now().as_second())?;
    let condition = |(kind, status, reason, message): Row| {
        conditions::new(kind, status.into(), reason, message, Some(generation), now)
    };
    let mut manifests = Vec::new();
    for (ordinal, manifest) in (0..).zip(&spec.workload.manifests) {
        manifests.push(ManifestCondition {
            resource_meta: resource_meta(ordinal, &manifest.to_value()?),
            status_feedback: StatusFeedbackResult::default(),
            conditions: OF_MANIFEST.map(condition).into(),
        });
    }
    let mut all = Vec::from(OF_WORK.map(condition));
    if Header::find(text).is_some_and(|it| it.position == 0) {
        ASSEMBLED.set(&mut all, "All parts are applied", generation, now);
    }
    extensions::report(text, work.labels(), &mut all, generation, now);
    Ok(ManifestWorkStatus {
        conditions: all,
        resource_status: ManifestResourceStatus { manifests },
    })
}

fn resource_meta(ordinal: i32, object: &Value) -> ManifestResourceMeta {
    let text = |key: &str| {
        object["metadata"][key]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let gvk = Gvk::of(object);
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(gvk.group, gvk.version, gvk.kind));
    ManifestResourceMeta {
        ordinal,
        group: resource.group,
        version: resource.version,
        kind: resource.kind,
        resource: resource.plural,
        name: text("name"),
        namespace: text("namespace"),
    }
}
