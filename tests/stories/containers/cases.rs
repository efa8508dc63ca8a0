//! The ways in which a pod fails.

use serde_json::{Value, json};

use crate::support::manifests::{hook, job};
use crate::support::node::BUSYBOX;

/// What [`exits`] logs.
pub(super) const LOG_LINE: &str = "read 42 settings";

/// Only a deadline ends these waits. Even on a busy machine, the pod has its warning by then.
const DEADLINE: &str = "--progress-deadline 60s";

/// The failure ends this wait, so it can be long.
const SOAK: &str = "--min-success-time 4m";

/// What becomes of the failed container's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Logs {
    /// It has written none.
    #[default]
    Empty,
    Shown,
    /// The agent's settings or the user's rights do not allow logs.
    Withheld,
}

/// A bad revision, as its differences from the good one, and what must be left of it.
#[derive(Debug, Default)]
pub(super) struct Case {
    pub(super) name: &'static str,
    /// Fields of the container.
    pub(super) container: Value,
    /// Fields of the pod's spec.
    pub(super) pod: Value,
    pub(super) hook: Option<Value>,
    /// The text of the ConfigMap, if nothing else changes.
    pub(super) setting: Option<&'static str>,
    /// More flags for `muster apply`.
    pub(super) flags: &'static str,
    /// Whether the pod replaces the good one before it fails, so that clients may notice.
    pub(super) gets_ready: bool,
    /// The parts of the line that gives the cause.
    pub(super) cause: &'static [&'static str],
    pub(super) logs: Logs,
}

/// The longest come first.
pub(super) fn all() -> Vec<Case> {
    let mut migrate = hook(job("migrate", BUSYBOX), "pre-upgrade");
    migrate["spec"]["template"]["spec"]["containers"][0]["command"] = exits(6, "");
    let key = json!({"configMapKeyRef": {"name": "settings", "key": "database"}});
    vec![
        Case {
            name: "readiness_probe",
            container: json!({"readinessProbe": probe("/ready", 1)}),
            flags: DEADLINE,
            cause: &["Deployment", "web", "Readiness probe failed", "404"],
            ..Case::default()
        },
        Case {
            name: "missing_secret_volume",
            container: json!({"volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}),
            pod: json!({"volumes": [{"name": "tls", "secret": {"secretName": "web-tls"}}]}),
            flags: DEADLINE,
            cause: &["Deployment", "FailedMount", "secret \"web-tls\" not found"],
            ..Case::default()
        },
        Case {
            name: "missing_key",
            container: json!({"env": [{"name": "DATABASE", "valueFrom": key}]}),
            flags: DEADLINE,
            cause: &["Deployment", "CreateContainerConfigError", "key database"],
            ..Case::default()
        },
        Case {
            name: "liveness_probe",
            container: json!({"livenessProbe": probe("/alive", 5)}),
            flags: SOAK,
            gets_ready: true,
            cause: &["Deployment", "web", "Liveness probe failed", "404"],
            ..Case::default()
        },
        Case {
            name: "crash_later",
            // Only a call through the Service ends `nc`, so the pod has been ready by then.
            container: json!({"command": exits(4, "echo bad | nc -l -p 80; sleep 3"),
                "readinessProbe": null}),
            flags: SOAK,
            gets_ready: true,
            cause: &["Deployment", "web", "code 4", "no database after 9 tries"],
            logs: Logs::Shown,
            ..Case::default()
        },
        Case {
            name: "missing_image",
            container: json!({"image": "localhost/missing:2"}),
            cause: &["Deployment", "ImagePull", "localhost/missing:2"],
            ..Case::default()
        },
        Case {
            name: "crash_at_once",
            container: json!({"command": exits(3, "")}),
            cause: &["Deployment", "web", "code 3", "no database after 9 tries"],
            logs: Logs::Shown,
            ..Case::default()
        },
        Case {
            name: "broken_setting",
            setting: Some("--no-such-flag"),
            cause: &["Deployment", "web", "code 1"],
            logs: Logs::Withheld,
            ..Case::default()
        },
        Case {
            name: "bad_command",
            container: json!({"command": ["htpd"]}),
            cause: &["Deployment", "htpd", "executable file not found"],
            ..Case::default()
        },
        Case {
            name: "init_container",
            pod: json!({"initContainers": [
                {"name": "prepare", "image": BUSYBOX, "command": exits(5, "")}]}),
            cause: &[
                "Deployment",
                "prepare",
                "code 5",
                "no database after 9 tries",
            ],
            logs: Logs::Withheld,
            ..Case::default()
        },
        Case {
            name: "failed_hook",
            hook: Some(migrate),
            cause: &["Job", "migrate", "code 6", "no database after 9 tries"],
            logs: Logs::Shown,
            ..Case::default()
        },
    ]
}

/// Returns a probe that fails after this many attempts, a second apart. It tolerates slow answers.
pub(super) fn probe(path: &str, attempts: u32) -> Value {
    json!({"httpGet": {"path": path, "port": 80}, "periodSeconds": 1, "timeoutSeconds": 60,
        "failureThreshold": attempts})
}

/// Returns a command that runs `script`, and then fails with a log line and a termination message.
/// It computes both, so that no output can have them from the manifest.
fn exits(code: u8, script: &str) -> Value {
    let script = format!(
        "{script}\necho read $((6 * 7)) settings\n\
         echo no database after $((3 * 3)) tries >/dev/termination-log\nexit {code}"
    );
    json!(["sh", "-c", script])
}
