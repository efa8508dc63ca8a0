//! The cells of built-in types that take more than a lookup.

use jiff::Timestamp;
use serde_json::Value;

use crate::model::object::{Json, is_deleting};
use muster_apimachinery::age::age;

pub(super) const NONE: &str = "<none>";
pub(super) const UNSET: &str = "<unset>";

pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null | Value::String(_) => value.text().to_owned(),
        Value::Array(_) => join(value, plain),
        other => other.to_string(),
    }
}

pub(super) fn or(text: String, placeholder: &str) -> Value {
    if text.is_empty() {
        placeholder.into()
    } else {
        text.into()
    }
}

fn separated(parts: impl IntoIterator<Item = impl Into<String>>, separator: &str) -> String {
    let parts = parts
        .into_iter()
        .map(Into::into)
        .filter(|part| !part.is_empty());
    parts.collect::<Vec<String>>().join(separator)
}

pub(super) fn join(list: &Value, item: impl Fn(&Value) -> String) -> String {
    separated(list.items().iter().map(item), ",")
}

/// Joins fields with slashes, as in `Deployment/web`.
pub(super) fn path(of: &Value, fields: &[&str], placeholder: &str) -> Value {
    or(
        separated(fields.iter().map(|field| of[field].text()), "/"),
        placeholder,
    )
}

/// Formats a reference as `kind.group/name`.
pub(super) fn reference(of: &Value, kind: &str, group: &str) -> Value {
    let kind = separated([of[kind].text(), of[group].text()], ".");
    or(
        separated([&kind, of["namespace"].text(), of["name"].text()], "/"),
        NONE,
    )
}

pub(super) fn since(time: &Value, now: Timestamp) -> Option<Value> {
    Some(age(time.text().parse().ok()?, now).into())
}

/// Returns the status of a condition, or the empty string.
pub(super) fn condition<'a>(o: &'a Value, kind: &str) -> &'a str {
    let mut conditions = o.at("status.conditions").items().iter();
    conditions
        .find(|c| c["type"] == kind)
        .map_or("", |c| c["status"].text())
}

pub(super) fn data_keys(o: &Value) -> Value {
    o["data"]
        .entries()
        .chain(o["binaryData"].entries())
        .count()
        .into()
}

pub(super) fn endpoints(o: &Value) -> Value {
    const SHOWN: usize = 3;
    let subsets = o["subsets"]
        .items()
        .iter()
        .map(|s| (s["ports"].items(), s["addresses"].items()));
    let total: usize = subsets
        .clone()
        .map(|(ports, addresses)| ports.len() * addresses.len())
        .sum();
    let pairs = subsets.flat_map(|(ports, addresses)| {
        ports.iter().flat_map(|p| {
            addresses
                .iter()
                .map(|a| format!("{}:{}", a["ip"].text(), p["port"]))
        })
    });
    let shown = separated(pairs.take(SHOWN), ",");
    if total > SHOWN {
        format!("{shown} + {} more...", total - SHOWN).into()
    } else {
        or(shown, NONE)
    }
}

pub(super) fn load_balancers(o: &Value) -> String {
    join(o.at("status.loadBalancer.ingress"), |i| {
        plain(i.get("ip").unwrap_or(&i["hostname"]))
    })
}

pub(super) fn external_ips(o: &Value) -> Value {
    let all = [
        plain(o.at("spec.externalName")),
        load_balancers(o),
        plain(o.at("spec.externalIPs")),
    ];
    or(
        separated(all, ","),
        if o.at("spec.type") == "LoadBalancer" {
            "<pending>"
        } else {
            NONE
        },
    )
}

pub(super) fn service_ports(o: &Value) -> Value {
    let port = |p: &Value| {
        separated([plain(&p["port"]), plain(&p["nodePort"])], ":") + "/" + p["protocol"].text()
    };
    or(join(o.at("spec.ports"), port), NONE)
}

pub(super) fn pod_ready(o: &Value) -> Value {
    let ready = o
        .at("status.containerStatuses")
        .items()
        .iter()
        .filter(|s| s["ready"] == true);
    format!(
        "{}/{}",
        ready.count(),
        o.at("spec.containers").items().len()
    )
    .into()
}

pub(super) fn pod_status(o: &Value) -> Value {
    if is_deleting(o) {
        return "Terminating".into();
    }
    let containers = o.at("status.containerStatuses").items().iter();
    let reasons = containers.flat_map(|s| {
        [
            s.at("state.waiting.reason"),
            s.at("state.terminated.reason"),
        ]
    });
    reasons
        .chain([o.at("status.reason"), o.at("status.phase")])
        .find_map(Value::as_str)
        .into()
}

pub(super) fn pod_restarts(o: &Value) -> Value {
    let counts = o
        .at("status.containerStatuses")
        .items()
        .iter()
        .map(|s| s["restartCount"].integer());
    counts.sum::<i64>().to_string().into()
}

pub(super) fn readiness_gates(o: &Value) -> Value {
    let holding = o
        .at("status.conditions")
        .items()
        .iter()
        .filter(|c| c["status"] == "True");
    let holding: std::collections::HashSet<_> = holding.map(|c| &c["type"]).collect();
    let gates = o.at("spec.readinessGates").items();
    let open = gates
        .iter()
        .filter(|gate| holding.contains(&gate["conditionType"]))
        .count();
    if gates.is_empty() {
        NONE.into()
    } else {
        format!("{open}/{}", gates.len()).into()
    }
}

pub(super) fn node_status(o: &Value) -> Value {
    let ready = match condition(o, "Ready") {
        "True" => "Ready",
        "" => "Unknown",
        _ => "NotReady",
    };
    let cordoned = (o.at("spec.unschedulable") == true).then_some("SchedulingDisabled");
    separated([ready].into_iter().chain(cordoned), ",").into()
}

pub(super) fn node_roles(o: &Value) -> Value {
    let labels = o.at("metadata.labels").entries();
    or(
        separated(
            labels.filter_map(|(key, _)| key.strip_prefix("node-role.kubernetes.io/")),
            ",",
        ),
        NONE,
    )
}

pub(super) fn node_address(o: &Value, kind: &str) -> Value {
    let address = o
        .at("status.addresses")
        .items()
        .iter()
        .find(|a| a["type"] == kind);
    address.map_or(NONE, |a| a["address"].text()).into()
}

pub(super) fn event_age(o: &Value, last: bool) -> Value {
    let fields = [
        "series.lastObservedTime",
        "lastTimestamp",
        "firstTimestamp",
        "eventTime",
    ];
    let mut fields = fields.iter().skip(if last { 0 } else { 2 });
    fields
        .find_map(|field| since(o.at(field), Timestamp::now()))
        .unwrap_or("<unknown>".into())
}

pub(super) fn event_object(o: &Value) -> Value {
    let object = &o["involvedObject"];
    separated(
        [&object["kind"].text().to_lowercase(), object["name"].text()],
        "/",
    )
    .into()
}

pub(super) fn event_source(o: &Value) -> Value {
    let either = |old: &str, new: &str| o["source"].get(old).unwrap_or(&o[new]).text();
    separated(
        [
            either("component", "reportingComponent"),
            either("host", "reportingInstance"),
        ],
        ", ",
    )
    .into()
}

pub(super) fn volume_phase(o: &Value) -> Value {
    if is_deleting(o) {
        "Terminating"
    } else {
        o.at("status.phase").text()
    }
    .into()
}

pub(super) fn access_modes(of: &Value) -> Value {
    let initials = |mode: &Value| {
        mode.text()
            .replace(char::is_lowercase, "")
            .replace('M', "X")
    };
    join(&of["accessModes"], initials).into()
}

pub(super) fn quota(o: &Value, limits: bool) -> Value {
    let hard = o
        .at("status.hard")
        .entries()
        .filter(|(name, _)| name.starts_with("limits.") == limits);
    let used = |name: &str| o.at("status.used")[name].as_str().unwrap_or("0");
    separated(
        hard.map(|(name, hard)| format!("{name}: {}/{}", used(name), hard.text())),
        ", ",
    )
    .into()
}

pub(super) fn controller(o: &Value) -> Value {
    let mut owners = o.at("metadata.ownerReferences").items().iter();
    let Some(owner) = owners.find(|owner| owner["controller"] == true) else {
        return NONE.into();
    };
    let group = owner["apiVersion"]
        .text()
        .split_once('/')
        .unwrap_or_default()
        .0;
    (separated([&owner["kind"].text().to_lowercase(), group], ".") + "/" + owner["name"].text())
        .into()
}

pub(super) fn job_status(o: &Value) -> Value {
    let first = |kinds: &[&'static str]| {
        kinds
            .iter()
            .copied()
            .find(|kind| condition(o, kind) == "True")
    };
    first(&["Complete", "Failed"])
        .or(is_deleting(o).then_some("Terminating"))
        .or(first(&["Suspended", "FailureTarget", "SuccessCriteriaMet"]))
        .unwrap_or("Running")
        .into()
}

pub(super) fn job_completions(o: &Value) -> Value {
    let done = o.at("status.succeeded").integer();
    match (
        o.at("spec.completions").as_i64(),
        o.at("spec.parallelism").integer(),
    ) {
        (None, parallel @ 2..) => format!("{done}/1 of {parallel}").into(),
        (wanted, _) => format!("{done}/{}", wanted.unwrap_or(1)).into(),
    }
}

pub(super) fn job_duration(o: &Value) -> Value {
    let end = o
        .at("status.completionTime")
        .text()
        .parse()
        .unwrap_or_else(|_| Timestamp::now());
    since(o.at("status.startTime"), end).unwrap_or("".into())
}

pub(super) fn suspended(o: &Value) -> Value {
    if o.at("spec.suspend") == true {
        "True"
    } else {
        "False"
    }
    .into()
}

pub(super) fn autoscaler_targets(o: &Value) -> Value {
    let amount = |of: &Value| match (
        of.get("averageUtilization"),
        of.get("averageValue").or(of.get("value")),
    ) {
        (Some(percent), _) => format!("{percent}%"),
        (None, value) => value.map_or("<unknown>".to_owned(), plain),
    };
    let targets = o
        .at("spec.metrics")
        .items()
        .iter()
        .enumerate()
        .filter_map(|(at, metric)| {
            let (field, source) = metric.entries().find(|(_, source)| source.is_object())?;
            let current = &o.at("status.currentMetrics")[at][field]["current"];
            let amounts = format!("{}/{}", amount(current), amount(&source["target"]));
            Some(separated([source["name"].text(), &amounts], ": "))
        });
    or(separated(targets, ", "), NONE)
}

pub(super) fn subjects(o: &Value, kind: &str) -> Value {
    let subjects = o["subjects"]
        .items()
        .iter()
        .filter(|subject| subject["kind"] == kind);
    separated(
        subjects.map(|subject| plain(&path(subject, &["namespace", "name"], ""))),
        ", ",
    )
    .into()
}

pub(super) fn requested_duration(o: &Value) -> Value {
    let end = o
        .at("spec.expirationSeconds")
        .as_i64()
        .and_then(|s| Timestamp::from_second(s).ok());
    end.map_or(NONE.into(), |end| age(Timestamp::UNIX_EPOCH, end).into())
}

pub(super) fn certificate_state(o: &Value) -> Value {
    let has = |kind| (!condition(o, kind).is_empty()).then_some(kind);
    let issued = o["status"].get("certificate").map(|_| "Issued");
    let decision = has("Denied").or(has("Approved")).or(Some("Pending"));
    separated([decision, has("Failed"), issued].into_iter().flatten(), ",").into()
}

pub(super) fn token_audiences(o: &Value) -> Value {
    or(
        join(o.at("spec.tokenRequests"), |request| {
            plain(&request["audience"])
        }),
        UNSET,
    )
}

pub(super) fn claim_state(o: &Value) -> Value {
    let states = [
        ("metadata.deletionTimestamp", "deleted"),
        ("status.allocation", "allocated"),
        ("status.reservedFor", "reserved"),
    ];
    let states = states
        .into_iter()
        .filter(|(field, _)| !o.at(field).is_null());
    or(separated(states.map(|(_, state)| state), ","), "pending")
}
