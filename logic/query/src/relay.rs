//! What the hub does for `muster explain` and `muster diff` of a user who may not read works.
//!
//! ```text
//! user ──ControllerRevision, Secrets──► hub ──carriers of dry runs──► agent
//!      ◄─Secrets────────────────────────┘
//! ```
//!
//! The request and its progress are [those of `muster kept`](crate::kept), so it reaches only the sets
//! and clusters of its own namespace. Works hold values of Secrets, so their content travels in Secrets.
//! A *preview* is for a user who may not read those. It has no such values, and travels in
//! ControllerRevisions.

use std::collections::{BTreeMap, HashMap};
use std::io::Read;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use muster_api::cluster::ManagedCluster;
use muster_api::work::RawManifestWork;
use muster_contract::dry_run::DryRun;
use muster_contract::secrets::mask;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The key of an [`Order`] in the data of a request.
pub const KEY: &str = "relay";
/// How the name of a preview starts. An admission policy lets its user create nothing else.
pub const PREVIEW_PREFIX: &str = "muster-preview-";
/// The most JSON in each direction.
pub const MAX_BYTES: usize = 64 << 20;
/// The most Secrets in each direction.
pub const MAX_PAGES: usize = MAX_BYTES / PAGE_BYTES + 1;
/// The most dry runs of one request.
pub const MAX_DRY_RUNS: usize = 10_000;
/// The longest wait for them.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(120);
const PAGE_BYTES: usize = 512 << 10;
const PAGE_KEY: &str = "relayed";

/// What the user writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The name of a set in the request's namespace. It need not exist.
    pub set: String,
    /// What to do for it.
    pub action: Action,
}

/// What to do for a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Answer with a [`View`].
    View {
        /// Whether the works have their specs.
        specs: bool,
        /// The clusters whose works are wanted. Empty for all.
        clusters: Vec<String>,
    },
    /// Answer [`DryRuns`] with [`Tried`].
    Try {
        /// The number of [Secrets](question_name) that hold them.
        pages: usize,
    },
}

/// Returns whether a request is a preview.
pub fn is_preview(request: &str) -> bool {
    request.starts_with(PREVIEW_PREFIX)
}

/// Returns the kind of the pages in which the content of a request travels.
pub fn page_kind(request: &str) -> ApiResource {
    if is_preview(request) {
        ApiResource::erase::<ControllerRevision>(&())
    } else {
        ApiResource::erase::<Secret>(&())
    }
}

/// Keeps the question of a preview from testing guesses about a Secret, and from reading one.
pub fn blind(asked: &mut Value) {
    mask(asked);
    let configs = asked.pointer_mut("/workload/manifests/0/spec/manifestConfigs");
    for config in configs.and_then(Value::as_array_mut).into_iter().flatten() {
        let known = ["resourceIdentifier", "updateStrategy"];
        *config = known
            .iter()
            .filter_map(|it| Some((*it, config.get(it)?.clone())))
            .collect();
    }
}

/// Returns the name of a page that the user writes. The hub's have [`crate::kept::page_name`].
pub fn question_name(request: &str, page: usize) -> String {
    format!("{request}-question-{page}")
}

/// JSON documents, of which equal ones are stored once.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Documents {
    all: Vec<String>,
    #[serde(skip)]
    positions: HashMap<String, usize>,
    #[serde(skip)]
    bytes: usize,
}

impl Documents {
    /// Returns the position of a document, and adds it if it is new.
    pub fn add(&mut self, json: &str) -> usize {
        if let Some(known) = self.positions.get(json) {
            return *known;
        }
        self.bytes += json.len();
        self.positions.insert(json.to_owned(), self.all.len());
        self.all.push(json.to_owned());
        self.all.len() - 1
    }

    /// Returns the document at a position.
    pub fn get(&self, position: usize) -> Option<&str> {
        self.all.get(position).map(String::as_str)
    }

    /// Returns the size of those that were added.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }
}

/// What a namespace may know of the fleet, for one set.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// The works of the set.
    pub works: Vec<Work>,
    /// Their specs and statuses.
    pub documents: Documents,
    /// The clusters that are open to the namespace.
    pub clusters: Vec<Cluster>,
    /// Whether the values of Secrets are hidden.
    #[serde(default)]
    pub is_preview: bool,
}

/// A work in a [`View`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Work {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// The hash of the revision that it has.
    pub revision: [u8; 32],
    /// The position of its spec.
    pub spec: Option<usize>,
    /// The position of its status.
    pub status: Option<usize>,
}

/// A cluster in a [`View`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Cluster {
    /// Without its addresses, and without annotations other than muster's.
    pub object: ManagedCluster,
    /// The cluster sets that it is in.
    pub sets: Vec<String>,
}

impl View {
    /// Returns one of its works as the hub has it.
    pub fn whole(&self, work: &Work) -> RawManifestWork {
        let raw =
            |at: Option<usize>| RawValue::from_string(self.documents.get(at?)?.to_owned()).ok();
        RawManifestWork {
            metadata: work.metadata.clone(),
            spec: raw(work.spec),
            status: raw(work.status),
        }
    }
}

/// The dry runs that a user asks for.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DryRuns {
    /// The positions of each cluster's specs.
    pub clusters: BTreeMap<String, Vec<usize>>,
    /// Specs from [`DryRun::wrap`].
    pub documents: Documents,
    /// The labels that change how a work is applied.
    pub labels: BTreeMap<String, String>,
    /// How long to wait for the agents.
    pub timeout: Duration,
}

/// For each cluster and dry run, the status of its carrier if that has come in time. A cluster in
/// which the namespace gets no dry run is left out.
pub type Tried = BTreeMap<String, Vec<Option<Value>>>;

/// Returns the spec of a carrier for what a user has asked. Whatever that is, it is a dry run for this
/// set, with this executor.
pub fn confine(asked: &Value, owner: &str, executor: &Value) -> Value {
    let mut spec = DryRun::wrap(&json!({"executor": executor}), &[]);
    let asked = &asked["workload"]["manifests"][0];
    let own = &mut spec["workload"]["manifests"][0];
    for field in ["spec", "unchanged", "evidence", "revised"] {
        if let Some(value) = asked.get(field) {
            own[field] = value.clone();
        }
    }
    if asked["removals"].is_object() {
        own["removals"] = asked["removals"].clone();
        own["removals"]["set"] = owner.into();
    }
    spec
}

/// Content that cannot travel.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It exceeds a limit.
    #[error("it takes more than {} MiB or {MAX_DRY_RUNS} dry runs; use --cluster", MAX_BYTES >> 20)]
    TooLarge,
    /// The Secrets hold something else.
    #[error("the pages of the request are damaged")]
    Damaged,
}

/// Returns the pages of a request that hold `content`, without their names.
pub fn pack(request: &str, content: &impl Serialize) -> Result<Vec<DynamicObject>, Error> {
    let json = serde_json::to_vec(content).map_err(|_| Error::Damaged)?;
    if json.len() > MAX_BYTES {
        return Err(Error::TooLarge);
    }
    let mut deflated = Vec::new();
    let mut encoder = DeflateEncoder::new(&*json, Compression::fast());
    encoder
        .read_to_end(&mut deflated)
        .map_err(|_| Error::Damaged)?;
    let page = |bytes: &[u8]| {
        let mut fields = json!({"data": {PAGE_KEY: STANDARD.encode(bytes)}});
        if is_preview(request) {
            fields["revision"] = 0.into();
        }
        DynamicObject::new("", &page_kind(request)).data(fields)
    };
    Ok(deflated.chunks(PAGE_BYTES).map(page).collect())
}

/// Undoes [`pack`]. Its error quotes nothing.
pub fn unpack<T: DeserializeOwned>(pages: &[DynamicObject]) -> Result<T, Error> {
    let (mut deflated, mut json) = (Vec::new(), Vec::new());
    for page in pages {
        let text = page.data["data"][PAGE_KEY].as_str().ok_or(Error::Damaged)?;
        STANDARD
            .decode_vec(text, &mut deflated)
            .map_err(|_| Error::Damaged)?;
    }
    let mut limited = DeflateDecoder::new(&*deflated).take(MAX_BYTES as u64);
    limited.read_to_end(&mut json).map_err(|_| Error::Damaged)?;
    serde_json::from_slice(&json).map_err(|_| Error::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relayed_question_is_a_dry_run_of_its_own_set_and_executor() {
        let executor = |name| json!({"subject": {"type": "ServiceAccount", "serviceAccount": {"namespace": "a", "name": name}}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}});
        let inner = json!({"workload": {"manifests": [secret]}, "executor": executor("root")});
        let mut foreign = DryRun::wrap(&inner, &[]);
        foreign["workload"]["manifests"][0]["removals"] = json!({"set": "blue.web"});
        let mut as_list = foreign.clone();
        as_list["workload"]["manifests"][0]["removals"] = json!(["blue.web"]);
        for asked in [foreign, as_list, inner, json!(1)] {
            let spec = confine(&asked, "red.web", &executor("own")).to_string();
            let run = DryRun::of(&serde_json::from_str(&spec).unwrap()).unwrap();
            assert_eq!(json!(run.spec.executor), executor("own"), "{asked}");
            assert!(["", "red.web"].contains(&&*run.removals.set), "{asked}");
        }
    }

    #[test]
    fn a_preview_can_neither_guess_nor_read_a_secret() {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "stringData": {"a": "guess"}});
        let config = json!({"resourceIdentifier": {"name": "a"}, "conditionRules": ["guess"], "feedbackRules": ["guess"]});
        let mut asked = DryRun::wrap(
            &json!({"workload": {"manifests": [secret]}, "manifestConfigs": [config]}),
            &[],
        );
        blind(&mut asked);
        assert!(
            !asked.to_string().contains("guess")
                && asked.to_string().contains("resourceIdentifier")
        );
    }

    #[test]
    fn relayed_content_comes_back_whole_up_to_its_limit() {
        let numbers: Vec<_> = (0..80_000_u64)
            .map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
            .collect();
        let pages = pack("a", &numbers).unwrap();
        assert!(pages.len() > 1);
        assert_eq!(unpack::<Vec<u64>>(&pages).unwrap(), numbers);
        assert!(unpack::<Vec<u64>>(&pages[..1]).is_err());
        assert!(matches!(
            pack("a", &" ".repeat(MAX_BYTES)),
            Err(Error::TooLarge)
        ));
    }
}
