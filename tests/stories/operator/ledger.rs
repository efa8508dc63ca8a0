//! The invariant. It knows only the objects on the cluster, and what the commands have printed.
//!
//! Data may lose its UID only if a command with `--yes` has listed one of these:
//!
//! - the object itself, if a manifest has made it;
//! - its StatefulSet, its CRD, or the Tenant that owns its Namespace or CRD;
//! - its Namespace, if the command is `muster kept delete`.
//!
//! A listing counts for one change. It ends when the object is gone, the set applies it again, or the
//! change is cancelled.
//!
//! A Secret is a key of each claim that a pod has mounted beside it. A key may go only with its claims,
//! and its values change only after `--replace-secret`.
//!
//! No listing lets a stranger's values change, or an object go that another set wants.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::census::{CLAIM, DEFINITION, NAMESPACE, Object, SECRET, Stamp, VOLUME};
use super::cloud::TENANT;

/// The line above the data that a command deletes.
const HEADING: &str = "deleting this data:";

/// An object that a command has listed.
#[derive(Debug)]
struct Consent {
    object: String,
    command: Stamp,
}

/// The data that has been seen, and what became of it.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The cluster as it was last seen.
    pub(super) objects: Vec<Object>,
    /// The oldest first.
    consents: Vec<Consent>,
    /// The UIDs of what was in a listed object when that went. Kubernetes deletes it later.
    following: BTreeSet<String>,
    /// The UIDs of the objects that a set wants which has yet to arrive.
    pub(super) wanted: BTreeSet<String>,
    /// The UIDs of each key and its claim.
    keys: BTreeSet<(String, String)>,
    /// The UIDs of the claims that must follow their key, with the name of that key.
    locked: BTreeMap<String, String>,
    /// The names of the Secrets that may get new values once.
    pub(super) replaceable: BTreeSet<String>,
    /// The names of the data that has gone with consent.
    pub(super) deleted: Vec<String>,
    /// The names of the data that has gone without.
    pub(super) lost: Vec<String>,
}

impl Ledger {
    /// Returns how many objects of data it has seen.
    pub(super) fn seen(&self) -> usize {
        let alive = self.objects.iter().filter(|it| it.is_data);
        alive.count() + self.deleted.len() + self.lost.len()
    }

    /// Returns whether an object of this name is on the cluster.
    pub(super) fn has(&self, name: &str) -> bool {
        self.objects.iter().any(|it| it.name == name)
    }

    /// Takes the objects that a command with `--yes` has [listed].
    pub(super) fn agree(&mut self, command: &Stamp, of_kept: bool, listed: &[String]) {
        let counts = |object: &&String| of_kept || !object.starts_with(NAMESPACE);
        let consents = listed.iter().filter(counts).map(|object| Consent {
            object: object.clone(),
            command: command.clone(),
        });
        self.consents.extend(consents);
    }

    /// Ends the listings of a set whose change was cancelled.
    pub(super) fn cancel(&mut self, set: &str) {
        self.consents.retain(|it| it.command.set != set);
    }

    /// Records a loss, and returns its line.
    pub(super) fn lose(&mut self, what: String) -> String {
        let line = format!("LOST: {what}");
        self.lost.push(what);
        line
    }

    /// Ends a run. A claim that was listed but has stayed still needs its key.
    pub(super) fn close(&mut self) {
        for claim in &self.objects {
            let key = self.locked.get(&claim.uid);
            (self.lost).extend(key.map(|it| format!("the key {it} of {}", claim.name)));
        }
    }

    /// Returns the claims on the cluster of which this is a key.
    fn claims_of(&self, key: &Object) -> Vec<Object> {
        let needs = |it: &&Object| self.keys.contains(&(key.uid.clone(), it.uid.clone()));
        self.objects.iter().filter(needs).cloned().collect()
    }

    fn find_keys(&mut self) {
        for workload in self.objects.iter().filter(|it| !it.uses.is_empty()) {
            let used = |kind: &'static str| {
                let all = self.objects.iter();
                all.filter(move |it| it.name.starts_with(kind) && workload.uses.contains(&it.name))
            };
            for key in used(SECRET) {
                (self.keys).extend(used(CLAIM).map(|it| (key.uid.clone(), it.uid.clone())));
            }
        }
    }

    /// Compares the cluster with its last state, and returns a line for all data that has gone.
    pub(super) fn observe(&mut self, now: Vec<Object>) -> Vec<String> {
        let before = std::mem::replace(&mut self.objects, now);
        let is_gone = |old: &&Object| self.objects.iter().all(|it| it.uid != old.uid);
        let gone: Vec<_> = before.iter().filter(is_gone).collect();
        let mut lines = Vec::new();
        for old in before.iter().filter(|it| it.content.is_some()) {
            let is_changed = |it: &&Object| it.uid == old.uid && it.content != old.content;
            let Some(Object { name, content, .. }) = self.objects.iter().find(is_changed).cloned()
            else {
                continue;
            };
            let is_guarded = old.is_data || !self.claims_of(old).is_empty();
            if is_guarded && !self.replaceable.remove(&name) {
                lines.push(self.lose(format!("the content of {name}, now {content:?}")));
            }
        }
        for object in &gone {
            for claim in self.claims_of(object) {
                if self.may_go(&claim) {
                    self.locked.insert(claim.uid, object.name.clone());
                } else {
                    lines.push(self.lose(format!("the key {} of {}", object.name, claim.name)));
                }
            }
            let is_wanted = self.wanted.contains(&object.uid);
            if !object.is_data && !is_wanted {
                continue;
            }
            if !is_wanted && self.may_go(object) {
                lines.push(format!("gone as listed: {}", object.name));
                self.deleted.push(object.name.clone());
            } else {
                lines.push(self.lose(object.name.clone()));
            }
        }
        for object in gone {
            if let Some(used) = self.consents.iter().position(|it| it.object == object.name) {
                self.consents.remove(used);
                let inside = before.iter().filter(|it| it.is_in(&object.name));
                self.following.extend(inside.map(|it| it.uid.clone()));
            }
        }
        self.consents.retain(|Consent { object, command }| {
            let listed = self.objects.iter().find(|it| it.name == *object);
            let stamp = listed.and_then(|it| it.stamp.as_ref());
            stamp.is_none_or(|it| it.set != command.set || it.step <= command.step)
        });
        self.find_keys();
        lines
    }

    fn may_go(&self, object: &Object) -> bool {
        let may_be_named = object.is_applied || object.name.starts_with(NAMESPACE);
        let covers = |listed: &str| may_be_named && listed == object.name || object.is_in(listed);
        self.following.contains(&object.uid) || self.consents.iter().any(|it| covers(&it.object))
    }
}

/// Returns the objects that the standard output of a command with `--yes` lists for a cluster.
pub(super) fn listed(output: &str, cluster: &str) -> Vec<String> {
    let (mut objects, mut is_here) = (Vec::new(), false);
    for line in output.lines().skip_while(|line| *line != HEADING) {
        match line.strip_prefix("  ") {
            Some(entry) if is_here => {
                objects.extend(entry.strip_suffix(": delete").and_then(without_group));
            }
            Some(_) => {}
            None => is_here = line.split(['(', ')', ',', ' ']).any(|it| it == cluster),
        }
    }
    objects
}

/// Returns the objects of which a command says that they stay.
pub(super) fn called_kept(output: &str) -> Vec<String> {
    let entries = output
        .lines()
        .filter_map(|it| it.trim().split_once(": keep"));
    let certain = entries.filter(|(_, reason)| !reason.starts_with(", if "));
    certain.filter_map(|it| without_group(it.0)).collect()
}

/// The census names an object by its kind alone.
fn without_group(listed: &str) -> Option<String> {
    let (type_, name) = listed.split_once(' ')?;
    let kind = type_.split('.').next()?;
    // An estimate gives it the target namespace.
    let name = if [TENANT, VOLUME, DEFINITION].contains(&kind) {
        name.rsplit('/').next()?
    } else {
        name
    };
    Some(format!("{kind} {name}"))
}

/// Checks the invariant itself, which would otherwise pass by allowing everything.
pub(super) fn judges_known_cases() -> Result<()> {
    let stamp = |step| Stamp {
        set: "shop".to_owned(),
        step,
    };
    let claim = |is_applied, step| Object {
        name: "PersistentVolumeClaim a/b".to_owned(),
        uid: "1".to_owned(),
        is_data: true,
        is_applied,
        holder: Some("StatefulSet a/db".to_owned()),
        namespace: Some("Namespace a".to_owned()),
        stamp: Some(stamp(step)),
        ..Object::default()
    };
    let (own, foreign, applied_again) = (claim(true, 1), claim(false, 1), claim(true, 3));
    for (object, heading, entry, of_kept, is_lost) in [
        (&own, HEADING, "PersistentVolumeClaim a/b", false, false),
        (&own, "kept:", "PersistentVolumeClaim a/b", false, true),
        (&own, HEADING, "PersistentVolumeClaim a/c", false, true),
        (&own, HEADING, "StatefulSet a/db", false, false),
        (&own, HEADING, "Namespace a", false, true),
        (&foreign, HEADING, "Namespace a", true, false),
        (&foreign, HEADING, "PersistentVolumeClaim a/b", true, true),
        (
            &applied_again,
            HEADING,
            "PersistentVolumeClaim a/b",
            false,
            true,
        ),
    ] {
        let mut ledger = Ledger::default();
        let output = format!("{heading}\nin 1 cluster (edge):\n  {entry}: delete\n");
        ensure!(listed(&output, "away").is_empty(), "{output}");
        ledger.agree(&stamp(2), of_kept, &listed(&output, "edge"));
        ledger.observe(vec![object.clone()]);
        // The same name with another UID is another object.
        let uid = "2".to_owned();
        let lines = ledger.observe(vec![Object {
            uid,
            ..object.clone()
        }]);
        ensure!(
            lines.len() == 1 && ledger.lost.len() == usize::from(is_lost),
            "{object:?} after {output}: {lines:?}"
        );
    }
    Ok(())
}

/// Checks the rules for keys.
pub(super) fn judges_keys() -> Result<()> {
    let object = |name: &str| Object {
        name: name.to_owned(),
        uid: name.to_owned(),
        is_data: name.starts_with(CLAIM),
        is_applied: true,
        ..Object::default()
    };
    let secret = |name: &str, value: &str| Object {
        content: Some(value.to_owned()),
        ..object(&format!("{SECRET} {name}"))
    };
    let (claim, key) = (object("PersistentVolumeClaim a/b"), secret("a/key", "old"));
    let (other, changed) = (secret("a/other", "old"), secret("a/key", "new"));
    let mut workload = object("Deployment a/db");
    workload.uses = vec![claim.name.clone(), key.name.clone()];
    for (then, is_listed, is_replaceable, is_lost) in [
        (vec![&claim, &key], false, false, false),
        (vec![&claim], false, false, true),
        (vec![&claim], false, true, true),
        (vec![&claim], true, false, true),
        (vec![], true, false, false),
        (vec![&claim, &changed], false, false, true),
        (vec![&claim, &changed], true, false, true),
        (vec![&claim, &changed], false, true, false),
    ] {
        let mut ledger = Ledger::default();
        ledger.observe([&claim, &key, &other, &workload].map(Object::clone).into());
        if is_listed {
            let (set, step) = ("shop".to_owned(), 1);
            ledger.agree(
                &Stamp { set, step },
                false,
                std::slice::from_ref(&claim.name),
            );
        }
        (ledger.replaceable).extend(is_replaceable.then(|| key.name.clone()));
        ledger.observe(then.iter().copied().cloned().collect());
        ledger.close();
        let lost = ledger.lost;
        ensure!(lost.len() == usize::from(is_lost), "{then:?}: {lost:?}");
    }
    Ok(())
}
