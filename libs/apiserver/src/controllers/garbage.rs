//! Deletes objects whose owners are gone, and carries out foreground and orphaning deletions.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::model::api_error::ApiResult;
use crate::model::object::{self, FOREGROUND, Json, ORPHAN};
use crate::store::{ObjectId, ObjectKey, Stored};
use crate::verbs::builtin_admission::PROTECTIONS;
use crate::verbs::internal::{delete, edit};
use crate::verbs::state::ServerState;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Present,
    /// It is being deleted in the foreground.
    Waiting,
    Absent,
}

fn has_finalizer(object: &Stored, name: &str) -> bool {
    let partial = object.without(&["spec", "status"]).unwrap_or_default();
    object::finalizers(&partial.object).contains(&name)
}

fn is_waiting(object: &Stored) -> bool {
    object.deleting && has_finalizer(object, FOREGROUND)
}

/// An owner that cannot be looked up counts as present, as in kube-controller-manager.
fn look_up(server: &ServerState, reference: &OwnerReference, namespace: &str) -> Owner {
    let types = server.registry.types();
    let def = types.by_kind(&reference.api_version, &reference.kind);
    let Some(def) = def.filter(|def| !def.namespaced || !namespace.is_empty()) else {
        return Owner::Present;
    };
    let key = ObjectKey::new(if def.namespaced { namespace } else { "" }, &reference.name);
    match server
        .store
        .get(&def.key, &key)
        .filter(|owner| owner.uid() == reference.uid)
    {
        Some(owner) if is_waiting(&owner) => Owner::Waiting,
        Some(_) => Owner::Present,
        None => Owner::Absent,
    }
}

/// Deletes an object that has no owner left. Otherwise drops its references to those that are gone.
pub(super) async fn check_owners(
    server: &Arc<ServerState>,
    id: &ObjectId,
    object: Arc<Stored>,
    removed: &[String],
) -> ApiResult<()> {
    let (mut lost, mut held, mut awaited) = (HashSet::new(), false, false);
    for reference in object.owners() {
        // The type of a removed owner may be gone by now, too.
        let owner = if removed.contains(&reference.uid) {
            Owner::Absent
        } else {
            look_up(server, &reference, &id.key.namespace)
        };
        held |= owner == Owner::Present;
        awaited |= owner == Owner::Waiting;
        if owner != Owner::Present {
            lost.insert(reference.uid);
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    if held {
        return disown(server, id, &object, |uid| lost.contains(uid)).await;
    }
    let dependents = server.store.dependents(object.uid());
    let blocks = object
        .owners()
        .iter()
        .any(|owner| owner.block_owner_deletion == Some(true));
    if awaited
        && blocks
        && dependents
            .iter()
            .any(|(_, dependent)| is_waiting(dependent))
    {
        // This may be a cycle, in which every object would wait for the next.
        return edit(server, id, &object, |object| {
            for owner in object["metadata"].items_mut("ownerReferences") {
                owner.set("blockOwnerDeletion", false);
            }
        })
        .await;
    }
    let policy = if awaited && !dependents.is_empty() {
        Some(FOREGROUND)
    } else {
        [ORPHAN, FOREGROUND]
            .into_iter()
            .find(|name| has_finalizer(&object, name))
    };
    delete(server, &id.resource, object, policy).await
}

async fn disown(
    server: &Arc<ServerState>,
    id: &ObjectId,
    object: &Stored,
    lost: impl Fn(&str) -> bool,
) -> ApiResult<()> {
    edit(server, id, object, move |object| {
        object["metadata"].retain_items("ownerReferences", |owner| !lost(owner["uid"].text()));
    })
    .await
}

/// Does what the collector's finalizers on a deleted object ask for, then removes them.
pub(super) async fn finalize(
    server: &Arc<ServerState>,
    id: &ObjectId,
    owner: &Stored,
    orphan_after: &[String],
) -> ApiResult<()> {
    // No pod runs here, so no volume is in use.
    let mut done = PROTECTIONS.map(|(_, finalizer)| finalizer).to_vec();
    let dependents = || server.store.dependents(owner.uid());
    if has_finalizer(owner, ORPHAN) {
        for (id, dependent) in dependents() {
            disown(server, &id, &dependent, |uid| uid == owner.uid()).await?;
        }
        done.extend(
            (!orphan_after.iter().any(|name| has_finalizer(owner, name))).then_some(ORPHAN),
        );
    } else if has_finalizer(owner, FOREGROUND) {
        for (id, dependent) in dependents() {
            if !dependent.deleting && check_owners(server, &id, dependent, &[]).await.is_err() {
                server.store.collect_later(id, Vec::new());
            }
        }
        let mut references = dependents()
            .into_iter()
            .flat_map(|(_, dependent)| dependent.owners());
        let blocked =
            references.any(|r| r.uid == owner.uid() && r.block_owner_deletion == Some(true));
        done.extend((!blocked).then_some(FOREGROUND));
    }
    edit(server, id, owner, |owner| {
        // No kubelet would end a pod's grace period.
        if owner["metadata"]["deletionGracePeriodSeconds"].integer() > 0 {
            owner["metadata"].set("deletionGracePeriodSeconds", 0);
        }
        owner["metadata"].retain_items("finalizers", |name| !done.contains(&name.text()));
    })
    .await
}
