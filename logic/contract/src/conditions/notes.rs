//! Conditions that inform without making a work fail to apply. Each is only present while it is True.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions::find;
use muster_api::work::ManifestCondition;

use super::{Status, describe, new, set};

/// The type and reason of such a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Note {
    /// The type.
    pub type_: &'static str,
    reason: &'static str,
}

/// Of a manifest and its work: the API server has warned about the last write.
pub const WARNING: Note = Note {
    type_: "Warning",
    reason: "APIServerWarning",
};
/// Of a manifest and its work: another writer keeps changing the object.
pub const CONTESTED: Note = Note {
    type_: "Contested",
    reason: "RepeatedDrift",
};
/// Of a manifest and its work: a person has added fields to the object.
pub const EDITED: Note = Note {
    type_: "Edited",
    reason: "FieldsAddedByHand",
};
/// Of a manifest and its work: the object stays as it is, because the write would destroy data.
pub const WITHHELD: Note = Note {
    type_: "Withheld",
    reason: "ObjectLeftAsItIs",
};
/// Of a manifest and its work: the count of replicas in the manifest is not applied.
pub const AUTOSCALED: Note = Note {
    type_: "Autoscaled",
    reason: "ReplicasLeftToAutoscaler",
};
/// Of a manifest and its work: the object passes the health check, which cannot read all of its status.
pub const NOT_JUDGED: Note = Note {
    type_: "NotJudged",
    reason: "StatusNotReadable",
};
/// Of a manifest and its work: the agent lacks the rights to run works as this service account.
pub const EXECUTOR_UNUSABLE: Note = Note {
    type_: "ExecutorUnusable",
    reason: "AgentLacksRights",
};
/// Of a manifest and its work: an option in `manifestConfigs` has no effect on the object.
pub const OPTION_IGNORED: Note = Note {
    type_: "OptionIgnored",
    reason: "NotForThisStrategy",
};
/// Of a work of a set: the last drift that its agent has repaired in this generation.
pub const DRIFT_REPAIRED: Note = Note {
    type_: "DriftRepaired",
    reason: "ObjectRestored",
};
/// Of a work: objects have left this generation, and stay on the cluster.
pub const KEPT: Note = Note {
    type_: "Kept",
    reason: "ObjectsReleased",
};
/// Of a work: its rollback has not given an object the values back that a takeover has replaced. A
/// set counts such a work as failed.
pub const NOT_RESTORED: Note = Note {
    type_: "NotRestored",
    reason: "TakeoverNotUndone",
};
/// Of a work: objects have left it, and are deleted once it is healthy.
pub const PRUNING_DEFERRED: Note = Note {
    type_: "PruningDeferred",
    reason: "NotHealthyYet",
};
/// Of a work: the objects that have left it and are still to be pruned, as a JSON list of
/// [items](crate::inventory::Item). A preview reads it, because no spec has them any longer.
pub const LEAVING: Note = Note {
    type_: "Leaving",
    reason: "NotPrunedYet",
};
/// Of a work: the annotations that its agent follows.
pub const EXTENSIONS: Note = Note {
    type_: "Extensions",
    reason: "AnnotationsFollowed",
};
/// Of a work: with this generation, a workload has got new pods, or a custom resource a change that its
/// status cannot confirm.
pub const PODS_REPLACED: Note = Note {
    type_: "PodsReplaced",
    reason: "WorkloadUpdated",
};
/// Of a work: its agent has not seen it healthy for long enough yet.
pub const OBSERVING: Note = Note {
    type_: "Observing",
    reason: "MinSuccessTimePending",
};
/// Of the first work of a large set: its agent applies all parts as one, and needs them at once.
pub const ASSEMBLED: Note = Note {
    type_: "Assembled",
    reason: "PartsAppliedTogether",
};

/// Returns whether a condition is one of these, and worth a warning.
pub fn is_note(condition: &Condition) -> bool {
    let all = [
        WARNING,
        CONTESTED,
        EDITED,
        WITHHELD,
        AUTOSCALED,
        NOT_JUDGED,
        EXECUTOR_UNUSABLE,
        OPTION_IGNORED,
        KEPT,
        NOT_RESTORED,
        PRUNING_DEFERRED,
    ];
    all.iter().any(|note| note.is(condition))
}

impl Note {
    /// A condition rule may use the same type.
    fn is(self, condition: &Condition) -> bool {
        condition.type_ == self.type_ && condition.reason == self.reason
    }

    /// Returns the condition, if it is present.
    pub fn find(self, all: &[Condition]) -> Option<&Condition> {
        find(all, self.type_).filter(|it| self.is(it))
    }

    /// Sets the condition, or removes it if the message is empty.
    pub fn set(self, all: &mut Vec<Condition>, message: &str, generation: i64, now: Timestamp) {
        if message.is_empty() {
            all.retain(|it| !self.is(it));
        } else if find(all, self.type_).is_none_or(|it| self.is(it)) {
            let generation = Some(generation);
            set(
                all,
                new(
                    self.type_,
                    Status::True,
                    self.reason,
                    message,
                    generation,
                    now,
                ),
            );
        }
    }

    /// Returns the message for a work with these manifests: the first of theirs, and a count.
    pub fn summary(self, manifests: &[ManifestCondition]) -> String {
        let mut all = manifests.iter().filter_map(|manifest| {
            Some((&manifest.resource_meta, self.find(&manifest.conditions)?))
        });
        let Some((object, first)) = all.next() else {
            return String::new();
        };
        let first = format!("{}: {}", describe(object), first.message);
        match all.count() {
            0 => first,
            others => format!("{first} (and {others} more)"),
        }
    }
}
