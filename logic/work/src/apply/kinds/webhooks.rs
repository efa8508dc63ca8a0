//! Webhook configurations and APIServices: an injected CA bundle is preserved.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::fields::{Object, fill, object, object_at, objects, preserve};
use super::policies::fill_match_defaults;
use super::rule::Rule;

/// ValidatingWebhookConfiguration and MutatingWebhookConfiguration.
#[derive(Debug)]
pub(super) struct Webhooks;

impl Rule for Webhooks {
    fn has_placeholders(&self) -> bool {
        true
    }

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

/// APIService: the general rule, except for an injected CA bundle.
#[derive(Debug)]
pub(super) struct ApiService;

impl Rule for ApiService {
    fn has_placeholders(&self) -> bool {
        true
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
        if let Some(Value::Object(existing)) = live.get("spec")
            && let Some(spec) = object(desired, "spec")
            // The server rejects this beside a bundle.
            && spec.get("insecureSkipTLSVerify") != Some(&Value::Bool(true))
            && spec.contains_key("caBundle")
        {
            preserve_ca_bundle(spec, existing);
        }
    }
}

fn name(webhook: &Object) -> &str {
    let name = webhook.get("name").and_then(Value::as_str);
    name.unwrap_or_default()
}

/// Preserves the CA bundle of a webhook's client config if the manifest has none, or a stand-in.
pub(super) fn preserve_ca_bundle(config: &mut Object, existing: &Object) {
    let live = existing.get("caBundle");
    let is_unset = |value: &Value| {
        value.is_null() || *value == "" || live.is_some_and(|live| is_stand_in(value, live))
    };
    if config.get("caBundle").is_some_and(is_unset) {
        config.remove("caBundle");
    }
    preserve(config, existing, "caBundle");
}

/// Returns whether a manifest's CA bundle only holds the place of the live one: it is blank, or the
/// live one has a certificate and it has none.
pub(in crate::apply) fn is_stand_in(bundle: &Value, live: &Value) -> bool {
    let decoded = |bundle: &Value| {
        let encoded = bundle.as_str()?.replace(['\r', '\n'], "");
        Some(String::from_utf8_lossy(&STANDARD.decode(encoded).ok()?).into_owned())
    };
    let has_certificate = |text: &str| text.contains("-----BEGIN CERTIFICATE-----");
    decoded(bundle).is_some_and(|text| {
        text.trim().is_empty()
            || !has_certificate(&text) && decoded(live).is_some_and(|it| has_certificate(&it))
    })
}
