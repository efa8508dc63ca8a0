//! The warnings about flags of OCM's work agent that are valid, but may not do what their user expects.

use muster_settings::{Driver, Settings};

use super::ocm_flags::{CODEC, OcmFlags, entries, parse_bool};

/// Maximum size of a raw JSON feedback value in OCM's CRD.
const CRD_JSON_BYTES: u32 = 1024;

/// Returns the warnings to log at startup. The settings have the flags applied.
pub(super) fn of(flags: &OcmFlags, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    for (flag, values) in flags.given() {
        let warning: fn(&str) -> Option<String> = match flag.name {
            "feature-gates" => idle_gate,
            "cloudevents-client-codecs" => idle_codec,
            _ => continue,
        };
        if flags.value(flag.name).is_some() {
            let all = entries(values).filter_map(warning);
            warnings.extend(all.map(|it| format!("--{}: {it}", flag.name)));
        }
    }
    if flags.value("max-json-raw-length").is_some()
        && settings.feedback.max_json_raw_bytes.get() > CRD_JSON_BYTES
    {
        warnings.push(format!(
            "--max-json-raw-length: OCM's ManifestWork CRD allows {CRD_JSON_BYTES} bytes; a hub \
             with that CRD rejects a status with a longer value"
        ));
    }
    if flags.value("cloudevents-client-id").is_some() && settings.transport.driver == Driver::Kube {
        let warning = "--cloudevents-client-id: has no effect with the driver kube";
        warnings.push(warning.to_owned());
    }
    warnings
}

/// Returns a warning if a feature gate asks for something that the agent does not do.
fn idle_gate(gate: &str) -> Option<String> {
    let (name, value) = gate.split_once('=')?;
    let why = match (name, parse_bool(value)?) {
        ("ExecutorValidatingCaches", false) => {
            "permissions are always cached, and checked again after an RBAC change"
        }
        ("ManifestWorkApplyLogs", true) => "the agent has its own logs",
        ("ManifestWorkApplyMetrics", true) => "the agent has its own metrics",
        _ => return None,
    };
    Some(format!("{name}={value} has no effect: {why}"))
}

fn idle_codec(codec: &str) -> Option<String> {
    (codec == "manifest")
        .then(|| format!("{codec} has no effect: all works are encoded as {CODEC}"))
}
