//! The history of a set: its writes and its limit.

use std::sync::LazyLock;

use super::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use proptest::prelude::*;
use serde_json::json;

fn name(template: u8) -> String {
    format!("web-{template}")
}

fn revision(template: u8, number: i64) -> Revision {
    Revision {
        name: name(template),
        uid: format!("uid-{template}"),
        version: number.to_string(),
        number,
        template: Some([template; 32]),
        manifests: None,
        varies: false,
        freshness: Freshness::default(),
        cause: None,
        outcome: None,
        failure: None,
        parts: Vec::new(),
        secrets: Vec::new(),
        has_values: false,
        releases: Vec::new(),
    }
}

#[test]
fn a_revision_in_use_outlives_newer_ones() {
    static IN_USE: LazyLock<BTreeSet<RevisionId>> =
        LazyLock::new(|| [RevisionId::of(&[1; 32])].into());
    let ended = |template, outcome| Revision {
        outcome,
        ..revision(template, template.into())
    };
    let (good, failed) = (Some(Outcome::Succeeded), Some(Outcome::Failed));
    let known = [
        ended(1, good),
        ended(2, None),
        ended(3, failed),
        ended(4, None),
    ];
    let writes = plan_with(&known, 4, |it| DesiredHistory {
        limit: 1,
        in_use: &IN_USE,
        ..it
    });
    assert!(
        matches!(&writes[..], [RevisionWrite::Delete { name, .. }] if name == "web-2"),
        "{writes:?}"
    );
    let again = plan(&known, 1);
    assert!(
        matches!(
            again[..],
            [RevisionWrite::Update {
                number: 5,
                outcome: None,
                ..
            }]
        ),
        "{again:?}"
    );
}

/// Plans with the default history limit and no change cause.
fn plan(known: &[Revision], template: u8) -> Vec<RevisionWrite> {
    plan_with(known, template, |it| it)
}

/// The release of the template follows all others.
fn plan_with(
    known: &[Revision],
    template: u8,
    change: impl for<'a> FnOnce(DesiredHistory<'a>) -> DesiredHistory<'a>,
) -> Vec<RevisionWrite> {
    let last = known.iter().max_by_key(|it| it.number);
    let number = last.map_or(1, |it| {
        it.number + i64::from(it.template != Some([template; 32]))
    });
    let id = RevisionId::of(&[template; 32]);
    let record =
        json!({"number": number, "revision": id, "manifests": id, "state": "Rolling", "log": []});
    let desired = DesiredHistory {
        provenance: None,
        name: &name(template),
        template: [template; 32],
        cause: None,
        limit: DEFAULT_HISTORY_LIMIT,
        releases: &serde_json::from_value(record).unwrap(),
        in_use: &BTreeSet::new(),
    };
    plan_revisions(known, &change(desired))
}

fn create(template: u8, number: i64) -> RevisionWrite {
    let name = name(template);
    RevisionWrite::Create { name, number }
}

fn update(before: &Revision, number: i64) -> RevisionWrite {
    RevisionWrite::Update {
        failure: None,
        name: before.name.clone(),
        version: before.version.clone(),
        number,
        outcome: None,
        is_current: true,
    }
}

fn delete(template: u8) -> RevisionWrite {
    RevisionWrite::Delete {
        name: name(template),
        uid: format!("uid-{template}"),
    }
}

#[test]
fn a_new_template_gets_the_next_number() {
    assert_eq!(plan(&[], 1), [create(1, 1)]);
    assert_eq!(plan(&[revision(1, 4)], 2), [create(2, 5)]);
    assert_eq!(plan(&[revision(1, 4), revision(2, 5)], 2), []);
}

#[test]
fn a_reused_template_renumbers_its_revision() {
    let known = [revision(1, 1), revision(2, 2), revision(3, 3)];
    assert_eq!(plan(&known, 1), [update(&known[0], 4)]);
}

#[test]
fn the_change_cause_is_copied_but_never_cleared() {
    let mut known = [revision(1, 1), revision(2, 2)];
    let with = |known: &[Revision], cause: Option<&'static str>| {
        plan_with(known, 2, |it| DesiredHistory { cause, ..it })
    };
    assert_eq!(with(&known, Some("why")), [update(&known[1], 2)]);
    known[1].cause = Some("why".to_owned());
    assert_eq!(with(&known, Some("why")), []);
    assert_eq!(with(&known, None), []);
}

#[test]
fn pruning_respects_the_limit_and_keeps_the_current_revision() {
    let known: Vec<Revision> = (1..=4).map(|n| revision(n, n.into())).collect();
    let limited =
        |template, limit| plan_with(&known, template, |it| DesiredHistory { limit, ..it });
    assert_eq!(limited(4, 3), []);
    assert_eq!(limited(4, 1), [delete(1), delete(2)]);
    assert_eq!(limited(4, 0), [delete(1), delete(2), delete(3)]);
    assert_eq!(
        limited(1, 0),
        [update(&known[0], 5), delete(2), delete(3), delete(4)]
    );
    assert_eq!(
        limited(5, 2),
        [create(5, 5), delete(1), delete(2)],
        "the new one comes first"
    );
}

#[test]
fn duplicates_are_deleted_and_invalid_revisions_count_as_old() {
    let mut duplicate = revision(2, 1);
    duplicate.name = "web-older-way-to-hash".to_owned();
    let mut invalid = revision(7, 9);
    invalid.template = None;
    let known = [duplicate, revision(2, 3), invalid];
    assert_eq!(
        plan(&known, 2),
        [
            update(&known[1], 10),
            RevisionWrite::Delete {
                name: "web-older-way-to-hash".to_owned(),
                uid: "uid-2".to_owned()
            }
        ]
    );
}

#[test]
fn the_history_limit_must_be_a_non_negative_integer() {
    assert_eq!(history_limit(None), Ok(10));
    assert_eq!(history_limit(Some(" 3 ")), Ok(3));
    assert_eq!(history_limit(Some("0")), Ok(0));
    for text in ["", "many", "-1", "1.5"] {
        let error = history_limit(Some(text)).unwrap_err().to_string();
        assert_eq!(
            error,
            format!(
                "annotation muster.dev/revision-history-limit has invalid value {text:?}, \
                 keeping 10 revisions"
            )
        );
    }
}

#[test]
fn a_controller_revision_is_read() {
    let template = json!({"workload": {"manifests": [{"kind": "ConfigMap"}]}});
    let owner = |uid: &str, controller| OwnerReference {
        uid: uid.to_owned(),
        controller,
        ..Default::default()
    };
    let mut object = ControllerRevision {
        metadata: ObjectMeta {
            name: Some("web-1".to_owned()),
            annotations: Some([(names::CHANGE_CAUSE_ANNOTATION.into(), "why".into())].into()),
            owner_references: Some(vec![owner("a", None), owner("b", Some(true))]),
            ..Default::default()
        },
        data: RawExtension(json!({"spec": {"manifestWorkTemplate": template}})),
        revision: Some(3),
    };
    let read = Revision::read(&object);
    assert_eq!((read.number, read.cause.as_deref()), (3, Some("why")));
    assert_eq!(read.template, canonical_spec_hash(&template).ok());
    assert!(is_controlled_by(&object, "b") && !is_controlled_by(&object, "a"));
    object.data = RawExtension(json!({"spec": {"manifestWorkTemplate": 5}}));
    assert_eq!(Revision::read(&object).template, None);
    object.data = RawExtension::default();
    assert_eq!(Revision::read(&object).template, None);
}

/// Applies a write as the API server would.
fn apply_write(known: &mut Vec<Revision>, write: &RevisionWrite, template: u8) {
    match write {
        RevisionWrite::Conceal { .. } => unreachable!("no revision has values"),
        RevisionWrite::Create { name, number } => {
            assert!(known.iter().all(|revision| revision.name != *name));
            known.push(revision(template, *number));
        }
        RevisionWrite::Update { name, number, .. } => {
            let known = known.iter_mut().find(|revision| revision.name == *name);
            known.unwrap().number = *number;
        }
        RevisionWrite::Delete { name, uid } => {
            let before = known.len();
            known.retain(|revision| revision.name != *name || revision.uid != *uid);
            assert_eq!(known.len() + 1, before);
        }
    }
}

proptest! {
    /// After any sequence of templates, each has at most one revision, the current one has the
    /// highest number, the newest old ones remain in order, and no writes are pending.
    #[test]
    fn history_is_kept(
        steps in prop::collection::vec((0_u8..8, 0_usize..5), 1..40),
    ) {
        let mut known: Vec<Revision> = Vec::new();
        // Templates in rollout order, oldest first.
        let mut rolled_out: Vec<u8> = Vec::new();
        for (template, limit) in steps {
            let plan = |known: &[Revision]| {
                plan_with(known, template, |it| DesiredHistory { limit, ..it })
            };
            for write in plan(&known) {
                apply_write(&mut known, &write, template);
            }
            prop_assert_eq!(plan(&known), []);
            rolled_out.retain(|other| *other != template);
            let gone = rolled_out[..rolled_out.len().saturating_sub(limit)].to_vec();
            rolled_out.push(template);
            rolled_out.retain(|other| !gone.contains(other));
            known.sort_by_key(|revision| revision.number);
            let left: Vec<u8> = known.iter().map(|r| r.template.unwrap()[0]).collect();
            prop_assert_eq!(&left, &rolled_out);
            prop_assert!(known.windows(2).all(|pair| pair[0].number < pair[1].number));
        }
    }
}
