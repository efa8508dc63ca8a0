//! Makes the [outline](muster_contract::outline) of a work's spec.
//!
//! Its stand-in has the digests of the spec, and a trace of all that readers search manifests for.
//! Each trace has the form that its reader looks for, so one function serves both spec and outline.
//!
//! Outlines are stored. A reader that searches for something new does not find it in those of an
//! earlier release.

use muster_contract::extensions;
use muster_contract::hash::text_digest;
use muster_contract::outline::Digests;
use muster_work::apply::hash_of_pieces;
use muster_work::health::by_feedback;
use serde_json::{Value, json};

use crate::images::images;

/// The rules of a small application are most of its spec. The hub still counts on it being shared.
const SMALL_BYTES: usize = 256 << 10;

/// Returns the outline of a spec, which is compact JSON. There is none if the spec is invalid, or if
/// a large outline would have more than half its size.
pub fn outline(spec: &str) -> Option<String> {
    let mut rest: Value = spec.parse().ok()?;
    let manifests = rest.pointer_mut("/workload/manifests")?.take();
    let containers = images(&manifests).into_iter();
    let containers: Value = containers.map(|it| json!({"image": it})).collect();
    let mut traces = vec![json!({"containers": containers})];
    traces.extend(extensions::traces(spec));
    traces.extend(by_feedback::traces(spec));
    let Value::Array(manifests) = manifests else {
        return None;
    };
    let digests = Digests {
        hash: hash_of_pieces(&rest, manifests).ok()?,
        text: text_digest(spec),
    };
    *rest.pointer_mut("/workload/manifests")? = json!([digests.stand_in(&traces)]);
    Some(rest.to_string()).filter(|it| it.len() <= SMALL_BYTES.max(spec.len() / 2))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jiff::Timestamp;
    use muster_api::constants::WORK_APPLIED;
    use muster_api::work::{FeedbackValue, ManifestResourceMeta, ManifestWorkSpec};
    use muster_contract::annotations::{
        DEFERRED_HOOK_ANNOTATION, FEEDBACK_ANNOTATION, HOOK_VARIANTS_ANNOTATION, HOOKS_LABEL,
        KEEP_ANNOTATION, KEEP_VALUES_ANNOTATION, RECREATE_ANNOTATION,
    };
    use muster_contract::conditions::{Status, new};
    use muster_contract::entries::HEALTH_RULES;
    use muster_contract::extensions::{ARGO_OPTIONS, FLUX_PRUNE, HELM_POLICY_ANNOTATION};
    use muster_contract::manifest::validate_manifests;
    use muster_contract::outline::{shared_name, spec_digest};
    use muster_contract::parts::Header;
    use muster_work::apply::raw_spec_hash;
    use proptest::prelude::*;
    use serde_json::value::RawValue;

    use super::*;

    const STAMPS: [&str; 3] = ["Deployment/n/a@1", "Deployment/n/a@2", "Deployment/n/b@1"];

    /// Returns an outline as the server sends it.
    fn served(outline: &str) -> String {
        format!("{{\"$shared\":\"{}\",{}", "0".repeat(64), &outline[1..])
    }

    fn filler() -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "filler"},
            "data": {"text": "x".repeat(20_000)}})
    }

    /// Returns what the hub's readers make of a spec or an outline.
    fn readings(spec: &str) -> Vec<String> {
        let raw = RawValue::from_string(spec.to_owned()).unwrap();
        let typed: ManifestWorkSpec = serde_json::from_str(spec).unwrap();
        let mut all = vec![
            format!("{:?}", (raw_spec_hash(Some(&raw)), spec_digest(spec))),
            format!("{:?}", images(&spec.parse().unwrap())),
            format!("{:?}", (typed.delete_option, typed.manifest_configs)),
            format!("{:?}", spec.contains(by_feedback::PREFIX)),
        ];
        let now = Timestamp::UNIX_EPOCH;
        let applied = [new(WORK_APPLIED, Status::True, "R", "", Some(1), now)];
        let hooks = BTreeMap::from([(HOOKS_LABEL.to_owned(), "Helm".to_owned())]);
        for labels in [hooks, BTreeMap::new()] {
            all.extend(extensions::ignored(spec, &labels, false, &applied, 1));
        }
        let meta = json!({"ordinal": 0, "group": "apps", "version": "v1", "kind": "Deployment",
            "namespace": "n", "name": "a"});
        let meta: ManifestResourceMeta = serde_json::from_value(meta).unwrap();
        let value = |name: &str, text: Option<&str>| {
            let name = format!("{}.{name}", by_feedback::PREFIX);
            json!({"name": name, "fieldValue": {"type": "String", "string": text}})
        };
        for stamp in STAMPS
            .into_iter()
            .chain(["Deployment"])
            .map(Some)
            .chain([None])
        {
            let values = json!([value("stamp", stamp), value("check", Some("ignore"))]);
            let values: Vec<FeedbackValue> = serde_json::from_value(values).unwrap();
            all.push(format!("{:?}", by_feedback::judge(&meta, &values, spec)));
        }
        all
    }

    /// Texts that readers search for. They turn up as keys, as values and inside of other texts.
    fn word() -> impl Strategy<Value = String> {
        let mut words = vec![
            KEEP_ANNOTATION,
            KEEP_VALUES_ANNOTATION,
            RECREATE_ANNOTATION,
            HOOK_VARIANTS_ANNOTATION,
            DEFERRED_HOOK_ANNOTATION,
            HELM_POLICY_ANNOTATION,
            FLUX_PRUNE,
            ARGO_OPTIONS,
            FEEDBACK_ANNOTATION,
            HEALTH_RULES,
            by_feedback::PREFIX,
            "helm.sh/hook",
            "Prune=false",
            "Delete=confirm",
            "resource",
        ];
        words.extend(STAMPS);
        let word = prop::sample::select(words);
        prop_oneof![
            6 => word.clone().prop_map(str::to_owned),
            1 => word.prop_map(|it| json!({it: "ä"}).to_string()),
        ]
    }

    fn manifest() -> impl Strategy<Value = Value> {
        let map = prop::collection::btree_map(word(), word(), 0..4);
        let stamp = prop::option::of(prop::sample::select(STAMPS.to_vec()));
        let images = prop::collection::vec(word(), 0..3);
        (map, stamp, images, any::<bool>()).prop_map(|(mut map, stamp, images, has_rule)| {
            map.extend(stamp.map(|it| (FEEDBACK_ANNOTATION.to_owned(), it.to_owned())));
            let containers: Value = images.iter().map(|it| json!({"image": it})).collect();
            json!({"apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"name": "a", "annotations": map, "creationTimestamp": null},
                "spec": {"resource": has_rule.then_some(HEALTH_RULES), "ratio": 0.1,
                    "template": {"spec": {"containers": containers}}}})
        })
    }

    fn spec() -> impl Strategy<Value = Value> {
        let manifests = prop::collection::vec(manifest(), 0..4);
        (manifests, any::<[bool; 2]>()).prop_map(|(mut manifests, [has_ttl, is_part])| {
            manifests.push(filler());
            let mut spec = json!({"workload": {"manifests": manifests}});
            if has_ttl {
                spec["deleteOption"] = json!({"ttlSecondsAfterFinished": 5});
            }
            if is_part {
                let header = Header {
                    position: 0,
                    count: 1,
                    revision: "r".to_owned(),
                };
                spec["manifestConfigs"] = json!([header.entry()]);
            }
            spec
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn every_reader_finds_the_same_in_an_outline_as_in_its_spec(mut whole in spec()) {
            let text = whole.to_string();
            let short = outline(&text).unwrap();
            prop_assert_eq!(readings(&served(&short)), readings(&text));

            let typed: ManifestWorkSpec = serde_json::from_str(&short).unwrap();
            prop_assert!(validate_manifests(&typed.workload.manifests, 10_000).is_ok());
            let mut short: Value = short.parse().unwrap();
            whole["workload"]["manifests"] = Value::Null;
            short["workload"]["manifests"] = Value::Null;
            prop_assert_eq!(short, whole);
        }
    }

    #[test]
    fn a_spec_that_looks_like_an_outline_is_not_taken_for_one() {
        let whole = json!({"workload": {"manifests": [filler()]}}).to_string();
        let copied = outline(&whole).unwrap();
        assert_eq!(shared_name(&copied), None);
        assert_ne!(readings(&copied)[0], readings(&whole)[0]);
    }

    #[test]
    fn specs_with_the_same_hash_have_different_outlines() {
        let mut dated = filler();
        dated["metadata"]["creationTimestamp"] = Value::Null;
        let of = |it: Value| outline(&json!({"workload": {"manifests": [it]}}).to_string());
        assert_ne!(of(dated), of(filler()));
    }

    #[test]
    fn a_small_spec_that_is_mostly_rules_has_an_outline() {
        let rule = json!({"resourceIdentifier": {"resource": "pods", "name": "*"}});
        let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}});
        let spec =
            json!({"workload": {"manifests": [manifest]}, "manifestConfigs": vec![rule; 50]});
        let text = spec.to_string();
        assert_eq!(readings(&served(&outline(&text).unwrap())), readings(&text));
    }

    #[test]
    fn an_invalid_spec_or_a_large_one_that_would_hardly_shrink_has_no_outline() {
        let pod = json!({"containers": [{"image": "x".repeat(SMALL_BYTES)}]});
        for spec in [
            json!({"workload": {"manifests": [pod]}}),
            json!({"workload": {"manifests": [filler()]}, "deleteOption": 5}),
            json!({"workload": {"manifests": filler()}}),
            json!({"other": filler()}),
        ] {
            assert_eq!(outline(&spec.to_string()), None);
        }
    }

    /// Stores hold this form.
    #[test]
    fn a_stored_outline_stays_readable() {
        let stand_in = json!({"apiVersion": "muster.dev/v1", "kind": "Outline",
            "metadata": {"name": "outline"}, "traces": [{"containers": []}],
            "digests": {"hash": "07".repeat(32), "text": "00000000000000ff"}});
        let stored = served(&json!({"workload": {"manifests": [stand_in]}}).to_string());
        let (hash, text) = ([7; 32], 255);
        assert_eq!(Digests::read(&stored), Some(Digests { hash, text }));
    }
}
