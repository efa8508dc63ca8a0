//! What a write could destroy. The gate asks [`assess`] about every step.

use serde_json::Value;

use super::gate::Limits;
use super::step::Step;
use crate::ownership::ObjectId;
use crate::protection::{Origin, is_definition};
use crate::scaling::{Scaling, deletes_surplus_claims};
use crate::schema_loss::loss;

/// What has to be checked or kept before a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Risk<'a> {
    /// A StatefulSet is scaled.
    Scaling(Scaling),
    /// This StatefulSet is created, and deletes the claims of the surplus pods that it finds.
    Surplus(&'a Value),
    /// Kubernetes erases the volume, unless this claim exists.
    Reclaim {
        /// The namespace of the claim.
        namespace: &'a str,
        /// Its UID.
        uid: &'a str,
    },
    /// A CRD loses something.
    Schema(Narrowing<'a>),
}

/// The update of a CRD that takes a version or a field away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Narrowing<'a> {
    /// The CRD.
    pub old: &'a Value,
    /// What would be written.
    pub new: &'a Value,
    /// A version or field that it would lose.
    pub loss: String,
    /// Why the CRD must not change, even if no object would lose a value.
    pub veto: Option<&'static str>,
}

impl Narrowing<'_> {
    /// Returns whether the manifest adds no version or field to the CRD, so that the write can be skipped.
    pub fn is_only_older(&self) -> bool {
        loss(self.new, self.old).is_none()
    }
}

/// Returns what a step could destroy of the data of a protected set.
pub fn assess<'a>(
    step: &'a Step,
    id: ObjectId<'_>,
    live: Option<&'a Value>,
    limits: Limits<'_>,
) -> Option<Risk<'a>> {
    let write = match step {
        Step::Create(write) | Step::Update(write) | Step::Withdraw(write) => write,
        // A deletion was checked for data when its permit was made.
        Step::Delete(_)
        | Step::Try(_)
        | Step::Annotate(_)
        | Step::Own(_)
        | Step::LetGo(_)
        | Step::Release { .. } => return None,
    };
    let (new, policy) = (&write.object, limits.policy);
    if !live.map_or(policy.is_on(), |it| policy.protects(it)) {
        return None;
    }
    match ((id.group, id.resource), live) {
        (("apps", "statefulsets"), None) => {
            deletes_surplus_claims(new).then_some(Risk::Surplus(new))
        }
        (("apps", "statefulsets"), Some(old)) if write.manager.is_none() => {
            Some(Risk::Scaling(Scaling::of_replacement(old, new)))
        }
        (("apps", "statefulsets"), Some(old)) => Some(Risk::Scaling(Scaling::between(old, new))),
        (("", "persistentvolumes"), _) => reclaim(live.unwrap_or(&Value::Null), new),
        (_, Some(old)) if is_definition(id) => Some(Risk::Schema(Narrowing {
            loss: loss(old, new)?,
            veto: if policy.origin(id, old) == Some(Origin::Adopted) {
                Some("muster did not create it; --take-over allows that")
            } else {
                limits
                    .is_restored
                    .then_some("the manifest is from a backup")
            },
            old,
            new,
        })),
        _ => None,
    }
}

/// A volume whose claim is gone is erased as soon as its policy says so.
fn reclaim<'a>(old: &'a Value, new: &'a Value) -> Option<Risk<'a>> {
    const POLICY: &str = "/spec/persistentVolumeReclaimPolicy";
    const UID: &str = "/spec/claimRef/uid";
    let after = |at: &str| new.pointer(at).or(old.pointer(at));
    let is_changed = [POLICY, UID].iter().any(|it| after(it) != old.pointer(it));
    let erases = after(POLICY).is_some_and(|it| it != "Retain");
    let uid = after(UID)?.as_str().filter(|it| !it.is_empty())?;
    let namespace = after("/spec/claimRef/namespace").and_then(Value::as_str);
    (is_changed && erases).then_some(Risk::Reclaim {
        namespace: namespace.unwrap_or_default(),
        uid,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::executor::Rights;
    use crate::plan::step::Write;
    use crate::protection::Policy;

    #[test]
    fn a_volume_is_at_risk_when_a_write_combines_a_claim_with_a_policy_that_erases() {
        let volume = |policy: &str, uid: Option<&str>| {
            let mut volume = json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
            if let Some(uid) = uid {
                volume["spec"]["claimRef"] = json!({"namespace": "a", "uid": uid});
            }
            volume
        };
        let id = ObjectId {
            group: "",
            resource: "persistentvolumes",
            namespace: "",
            name: "v",
        };
        let bound = |policy| Some(volume(policy, Some("1")));
        for (old, new, expected) in [
            (bound("Retain"), volume("Delete", None), true),
            (bound("Retain"), volume("Recycle", None), true),
            (bound("Delete"), volume("Delete", Some("2")), true),
            (None, volume("Delete", Some("1")), true),
            (None, volume("Delete", None), false),
            (bound("Delete"), volume("Delete", None), false),
            (bound("Delete"), volume("Retain", Some("2")), false),
        ] {
            let step = Step::Update(Write::plain(new));
            for is_on in [true, false] {
                let policy = Policy {
                    protects_data: Some(is_on),
                    ..Policy::default()
                };
                let risk = assess(&step, id, old.as_ref(), Limits::new(&Rights::Agent, policy));
                assert_eq!(risk.is_some(), expected && is_on, "{old:?} {step:?}");
            }
        }
    }
}
