//! Finds the objects of a large set that cannot be loaded, so that it holds back only the sets that
//! share one.

use std::sync::Arc;
use std::time::Duration;

use actix::Context;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::Api;
use muster_fleet::application::masked_part;
use muster_fleet::blueprint::{Blueprint, Names};

use super::lookup::Wake;
use super::state::{PartNames, Reconcile, ReplicaSetAggregator};

/// How long a missing part may still have any object. A GitOps tool may write it just after the set.
const PART_DELAY: Duration = Duration::from_secs(3);
/// How often the parts are read again while one is missing.
const INTERVAL: Duration = Duration::from_secs(30);

/// Returns the objects of the template and of the parts that exist, and whether all parts exist.
async fn read(
    api: Api<ControllerRevision>,
    blueprint: Arc<Blueprint>,
) -> kube::Result<(Names, bool)> {
    let (parts, mut contents) = (&blueprint.variations().parts, Vec::new());
    for name in parts {
        let part = Box::pin(api.get_opt(name)).await?;
        contents.extend(part.as_ref().map(masked_part));
    }
    let is_complete = contents.len() == parts.len();
    Ok((blueprint.names_with(contents), is_complete))
}

impl ReplicaSetAggregator {
    /// Returns the objects of the spec, or `None` while its parts may have any.
    pub(super) fn object_names(&self) -> Option<&Names> {
        let (blueprint, state) = (self.controller.blueprint()?, &self.lookups.part_names);
        if blueprint.has_parts() {
            return Some(blueprint.names());
        }
        let is_current = state.revision == Some(blueprint.hash());
        state.names.as_ref().filter(|_| is_current)
    }

    /// Reads the parts for their names alone, if the spec is refused without them.
    pub(super) fn read_part_names(&mut self, ctx: &mut Context<Self>) {
        let is_refused = self.controller.set().policy().invalid.is_some();
        let blueprint = self.controller.blueprint();
        let blueprint = blueprint.filter(|it| is_refused && !it.has_parts());
        let revision = blueprint.map(|it| it.hash());
        let state = &mut self.lookups.part_names;
        if state.revision != revision {
            *state = PartNames {
                revision,
                ..PartNames::default()
            };
        }
        let is_due = !state.is_complete && !state.lookup.is_busy();
        let Some(blueprint) = blueprint.filter(|_| is_due).cloned() else {
            return;
        };
        let api = Api::namespaced(self.deps.client.clone(), &self.id.namespace);
        let response = self.request(read(api, blueprint));
        self.lookups.part_names.lookup.start(
            ctx,
            |actor| &mut actor.lookups.part_names.lookup,
            response,
            Self::reconcile,
            |actor, found, _| {
                // The status has the error of the read that loads the parts.
                let Ok((names, is_complete)) = found else {
                    return Wake::AfterBackoff;
                };
                let state = &mut actor.lookups.part_names;
                if !is_complete && !std::mem::replace(&mut state.has_waited, true) {
                    return Wake::After(PART_DELAY);
                }
                (state.names, state.is_complete) = (Some(names), is_complete);
                if is_complete {
                    Wake::Now
                } else {
                    Wake::After(INTERVAL)
                }
            },
        );
    }
}
