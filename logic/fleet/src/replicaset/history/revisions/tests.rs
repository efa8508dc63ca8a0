//! The history of a set: its writes, its limit, and undo.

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
    let in_use = BTreeSet::from([RevisionId::of(&[1; 32])]);
    let writes = plan_with(&known, 4, |it| (it.limit, it.in_use) = (1, &in_use));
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

#[test]
fn an_undo_passes_over_failed_revisions() {
    let failed = Revision {
        outcome: Some(Outcome::Failed),
        ..revision(2, 2)
    };
    let known = [revision(1, 1), failed, revision(3, 3)];
    assert_eq!(undo(&known, &[3; 32], None), Ok(Undo::To(&known[0])));
    assert_eq!(
        undo(&known[1..], &[3; 32], None),
        Err(UndoError::AllFailed(2))
    );
    assert_eq!(undo(&known, &[3; 32], Some(2)), Ok(Undo::To(&known[1])));
}

fn undo<'a>(
    known: &'a [Revision],
    template: &[u8; 32],
    to: Option<i64>,
) -> Result<Undo<'a>, UndoError> {
    super::undo(known, template, None, to)
}

/// Plans with the default history limit and no change cause.
fn plan(known: &[Revision], template: u8) -> Vec<RevisionWrite> {
    plan_with(known, template, |_| ())
}

fn plan_with<'a>(
    known: &[Revision],
    template: u8,
    change: impl FnOnce(&mut DesiredHistory<'a>),
) -> Vec<RevisionWrite> {
    static UNUSED: BTreeSet<RevisionId> = BTreeSet::new();
    let mut desired = DesiredHistory {
        provenance: None,
        failure: None,
        name: "",
        template: [template; 32],
        cause: None,
        paused: false,
        limit: DEFAULT_HISTORY_LIMIT,
        outcome: None,
        in_use: &UNUSED,
    };
    change(&mut desired);
    let name = &name(template);
    plan_revisions(known, &DesiredHistory { name, ..desired })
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
    let with = |known: &[Revision], cause| {
        plan_with(known, 2, |desired: &mut DesiredHistory<'_>| {
            desired.cause = cause;
        })
    };
    assert_eq!(with(&known, Some("why")), [update(&known[1], 2)]);
    known[1].cause = Some("why".to_owned());
    assert_eq!(with(&known, Some("why")), []);
    assert_eq!(with(&known, None), []);
}

#[test]
fn pruning_respects_the_limit_and_keeps_the_current_revision() {
    let known: Vec<Revision> = (1..=4).map(|n| revision(n, n.into())).collect();
    let limited = |template, limit| {
        plan_with(&known, template, |desired: &mut DesiredHistory<'_>| {
            desired.limit = limit;
        })
    };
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
fn a_paused_set_records_nothing_and_keeps_the_deployed_revision() {
    let known: Vec<Revision> = (1..=3).map(|n| revision(n, n.into())).collect();
    let paused = |template, limit| {
        plan_with(&known, template, |desired: &mut DesiredHistory<'_>| {
            (desired.paused, desired.limit, desired.cause) = (true, limit, Some("why"));
        })
    };
    assert_eq!(paused(9, 10), []);
    assert_eq!(paused(1, 10), []);
    assert_eq!(paused(9, 0), [delete(1), delete(2)]);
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
fn revision_numbers_saturate() {
    let known = [revision(1, i64::MAX), revision(2, i64::MAX)];
    assert_eq!(plan(&known, 1), []);
    assert_eq!(plan(&known, 3), [create(3, i64::MAX)]);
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
fn undo_picks_the_newest_different_template() {
    let known = [revision(1, 5), revision(2, 3), revision(3, 4)];
    assert_eq!(undo(&known, &[1; 32], None), Ok(Undo::To(&known[2])));
    // The hub has not seen the set's newest template yet.
    assert_eq!(undo(&known, &[9; 32], None), Ok(Undo::To(&known[0])));
    assert_eq!(undo(&known, &[1; 32], Some(3)), Ok(Undo::To(&known[1])));
    assert_eq!(
        undo(&known, &[1; 32], Some(5)),
        Ok(Undo::Already(&known[0]))
    );
    let missing = undo(&known, &[1; 32], Some(7)).unwrap_err();
    assert_eq!(
        missing.to_string(),
        "revision 7 not found (available: 3, 4, 5)"
    );
    let only = undo(&known[..1], &[1; 32], None).unwrap_err();
    assert_eq!(
        only.to_string(),
        "there is only one revision, 5, and it is the current one"
    );
    for to in [None, Some(1)] {
        let none = undo(&[], &[1; 32], to).unwrap_err();
        assert_eq!(none.to_string(), "there are no revisions");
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
        steps in prop::collection::vec((0_u8..8, 0_usize..5, prop::bool::weighted(0.2)), 1..40),
    ) {
        let mut known: Vec<Revision> = Vec::new();
        // Templates in rollout order, oldest first.
        let mut rolled_out: Vec<u8> = Vec::new();
        for (template, limit, paused) in steps {
            let plan = |known: &[Revision]| {
                plan_with(known, template, |desired: &mut DesiredHistory<'_>| {
                    (desired.limit, desired.paused) = (limit, paused);
                })
            };
            for write in plan(&known) {
                apply_write(&mut known, &write, template);
            }
            prop_assert_eq!(plan(&known), []);
            if !paused {
                rolled_out.retain(|other| *other != template);
                rolled_out.push(template);
            }
            let is_current = |other: &u8| *other == template;
            let (current, old): (Vec<u8>, Vec<u8>) =
                rolled_out.iter().partition(|o| is_current(o));
            // Until the template is recorded, the works still run the last revision.
            let kept = limit + usize::from(current.is_empty());
            let gone = &old[..old.len().saturating_sub(kept)];
            rolled_out.retain(|other| !gone.contains(other));
            known.sort_by_key(|revision| revision.number);
            let left: Vec<u8> = known.iter().map(|r| r.template.unwrap()[0]).collect();
            prop_assert_eq!(&left, &rolled_out);
            prop_assert!(known.windows(2).all(|pair| pair[0].number < pair[1].number));
        }
    }
}
