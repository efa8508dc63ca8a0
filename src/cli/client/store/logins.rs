//! Keeps a restore from reviving the logins and rights that were taken away after the backup.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use jiff::{SignedDuration, Timestamp};
use muster_apiserver::{BackupEntry, RestoreError};
use serde_json::{Value, json};

/// The namespace that identifies a store, and has its bootstrap tokens.
pub(super) const HOME: &str = "kube-system";
/// Annotation on the hub's namespace `kube-system`: the periods that restores have undone, as JSON. The
/// store knows nothing of the logins that were created in them.
const UNDONE_PERIODS_ANNOTATION: &str = "muster.dev/undone-periods";
const MAX_PERIODS: usize = 32;
const CLUSTERS: &str = "managedclusters";

/// The plural of an object's kind, and its `namespace/name`.
type Key = (String, String);

fn is_home(entry: &BackupEntry) -> bool {
    entry.resource == "namespaces" && entry.object["metadata"]["name"] == HOME
}

/// Returns the key of an object that gives access.
fn key_of(BackupEntry { resource, object }: &BackupEntry) -> Option<Key> {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    let gives_access = match (plural, group) {
        ("secrets", "") => object["type"] == "bootstrap.kubernetes.io/token",
        ("serviceaccounts", "")
        | (CLUSTERS | "managedclustersetbindings", "cluster.open-cluster-management.io")
        | (_, "rbac.authorization.k8s.io") => true,
        _ => false,
    };
    let path = ["namespace", "name"].map(|it| object["metadata"][it].as_str());
    gives_access.then(|| {
        (
            plural.to_owned(),
            path.into_iter().flatten().collect::<Vec<_>>().join("/"),
        )
    })
}

fn created(object: &Value) -> Option<Timestamp> {
    object["metadata"]["creationTimestamp"]
        .as_str()?
        .parse()
        .ok()
}

/// The objects of a store that give access.
#[derive(Debug, Default)]
pub(super) struct Logins {
    objects: BTreeMap<Key, Value>,
    /// The UID of [`HOME`].
    store: Value,
    undone: Vec<(Timestamp, Timestamp)>,
}

impl Logins {
    pub(super) fn of(
        backup: impl Iterator<Item = Result<BackupEntry, RestoreError>>,
    ) -> Result<Self, RestoreError> {
        let mut logins = Self::default();
        for entry in backup {
            logins.add(entry?);
        }
        Ok(logins)
    }

    pub(super) fn add(&mut self, entry: BackupEntry) {
        if is_home(&entry) {
            let metadata = &entry.object["metadata"];
            let periods = metadata["annotations"][UNDONE_PERIODS_ANNOTATION].as_str();
            self.undone = periods
                .and_then(|it| serde_json::from_str(it).ok())
                .unwrap_or_default();
            self.store = metadata["uid"].clone();
        } else if let Some(key) = key_of(&entry) {
            self.objects.insert(key, entry.object);
        }
    }

    /// Returns whether an earlier restore has removed an object, or kept it from ever getting here.
    fn has_missed(&self, object: &Value) -> bool {
        created(object)
            .is_some_and(|at| self.undone.iter().any(|(from, to)| *from < at && at <= *to))
    }
}

/// Returns the merge patch that takes from an object of the backup what its `last` state has lost. Null
/// stands for all of it.
fn revoke(kind: &str, object: &Value, last: Option<&Value>, now: Timestamp) -> Option<Value> {
    let last = last.filter(|it| it["metadata"]["deletionTimestamp"].is_null());
    let differs = |last: &Value, pointer| last.pointer(pointer) != object.pointer(pointer);
    // A certificate is valid only for a cluster that is older.
    let cluster = |since: &Value, is_accepted: bool| json!({"metadata": {"creationTimestamp": since}, "spec": {"hubAcceptsClient": is_accepted}});
    let is_accepted = |it: &Value| it["spec"]["hubAcceptsClient"] == true;
    match (kind, last) {
        (CLUSTERS, None) => Some(cluster(
            &json!(format!("{:.0}", now + SignedDuration::from_secs(1))),
            false,
        )),
        (CLUSTERS, Some(last)) => (created(last) > created(object)
            || is_accepted(object) && !is_accepted(last))
        .then(|| {
            cluster(
                &json!(created(last).max(created(object))),
                is_accepted(object) && is_accepted(last),
            )
        }),
        (_, None) => Some(Value::Null),
        // The tokens of the later account stay valid.
        ("serviceaccounts", Some(last)) => differs(last, "/metadata/uid")
            .then(|| json!({"metadata": {"uid": last["metadata"]["uid"]}})),
        ("secrets", Some(last)) => differs(last, "/data").then_some(Value::Null),
        (_, Some(last)) => {
            let field = if kind.ends_with("bindings") {
                "subjects"
            } else {
                "rules"
            };
            let [had, has] =
                [object, last].map(|it| it[field].as_array().map_or(&[][..], Vec::as_slice));
            (differs(last, "/roleRef") || had.iter().any(|it| !has.contains(it)))
                .then(|| json!({field: last[field], "roleRef": last["roleRef"]}))
        }
    }
}

/// What a restore changes in the objects of its backup that give access.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    patches: BTreeMap<Key, Value>,
    undone: Vec<(Timestamp, Timestamp)>,
    /// Names the logins that stay revoked, and those that may come back.
    pub(super) report: String,
}

impl Revocations {
    /// `last` is the store that is replaced, or why that cannot be read.
    pub(super) fn new(
        backup: &Logins,
        last: Result<&Logins, impl Display>,
        now: Timestamp,
    ) -> Self {
        let (last, why) = match last {
            Ok(last) if last.store == backup.store => {
                (Some(last), "was restored before".to_owned())
            }
            Ok(_) => (None, "is another one".to_owned()),
            Err(error) => (None, format!("cannot be read ({error})")),
        };
        let (mut patches, mut unchecked) = (BTreeMap::new(), Vec::new());
        for (key, object) in &backup.objects {
            match last.filter(|it| it.objects.contains_key(key) || !it.has_missed(object)) {
                Some(last) => patches.extend(
                    revoke(&key.0, object, last.objects.get(key), now).map(|it| (key.clone(), it)),
                ),
                None => unchecked.push(key),
            }
        }
        let newest = backup.objects.values().filter_map(created).max();
        let mut undone = backup.undone.clone();
        undone.extend(newest.map(|from| (from, now)));
        undone.drain(..undone.len().saturating_sub(MAX_PERIODS));
        let revoked = list(
            "these logins and rights were revoked after the backup, and stay so",
            patches.keys(),
        );
        let heading = format!(
            "the replaced store {why}, so these logins and rights of the backup are valid again; revoke \
             those that you had revoked"
        );
        let unchecked = unchecked.into_iter().filter(|it| !it.0.ends_with("roles"));
        Self {
            report: revoked + &list(&heading, unchecked),
            patches,
            undone,
        }
    }

    /// Returns an entry of the backup as it is to be restored, if it is.
    pub(super) fn apply(&self, mut entry: BackupEntry) -> Option<BackupEntry> {
        if is_home(&entry) && !self.undone.is_empty() {
            let annotations = json!({UNDONE_PERIODS_ANNOTATION: json!(self.undone).to_string()});
            json_patch::merge(
                &mut entry.object,
                &json!({"metadata": {"annotations": annotations}}),
            );
        } else if let Some(patch) = key_of(&entry).and_then(|it| self.patches.get(&it)) {
            json_patch::merge(&mut entry.object, patch);
        }
        Some(entry).filter(|it| !it.object.is_null())
    }
}

/// Leaves out the roles and bindings that the hub writes by itself.
fn list<'a>(heading: &str, keys: impl Iterator<Item = &'a Key>) -> String {
    let is_built_in = |(kind, path): &&Key| {
        let name = path.rsplit('/').next().unwrap_or_default();
        kind.contains("role")
            && (name == "cluster-admin"
                || name.starts_with("system:")
                || name.starts_with("open-cluster-management:"))
    };
    let mut text = String::new();
    for (kind, path) in keys.filter(|it| !is_built_in(it)) {
        let _ = writeln!(text, "  {kind} {path}");
    }
    if text.is_empty() {
        text
    } else {
        format!("{heading}:\n{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";

    fn entry(resource: &str, name: &str, second: i64, mut object: Value) -> BackupEntry {
        let at = Timestamp::from_second(second).unwrap();
        object["metadata"] =
            json!({"name": name, "uid": format!("{name}-{second}"), "creationTimestamp": at});
        BackupEntry {
            resource: resource.to_owned(),
            object,
        }
    }

    fn store(entries: impl IntoIterator<Item = BackupEntry>) -> Vec<BackupEntry> {
        entries
            .into_iter()
            .chain([entry("namespaces", HOME, 0, json!({}))])
            .collect()
    }

    /// Restores a backup over a store at a time, and returns the result and the report.
    fn restore(
        backup: &[BackupEntry],
        last: &[BackupEntry],
        second: i64,
    ) -> (Vec<BackupEntry>, String) {
        let copy = |it: &BackupEntry| BackupEntry {
            resource: it.resource.clone(),
            object: it.object.clone(),
        };
        let [first, last] =
            [backup, last].map(|it| Logins::of(it.iter().map(copy).map(Ok)).unwrap());
        let plan = Revocations::new(
            &first,
            Ok::<_, &str>(&last),
            Timestamp::from_second(second).unwrap(),
        );
        (
            backup
                .iter()
                .filter_map(|it| plan.apply(copy(it)))
                .collect(),
            plan.report,
        )
    }

    #[test]
    fn what_the_last_store_has_lost_stays_lost() {
        let account = |name, second| entry("serviceaccounts", name, second, json!({}));
        let members = |names: &[&str]| entry(BINDINGS, "team", 1, json!({"subjects": names}));
        let backup = store([
            account("gone", 1),
            account("renewed", 1),
            members(&["ann", "bob"]),
        ]);
        let (restored, report) = restore(
            &backup,
            &store([account("renewed", 5), members(&["bob"])]),
            9,
        );
        assert_eq!(restored[0].object["metadata"]["uid"], "renewed-5");
        assert_eq!(restored[1].object["subjects"], json!(["bob"]));
        assert!(
            report.contains("stay so:\n  rolebindings team\n  serviceaccounts gone\n"),
            "{report}"
        );
        let (_, report) = restore(&backup, &[], 9);
        assert!(
            report.contains("valid again") && report.contains("serviceaccounts gone"),
            "{report}"
        );
    }

    #[test]
    fn a_team_gets_no_cluster_set_back() {
        let kind = "managedclustersetbindings.cluster.open-cluster-management.io";
        let binding = |name| entry(kind, name, 1, json!({"spec": {"clusterSet": name}}));
        let backup = store([binding("prod"), binding("test")]);
        let (restored, report) = restore(&backup, &store([binding("test")]), 9);
        let names = restored.iter().map(|it| &it.object["metadata"]["name"]);
        assert_eq!(names.collect::<Vec<_>>(), ["test", HOME]);
        assert!(
            report.contains("managedclustersetbindings prod"),
            "{report}"
        );
    }

    #[test]
    fn a_later_backup_brings_back_what_an_earlier_restore_has_undone() {
        let account = |name, second| entry("serviceaccounts", name, second, json!({}));
        let (monday, tuesday) = (
            store([account("a", 1)]),
            store([account("a", 1), account("b", 2)]),
        );
        let (first, _) = restore(&monday, &tuesday, 3);
        let (second, report) = restore(&tuesday, &first, 4);
        assert_eq!(second.len(), tuesday.len());
        assert!(
            report.contains("valid again") && report.contains("serviceaccounts b"),
            "{report}"
        );
    }
}
