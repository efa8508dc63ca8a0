//! Lists the clusters that a command would leave and the data that it would delete, and turns a yes into a consent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};

use jiff::Timestamp;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::consent::MAX_OBJECTS;
use muster_ctl::clock::hub_time;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_ctl::print;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_fleet::blueprint::Shrinkage;
use muster_fleet::replicaset::{Change, Listed, SetConsent};
use muster_work::ownership::Orphans;
use muster_work::preview::Preview;

use super::agents_set::agent_manifest;
use super::diff::{self, Consent, Plan, Planned, Report};
use super::interrupt::interruptible;

pub(super) const CANCELLED: &str = "cancelled; nothing was changed";

/// The terminal of the user. Standard input may carry the manifests.
pub(super) struct Terminal(File);

impl Terminal {
    /// Returns `None` after `--yes`, and in a script.
    pub(super) fn open(yes: bool) -> Option<Self> {
        if yes || !(io::stdin().is_terminal() || io::stderr().is_terminal()) {
            return None;
        }
        let opened = File::options().read(true).write(true).open("/dev/tty");
        opened.ok().map(Self)
    }

    /// Returns whether a command would get a yes, for its preview.
    pub(super) fn consent(yes: bool) -> Consent {
        match Self::open(yes) {
            Some(_) => Consent::Asked,
            None if yes => Consent::Given,
            None => Consent::Absent,
        }
    }

    /// Asks whether the listed data may be deleted.
    pub(super) async fn agrees(self, listed: &str) -> Result<bool, CommandError> {
        self.agrees_to(listed, "Delete this data?").await
    }

    /// Prints a list, and asks a question about it.
    pub(super) async fn agrees_to(
        self,
        listed: &str,
        question: &str,
    ) -> Result<bool, CommandError> {
        let question = format!("{}\n\n{question} [y/N] ", print::escaped(listed));
        let (sender, answer) = tokio::sync::oneshot::channel();
        // The runtime would wait for a blocking task after Ctrl-C.
        std::thread::spawn(move || sender.send(self.ask(&question)));
        let answer = interruptible(async { Ok(answer.await) }).await?;
        let answer = answer.ok().and_then(Result::ok).unwrap_or_default();
        Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
    }

    fn ask(mut self, question: &str) -> io::Result<String> {
        self.0.write_all(question.as_bytes())?;
        let mut answer = String::new();
        BufReader::new(self.0).read_line(&mut answer)?;
        Ok(answer)
    }
}

/// Prints what `--yes` agrees to. A yes covers only what was listed, so this must not fail.
pub(super) fn announce(listed: &str) -> Result<(), CommandError> {
    print_or_refuse(format_args!("deleting this data:\n{listed}"))
}

/// Prints a list that has to be seen before anything changes.
pub(super) fn print_or_refuse(listed: impl Display) -> Result<(), CommandError> {
    let printed = print_line(format_args!("{listed}"));
    printed.map_err(|error| CommandError::Refused(format!("{error}; nothing was changed")))
}

/// A command that is about to change or delete a set.
pub(super) struct Question<'a> {
    pub(super) target: &'a Target,
    pub(super) old: &'a ManifestWorkReplicaSet,
    /// `None` for a deletion.
    pub(super) new: Option<&'a Objects>,
    /// Whether the command has `--yes`.
    pub(super) yes: bool,
    /// The generation that the set has after the command's write.
    pub(super) generation: i64,
    /// Why the brake would hold the change.
    pub(super) shrinkage: Option<Shrinkage>,
    /// The applications of the same tree.
    pub(super) planned: &'a [Planned],
}

/// What a user has agreed to.
#[derive(Debug, Default)]
pub(super) struct Answer {
    /// The annotation with the consent, if data would go or objects were called kept.
    pub(super) consent: Option<String>,
    /// Whether the set may leave the clusters that it no longer selects.
    pub(super) may_leave: bool,
    /// Whether the change may pass the brake.
    pub(super) may_shrink: bool,
}

impl Question<'_> {
    /// Lists what would go, and returns what the user agrees to. Fails after a no on the terminal.
    /// Where nobody can be asked, it names what stays, and fails if an agent cannot keep that.
    pub(super) async fn ask(&self) -> Result<Answer, CommandError> {
        let (target, terminal) = (self.target, Terminal::open(self.yes));
        let mut answer = Answer {
            consent: None,
            may_leave: self.yes,
            may_shrink: self.yes,
        };
        let set = self.new.map_or(self.old, |it| &it.set);
        let protects_data = diff::protects_data(self.old, set);
        let time = hub_time(&target.access.client).await;
        let plan = match Box::pin(Plan::of_change(target, self.old, self.new)).await {
            Err(error) if terminal.is_none() || protects_data == Some(true) => {
                if protects_data != Some(false) {
                    print::note(format_args!("no consent to delete data is given: {error}"));
                }
                return Ok(answer);
            }
            plan => plan?,
        };
        let is_protected = plan.is_protected && protects_data != Some(false);
        let mut previews = BTreeMap::new();
        if terminal.is_some() || is_protected {
            previews = Box::pin(diff::removals(target, &plan, self.planned)).await?;
        }
        if orphans_all(set) {
            // That option is what keeps the agents running.
            let hint = if agent_manifest(set).is_some() {
                ""
            } else {
                "; to end that, remove spec.manifestWorkTemplate.deleteOption from it"
            };
            if !previews.is_empty() {
                print::note(format_args!(
                    "nothing is deleted, because {target} orphans its objects{hint}"
                ));
            }
            answer.may_leave = true;
            return Ok(answer);
        }
        let mut data = report(&previews, |it, name| it.data.contains(name));
        let mut consent = None;
        if data.is_some() {
            match SetConsent::annotation(self.generation, time, self.listed(&plan, &previews)) {
                Err(limit) if is_protected => {
                    print::note(format_args!("no data is deleted: {limit}"));
                    data = None;
                }
                annotation => consent = annotation.ok(),
            }
        }
        let left = self.departure(&plan);
        if let Some(terminal) = terminal {
            answer.may_leave = self
                .ask_on(terminal, left.as_deref(), data.as_deref())
                .await?;
            answer.may_shrink = self.shrinkage.is_some();
            answer.consent = consent;
        } else if self.yes {
            left.map(print_or_refuse).transpose()?;
            data.as_deref().map(announce).transpose()?;
            answer.consent = consent;
        } else if let Some(left) = left {
            let Target { access, name } = target;
            let namespace = &access.namespace;
            if plan.is_move() {
                print::note(format_args!(
                    "{left}\nit leaves once a new cluster has succeeded"
                ));
            } else {
                print::note(format_args!(
                    "{left}\nwithout --yes, a removal by another selection waits for: muster rollout approve {name} -n {namespace} --removal"
                ));
            }
        }
        if is_protected {
            let has_consent = answer.consent.is_some();
            self.name_kept(&mut previews, has_consent)?;
            if let Some(whole) = self.with_kept(&plan, &previews, time, has_consent) {
                answer.consent = Some(whole);
            }
        }
        Ok(answer)
    }

    /// Names the clusters that a change takes the set out of, if there are any.
    fn departure(&self, plan: &Plan) -> Option<String> {
        let left = Some(plan.left()).filter(|it| !it.is_empty() && self.new.is_some())?;
        let (count, s) = (left.len(), if left.len() == 1 { "" } else { "s" });
        Some(format!(
            "{} leaves {count} cluster{s}: {}",
            self.target,
            left.join(", ")
        ))
    }

    /// Asks one question about all that would go. Returns whether that has included clusters.
    async fn ask_on(
        &self,
        terminal: Terminal,
        left: Option<&str>,
        data: Option<&str>,
    ) -> Result<bool, CommandError> {
        let dropped = self.shrinkage.as_ref().map(Shrinkage::effect);
        let listed = [dropped.as_deref(), left, data].into_iter().flatten();
        let listed = listed.collect::<Vec<_>>().join("\n\n");
        let agrees = match (left, data) {
            _ if listed.is_empty() => true,
            (_, Some(_)) => terminal.agrees(&listed).await?,
            (Some(_), None) => terminal.agrees_to(&listed, "Remove it there?").await?,
            (None, None) => terminal.agrees_to(&listed, "Ship it?").await?,
        };
        agrees
            .then_some(left.is_some())
            .ok_or_else(|| self.target.refused(CANCELLED))
    }

    fn listed(
        &self,
        plan: &Plan,
        previews: &BTreeMap<String, Preview>,
    ) -> BTreeMap<String, Listed> {
        let with_data = previews.iter().filter(|it| !it.1.data.is_empty());
        let listed = with_data.map(|(cluster, preview)| {
            let objects = preview.consent_keys();
            (cluster.clone(), self.entry(plan, cluster, objects))
        });
        listed.collect()
    }

    fn entry(&self, plan: &Plan, cluster: &str, objects: BTreeSet<String>) -> Listed {
        let change = match plan.leaves(cluster) {
            _ if self.new.is_none() => Change::Deletion,
            true => Change::Deselection,
            false => Change::Pruning,
        };
        Listed {
            change,
            objects,
            kept: Vec::new(),
        }
    }

    /// Returns the annotation that also binds the agents to what was called kept, if that fits.
    fn with_kept(
        &self,
        plan: &Plan,
        previews: &BTreeMap<String, Preview>,
        time: Timestamp,
        has_consent: bool,
    ) -> Option<String> {
        let mut all = self.listed(plan, previews);
        all.retain(|_, _| has_consent);
        for (cluster, preview) in previews {
            let kept = promised(preview);
            if !kept.is_empty() {
                let empty = || self.entry(plan, cluster, BTreeSet::new());
                all.entry(cluster.clone()).or_insert_with(empty).kept = kept;
            }
        }
        if all.is_empty() {
            return None;
        }
        SetConsent::annotation(self.generation, time, all).ok()
    }

    fn name_kept(
        &self,
        previews: &mut BTreeMap<String, Preview>,
        has_consent: bool,
    ) -> Result<(), CommandError> {
        if !has_consent {
            let lost = |it: &Preview, name: &str| it.ignores_protection && it.data.contains(name);
            if let Some(lost) = report(previews, lost) {
                return Err(self.target.refused(format_args!(
                    "the agents of these clusters cannot keep this data, so nothing was changed:\n{lost}\n\
                     add --yes to delete it, or replace those agents with muster's"
                )));
            }
            for preview in previews.values_mut().filter(|it| !it.ignores_protection) {
                preview.keep_data();
            }
        }
        if let Some(kept) = report(previews, |it, name| it.kept.contains(name)) {
            let Target { access, name } = self.target;
            print::note(format_args!(
                "keeping these objects:\n{kept}\nto delete them: muster kept delete {name} -n {}",
                access.namespace
            ));
        }
        let unmanaged = previews.values().flat_map(Preview::without_operator);
        for warning in unmanaged.collect::<BTreeSet<_>>() {
            print::note(format_args!("{warning}"));
        }
        Ok(())
    }
}

/// Returns the objects that a preview calls kept without a condition, Namespaces first. It leaves out
/// claims and volumes, which go only if a consent names them.
fn promised(preview: &Preview) -> Vec<String> {
    let is_storage = |key: &str| {
        matches!(
            key.split_once(' '),
            Some(("PersistentVolume" | "PersistentVolumeClaim", _))
        )
    };
    let mut kept: Vec<String> = preview.kept.iter().cloned().collect();
    kept.retain(|it| !preview.doubts.contains_key(it) && !is_storage(it));
    kept.sort_by_key(|it| !it.starts_with("Namespace "));
    kept.truncate(MAX_OBJECTS);
    kept
}

/// Returns whether a set has the option that an unfinished `delete --orphan` leaves in it.
fn orphans_all(set: &ManifestWorkReplicaSet) -> bool {
    let option = set.spec.manifest_work_template.delete_option.as_ref();
    Orphans::new(option) == Orphans::All
}

/// Describes some of the objects of each preview, if there are any.
fn report(
    previews: &BTreeMap<String, Preview>,
    includes: impl Fn(&Preview, &str) -> bool,
) -> Option<String> {
    let narrowed = previews.iter().filter_map(|(cluster, preview)| {
        let mut changes = preview.changes.clone();
        changes.retain(|name, _| includes(preview, name));
        let narrowed = Preview {
            changes,
            estimated: preview.estimated.clone(),
            ..Preview::default()
        };
        (!narrowed.changes.is_empty()).then(|| (cluster.clone(), narrowed))
    });
    let narrowed: BTreeMap<_, _> = narrowed.collect();
    (!narrowed.is_empty()).then(|| Report::new(narrowed).to_string())
}
