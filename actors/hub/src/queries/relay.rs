//! Serves one [request](muster_query::relay) for the works or the dry runs of a team's set.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{DeleteParams, DynamicObject, ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants as names;
use muster_api::placement::PlacementDecision;
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_api::work::RawManifestWork;
use muster_apimachinery::validation::is_dns_subdomain;
use muster_contract::annotations::{
    ADOPTION_POLICY_LABEL, HOOKS_LABEL, MIN_SUCCESS_ANNOTATION, PROTECT_DATA_LABEL,
    ROLLBACK_ANNOTATION, ROLLOUT_STARTED_ANNOTATION, TAKE_OVER_LABEL,
};
use muster_contract::query::carrier::{self, Purpose};
use muster_contract::secrets::mask;
use muster_fleet::application::STAGED_LABEL;
use muster_fleet::blueprint::Stamp;
use muster_fleet::release::RELEASE_ANNOTATION;
use muster_fleet::replicaset::owner_label;
use muster_kubeclient::api_text::text;
use muster_kubeclient::{list_each, with_outlines};
use muster_query::kept::page_name;
use muster_query::relay::{self, Action, Cluster, DryRuns, Order, Tried, View, Work};
use muster_work::apply::raw_spec_hash;
use serde_json::Value;
use tokio::time::Instant;
use tracing::info;

use super::audience::Team;
use super::carriers::{self, Reply};
use crate::Teams;

/// The annotations of a work that a preview gets, because its rehearsal needs them.
const PREVIEWED: [&str; 4] = [
    MIN_SUCCESS_ANNOTATION,
    RELEASE_ANNOTATION,
    ROLLBACK_ANNOTATION,
    ROLLOUT_STARTED_ANNOTATION,
];

/// The most dry runs that one request waits for at once.
const MAX_WAITING: usize = 32;
/// The labels that the options of a set give its works.
const OPTION_LABELS: [&str; 4] = [
    ADOPTION_POLICY_LABEL,
    HOOKS_LABEL,
    PROTECT_DATA_LABEL,
    TAKE_OVER_LABEL,
];

/// Why a request gets no answer. The user reads this.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the request is invalid: set is not a name")]
    Name,
    #[error(transparent)]
    Content(#[from] relay::Error),
    #[error("the hub has failed: {}", text(.0))]
    Api(#[from] kube::Error),
}

pub(super) struct Relay<'a> {
    client: &'a Client,
    teams: Teams,
    request: &'a ControllerRevision,
    namespace: String,
}

impl<'a> Relay<'a> {
    pub(super) fn new(client: &'a Client, teams: Teams, request: &'a ControllerRevision) -> Self {
        Self {
            client,
            teams,
            request,
            namespace: request.namespace().unwrap_or_default(),
        }
    }

    fn pages(&self) -> Api<DynamicObject> {
        let kind = relay::page_kind(&self.request.name_any());
        Api::namespaced_with(self.client.clone(), &self.namespace, &kind)
    }

    fn is_preview(&self) -> bool {
        relay::is_preview(&self.request.name_any())
    }

    /// Returns the number of pages with the answer. Those that stay unread go as leftovers.
    pub(super) async fn serve(&self, Order { set, action }: Order) -> Result<usize, Error> {
        if !is_dns_subdomain(&set) {
            return Err(Error::Name);
        }
        let (namespace, owner) = (&self.namespace, owner_label(&self.namespace, &set));
        info!(namespace, set, ?action, "relaying a request");
        let team = Team::of_sets(self.client, namespace, self.teams).await?;
        let open = Box::pin(self.open_clusters(&team)).await?;
        let pages = match action {
            Action::View { specs, clusters } => {
                let mut view = Box::pin(self.works(&owner, specs, &clusters)).await?;
                view.clusters = open;
                relay::pack(&self.request.name_any(), &view)?
            }
            Action::Try { pages } => {
                let mut asked = Box::pin(self.take_question(pages)).await?;
                let open: BTreeSet<_> = open.iter().map(|it| it.object.name_any()).collect();
                asked.clusters.retain(|name, _| open.contains(name));
                asked
                    .labels
                    .retain(|key, _| OPTION_LABELS.contains(&key.as_str()));
                relay::pack(
                    &self.request.name_any(),
                    &match &team.executor {
                        Some(executor) => Box::pin(self.try_all(&asked, &owner, executor)).await,
                        // With the rights of the agents, a dry run would show any object.
                        None => Tried::new(),
                    },
                )?
            }
        };
        let count = pages.len();
        for (position, mut page) in pages.into_iter().enumerate() {
            page.metadata.name = Some(page_name(&self.request.name_any(), position));
            (page.labels_mut()).insert(STAGED_LABEL.to_owned(), "true".to_owned());
            self.pages().create(&PostParams::default(), &page).await?;
        }
        Ok(count)
    }

    /// Where OCM enforces the bindings, these are the clusters that it has given to the namespace.
    async fn open_clusters(&self, team: &Team) -> kube::Result<Vec<Cluster>> {
        let (all, mut decided, mut open) = (ListParams::default(), BTreeSet::new(), Vec::new());
        if !self.teams.bindings {
            let api = Api::namespaced(self.client.clone(), &self.namespace);
            list_each(&api, &all, |it: PlacementDecision| {
                let decisions = it.status.into_iter().flat_map(|it| it.decisions);
                decided.extend(decisions.map(|it| it.cluster_name));
            })
            .await?;
        }
        let each = |mut object: ManagedCluster| {
            let is_open = if self.teams.bindings {
                team.is_open(&self.namespace, object.labels())
            } else {
                decided.contains(&object.name_any())
            };
            if is_open {
                object.metadata.managed_fields = None;
                object.spec.managed_cluster_client_configs.clear();
                object
                    .annotations_mut()
                    .retain(|key, _| key.starts_with(ANNOTATION_PREFIX));
                let sets = team.sets_of(object.labels());
                open.push(Cluster { object, sets });
            }
        };
        list_each(&Api::all(self.client.clone()), &all, each).await?;
        Ok(open)
    }

    async fn works(&self, owner: &str, has_specs: bool, only: &[String]) -> Result<View, Error> {
        let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let own = ListParams::default().labels(&format!("{label}={owner}"));
        let (mut view, only) = (View::default(), only.iter().collect::<BTreeSet<_>>());
        view.is_preview = self.is_preview();
        let each = |RawManifestWork {
                        mut metadata,
                        spec,
                        status,
                    }| {
            let is_wanted =
                only.is_empty() || metadata.namespace.iter().any(|it| only.contains(it));
            if is_wanted && view.documents.bytes() <= relay::MAX_BYTES {
                let hash = raw_spec_hash(spec.as_deref());
                let revision = Stamp::origin(metadata.annotations.as_ref(), hash).0;
                let mut spec = spec.filter(|_| has_specs).map(|it| it.get().to_owned());
                if view.is_preview {
                    // The digest of the spec would let its reader test guesses.
                    let annotations = metadata.annotations.get_or_insert_default();
                    annotations.retain(|key, _| PREVIEWED.contains(&&**key));
                    spec = spec.map(|it| {
                        let mut spec = it.parse().unwrap_or_default();
                        mask(&mut spec);
                        spec.to_string()
                    });
                }
                let work = Work {
                    revision,
                    spec: spec.map(|it| view.documents.add(&it)),
                    status: status.map(|it| view.documents.add(it.get())),
                    metadata,
                };
                view.works.push(work);
            }
        };
        let client = if has_specs {
            self.client.clone()
        } else {
            with_outlines(self.client)
        };
        list_each(&Api::<RawManifestWork>::all(client), &own, each).await?;
        if view.documents.bytes() > relay::MAX_BYTES {
            return Err(relay::Error::TooLarge.into());
        }
        Ok(view)
    }

    async fn take_question(&self, count: usize) -> Result<DryRuns, Error> {
        if count > relay::MAX_PAGES {
            return Err(relay::Error::TooLarge.into());
        }
        let (api, mut pages) = (self.pages(), Vec::new());
        for position in 0..count {
            let name = relay::question_name(&self.request.name_any(), position);
            pages.push(api.get(&name).await?);
        }
        let asked: DryRuns = relay::unpack(&pages)?;
        for page in &pages {
            let _ = api.delete(&page.name_any(), &DeleteParams::default()).await;
        }
        if asked.clusters.values().map(Vec::len).sum::<usize>() > relay::MAX_DRY_RUNS {
            return Err(relay::Error::TooLarge.into());
        }
        Ok(asked)
    }

    async fn try_all(&self, asked: &DryRuns, owner: &str, executor: &Value) -> Tried {
        let deadline = Instant::now() + asked.timeout.min(relay::MAX_TIMEOUT);
        let mut runs = Vec::new();
        for (cluster, all) in &asked.clusters {
            runs.extend(
                all.iter()
                    .copied()
                    .enumerate()
                    .map(|it| (cluster.clone(), it)),
            );
        }
        let replies = stream::iter(runs).map(|(cluster, (position, document))| async move {
            let limit = deadline.saturating_duration_since(Instant::now());
            if limit.is_zero() {
                return (cluster, None);
            }
            let question = asked.documents.get(document).and_then(|it| it.parse().ok());
            let mut spec = relay::confine(&question.unwrap_or_default(), owner, executor);
            if self.is_preview() {
                relay::blind(&mut spec);
            }
            let id = self.request.uid().unwrap_or_default();
            let mut work = carrier::work(Purpose::DryRun(position), &id, &spec);
            work.labels_mut().extend(asked.labels.clone());
            let api = carriers::api(self.client.clone(), Some(&cluster));
            match Box::pin(carriers::exchange(api, work, limit, if_tried)).await {
                Ok(Reply::Answered(status)) => (cluster, Some(status)),
                _ => (cluster, None),
            }
        });
        let (mut replies, mut tried, mut bytes) = (replies.buffered(MAX_WAITING), Tried::new(), 0);
        while let Some((cluster, status)) = replies.next().await {
            bytes += status.as_ref().map_or(0, |it| it.to_string().len());
            let status = status.filter(|_| bytes < relay::MAX_BYTES / 2);
            tried.entry(cluster).or_default().push(status);
        }
        tried
    }
}

/// Returns the status of a carrier once its agent has tried it.
fn if_tried(status: &Value) -> Option<Value> {
    let mut conditions = status["conditions"].as_array()?.iter();
    conditions
        .any(|it| it["type"] == names::WORK_APPLIED)
        .then(|| status.clone())
}
