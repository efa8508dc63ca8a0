//! A web server behind a Service, in a good and a bad revision.

use serde_json::{Value, json};

use super::cases::{Case, probe};
use crate::support::manifests::{config_map, deployment, service};
use crate::support::node::BUSYBOX;

/// What the good revision answers.
pub(super) const GOOD: &str = "good";

pub(super) fn good() -> Vec<Value> {
    revision(GOOD, &json!({}))
}

pub(super) fn bad(case: &Case) -> Vec<Value> {
    if let Some(text) = case.setting {
        let mut objects = good();
        objects[2] = config_map("settings", text);
        return objects;
    }
    let mut objects = revision("bad", &case.container);
    overwrite(&mut objects[0]["spec"]["template"]["spec"], &case.pod);
    objects.extend(case.hook.clone());
    objects
}

/// Returns whether a Deployment has the template of the good revision.
pub(super) fn is_good(deployment: &Value) -> bool {
    let template = &deployment["spec"]["template"];
    let has_other_settings =
        template["metadata"]["annotations"]["muster.dev/config-digest"].is_string();
    template["spec"]["containers"][0]["env"] == env(GOOD) && !has_other_settings
}

fn env(answer: &str) -> Value {
    let flags = json!({"configMapKeyRef": {"name": "settings", "key": "text"}});
    json!([{"name": "ANSWER", "value": answer}, {"name": "FLAGS", "valueFrom": flags}])
}

pub(super) fn revision(answer: &str, changes: &Value) -> Vec<Value> {
    let serve = "echo $ANSWER >/tmp/index.html; exec httpd -f -h /tmp $FLAGS";
    let mut container = json!({"name": "main", "image": BUSYBOX, "command": ["sh", "-c", serve],
        "env": env(answer), "readinessProbe": probe("/", 60)});
    overwrite(&mut container, changes);
    let mut web = deployment("web", BUSYBOX);
    // As the first process, httpd ignores SIGTERM.
    web["spec"]["template"]["spec"] =
        json!({"containers": [container], "terminationGracePeriodSeconds": 1});
    vec![web, service("web"), config_map("settings", "")]
}

fn overwrite(object: &mut Value, fields: &Value) {
    for (name, value) in fields.as_object().into_iter().flatten() {
        object[name] = value.clone();
    }
}
