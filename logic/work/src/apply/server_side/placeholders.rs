//! The fields for which a manifest only holds a place, and which a controller fills in.
//!
//! | Field | Is left to the cluster |
//! |---|---|
//! | `caBundle` of a webhook, a CRD's conversion or an APIService | if it is a stand-in, or an injector that an annotation asks for has written it |
//! | `rules` of an aggregated ClusterRole | always |
//! | `spec.replicas` | if the manifest has dropped it, unless it is 0, from which no autoscaler starts |
//! | an empty entry of a ConfigMap or Secret, and the fields in [`FILLED`] if empty | once a controller has written it |
//!
//! Differs from upstream, where a forced apply resets them.

use std::collections::HashMap;

use muster_apimachinery::fieldpath::{Element, FieldSet, Ordered};
use serde_json::Value;

use super::takeover::entry_matches;
use super::writers::{Writer, entries_of, fields_of};
use crate::apply::kinds::is_stand_in;
use muster_contract::manifest::Gvk;

/// Core kinds, and the paths of their fields that a controller fills in.
const FILLED: [(&str, &[&str]); 5] = [
    ("Endpoints", &["subsets"]),
    ("PersistentVolumeClaim", &["spec", "volumeName"]),
    ("ServiceAccount", &["imagePullSecrets"]),
    ("ServiceAccount", &["secrets"]),
    ("Service", &["spec", "loadBalancerIP"]),
];

/// The annotations that ask cert-manager or OpenShift for a CA bundle.
const INJECTION_ANNOTATIONS: [&str; 4] = [
    "cert-manager.io/inject-apiserver-ca",
    "cert-manager.io/inject-ca-from",
    "cert-manager.io/inject-ca-from-secret",
    "service.beta.openshift.io/inject-cabundle",
];

/// Who owns the fields of the live object.
struct Owners {
    ours: FieldSet,
    controllers: FieldSet,
}

/// Takes the placeholders out of `desired`. One whose field we own gets the live value instead, because
/// the apply would remove the field. Returns whether a live value was copied.
pub(super) fn leave_to_controllers(desired: &mut Value, live: &Value, manager: &str) -> bool {
    let Gvk { group, kind, .. } = Gvk::of(live);
    let mut carried = keep_replicas(desired, live, manager);
    let owners = || Owners::of(live, manager);
    match (group, kind) {
        ("", "ConfigMap" | "Secret") => {
            if let Some(Value::Object(data)) = desired.get_mut("data")
                && data.values().any(is_empty)
            {
                let owners = owners();
                data.retain(|key, value| {
                    !is_empty(value) || !owners.controllers.has(&path(&["data", key]))
                });
            }
        }
        ("", _) => {
            for (_, fields) in FILLED.iter().filter(|it| it.0 == kind) {
                if let [parents @ .., name] = fields
                    && let Some(Value::Object(parent)) = at(desired, parents)
                    && parent.get(*name).is_some_and(is_empty)
                    && owners().controllers.has(&path(fields))
                {
                    parent.remove(*name);
                }
            }
        }
        ("rbac.authorization.k8s.io", "ClusterRole") => {
            if let Value::Object(role) = desired
                && role.contains_key("aggregationRule")
            {
                role.remove("rules");
            }
        }
        ("admissionregistration.k8s.io" | "apiextensions.k8s.io" | "apiregistration.k8s.io", _) => {
            carried |= leave_bundles(desired, live, &owners());
        }
        _ => {}
    }
    carried
}

impl Owners {
    fn of(live: &Value, manager: &str) -> Self {
        let entries = entries_of(live).iter();
        let controllers = entries.filter(|it| Writer::of(it) == Writer::Controller);
        Self {
            ours: applied(live, manager).map(fields_of).unwrap_or_default(),
            controllers: controllers.fold(FieldSet::default(), |all, it| all.union(&fields_of(it))),
        }
    }
}

fn applied<'a>(live: &'a Value, manager: &str) -> Option<&'a Value> {
    (entries_of(live).iter()).find(|it| entry_matches(it, manager, "Apply"))
}

/// Carries over the live `replicas` if the manifest has dropped the field. An autoscaler does not
/// become its manager before changing it, so the apply would reset it.
fn keep_replicas(desired: &mut Value, live: &Value, manager: &str) -> bool {
    let replicas = &live["spec"]["replicas"];
    if replicas.as_u64().is_some_and(|it| it > 0)
        && applied(live, manager)
            .is_some_and(|it| it["fieldsV1"]["f:spec"]["f:replicas"].is_object())
        && let Some(Value::Object(spec)) = desired.get_mut("spec")
        && !spec.contains_key("replicas")
    {
        spec.insert("replicas".to_owned(), replicas.clone());
        return true;
    }
    false
}

fn leave_bundles(desired: &mut Value, live: &Value, owners: &Owners) -> bool {
    let annotations = &desired["metadata"]["annotations"];
    let asks = |name: &&str| annotations[name].as_str().is_some_and(|it| it != "false");
    let is_injected = INJECTION_ANNOTATIONS.iter().any(asks);
    let mut carried = false;
    let mut leave = |config: Option<&mut Value>, existing: &Value, mut path: Vec<Element>| {
        let Some(Value::Object(config)) = config else {
            return;
        };
        let Some(existing) = existing.get("caBundle") else {
            // An empty `caBundle` could erase one that an injector writes at this moment.
            config.retain(|name, value| name != "caBundle" || !is_empty(value));
            return;
        };
        let Some(bundle) = config.get("caBundle") else {
            return;
        };
        path.push(Element::field("caBundle"));
        // The server rejects a `caBundle` together with `insecureSkipTLSVerify`.
        if config.get("insecureSkipTLSVerify") == Some(&Value::Bool(true)) {
            return;
        }
        if is_stand_in(bundle, existing) || is_injected && owners.controllers.has(&path) {
            config.remove("caBundle");
            if owners.ours.has(&path) {
                config.insert("caBundle".to_owned(), existing.clone());
                carried = true;
            }
        }
    };
    for fields in [
        &["spec"][..],
        &["spec", "conversion", "webhook", "clientConfig"],
    ] {
        let existing = fields.iter().fold(live, |value, field| &value[field]);
        leave(at(desired, fields), existing, path(fields));
    }
    let existing = live["webhooks"].as_array().into_iter().flatten();
    let existing: HashMap<_, _> = existing.map(|it| (it["name"].as_str(), it)).collect();
    let webhooks = desired.get_mut("webhooks").and_then(Value::as_array_mut);
    for webhook in webhooks.into_iter().flatten() {
        let name = webhook["name"].clone();
        if let Some(existing) = existing.get(&name.as_str()) {
            let mut steps = path(&["webhooks", "clientConfig"]);
            let key = vec![("name".to_owned(), Ordered(name.clone()))];
            steps.insert(1, Element::Key(key));
            leave(
                webhook.get_mut("clientConfig"),
                &existing["clientConfig"],
                steps,
            );
        }
    }
    carried
}

fn is_empty(value: &Value) -> bool {
    *value == "" || value.as_array().is_some_and(Vec::is_empty)
}

fn path(fields: &[&str]) -> Vec<Element> {
    fields.iter().copied().map(Element::field).collect()
}

fn at<'a>(object: &'a mut Value, fields: &[&str]) -> Option<&'a mut Value> {
    (fields.iter()).try_fold(object, |value, field| value.get_mut(field))
}
