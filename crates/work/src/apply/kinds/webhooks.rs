//! Webhook configurations: the manifest owns every webhook, except for an injected CA bundle.

use std::collections::HashMap;

use serde_json::Value;

use super::fields::{Object, fill, object, object_at, objects, preserve};
use super::policies::fill_match_defaults;
use super::rule::Rule;

/// ValidatingWebhookConfiguration and MutatingWebhookConfiguration.
#[derive(Debug)]
pub(super) struct Webhooks;

impl Rule for Webhooks {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        let existing = live.get("webhooks").and_then(Value::as_array);
        let existing = existing.into_iter().flatten().filter_map(Value::as_object);
        let mut by_name: HashMap<&str, &Object> = HashMap::new();
        for webhook in existing {
            by_name.entry(name(webhook)).or_insert(webhook);
        }
        for webhook in objects(desired, "webhooks") {
            let matching = by_name.get(name(webhook));
            if let Some(Value::Object(existing)) =
                matching.and_then(|existing| existing.get("clientConfig"))
                && let Some(config) = object(webhook, "clientConfig")
            {
                preserve_ca_bundle(config, existing);
            }
        }
    }

    fn owned(&self) -> &'static [&'static str] {
        &["webhooks"]
    }

    fn fill_defaults(&self, configuration: &mut Object) {
        for webhook in objects(configuration, "webhooks") {
            fill(webhook, "failurePolicy", "Fail");
            fill(webhook, "timeoutSeconds", 10);
            // Validating webhooks lack this field. Filling it in on both sides is harmless.
            fill(webhook, "reinvocationPolicy", "Never");
            fill_match_defaults(webhook);
            for rule in objects(webhook, "rules") {
                fill(rule, "scope", "*");
            }
            if let Some(service) = object_at(webhook, &["clientConfig", "service"]) {
                fill(service, "port", 443);
            }
        }
    }
}

fn name(webhook: &Object) -> &str {
    let name = webhook.get("name").and_then(Value::as_str);
    name.unwrap_or_default()
}

/// Preserves the CA bundle of a webhook's client config if the manifest leaves it unset.
pub(super) fn preserve_ca_bundle(config: &mut Object, existing: &Object) {
    let is_unset = |value: &Value| value.is_null() || *value == "";
    if config.get("caBundle").is_some_and(is_unset) {
        config.remove("caBundle");
    }
    preserve(config, existing, "caBundle");
}
