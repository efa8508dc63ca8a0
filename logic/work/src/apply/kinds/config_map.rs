//! ConfigMap: the manifest owns every entry, except for certificates that the cluster injects.

use super::fields::{Object, entries, metadata_value, preserve};
use super::rule::Rule;

/// Key under which OpenShift injects the trusted CA bundle if [`TRUSTED_CA_LABEL`] is set.
const TRUSTED_CA: &str = "ca-bundle.crt";
const TRUSTED_CA_LABEL: &str = "config.openshift.io/inject-trusted-cabundle";

/// Key under which OpenShift injects the service CA if [`SERVICE_CA_ANNOTATION`] is set.
const SERVICE_CA: &str = "service-ca.crt";
const SERVICE_CA_ANNOTATION: &str = "service.beta.openshift.io/inject-cabundle";

/// An immutable ConfigMap is not recreated. The user sees the server's error instead.
#[derive(Debug)]
pub(super) struct ConfigMap;

impl Rule for ConfigMap {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        preserve(desired, live, "immutable");
        let is_enabled = |field, key| metadata_value(desired, field, key) == Some("true");
        let trusted = is_enabled("labels", TRUSTED_CA_LABEL);
        let service = is_enabled("annotations", SERVICE_CA_ANNOTATION);
        let injected = live.get("data").and_then(|data| data.as_object());
        let Some(injected) = injected.filter(|_| trusted || service) else {
            return;
        };
        let Some(data) = entries(desired, "data") else {
            return;
        };
        if trusted {
            preserve(data, injected, TRUSTED_CA);
        }
        if service && let Some(certificate) = injected.get(SERVICE_CA) {
            // The cluster would overwrite the manifest's value anyway.
            data.insert(SERVICE_CA.into(), certificate.clone());
        }
    }

    fn owned(&self) -> &'static [&'static str] {
        &["data", "binaryData"]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn kept(desired: &Value, live: &Value) -> Value {
        let mut desired = desired.as_object().unwrap().clone();
        ConfigMap.preserve(&mut desired, live.as_object().unwrap());
        desired.remove("data").unwrap_or_default()
    }

    #[test]
    fn injected_certificates_are_preserved_if_requested() {
        let live = json!({"data": {"ca-bundle.crt": "C", "service-ca.crt": "S", "other": "x"}});
        let label = json!({"labels": {TRUSTED_CA_LABEL: "true"}});
        let annotation = json!({"annotations": {SERVICE_CA_ANNOTATION: "true"}});
        for (metadata, data, expected) in [
            (
                &label,
                json!({"k": "v"}),
                json!({"k": "v", "ca-bundle.crt": "C"}),
            ),
            (&label, json!(null), json!({"ca-bundle.crt": "C"})),
            (
                &label,
                json!({"ca-bundle.crt": "M"}),
                json!({"ca-bundle.crt": "M"}),
            ),
            (
                &annotation,
                json!({"k": "v"}),
                json!({"k": "v", "service-ca.crt": "S"}),
            ),
            (
                &annotation,
                json!({"service-ca.crt": "M"}),
                json!({"service-ca.crt": "S"}),
            ),
            (&json!({}), json!({"k": "v"}), json!({"k": "v"})),
            (
                &json!({"labels": {TRUSTED_CA_LABEL: "false"}}),
                json!({"k": "v"}),
                json!({"k": "v"}),
            ),
        ] {
            let desired = json!({"metadata": metadata, "data": data});
            assert_eq!(kept(&desired, &live), expected, "{desired}");
        }
        let desired = json!({"metadata": annotation, "data": {"service-ca.crt": "M"}});
        assert_eq!(
            kept(&desired, &json!({"data": {}})),
            json!({"service-ca.crt": "M"})
        );
        assert_eq!(kept(&desired, &json!({})), json!({"service-ca.crt": "M"}));
        let malformed = json!({"metadata": annotation, "data": "text"});
        assert_eq!(
            kept(&malformed, &live),
            "text",
            "left for the server to reject"
        );
    }
}
