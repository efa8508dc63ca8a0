//! The health of the kinds that run pods.

use super::object::Object;
use super::state::Health;

/// The value of `progressDeadlineSeconds` that turns the deadline off.
const NO_DEADLINE: i64 = i32::MAX as i64;

fn replicas(object: Object<'_>) -> i64 {
    object.integer("/spec/replicas").unwrap_or(1)
}

/// Returns the first counter that is below `wanted`. Each comes with the word for its pods.
fn lacking(object: Object<'_>, wanted: i64, counters: &[(&str, &str)]) -> Option<Health> {
    counters.iter().find_map(|(field, word)| {
        let have = object.count(field);
        (have < wanted)
            .then(|| Health::progressing("", format_args!("{have} of {wanted} pods are {word}")))
    })
}

fn surplus(object: Object<'_>) -> Option<Health> {
    let extra = object.count("replicas").saturating_sub(replicas(object));
    (extra > 0).then(|| Health::progressing("", format_args!("old pods that are left: {extra}")))
}

/// A quota or an admission controller refuses the pods. The controller keeps trying, and a quota
/// may have room once old pods are gone.
fn replica_failure(object: Object<'_>) -> Option<Health> {
    object
        .condition_at("ReplicaFailure", "True")
        .map(Object::progressing)
}

pub(super) fn deployment(object: Object<'_>) -> Health {
    if object.0["spec"]["paused"] == true {
        return Health::progressing(
            "DeploymentPaused",
            "it is paused, and rolls nothing out while spec.paused is true",
        );
    }
    let progress = object.condition("Progressing");
    let reason = progress.map_or("", |it| it.text("/reason"));
    if let Some(progress) = progress.filter(|_| reason == "ProgressDeadlineExceeded") {
        return replica_failure(object).unwrap_or_else(|| progress.failed());
    }
    let wanted = replicas(object);
    let deadline = object.integer("/spec/progressDeadlineSeconds");
    let is_complete =
        reason == "NewReplicaSetAvailable" || deadline.is_none_or(|it| it == NO_DEADLINE);
    replica_failure(object)
        .or_else(|| {
            lacking(
                object,
                wanted,
                &[("replicas", "created"), ("updatedReplicas", "updated")],
            )
        })
        .or_else(|| surplus(object))
        .or_else(|| {
            lacking(
                object,
                wanted,
                &[
                    ("availableReplicas", "available"),
                    ("readyReplicas", "ready"),
                ],
            )
        })
        .or_else(|| {
            (!is_complete)
                .then(|| Health::progressing(reason, "its ReplicaSet is not available yet"))
        })
        .unwrap_or_else(|| match object.condition_at("Available", "True") {
            Some(_) => Health::Succeeded,
            None => Health::progressing("", "it is not available yet"),
        })
}

pub(super) fn stateful_set(object: Object<'_>) -> Health {
    // With OnDelete, old pods stay until someone deletes them.
    let updates = object.text("/spec/updateStrategy/type") != "OnDelete";
    let wanted = replicas(object);
    let updating = || match object.integer("/spec/updateStrategy/rollingUpdate/partition") {
        Some(partition) => lacking(
            object,
            wanted.saturating_sub(partition),
            &[("updatedReplicas", "updated")],
        ),
        None => lacking(object, wanted, &[("currentReplicas", "current")]).or_else(|| {
            (object.text("/status/currentRevision") != object.text("/status/updateRevision"))
                .then(|| Health::progressing("", "its revision is not current yet"))
        }),
    };
    lacking(
        object,
        wanted,
        &[("replicas", "created"), ("readyReplicas", "ready")],
    )
    .or_else(|| surplus(object))
    .or_else(|| updates.then(updating).flatten())
    .unwrap_or(Health::Succeeded)
}

pub(super) fn daemon_set(object: Object<'_>) -> Health {
    if !object.has("/status/observedGeneration") {
        return Health::progressing("NoObservedGeneration", "its controller has not seen it");
    }
    let counters = [
        ("currentNumberScheduled", "scheduled"),
        ("numberAvailable", "available"),
        ("numberReady", "ready"),
    ];
    let wanted = object.count("desiredNumberScheduled");
    // With OnDelete, old pods stay until someone deletes them.
    let updates = object.text("/spec/updateStrategy/type") != "OnDelete";
    lacking(object, wanted, &[("updatedNumberScheduled", "updated")])
        .filter(|_| updates)
        .or_else(|| lacking(object, wanted, &counters))
        .unwrap_or(Health::Succeeded)
}

pub(super) fn replica_set(object: Object<'_>) -> Health {
    let counters = [
        ("fullyLabeledReplicas", "labelled"),
        ("availableReplicas", "available"),
        ("readyReplicas", "ready"),
    ];
    replica_failure(object)
        .or_else(|| lacking(object, replicas(object), &counters))
        .or_else(|| surplus(object))
        .unwrap_or(Health::Succeeded)
}

/// As in Flux, a Job that is still running has not succeeded.
pub(super) fn job(object: Object<'_>) -> Health {
    if let Some(failed) = object.condition_at("Failed", "True") {
        failed.failed()
    } else if object.condition_at("Complete", "True").is_some()
        || object.0["spec"]["suspend"] == true
    {
        Health::Succeeded
    } else if object.has("/status/startTime") {
        Health::progressing("", "it is running")
    } else {
        Health::progressing("", "it has not started")
    }
}

/// Its Jobs do not count. A run that failed last night says nothing about a new template.
pub(super) const fn cron_job(_: Object<'_>) -> Health {
    Health::Succeeded
}
