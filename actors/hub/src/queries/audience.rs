//! Finds the clusters that a query reaches, and with whose rights.
//!
//! The right is `get` on `managedclusters/objects` or `managedclusters/logs`, for the cluster's name.
//! Held in the whole hub, it gives the view of the agent. Held in the query's namespace, it gives the
//! view of that namespace's executor, on the clusters that are open to it.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::constants::{EXECUTOR_LABEL, TEAM_LABEL};
use muster_contract::query::{Answer, State};
use muster_fleet::cluster_sets::Membership;
use muster_fleet::teams::{Bindings, executor};
use muster_inspect::explain::agent_verdict;
use muster_kubeclient::list_each;
use muster_query::fleet_query::{Clusters, Spec};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::carriers::CONCURRENT_WRITES;
use crate::Teams;

/// The executor with which a cluster is asked, or what answers in its place.
pub(super) type Reach = Result<Option<Value>, Answer>;

/// What a namespace opens to its users.
pub(super) struct Team {
    membership: Membership,
    bindings: Bindings,
    pub(super) executor: Option<Value>,
    is_labelled: bool,
}

impl Team {
    /// Reads the limits of a namespace, with its bindings if it has a `strictness` for them.
    async fn read(
        client: &Client,
        namespace: &str,
        strictness: Option<bool>,
    ) -> kube::Result<Self> {
        let own = ListParams::default().fields(&format!("metadata.name={namespace}"));
        let own = all::<Namespace>(client, &own).await?;
        let label = own.first().and_then(|it| it.labels().get(EXECUTOR_LABEL));
        let (mut sets, mut bindings) = (Vec::new(), Vec::new());
        if strictness.is_some() {
            sets = all::<ManagedClusterSet>(client, &ListParams::default()).await?;
            bindings = all::<ManagedClusterSetBinding>(client, &ListParams::default()).await?;
        }
        let bindings = bindings
            .into_iter()
            .map(|it| (it.namespace().unwrap_or_default(), it.spec.cluster_set));
        Ok(Self {
            membership: Membership::new(&sets),
            bindings: Bindings::new(bindings, strictness.unwrap_or_default()),
            executor: label.map(|it| executor(it)),
            is_labelled: label.is_some()
                || own.iter().any(|it| it.labels().contains_key(TEAM_LABEL)),
        })
    }

    /// Reads the limits that this hub puts on the sets of a namespace.
    pub(super) async fn of_sets(
        client: &Client,
        namespace: &str,
        teams: Teams,
    ) -> kube::Result<Self> {
        let strictness = teams.bindings.then_some(teams.is_strict);
        let mut team = Self::read(client, namespace, strictness).await?;
        if teams.bindings && teams.confines_teams {
            let tied = team.is_labelled.then(|| namespace.to_owned());
            team.bindings.confine_teams(tied);
        }
        Ok(team)
    }

    /// Returns whether the namespace may use a cluster with these labels.
    pub(super) fn is_open(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        (self.bindings).allows(namespace, &self.sets_of(labels))
    }

    /// Returns the cluster sets of a cluster with these labels.
    pub(super) fn sets_of(&self, labels: &BTreeMap<String, String>) -> Vec<String> {
        self.membership.sets_of(labels)
    }
}

/// A kind that is not served has no objects.
async fn all<K>(client: &Client, params: &ListParams) -> kube::Result<Vec<K>>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + std::fmt::Debug,
{
    let mut all = Vec::new();
    match list_each(&Api::all(client.clone()), params, |it| all.push(it)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(all),
        listed => listed.map(|()| all),
    }
}

/// A user whose rights end at a namespace.
struct Member {
    team: Team,
    /// Whether the user may ask all its clusters.
    has_all: bool,
}

/// A ManagedCluster, reduced to what matters here.
struct Candidate {
    labels: BTreeMap<String, String>,
    offline: Option<String>,
}

pub(super) struct Asker<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
    pub(super) spec: &'a Spec,
    pub(super) teams: Teams,
}

impl Asker<'_> {
    pub(super) async fn audience(&self) -> kube::Result<BTreeMap<String, Reach>> {
        let team = if self.may("", "").await? {
            None
        } else {
            Some(self.team().await?)
        };
        let team = team.as_ref();
        let judged = stream::iter(self.candidates().await?).map(|(name, candidate)| async move {
            let reach = self.reach(&name, candidate, team).await?;
            Ok::<_, kube::Error>(reach.map(|reach| (name, reach)))
        });
        let judged: Vec<_> = judged
            .buffer_unordered(CONCURRENT_WRITES)
            .try_collect()
            .await?;
        Ok(judged.into_iter().flatten().collect())
    }

    /// A name without a cluster has `None`.
    async fn candidates(&self) -> kube::Result<Vec<(String, Option<Candidate>)>> {
        let (params, names) = match &self.spec.clusters {
            Clusters::Selector(labels) => (ListParams::default().labels(labels), None),
            Clusters::Names(names) => {
                let only = (names.len() == 1).then(|| format!("metadata.name={}", names[0]));
                let params = ListParams::default().fields(&only.unwrap_or_default());
                (params, Some(names.iter().collect::<BTreeSet<_>>()))
            }
        };
        let mut all: BTreeMap<_, _> = names
            .iter()
            .flatten()
            .map(|it| ((*it).clone(), None))
            .collect();
        list_each(
            &Api::all(self.client.clone()),
            &params,
            |cluster: ManagedCluster| {
                let (name, agent) = (cluster.name_any(), agent_verdict(&cluster));
                if names.as_ref().is_none_or(|names| names.contains(&name)) {
                    let candidate = Candidate {
                        labels: cluster.metadata.labels.unwrap_or_default(),
                        offline: (!agent.is_ok()).then_some(agent.message),
                    };
                    all.insert(name, Some(candidate));
                }
            },
        )
        .await?;
        Ok(all.into_iter().collect())
    }

    /// Returns `None` for a cluster that a selector matches, but whose name the user need not know.
    async fn reach(
        &self,
        name: &str,
        candidate: Option<Candidate>,
        team: Option<&Member>,
    ) -> kube::Result<Option<Reach>> {
        let mut executor = None;
        if let Some(Member { team, has_all }) = team
            && !self.may("", name).await?
        {
            let labels = candidate.as_ref().map(|it| &it.labels);
            let is_open = labels.is_some_and(|it| team.is_open(self.namespace, it));
            if !is_open {
                let why = format!("it is not open to namespace {}", self.namespace);
                let is_named = matches!(self.spec.clusters, Clusters::Names(_));
                return Ok(is_named.then(|| Err(Answer::empty(State::Refused, why))));
            }
            if !has_all && !self.may(self.namespace, name).await? {
                let user = self.spec.user.username.as_deref().unwrap_or_default();
                let why = format!("user {user:?} cannot get managedclusters/{}", self.right());
                return Ok(Some(Err(Answer::empty(State::Refused, why))));
            }
            executor.clone_from(&team.executor);
        }
        Ok(Some(match candidate.map(|it| it.offline) {
            None => Err(Answer::empty(State::Failed, "the hub has no such cluster")),
            Some(Some(why)) => Err(Answer::empty(State::Offline, why)),
            Some(None) => Ok(executor),
        }))
    }

    fn right(&self) -> &'static str {
        self.spec.question.log().map_or("objects", |_| "logs")
    }

    async fn may(&self, namespace: &str, cluster: &str) -> kube::Result<bool> {
        let user = &self.spec.user;
        let review = json!({"spec": {"user": user.username, "groups": user.groups, "extra": user.extra,
            "resourceAttributes": {"verb": "get", "group": "cluster.open-cluster-management.io",
                "resource": "managedclusters", "subresource": self.right(),
                "namespace": namespace, "name": cluster}}});
        let review: SubjectAccessReview =
            serde_json::from_value(review).map_err(kube::Error::SerdeError)?;
        let api = Api::all(self.client.clone());
        let review = api.create(&PostParams::default(), &review).await?;
        Ok(review.status.is_some_and(|it| it.allowed))
    }

    async fn team(&self) -> kube::Result<Member> {
        // Where OCM resolves placements, a namespace has no cluster without a binding.
        let is_strict = self.teams.is_strict || self.teams.confines_teams || !self.teams.bindings;
        Ok(Member {
            team: Team::read(self.client, self.namespace, Some(is_strict)).await?,
            has_all: self.may(self.namespace, "").await?,
        })
    }
}
