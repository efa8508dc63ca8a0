//! Empties a deleted namespace, reports what remains, and finally releases it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object::{self, Json};
use crate::resources::crd::set_condition;
use crate::store::{ObjectId, Scope, Stored};
use crate::verbs::internal::{delete, edit};
use crate::verbs::state::ServerState;

pub(super) async fn terminate(
    server: &Arc<ServerState>,
    id: &ObjectId,
    namespace: &Stored,
) -> ApiResult<()> {
    // A create that was admitted before the deletion may still be on its way to the disk.
    let pending = server.store.has_pending(&id.key.name);
    let (types, scope) = (
        server.registry.types(),
        Scope::Namespace(id.key.name.clone()),
    );
    let (mut resources, mut finalizers, mut failure) = (BTreeMap::new(), BTreeMap::new(), None);
    for def in types.all.iter().filter(|def| def.namespaced) {
        let (objects, _) = server.store.list(&def.key, &scope);
        let current = server.store.get(&id.resource, &id.key);
        if current.is_none_or(|current| current.uid() != namespace.uid()) {
            return Ok(()); // it was finalized by force, and may have a successor
        }
        for object in objects {
            if !object.deleting {
                failure = failure.or(delete(server, &def.key, object, None).await.err());
            }
        }
        for object in server.store.list(&def.key, &scope).0 {
            *resources
                .entry(format!("{}.{} has", def.plural, def.group))
                .or_insert(0) += 1;
            for finalizer in object::finalizers(&object.value()) {
                *finalizers.entry(format!("{finalizer} in")).or_insert(0) += 1;
            }
            tokio::task::consume_budget().await;
        }
    }
    edit(server, id, namespace, |namespace| {
        let problems = [
            failure
                .as_ref()
                .map(|error| format!("Failed to delete all resource types: {}", error.message)),
            counts("Some resources are remaining", &resources),
            counts(
                "Some content in the namespace has finalizers remaining",
                &finalizers,
            ),
        ];
        report(namespace, problems);
        if resources.is_empty() && !pending {
            namespace["spec"].retain_items("finalizers", |name| name != "kubernetes");
        }
    })
    .await?;
    failure
        .or(pending.then(|| ApiError::internal("a write is pending")))
        .map_or(Ok(()), Err)
}

fn counts(title: &str, counts: &BTreeMap<String, usize>) -> Option<String> {
    let parts: Vec<_> = counts
        .iter()
        .take(100)
        .map(|(what, n)| format!("{what} {n} resource instances"))
        .collect();
    (!parts.is_empty()).then(|| format!("{title}: {}", parts.join(", ")))
}

/// Sets kube-controller-manager's conditions.
fn report(namespace: &mut Value, problems: [Option<String>; 3]) {
    let conditions = [
        [
            "NamespaceDeletionContentFailure",
            "ContentDeletionFailed",
            "ContentDeleted",
            "All content successfully deleted, may be waiting on finalization",
        ],
        [
            "NamespaceContentRemaining",
            "SomeResourcesRemain",
            "ContentRemoved",
            "All content successfully removed",
        ],
        [
            "NamespaceFinalizersRemaining",
            "SomeFinalizersRemain",
            "ContentHasNoFinalizers",
            "All content-preserving finalizers finished",
        ],
    ];
    for ([kind, bad, good, all_clear], problem) in conditions.into_iter().zip(problems) {
        match problem {
            Some(message) => set_condition(namespace, kind, "True", bad, &message),
            None => set_condition(namespace, kind, "False", good, all_clear),
        }
    }
}
