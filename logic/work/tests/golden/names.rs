//! The parts of `names.json` that concern the agent.

use anyhow::anyhow;
use muster_api::work::{
    AppliedManifestResourceMeta, DeleteOption, ManifestConfigOption, ServerSideApplyConfig,
    UpdateStrategyType,
};
use muster_contract::applied_work::{
    MAX_WORK_NAME_BYTES, applied_work_name, belongs_to_hub, hub_hash, work_name,
};
use muster_contract::manifest::ParsedManifest;
use muster_work::apply::server_side::{IgnoreFields, Ignored};
use muster_work::apply::{
    Desired, History, UpdatePlan, apply_order, kind_rank, plan_update, strip_creation_timestamps,
};
use muster_work::manifest_config::{EffectiveConfig, ManifestConfigs, wildcard_match};
use muster_work::ownership::{ObjectId, Owner, OwnerChange, owned_by_the_work, untracked};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::records::{check_all, expect_same, load, section, text};

const DATA: &str = include_str!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/golden/names.json"
));

fn check(name: &str, min_records: usize, check: impl Fn(&Value) -> anyhow::Result<()>) {
    check_all(section(&load(DATA), name), min_records, check);
}

fn read<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

fn object(record: &Value) -> ObjectId<'_> {
    ObjectId {
        group: text(record, "group"),
        resource: text(record, "resource"),
        namespace: text(record, "namespace"),
        name: text(record, "name"),
    }
}

#[test]
fn hubs_are_hashed() {
    check("hubHash", 17, |r| {
        expect_same(&text(r, "hash"), &&*hub_hash(text(r, "url")))
    });
}

#[test]
fn applied_works_are_named_after_hub_and_work() {
    check("appliedManifestWorkName", 24, |record| {
        let (hash, work) = (hub_hash(text(record, "url")), text(record, "work"));
        let name = applied_work_name(&hash, work);
        let read_back = work_name(&hash, &name);
        let valid = work.len() <= MAX_WORK_NAME_BYTES;
        let ours = json!([name, name.len(), valid, read_back]);
        let keys = ["name", "length", "validName", "workFromName"];
        expect_same(
            &keys.map(|key| record[key].clone()).into_iter().collect(),
            &ours,
        )
    });
}

#[test]
fn applied_works_are_filtered_by_hub() {
    check("appliedManifestWorkFilter", 10, |record| {
        let (hash, name) = (text(record, "hubHash"), text(record, "name"));
        let keys: Value = work_name(hash, name).into_iter().collect();
        let ours = (json!(belongs_to_hub(hash, name)), keys);
        expect_same(
            &(record["belongs"].clone(), record["workKeys"].clone()),
            &ours,
        )
    });
}

#[test]
fn owner_references_match_upstream() {
    check("ownerReference", 2, |record| {
        let owner = Owner {
            name: text(record, "name").into(),
            uid: text(record, "uid").into(),
            ..Owner::default()
        };
        let change = OwnerChange::new(owner, record["owned"] == true);
        expect_same(&record["ownerReference"], &json!(change.reference()))
    });
}

#[test]
fn kind_ranks_match_upstream() {
    check("kindRank", 46, |r| {
        expect_same(&r["rank"], &json!(kind_rank(text(r, "kind"))))
    });
}

#[test]
fn apply_order_matches_upstream() {
    check("applyOrder", 12, |record| {
        let parsed: Vec<_> = section(record, "manifests")
            .iter()
            .enumerate()
            .map(|(ordinal, json)| ParsedManifest::parse(ordinal, json.as_str().unwrap()))
            .collect();
        let order = apply_order(&parsed);
        expect_same(&record["order"], &json!(order))?;
        // Errors are listed in apply order.
        let errors: Vec<Option<String>> = order
            .iter()
            .map(|&index| parsed[index].as_ref().err().map(ToString::to_string))
            .collect();
        match record.get("errors") {
            Some(expected) => expect_same(expected, &json!(errors)),
            None => expect_same(&vec![None; errors.len()], &errors),
        }
    });
}

#[test]
fn orphaning_rules_match_exactly() {
    check("orphaning", 95, |record| {
        let option: Option<DeleteOption> = read(&record["deleteOption"]);
        let owned = owned_by_the_work(option.as_ref(), object(record));
        expect_same(&record["owned"], &json!(owned))
    });
}

#[test]
fn wildcards_match_as_upstream_does() {
    check("wildcard", 157, |record| {
        let matches = wildcard_match(text(record, "pattern"), text(record, "text"));
        expect_same(&record["match"], &json!(matches)).map_err(|error| anyhow!("{record}: {error}"))
    });
}

#[test]
fn options_are_merged_from_matching_entries() {
    check("manifestConfig", 75, |record| {
        let configs: Vec<ManifestConfigOption> = read(&record["configs"]);
        let found = ManifestConfigs::new(&configs).find(object(record)).unwrap();
        let ours = json!({
            "feedback": found.feedback_rules.first().map(|rule| &rule.json_paths[0].name),
            "condition": found.condition_rules.first().map(|rule| &rule.condition),
            "strategy": found.update_strategy.map(|strategy| &strategy.type_),
            "watch": *found.scrape == muster_api::work::FeedbackScrapeType::Watch,
        });
        let expected = |key| record["result"].get(key).cloned().unwrap_or_default();
        // We honor some watch requests that upstream ignores.
        let watch = expected("scrape") == "Watch" || record.get("departs").is_some();
        let expected = json!({
            "feedback": expected("feedback"),
            "condition": expected("condition"),
            "strategy": expected("strategy"),
            "watch": watch,
        });
        expect_same(&expected, &ours)
    });
    assert_eq!(
        EffectiveConfig::NONE.strategy(),
        &UpdateStrategyType::Update
    );
}

#[test]
fn service_spec_hashes_match_upstream() {
    check("serviceSpecHash", 5, |record| {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"},
            "spec": record["spec"],
        });
        let manifest = ParsedManifest::parse(0, &service.to_string()).unwrap();
        let desired = Desired::new(manifest, true).unwrap();
        let owner = Owner {
            name: "a".into(),
            uid: "1".into(),
            ..Owner::default()
        };
        let plan = plan_update(&desired, None, &OwnerChange::Own(owner), History::Unapplied);
        let UpdatePlan::Create(created) = plan else {
            return Err(anyhow!("expected a create, got {plan:?}"));
        };
        let annotation = text(record, "annotation");
        expect_same(
            &record["hash"],
            &created["metadata"]["annotations"][annotation],
        )
    });
}

#[test]
fn objects_removed_from_the_work_are_untracked() {
    check("untracked", 8, |record| {
        let list = |name: &str| -> Vec<AppliedManifestResourceMeta> { read(&record[name]) };
        expect_same(
            &list("untracked"),
            &untracked(&list("recorded"), &list("current")),
        )
    });
}

#[test]
fn ignored_fields_are_removed_and_the_rest_is_hashed() {
    let data = load(DATA);
    let objects = &data["hashObjects"];
    check("configSpecHash", 28, |record| {
        let config: ServerSideApplyConfig =
            read(&json!({ "ignoreFields": record["ignoreFields"] }));
        let manifest = &objects[text(record, "object")];
        let outcome = IgnoreFields::compile(&config).and_then(|ignore| {
            let mut remaining = manifest.clone();
            ignore.remove(&mut remaining, Ignored::Always)?;
            strip_creation_timestamps(&mut remaining);
            Ok((remaining, ignore.spec_hash(manifest)?))
        });
        match (outcome, record.get("error").and_then(Value::as_str)) {
            (Ok((remaining, hash)), None) => {
                expect_same(&record["remaining"], &remaining)?;
                expect_same(&text(record, "hash"), &&*hash)
            }
            // The text after the first colon depends on the jq library.
            (Err(error), Some(expected)) => {
                let ours = error.to_string();
                let start = expected.split("': ").next().unwrap_or_default();
                expect_same(&true, &ours.starts_with(start))
            }
            (ours, expected) => Err(anyhow!("expected {expected:?}, got {ours:?}")),
        }
    });
}
