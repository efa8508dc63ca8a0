//! Service: addresses and ports assigned by the cluster are preserved.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::fields::{Object, preserve};
use super::rule::{Rule, contains_desired_fields, other_fields_match};
use super::spec_hash::{self, Spec};
use crate::apply::ApplyError;

/// Differs from upstream: upstream writes the spec only if the spec hash annotation, the selector
/// or the type differs. It never repairs a port that was changed or removed on the cluster. Here
/// ports are repaired like any other field of the manifest. As upstream does, we set the annotation
/// and keep fields that others add.
#[derive(Debug)]
pub(super) struct Service;

impl Rule for Service {
    fn prepare(&self, manifest: &mut Object) -> Result<(), ApplyError> {
        spec_hash::annotate(manifest, Spec::Service);
        Ok(())
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
        if let Some(Value::Object(spec)) = desired.get_mut("spec")
            && let Some(Value::Object(live)) = live.get("spec")
        {
            preserve_assigned(spec, live);
        }
    }

    fn is_applied(&self, live: &Object, desired: &Object, known: Option<bool>) -> bool {
        let recorded = spec_hash::matches_recorded(live, desired);
        recorded.or(known).unwrap_or(false)
    }

    fn is_current(&self, live: &Object, desired: &Object, applied: bool) -> bool {
        let same = |field: fn(&Object) -> Option<&Value>| field(live) == field(desired);
        if applied {
            same(selector)
                && service_type(live) == service_type(desired)
                && contains_desired_fields(live, desired, &[])
        } else {
            other_fields_match(live, desired, &[])
        }
    }
}

/// Returns the pod selector, or `None` if it is missing or empty.
fn selector(service: &Object) -> Option<&Value> {
    let selector = service.get("spec")?.get("selector")?;
    let is_empty = selector.is_null() || selector.as_object().is_some_and(Map::is_empty);
    (!is_empty).then_some(selector)
}

fn service_type(service: &Object) -> &str {
    let spec = service.get("spec").and_then(Value::as_object);
    spec.map_or(CLUSTER_IP, spec_type)
}

/// Default Service type.
const CLUSTER_IP: &str = "ClusterIP";

fn spec_type(spec: &Object) -> &str {
    match spec.get("type").and_then(Value::as_str) {
        None | Some("") => CLUSTER_IP,
        Some(kind) => kind,
    }
}

/// Copies fields that the cluster assigned and the manifest leaves unset. Without them, the server
/// would reject the update or assign new values.
fn preserve_assigned(spec: &mut Object, live: &Object) {
    let (desired, current) = (spec_type(spec).to_owned(), spec_type(live));
    if desired == "ExternalName" || current == "ExternalName" {
        return;
    }
    // `clusterIPs` must start with `clusterIP`, so copy both or neither.
    if !spec.contains_key("clusterIP") && !spec.contains_key("clusterIPs") {
        preserve(spec, live, "clusterIP");
        preserve(spec, live, "clusterIPs");
    }
    preserve(spec, live, "ipFamilies");
    preserve(spec, live, "ipFamilyPolicy");
    if desired == "ClusterIP" {
        return;
    }
    if desired == "LoadBalancer"
        && spec
            .get("externalTrafficPolicy")
            .is_some_and(|p| p == "Local")
    {
        preserve(spec, live, "healthCheckNodePort");
    }
    let Some(Value::Array(live_ports)) = live.get("ports") else {
        return;
    };
    let mut known = HashMap::with_capacity(live_ports.len());
    for live in live_ports.iter().filter_map(Value::as_object) {
        known.entry(port_identity(live)).or_insert(live);
    }
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(assigned) = known.get(&port_identity(port)) {
            preserve(port, assigned, "nodePort");
        }
    }
}

/// Returns the key that identifies a Service port.
fn port_identity(port: &Object) -> (Option<i64>, &str) {
    (
        port.get("port").and_then(Value::as_i64),
        port.get("protocol")
            .and_then(Value::as_str)
            .unwrap_or("TCP"),
    )
}
