//! Keeps the fields of data when one of the sets that share it leaves.
//!
//! The sets apply as one field manager, so the next apply of another set would remove those fields. An
//! annotation counts the sets. Once there are fewer, the applied fields pass to a manager that never applies.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use serde_json::{Value, json};

use super::state::{Next, ObjectPlan};
use crate::apply::server_side::retire;
use crate::apply::sharing::Removes;
use crate::plan::goal::Content;
use crate::plan::step::{Step, metadata_patch};
use crate::protection::{
    SHARERS_ANNOTATION, has_kept_values, is_custom, is_storage, keep_annotation,
};

impl ObjectPlan {
    /// Returns what is needed to update the count of sharers before the content may be written.
    pub(super) fn count_sharers(&self, content: &Content, live: &Value) -> Option<Next> {
        content
            .manager()
            .filter(|it| *it == DEFAULT_FIELD_MANAGER)?;
        let annotated = live["metadata"]["annotations"][SHARERS_ANNOTATION].as_str();
        let annotated = annotated.and_then(|it| it.parse().ok()).unwrap_or(1_usize);
        let Some(peers) = &self.answers.peers else {
            return (annotated > 1).then_some(Next::Peers);
        };
        let sets = 1 + usize::from(self.has_lasting_fields(live)) * self.joint_manifests().len();
        if sets == annotated || peers.rivals.iter().any(|it| it.1.is_superior) {
            return None;
        }
        let retired = (sets < annotated).then(|| retire(live, DEFAULT_FIELD_MANAGER));
        let retired = (retired.flatten()).map(|it| metadata_patch(live, "managedFields", &it));
        let annotation = json!({SHARERS_ANNOTATION: (sets > 1).then(|| sets.to_string())});
        // Become an owner before raising the count, because the other sets count the owner references.
        let step = (self.own(live).filter(|_| sets > annotated)).or_else(|| {
            self.patch(retired.map_or_else(|| Step::annotate(live, &annotation), Step::Own))
        });
        step.map(Next::Step)
    }

    /// Returns the manifests of the other sets that apply as the same field manager, once they are known.
    pub(super) fn joint_manifests(&self) -> Vec<Value> {
        let rivals = self.answers.peers.iter().flat_map(|it| &it.rivals);
        let joint = rivals.filter(|it| it.1.removes == Removes::Everything);
        joint.map(|it| it.1.manifest.to_value()).collect()
    }

    fn has_lasting_fields(&self, live: &Value) -> bool {
        let id = self.goal.id();
        has_kept_values(live)
            || keep_annotation(live).is_some()
            || is_storage(id)
            || (id.group, id.resource) == ("apps", "statefulsets")
            || is_custom(id.group) && live["metadata"]["finalizers"][0].is_string()
    }
}
