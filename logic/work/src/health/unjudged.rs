//! Names the objects that pass although muster cannot judge all of them.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::MANIFEST_PROGRESSING;

use super::state::Health;
use muster_contract::conditions::notes::NOT_JUDGED;

/// The reason for a custom resource.
pub const UNREADABLE: &str = "muster cannot read its status, so its kind needs a health rule";

/// Returns the conditions of such an object.
pub fn conditions(why: &str, generation: i64, now: Timestamp) -> Vec<Condition> {
    let mut all = Vec::from(Health::Succeeded.conditions(generation, now));
    for progressing in all.iter_mut().filter(|it| it.type_ == MANIFEST_PROGRESSING) {
        progressing.message = format!("Manifest is not judged: {why}");
    }
    NOT_JUDGED.set(&mut all, why, generation, now);
    all
}
