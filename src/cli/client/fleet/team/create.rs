//! `muster team create`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::{RoleBinding, Subject};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::ManagedClusterSetBinding;
use muster_api::constants::EXECUTOR_LABEL;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::teams::{
    DEFAULT_POD_SECURITY, EXECUTORS_NAMESPACE, Executor, MEMBER_ROLE, POD_SECURITY_LEVELS, Team,
    pod_security,
};

use super::write::write;
use super::{executors, occupants};
use crate::cli::client::confirm::{CANCELLED, Terminal};
use crate::cli::client::kept;
use crate::cli::client::orphan::some_of;
use crate::daemon::{self, crds, policies};
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::names::{cluster_set_name, executor_name, team_name};
use muster_ctl::output::{Format, print_line, print_objects};
use muster_ctl::print;
use muster_ctl::value_parsers::duration;

/// How long the hub gets to list the data that others have left. It answers for all clusters at once, so
/// this must outlast its wait for a silent agent.
const KEPT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(in crate::cli) struct CreateArgs {
    /// Name of the team's namespace, on the hub and on its clusters.
    #[arg(value_parser = team_name)]
    name: String,
    /// Let it use the clusters of this ManagedClusterSet (repeatable).
    #[arg(long = "cluster-set", value_name = "SET", required = true, value_parser = cluster_set_name)]
    cluster_sets: Vec<String>,
    /// Make this group a member (repeatable). Without members, a new team has the group team:NAME.
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Make this user a member (repeatable).
    #[arg(long = "user", value_name = "USER")]
    users: Vec<String>,
    /// Run its works as this service account of the clusters, instead of creating one.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = executor_name)]
    executor: Option<String>,
    /// Run its works with the rights of the agents, as administrators need.
    #[arg(long, conflicts_with = "executor")]
    no_executor: bool,
    /// The level of Pod Security that its namespace on the clusters enforces. A new team gets baseline.
    #[arg(long, value_name = "LEVEL", value_parser = POD_SECURITY_LEVELS, conflicts_with_all = ["executor", "no_executor"])]
    pod_security: Option<String>,
    /// Give it its namespace although others have sets there, whose Secrets its members can then read.
    #[arg(short, long)]
    yes: bool,
    /// How long to wait for the clusters to create its executor.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    /// Print the objects instead. Needs no hub.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    hub: HubArgs,
}

/// What the hub has of a team. A repeated command keeps what its flags do not mention.
struct Existing {
    cluster_sets: BTreeSet<String>,
    members: Option<Vec<Subject>>,
    /// The value of [`EXECUTOR_LABEL`].
    executor: Option<String>,
    /// The set that creates the executor.
    set: Option<ManifestWorkReplicaSet>,
}

impl Existing {
    async fn read(client: &Client, team: &str) -> kube::Result<Self> {
        let bindings = Api::<ManagedClusterSetBinding>::namespaced(client.clone(), team);
        let bindings = bindings.list(&ListParams::default()).await?.items;
        let members = Api::<RoleBinding>::namespaced(client.clone(), team)
            .get_opt(MEMBER_ROLE)
            .await?;
        let namespace = Api::<Namespace>::all(client.clone())
            .get_metadata_opt(team)
            .await?;
        Ok(Self {
            cluster_sets: bindings.into_iter().map(|it| it.spec.cluster_set).collect(),
            members: members.map(|it| it.subjects.unwrap_or_default()),
            executor: namespace.and_then(|it| it.labels().get(EXECUTOR_LABEL).cloned()),
            set: Api::namespaced(client.clone(), EXECUTORS_NAMESPACE)
                .get_opt(team)
                .await?,
        })
    }
}

impl CreateArgs {
    pub(super) fn run(&self) -> Result<(), CommandError> {
        let name = &self.name;
        let is_system =
            name.starts_with("kube-") || ["muster-agent", "muster-hub"].contains(&&**name);
        if name == EXECUTORS_NAMESPACE || is_system && !self.no_executor {
            return Err(CommandError::usage(format_args!(
                "the namespace {name} belongs to Kubernetes or muster; choose another name for the team"
            )));
        }
        let Some(format) = self.output else {
            return daemon::block_on(Box::pin(self.create()));
        };
        let team = self.team(
            &self.cluster_sets,
            Executor::Own,
            Some(DEFAULT_POD_SECURITY),
        );
        print_objects(team.objects(), format)
    }

    /// `executor` and `level` count unless a flag says otherwise.
    fn team<'a>(
        &'a self,
        cluster_sets: &'a [String],
        executor: Executor,
        level: Option<&'a str>,
    ) -> Team<'a> {
        let groups = self.groups.iter().map(|name| ("Group", name.clone()));
        let users = self.users.iter().map(|name| ("User", name.clone()));
        let mut members: Vec<_> = groups.chain(users).collect();
        if members.is_empty() {
            members.push(("Group", format!("team:{}", self.name)));
        }
        Team {
            name: &self.name,
            cluster_sets,
            members,
            executor: match &self.executor {
                _ if self.no_executor => Executor::None,
                Some(label) => self.executor_of(label.clone()),
                None => executor,
            },
            pod_security: self.pod_security.as_deref().or(level),
        }
    }

    fn executor_of(&self, label: String) -> Executor {
        if label == self.name {
            Executor::Own
        } else {
            Executor::Existing(label)
        }
    }

    /// Fails without a yes if the members would get at what others run.
    async fn check_namespaces(
        &self,
        client: &Client,
        team: &Team<'_>,
        is_new: bool,
    ) -> Result<(), CommandError> {
        let home = match &team.executor {
            Executor::None => None,
            Executor::Own => Some(team.name),
            Executor::Existing(label) => label.split('.').next(),
        };
        let has_members = !self.groups.is_empty() || !self.users.is_empty();
        let (mut others, failed) = (BTreeSet::new(), || failed_to("look for the sets of others"));
        if is_new && (home.is_some() || has_members) {
            others = occupants::on_hub(client, team.name)
                .await
                .map_err(failed())?;
        }
        if let Some(home) = home {
            others.extend(
                Box::pin(occupants::in_clusters(client, team.name, home))
                    .await
                    .map_err(failed())?,
            );
            others.extend(
                Box::pin(kept::left_by_others(
                    client.clone(),
                    team.name,
                    home,
                    KEPT_TIMEOUT,
                ))
                .await,
            );
        }
        if others.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "team {} would get a namespace that others use, with their Secrets and data: {}",
            team.name,
            some_of(&others)
        );
        let Some(terminal) = Terminal::open(false) else {
            let refusal =
                format!("{problem}; nothing was changed. Choose another name, or pass --yes");
            return Err(CommandError::Refused(refusal));
        };
        if terminal.agrees_to(&problem, "Give it to the team?").await? {
            return Ok(());
        }
        Err(CommandError::Refused(CANCELLED.to_owned()))
    }

    async fn create(&self) -> Result<(), CommandError> {
        let name = &self.name;
        let client = self.hub.client().await?;
        let is_embedded = policies::is_embedded(&client).await;
        let is_embedded = is_embedded.map_err(failed_to("reach the hub"))?;
        let is_taken = Box::pin(belongs_to_cluster(&client, name)).await;
        if is_taken.map_err(failed_to(format!("read cluster {name}")))? {
            return Err(CommandError::usage(format_args!(
                "the namespace {name} belongs to the cluster of that name; choose another name for the team"
            )));
        }
        if !is_embedded {
            prepare(&client).await?;
        }
        let existing = Box::pin(Existing::read(&client, name)).await;
        let mut existing = existing.map_err(failed_to(format!("read team {name}")))?;
        let (is_new, had) = (existing.members.is_none(), existing.cluster_sets.len());
        existing
            .cluster_sets
            .extend(self.cluster_sets.iter().cloned());
        let cluster_sets = Vec::from_iter(existing.cluster_sets);
        // A level that the team has not had could keep its pods from starting again.
        let level = (existing.set.as_ref())
            .map_or_else(|| Some(DEFAULT_POD_SECURITY.to_owned()), pod_security);
        let executor = match existing.executor {
            Some(label) => self.executor_of(label),
            None if is_new => Executor::Own,
            None => Executor::None,
        };
        let team = self.team(&cluster_sets, executor.clone(), level.as_deref());
        if self.pod_security.is_some() && team.executor != Executor::Own {
            return Err(CommandError::usage(format_args!(
                "--pod-security: team {name} has an executor of the clusters; label its namespaces there"
            )));
        }
        if !self.yes && (is_new || cluster_sets.len() > had || team.executor != executor) {
            Box::pin(self.check_namespaces(&client, &team, is_new)).await?;
        }
        let keeps_members =
            existing.members.is_some() && self.groups.is_empty() && self.users.is_empty();
        for object in team.objects() {
            if !keeps_members || object["kind"] != "RoleBinding" {
                print_line(format_args!(
                    "{} written",
                    Box::pin(write(&client, object)).await?
                ))?;
            }
        }
        for Subject { kind, name, .. } in
            existing.members.iter().flatten().filter(|_| !keeps_members)
        {
            if !team.members.iter().any(|it| it.0 == kind && it.1 == *name) {
                print::note(format_args!("{kind} {name} is no longer a member"));
            }
        }
        if team.executor != Executor::Own || self.timeout.is_zero() {
            return Ok(());
        }
        let is_repeat = existing.set.is_some();
        Box::pin(executors::wait(
            &client,
            name,
            &cluster_sets,
            self.timeout,
            is_repeat,
        ))
        .await
    }
}

/// Returns whether a namespace holds the works of a cluster, unless a team has it already.
async fn belongs_to_cluster(client: &Client, namespace: &str) -> kube::Result<bool> {
    let clusters = Api::<ManagedCluster>::all(client.clone());
    let bindings = Api::<RoleBinding>::namespaced(client.clone(), namespace);
    Ok(clusters.get_metadata_opt(namespace).await?.is_some()
        && bindings.get_metadata_opt(MEMBER_ROLE).await?.is_none())
}

/// Gives Kubernetes the kinds and the rules that the embedded hub has built in.
async fn prepare(client: &Client) -> Result<(), CommandError> {
    let installed = crds::create_missing(client, &muster_api::crds::cluster_sets()).await;
    installed.map_err(|error| {
        CommandError::Refused(format!(
            "failed to install the CRDs of cluster sets: {error}"
        ))
    })?;
    let mut objects = policies::of_hub(&[]);
    let install = async {
        let missing = policies::missing(client, &objects).await?;
        objects.retain(|it| missing.iter().any(|name| it["metadata"]["name"] == *name));
        policies::apply(client, &objects).await
    };
    match Box::pin(install).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Err(CommandError::Refused(
            "teams need admission policies, which a hub on Kubernetes has from version 1.30".into(),
        )),
        installed => installed.map_err(failed_to("install deploy/policies/hub.yaml")),
    }
}
