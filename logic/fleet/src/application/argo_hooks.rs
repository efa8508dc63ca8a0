//! Gives the hooks of Argo CD the annotations of Helm's, which is what agents follow.

use serde_json::Value;

const HOOK: &str = "argocd.argoproj.io/hook";
const DELETE_POLICY: &str = "argocd.argoproj.io/hook-delete-policy";
const WAVE: &str = "argocd.argoproj.io/sync-wave";

/// A sync is an install or an upgrade. No hook runs beside the manifests, so `Sync` follows them.
const EVENTS: [(&str, &str); 5] = [
    ("PreSync", "pre-install,pre-upgrade"),
    ("Sync", "post-install,post-upgrade"),
    ("PostSync", "post-install,post-upgrade"),
    ("PreDelete", "pre-delete"),
    ("PostDelete", "post-delete"),
];
const POLICIES: [(&str, &str); 3] = [
    ("BeforeHookCreation", "before-hook-creation"),
    ("HookSucceeded", "hook-succeeded"),
    ("HookFailed", "hook-failed"),
];
/// Puts the waves of `Sync` before those of `PostSync`.
const SYNC_WEIGHT: i64 = -1_000_000;

fn has(list: &str, name: &str) -> bool {
    list.split(',').any(|it| it.trim() == name)
}

fn translated(list: &str, table: &[(&str, &'static str)]) -> String {
    let found = table.iter().filter(|it| has(list, it.0));
    let mut names: Vec<_> = found.map(|it| it.1).collect();
    names.dedup();
    names.join(",")
}

/// Leaves an object alone that is a hook for Helm, too. A hook without a matching event, such as
/// `SyncFail`, keeps its own word for it, and so never runs.
pub(super) fn translate(object: &mut Value) {
    let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") else {
        return;
    };
    let text = |key: &str| annotations.get(key).and_then(Value::as_str);
    let (Some(phases), None) = (text(HOOK), text("helm.sh/hook")) else {
        return;
    };
    let events = Some(translated(phases, &EVENTS)).filter(|it| !it.is_empty());
    let wave = text(WAVE).and_then(|it| it.trim().parse::<i32>().ok());
    let weight = i64::from(wave.unwrap_or(0)) + i64::from(has(phases, "Sync")) * SYNC_WEIGHT;
    let policy = translated(text(DELETE_POLICY).unwrap_or_default(), &POLICIES);
    for (key, value) in [
        ("helm.sh/hook", events.unwrap_or_else(|| phases.to_owned())),
        ("helm.sh/hook-weight", weight.to_string()),
        ("helm.sh/hook-delete-policy", policy),
    ] {
        if !value.is_empty() {
            annotations.entry(key).or_insert(value.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_contract::hook_events::{events, written};
    use serde_json::json;

    use super::*;

    fn hook(annotations: &Value) -> Value {
        let mut object = json!({"metadata": {"annotations": annotations}});
        translate(&mut object);
        object
    }

    #[test]
    fn a_hook_runs_at_the_matching_event_or_never() {
        for (phases, expected) in [
            ("PreSync", "pre-install pre-upgrade"),
            ("Sync, PostSync", "post-install post-upgrade"),
            ("PostDelete,SyncFail", "post-delete"),
            ("SyncFail", ""),
            ("Skip", ""),
        ] {
            let object = hook(&json!({HOOK: phases}));
            assert!(written(&object).is_some(), "{phases}");
            assert_eq!(events(&object).join(" "), expected);
        }
        let both = json!({HOOK: "Skip", "helm.sh/hook": "pre-delete"});
        assert_eq!(hook(&both)["metadata"]["annotations"], both);
        assert_eq!(written(&hook(&json!({WAVE: "1"}))), None);
    }

    #[test]
    fn a_wave_becomes_a_weight_and_a_delete_policy_stays_one() {
        let post = hook(&json!({HOOK: "PostSync", WAVE: "-2", DELETE_POLICY: "HookSucceeded"}));
        let annotations = &post["metadata"]["annotations"];
        assert_eq!(annotations["helm.sh/hook-weight"], "-2");
        assert_eq!(annotations["helm.sh/hook-delete-policy"], "hook-succeeded");
        let sync = hook(&json!({HOOK: "Sync", WAVE: "5"}));
        assert_eq!(
            sync["metadata"]["annotations"]["helm.sh/hook-weight"],
            "-999995"
        );
    }
}
