use muster_contract::annotations::KEEP_ANNOTATION;
use muster_contract::consent::key_of;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::plan::departure::Departure;
use crate::plan::step::Step;
use crate::protection::{ORIGIN_ANNOTATION, PROTECTED_ANNOTATION};
use muster_contract::extensions::HELM_POLICY_ANNOTATION;

const CREATED: &str = "created";
const ADOPTED: &str = "adopted";

fn decide(facts: &Facts<'_>, findings: &Findings) -> Removal {
    match screen(facts) {
        Screening::Spared(removal) => removal,
        Screening::Open(candidate) => candidate.decide(findings),
    }
}

const KINDS: [(&str, &str); 6] = [
    ("", "configmaps"),
    ("apps", "statefulsets"),
    ("", "namespaces"),
    ("", "persistentvolumeclaims"),
    ("", "persistentvolumes"),
    ("apiextensions.k8s.io", "customresourcedefinitions"),
];

fn deletion(cause: Cause) -> Removal {
    Removal::Delete(Permit {
        cause,
        uid: "u".into(),
        orphans: false,
        keys: Vec::new(),
    })
}

fn owner(uid: &str) -> Owner {
    Owner {
        name: format!("hash-{uid}"),
        uid: uid.into(),
        anchor: None,
        guard: None,
    }
}

fn live(extra: &Value) -> Value {
    let mut live = json!({"metadata": {"uid": "u", "creationTimestamp": "2026-01-02T00:00:00Z",
        "ownerReferences": [owner("1").reference()]}});
    for (key, value) in extra.as_object().unwrap() {
        live["metadata"][key] = value.clone();
    }
    live
}

fn decided(kind: usize, extra: &Value, adjust: impl FnOnce(&mut Facts<'_>)) -> Removal {
    decided_with(kind, extra, &Findings::default(), None, adjust)
}

fn decided_with(
    kind: usize,
    extra: &Value,
    findings: &Findings,
    consent: Option<&Consent>,
    adjust: impl FnOnce(&mut Facts<'_>),
) -> Removal {
    let (live, owner) = (live(extra), owner("1"));
    let mut facts = Facts {
        cause: Some(Cause::WorkDeleted),
        id: ObjectId {
            group: KINDS[kind].0,
            resource: KINDS[kind].1,
            namespace: "",
            name: "a",
        },
        live: &live,
        recorded_uid: "u",
        owner: &owner,
        recorded_at: "2026-01-02T00:00:00Z".parse().ok(),
        is_orphaned: false,
        kept_by: None,
        policy: Policy {
            deletes_claims: true,
            ..Policy::default()
        },
        consent,
    };
    adjust(&mut facts);
    decide(&facts, findings)
}

fn released(why: Keep) -> Removal {
    Removal::Release(why, Some(Vec::new()))
}

#[test]
fn an_object_that_a_command_has_called_kept_stays_in_that_change() {
    let extra = json!({"name": "a", "annotations": {ORIGIN_ANNOTATION: CREATED}});
    let key = key_of(&live(&extra));
    for (scope, expected) in [
        (Scope::Deletion, released(Keep::Promised)),
        (Scope::Pruning, deletion(Cause::WorkDeleted)),
    ] {
        let consent =
            Consent::new(scope, Timestamp::UNIX_EPOCH, &BTreeSet::<String>::new()).keeping([&key]);
        let findings = Findings::default();
        assert_eq!(
            decided_with(2, &extra, &findings, Some(&consent), |_| {}),
            expected
        );
    }
}

#[test]
fn an_object_is_deleted_only_if_it_is_ours_alone() {
    let plan = |extra: Value| decided(0, &extra, |_| {});
    let (own, other) = (owner("1").reference(), owner("2").reference());
    let deployment =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "3"});
    assert_eq!(plan(json!({"ownerReferences": []})), Removal::Forget);
    assert_eq!(plan(json!({"ownerReferences": [other]})), Removal::Forget);
    assert_eq!(
        plan(json!({"ownerReferences": [own, other]})),
        Removal::Release(Keep::Shared, Some(vec![other]))
    );
    assert_eq!(plan(json!({"uid": "v"})), Removal::Forget);
    let deleting = json!({"deletionTimestamp": "2026-01-03T00:00:00Z"});
    assert_eq!(plan(deleting), Removal::Wait(None));
    assert_eq!(
        plan(json!({"ownerReferences": [own, deployment]})),
        deletion(Cause::WorkDeleted),
        "owners of other kinds do not count"
    );
}

#[test]
fn every_protection_holds_for_every_kind_and_cause() {
    let annotated = |key: &str, value: &str| json!({"annotations": {key: value}});
    for kind in 0..KINDS.len() {
        let no_cause = decided(kind, &json!({}), |it| it.cause = None);
        assert_eq!(no_cause, released(Keep::NoCause));
        for cause in Cause::ALL {
            assert_eq!(Cause::parse(cause.as_str()), Some(cause));
            let plan = |extra: Value| decided(kind, &extra, |it| it.cause = Some(cause));
            for (key, value) in [(KEEP_ANNOTATION, "true"), (HELM_POLICY_ANNOTATION, "Keep")] {
                assert_eq!(plan(annotated(key, value)), released(Keep::Annotated(key)));
            }
            let is_automatic = match cause {
                Cause::Recreated if kind == 1 => {
                    assert!(matches!(plan(json!({})), Removal::Delete(it) if it.orphans()));
                    continue;
                }
                Cause::Recreated | Cause::RolledBack => kind >= 2,
                Cause::WorkLost => true,
                Cause::KeptDeleted => continue,
                _ => false,
            };
            let is_deleted = |extra| plan(extra) == deletion(cause);
            let older = json!({"creationTimestamp": "2026-01-01T00:00:00Z"});
            let mut handed_over = annotated(ORIGIN_ANNOTATION, CREATED);
            handed_over["creationTimestamp"] = older["creationTimestamp"].clone();
            for ours in [json!({}), annotated(KEEP_ANNOTATION, "false"), handed_over] {
                assert_eq!(is_deleted(ours), !is_automatic, "{kind} {cause:?}");
            }
            for adopted in [annotated(ORIGIN_ANNOTATION, ADOPTED), older] {
                assert!(!is_deleted(adopted), "{kind} {cause:?}");
            }
        }
    }
}

#[test]
fn a_work_without_a_set_leaves_claims_and_the_contents_of_others() {
    let plain = |it: &mut Facts<'_>| it.policy = Policy::default();
    for kind in [3, 4] {
        assert_eq!(
            decided(kind, &json!({}), plain),
            released(Keep::NoDeleteOption)
        );
    }
    let mut findings = Findings::default();
    for kind in [0, 1, 2, 5] {
        assert_eq!(
            decided(kind, &json!({}), plain),
            deletion(Cause::WorkDeleted)
        );
    }
    findings.contents.lines.push("secrets (1): a".to_owned());
    for kind in [2, 5] {
        let why = Keep::Occupied("it contains secrets (1): a".to_owned());
        assert_eq!(
            decided_with(kind, &json!({}), &findings, None, |_| {}),
            released(why)
        );
    }
    findings.has_claims = true;
    let owner_of_claims = decided_with(1, &json!({}), &findings, None, plain);
    assert_eq!(owner_of_claims, released(Keep::NoDeleteOption));
}

#[test]
fn an_orphan_is_released_even_if_it_still_has_its_owner() {
    let plan = decided(0, &json!({}), |it| it.is_orphaned = true);
    assert_eq!(plan, released(Keep::Orphaned));
}

#[test]
fn a_container_waits_for_what_is_leaving_and_stays_for_the_rest() {
    for (is_leaving, expected) in [
        (true, Removal::Wait(Some("x".into()))),
        (false, released(Keep::Occupied("x".into()))),
    ] {
        let what = "x".into();
        let findings = Findings {
            occupant: Some(Occupant { what, is_leaving }),
            ..Findings::default()
        };
        let plan = decided_with(2, &json!({}), &findings, None, |_| {});
        assert_eq!(plan, expected);
    }
}

#[test]
fn an_object_that_leaves_with_its_annotation_is_protected_whatever_the_set_says() {
    let annotated = json!({"annotations": {PROTECTED_ANNOTATION: "default.shop"}});
    for (set, protects_data) in [
        ("default.shop", Some(false)),
        ("default.shop", None),
        ("default.preview", Some(false)),
    ] {
        let plan = decided(3, &annotated, |it| {
            it.policy.set = Some(set);
            it.policy.protects_data = protects_data;
        });
        assert!(matches!(plan, Removal::Release(..)), "{set}: {plan:?}");
    }
}

#[test]
fn a_type_that_cannot_be_listed_keeps_only_the_custom_resources_that_may_own_it() {
    let id = |group, resource| ObjectId {
        group,
        resource,
        namespace: "",
        name: "a",
    };
    let (tenant, database) = (id("a.org", "tenants"), id("apps", "statefulsets"));
    for (hidden, id, class, expected) in [
        ("a.org", tenant, None, true),
        ("", tenant, None, true),
        ("b.org", tenant, None, false),
        ("a.org", tenant, Some(Class::Harmless), false),
        ("", database, None, false),
    ] {
        let mut gaps = Gaps::default();
        gaps.groups.insert(hidden.to_owned());
        assert_eq!(gaps.may_hide_data(id, class), expected, "{hidden} {id:?}");
        gaps.has_claims = true;
        assert!(gaps.may_hide_data(id, class));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(66),
        ..ProptestConfig::with_cases(4096)
    })]

    #[test]
    fn a_protected_set_deletes_data_exactly_with_a_consent_for_that_object_and_change(
        kind in 0..KINDS.len(),
        cause in prop::sample::select(&Cause::ALL[..]),
        scope in prop::sample::select(&[Scope::Pruning, Scope::Deletion, Scope::Cleanup][..]),
        [is_named, is_late, is_adopted, has_contents, is_partial, is_denied] in any::<[bool; 6]>(),
    ) {
        let origin = if is_adopted { ADOPTED } else { CREATED };
        let extra = json!({"name": "a", "annotations": {ORIGIN_ANNOTATION: origin}});
        let time = if is_late { "2026-01-01T00:00:00Z" } else { "2026-01-03T00:00:00Z" };
        let key = if is_named { key_of(&live(&extra)) } else { "other".to_owned() };
        let consent = Consent::new(scope, time.parse().unwrap(), [&key]);
        let consent = Consent::parse(&consent.to_string()).unwrap();
        let lines = Vec::from_iter(has_contents.then(|| "things (1): a".to_owned()));
        let contents = Contents { lines, newest: None, is_partial };
        let findings = Findings { is_denied, contents, ..Findings::default() };
        let plan = decided_with(kind, &extra, &findings, Some(&consent), |it| {
            it.cause = Some(cause);
            it.policy.protects_data = Some(true);
        });
        let is_deleted = matches!(plan, Removal::Delete(_));
        let is_data = [3, 4].contains(&kind) || has_contents || is_partial && kind > 0;
        let is_agreed = is_named && !is_late && matches!(
            (cause, scope),
            (Cause::ManifestRemoved, Scope::Pruning)
                | (Cause::WorkDeleted, Scope::Deletion)
                | (Cause::KeptDeleted, Scope::Cleanup)
        );
        if matches!(&plan, Removal::Delete(it) if it.orphans()) {
            prop_assert!((kind, cause, is_denied, is_adopted) == (1, Cause::Recreated, false, false));
        } else if is_denied || is_data && !is_agreed || is_adopted && cause != Cause::KeptDeleted {
            prop_assert!(!is_deleted, "{plan:?}");
        } else if is_agreed && (kind != 2 || cause == Cause::KeptDeleted) {
            prop_assert!(is_deleted, "{plan:?}");
        }
    }
}

#[test]
fn the_first_owner_of_an_object_saves_it_from_the_rollback_of_the_next() {
    let (own, other) = (owner("1").reference(), owner("2").reference());
    let origin = |owners: Value, origin: Option<&str>| {
        let extra = json!({"ownerReferences": owners, "annotations": {ORIGIN_ANNOTATION: origin}});
        let departure = Departure {
            id: ObjectId {
                group: "",
                resource: "configmaps",
                namespace: "",
                name: "a",
            },
            owner: &owner("1"),
            recorded_at: None,
            cause: Some(Cause::ManifestRemoved),
            removal: &released(Keep::Shared),
        };
        let policy = Policy {
            set: Some("default.web"),
            ..Policy::default()
        };
        match departure.handover(&live(&extra), policy)? {
            Step::Annotate(patch) => Some(patch["metadata"]["annotations"].clone()),
            _ => None,
        }
    };
    assert_eq!(origin(json!([other, own]), None), None);
    assert_eq!(origin(json!([own, other]), Some(ADOPTED)), None);
    for before in [None, Some(CREATED)] {
        let extra = json!({"annotations": origin(json!([own, other]), before)});
        let plan = |cause| decided(0, &extra, |it| it.cause = Some(cause));
        assert_eq!(plan(Cause::RolledBack), released(Keep::Earlier));
        let cause = Cause::ManifestRemoved;
        assert_eq!(plan(cause), deletion(cause));
    }
}
