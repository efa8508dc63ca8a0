//! `muster kept`: lists, deletes or forgets what protected sets have left on their clusters.

mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use kube::api::ListParams;
use kube::{Api, Client};
use muster_api::work::RawManifestWork;
use muster_apimachinery::age::age;
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::consent::object_key;
use muster_contract::dry_run::Effect;
use muster_contract::kept::Kept;
use muster_contract::manifest::Gvk;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_contract::query::kept::{Action, Entry, MAX_UIDS, Request};
use muster_ctl::access::{Access, AccessArgs};
use muster_ctl::clock::hub_time;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::names::{cluster_name, set_name};
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::table::table;
use muster_ctl::value_parsers::duration;
use muster_ctl::{print, process};
use muster_fleet::replicaset::owner_label;
use muster_kubeclient::list_each;
use muster_query::kept::Order;
use muster_work::preview::{Manifests, Preview};
use serde_json::json;

use self::survey::Survey;
use super::confirm::{self, Terminal};
use super::{completion, diff};

/// The most clusters that an error names.
const MAX_NAMES: usize = 5;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct KeptArgs {
    #[command(subcommand)]
    command: Option<KeptCommand>,
    #[command(flatten)]
    selection: Selection,
    /// Output format. wide adds why each object was kept.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
}

#[derive(Debug, Subcommand)]
enum KeptCommand {
    /// Delete kept objects, after listing them and asking.
    #[command(mut_arg("name", |it| it.required(true)), mut_arg("all_namespaces", |it| it.hide(true)))]
    Delete {
        #[command(flatten)]
        selection: Selection,
        /// Also delete the objects that muster did not create.
        #[arg(long)]
        adopted: bool,
        /// Do not ask.
        #[arg(short, long)]
        yes: bool,
    },
    /// Drop kept objects from the list, and leave them on their clusters.
    #[command(mut_arg("name", |it| it.required(true)), mut_arg("all_namespaces", |it| it.hide(true)))]
    Forget {
        #[command(flatten)]
        selection: Selection,
    },
}

/// Which kept objects are meant.
#[derive(Debug, Args)]
struct Selection {
    /// Name of the ManifestWorkReplicaSet, which need no longer exist.
    #[arg(value_parser = set_name, add = completion::sets())]
    name: Option<String>,
    /// Include the sets of all namespaces of the hub.
    #[arg(short = 'A', long, conflicts_with = "name")]
    all_namespaces: bool,
    /// Ask this cluster only (repeatable).
    #[arg(long = "cluster", value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    clusters: Vec<String>,
    /// Include this object only, as the list names it (repeatable).
    #[arg(long = "object", value_name = "OBJECT")]
    objects: Vec<String>,
    /// How long to wait for the clusters.
    #[arg(long, default_value = "5m", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    access: AccessArgs,
}

fn name_of(kept: &Kept) -> String {
    let object = &kept.object;
    let gvk = Gvk {
        group: &object.group,
        version: &object.version,
        kind: &kept.kind,
    };
    object_key(gvk, &object.namespace, &object.name)
}

/// Names what the sets of others have left in a namespace, in the clusters that answer in time.
pub async fn left_by_others(
    client: Client,
    team: &str,
    home: &str,
    limit: Duration,
) -> BTreeSet<String> {
    let request = Request {
        namespace: None,
        set: None,
        action: Action::List,
    };
    let (order, namespace) = (
        Order {
            request,
            clusters: Vec::new(),
        },
        team.to_owned(),
    );
    let survey = Box::pin(Survey::take(&Access { client, namespace }, &order, limit))
        .await
        .unwrap_or_default();
    let is_of_team = |it: &Kept| it.set.split('.').next() == Some(team);
    let kept = survey.all().map(|it| &it.1.kept);
    kept.filter(|it| it.object.namespace == home && !is_of_team(it))
        .map(|it| format!("kept {}", name_of(it)))
        .collect()
}

impl KeptArgs {
    pub fn run(self) -> ExitCode {
        finish(process::block_on(Box::pin(async {
            match &self.command {
                None => self.selection.list(self.output).await,
                Some(KeptCommand::Forget { selection }) => selection.forget().await,
                Some(KeptCommand::Delete {
                    selection,
                    adopted,
                    yes,
                }) => selection.delete(*adopted, *yes).await,
            }
        })))
    }
}

impl Selection {
    async fn ask(
        &self,
        access: &Access,
        action: Action,
        clusters: Vec<String>,
    ) -> Result<Survey, CommandError> {
        let request = Request {
            namespace: (!self.all_namespaces).then(|| access.namespace.clone()),
            set: (self.name.as_ref()).map(|name| owner_label(&access.namespace, name)),
            action,
        };
        let order = Order { request, clusters };
        let mut survey = Box::pin(Survey::take(access, &order, self.timeout)).await?;
        for entries in survey.entries.values_mut() {
            entries
                .retain(|it| self.objects.is_empty() || self.objects.contains(&name_of(&it.kept)));
        }
        Ok(survey)
    }

    /// Carries out an action for some entries. Returns those that are left, and the silent clusters.
    async fn act(
        &self,
        access: &Access,
        entries: &[(&str, &Entry)],
        action: impl Fn(Vec<String>) -> Action,
    ) -> Result<Survey, CommandError> {
        let mut left = Survey::default();
        for some in entries.chunks(MAX_UIDS) {
            let uids = some.iter().map(|it| it.1.kept.object.uid.clone()).collect();
            let clusters: BTreeSet<_> = some.iter().map(|it| it.0.to_owned()).collect();
            let survey = self.ask(access, action(uids), Vec::from_iter(clusters));
            let survey = survey.await?;
            left.gaps.extend(survey.gaps);
            for (cluster, entries) in survey.entries {
                left.entries.entry(cluster).or_default().extend(entries);
            }
        }
        Ok(left)
    }

    async fn list(&self, output: Option<Output>) -> Result<(), CommandError> {
        let access = Access::open(&self.access).await?;
        let survey = self.ask(&access, Action::List, self.clusters.clone());
        let mut survey = survey.await?;
        let now = hub_time(&access.client).await;
        Box::pin(survey.correct_times(&access.client, now)).await;
        let set_of = |kept: &Kept| kept.set.replacen('.', "/", 1);
        if let Some(format @ (Output::Json | Output::Yaml)) = output {
            let items = survey.all().map(|(cluster, Entry { kept, .. })| {
                let mut item = json!(kept);
                (item["cluster"], item["set"]) = (cluster.into(), set_of(kept).into());
                item
            });
            let list = json!({"items": items.collect::<Vec<_>>(), "unanswered": survey.gaps});
            print_line(document(&list, "the kept objects", format)?)?;
        } else if survey.all().next().is_some() {
            let columns = if output.is_some() { 6 } else { 5 };
            let rows = survey.all().map(|(cluster, Entry { kept, .. })| {
                let (cause, reason) = (kept.cause.clone(), kept.reason.clone());
                let age = age(kept.since.min(now), now);
                [
                    set_of(kept),
                    cluster.into(),
                    name_of(kept),
                    cause,
                    age,
                    reason,
                ][..columns]
                    .to_vec()
            });
            let header = ["SET", "CLUSTER", "OBJECT", "CAUSE", "AGE", "REASON"];
            print_line(table(header[..columns].to_vec(), rows))?;
        } else if survey.gaps.is_empty() {
            print::note("nothing is kept");
        }
        complete(&survey.gaps)
    }

    async fn forget(&self) -> Result<(), CommandError> {
        let access = Access::open(&self.access).await?;
        let survey = self.ask(&access, Action::List, self.clusters.clone());
        let survey = survey.await?;
        let entries: Vec<_> = survey.all().collect();
        let left = self.act(&access, &entries, |uids| Action::Forget { uids });
        let mut left = left.await?;
        let done = entries.iter().filter(|it| !left.gaps.contains_key(it.0));
        print_line(format_args!("kept objects forgotten: {}", done.count()))?;
        left.gaps.extend(survey.gaps);
        complete(&left.gaps)
    }

    async fn delete(&self, takes_adopted: bool, yes: bool) -> Result<(), CommandError> {
        let access = Access::open(&self.access).await?;
        let time = hub_time(&access.client).await;
        let listed = self.ask(&access, Action::List, self.clusters.clone());
        let listed = listed.await?;
        let (spared, meant): (Vec<_>, Vec<_>) =
            (listed.all()).partition(|it| it.1.kept.adopted && !takes_adopted);
        let survey = self.act(&access, &meant, |uids| Action::Inspect { uids });
        let mut survey = survey.await?;
        survey.gaps.extend(listed.gaps.clone());
        let hint = || Effect::Keep("muster did not create it; --adopted deletes it".to_owned());
        let mut staying: Vec<_> = spared.into_iter().map(|it| (it.0, it.1, hint())).collect();
        let mut chosen = Vec::new();
        for (cluster, entry) in survey.all() {
            match &entry.blocker {
                Some(why) => staying.push((cluster, entry, Effect::Keep(why.clone()))),
                None => chosen.push((cluster, entry)),
            }
        }
        if !staying.is_empty() {
            print::note(format_args!("these objects stay:\n{}", report(staying)));
        }
        if chosen.is_empty() {
            print::note("there is nothing to delete");
            return complete(&survey.gaps);
        }
        let deletions = chosen.iter();
        let listed =
            report(deletions.map(|it| (it.0, it.1, Effect::Delete(it.1.contents.clone()))));
        match Terminal::open(yes) {
            Some(terminal) => {
                if !terminal.agrees(&listed).await? {
                    return Err(CommandError::Refused(confirm::CANCELLED.to_owned()));
                }
            }
            None if yes => confirm::announce(&listed)?,
            None => {
                let refusal = format!("nothing was deleted; --yes deletes this data:\n{listed}");
                return Err(CommandError::Refused(refusal));
            }
        }
        let left = self.act(&access, &chosen, |uids| Action::Delete { uids, time });
        let mut left = left.await?;
        let answered = chosen.iter().filter(|it| !left.gaps.contains_key(it.0));
        let deleted = answered.count().saturating_sub(left.all().count());
        print_line(format_args!("kept objects deleted: {deleted}"))?;
        if left.all().next().is_some() {
            let why = |it: &Entry| Effect::Keep(it.blocker.clone().unwrap_or_default());
            let stayed = report(left.all().map(|it| (it.0, it.1, why(it.1))));
            return Err(CommandError::Incomplete(format!(
                "these objects stay:\n{stayed}"
            )));
        }
        left.gaps.extend(survey.gaps);
        complete(&left.gaps)
    }
}

/// Names the data that stays in a cluster when all its works are removed. Afterwards, no agent can
/// be asked.
///
/// # Errors
///
/// Fails if the works cannot be listed.
pub async fn name_what_stays(client: Client, cluster: &str) -> kube::Result<()> {
    let api = Api::<RawManifestWork>::namespaced(client, cluster);
    let protected =
        ListParams::default().labels(&format!("{PROTECT_DATA_LABEL}=true,{OTHER_WORKS}"));
    let mut all = Preview::default();
    let each = |work: RawManifestWork| {
        let manifests = Manifests::of(&diff::parse(work.spec.as_deref()));
        let mut preview = Preview::estimate(&manifests, &Manifests::default(), None);
        preview.assume_protection();
        preview.keep_data();
        let changes = preview.changes.into_iter();
        all.changes
            .extend(changes.filter(|it| preview.kept.contains(&it.0)));
    };
    list_each(&api, &protected, each).await?;
    if !all.changes.is_empty() {
        let kept = diff::Report::new([(cluster.to_owned(), all)].into());
        print::note(format_args!(
            "keeping these objects:\n{kept}\ndelete them in the cluster, or join it again and run muster kept"
        ));
    }
    Ok(())
}

/// Describes what happens to some entries, as `muster diff` would.
fn report<'a>(effects: impl IntoIterator<Item = (&'a str, &'a Entry, Effect)>) -> String {
    let mut previews = BTreeMap::<_, Preview>::new();
    for (cluster, entry, effect) in effects {
        let preview = previews.entry(cluster.to_owned()).or_default();
        preview.add(&name_of(&entry.kept), effect);
    }
    diff::Report::new(previews).to_string()
}

/// Fails if some clusters have not answered, and names the first.
fn complete(gaps: &BTreeMap<String, String>) -> Result<(), CommandError> {
    if gaps.is_empty() {
        return Ok(());
    }
    let named = gaps.iter().take(MAX_NAMES);
    let named: Vec<_> = named.map(|(name, why)| format!("{name}: {why}")).collect();
    let more = if gaps.len() > MAX_NAMES { "; …" } else { "" };
    Err(CommandError::Incomplete(format!(
        "clusters without a full answer ({}): {}{more}",
        gaps.len(),
        named.join("; ")
    )))
}
