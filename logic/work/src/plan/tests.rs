use std::sync::Arc;

use jiff::Timestamp;
use muster_api::work::ServerSideApplyConfig;
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::manifest::ParsedManifest;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::gate::{Limits, Passage, admit};
use super::goal::{Content, Disposal, Goal, Past, Peers, Want};
use super::object::{Next, ObjectPlan, Rejection};
use super::release::{Delivery, Release, evidence};
use super::sequence::{Role, Sequence};
use super::step::Step;
use crate::apply::runs::{FINALIZER, Run};
use crate::apply::server_side::{IgnoreFields, Intent};
use crate::apply::{Desired, Digest};
use crate::executor::{Rights, Verb};
use crate::ownership::{Owner, OwnerChange};
use crate::protection::Policy;
use crate::removal::{Facts, Findings, Screening, screen};

const KINDS: [[&str; 3]; 3] = [
    ["v1", "ConfigMap", "configmaps"],
    ["v1", "PersistentVolumeClaim", "persistentvolumeclaims"],
    ["batch/v1", "Job", "jobs"],
];
const VERBS: [Verb; 4] = [Verb::Create, Verb::Update, Verb::Patch, Verb::Delete];

/// A work's goal for one object, the object, and what limits the work.
#[derive(Debug, Clone)]
struct Case {
    kind: usize,
    want: u8,
    /// No object, or whose it is: nobody's, ours, another part's or another work's.
    owner: Option<u8>,
    granted: Option<Vec<Verb>>,
    /// Independent switches; see [`Case::has`].
    switches: u16,
}

#[derive(Clone, Copy)]
enum Switch {
    Frozen,
    DryRun,
    Protected,
    Orphan,
    Recreates,
    Differs,
    Immutable,
    Finished,
    Blind,
}

fn record(name: &str) -> Owner {
    let (name, uid) = (name.to_owned(), format!("uid-{name}"));
    Owner {
        name,
        uid,
        anchor: None,
        guard: None,
    }
}

fn merge(target: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) => fields
            .iter()
            .for_each(|(key, it)| merge(&mut target[key], it)),
        None => *target = patch.clone(),
    }
}

impl Case {
    fn has(&self, switch: Switch) -> bool {
        self.switches & 1 << switch as u16 != 0
    }

    fn manifest(&self, content: &str) -> Value {
        let [api_version, kind, _] = KINDS[self.kind];
        let field = if kind == "ConfigMap" { "data" } else { "spec" };
        json!({"apiVersion": api_version, "kind": kind, field: {"content": content},
            "metadata": {"namespace": "a", "name": "b"}})
    }

    fn live(&self) -> Option<Value> {
        let owner = ["", "ours", "part", "other"][usize::from(self.owner?)];
        let mut live = self.manifest(if self.has(Switch::Differs) {
            "old"
        } else {
            "new"
        });
        merge(
            &mut live["metadata"],
            &json!({"uid": "first", "resourceVersion": "1"}),
        );
        if !owner.is_empty() {
            live["metadata"]["ownerReferences"] = json!([record(owner).reference()]);
        }
        if self.has(Switch::Finished) {
            live["metadata"]["finalizers"] = json!([FINALIZER]);
            live["status"] = json!({"conditions": [{"type": "Failed", "status": "True"}]});
        }
        Some(live)
    }

    fn goal(&self) -> Goal {
        let (mut object, recreates) = (self.manifest("new"), self.has(Switch::Recreates));
        let run =
            (self.kind == 2).then(|| Run::prepare(&mut object, recreates, Some(&Digest::of(&1))));
        let parsed = ParsedManifest { ordinal: 0, object };
        let meta = parsed.resource_meta(KINDS[self.kind][2], true);
        let config = ServerSideApplyConfig::default();
        let ignore = Arc::new(IgnoreFields::compile(&config).unwrap());
        let want = match self.want {
            0 => Want::Content(Content::Update(Desired::new(parsed, true).unwrap())),
            1 => Want::Content(Content::CreateOnly(Desired::new(parsed, true).unwrap())),
            2 => Want::Content(Content::ServerSide(
                Intent::new(parsed, true, &config, ignore).unwrap().into(),
            )),
            3 => Want::Owner,
            4 => Want::Heir,
            5 => Want::Absence,
            _ => Want::Nothing,
        };
        let label = (
            PROTECT_DATA_LABEL.to_owned(),
            self.has(Switch::Protected).to_string(),
        );
        Goal {
            meta,
            want,
            owner: OwnerChange::new(record("ours"), !self.has(Switch::Orphan)),
            records: ["ours".to_owned(), "part".to_owned()].into(),
            labels: Arc::new([label].into()),
            occasion: None,
            key: super::goal::KeyFacts::default(),
            run,
            disposal: Disposal {
                to_recreate: recreates,
                to_restore: false,
                on_success: false,
                on_failure: recreates,
            },
            may_overwrite: false,
            guarded: None,
        }
    }

    /// Follows the plan on a cluster of one object. Returns the verbs of the requests that took effect.
    fn follow(&self, cluster: &mut Option<Value>) -> Vec<Verb> {
        let executor = json!({"Executor": {"namespace": "a", "name": "team"}});
        let executor = self
            .granted
            .as_ref()
            .map(|_| serde_json::from_value(executor).unwrap());
        let (rights, goal): (Rights, _) = (executor.unwrap_or_default(), self.goal());
        let labels = Arc::clone(&goal.labels);
        let limits = Limits {
            frozen_until: self.has(Switch::Frozen).then_some(Timestamp::MAX),
            is_dry_run: self.has(Switch::DryRun),
            ..Limits::new(&rights, Policy::of(&labels))
        };
        let (mut plan, mut used) = (
            ObjectPlan::new(goal, Past::default(), self.has(Switch::Blind)),
            Vec::new(),
        );
        for _ in 0..40 {
            let step = match plan.next() {
                Ok(Next::Done | Next::Wait) | Err(_) => return used,
                Ok(Next::Step(step)) => step,
                Ok(question) => {
                    answer(&mut plan, &question, cluster.clone(), limits.policy);
                    continue;
                }
            };
            let granted = self.granted.as_deref().unwrap_or_default();
            let Ok(passage) = admit(&step, plan.live.as_ref(), limits, granted) else {
                return used;
            };
            match (self.server(&step, cluster.as_ref()), passage) {
                (_, Passage::Skip) => plan.skipped(&step),
                (Err(rejection), _) => {
                    if !plan.rejected(&step, rejection) {
                        return used;
                    }
                }
                (Ok((verbs, stored)), passage) => {
                    if passage != Passage::DryRun {
                        used.extend(verbs);
                        cluster.clone_from(&stored);
                    }
                    plan.stored(&step, stored, String::new());
                }
            }
        }
        panic!("the plan does not end: {plan:?}");
    }

    /// Returns the verbs that an API server asks for, and the object afterwards.
    fn server(
        &self,
        step: &Step,
        live: Option<&Value>,
    ) -> Result<(Vec<Verb>, Option<Value>), Rejection> {
        let mut object = live
            .cloned()
            .unwrap_or_else(|| json!({"metadata": {"uid": "second"}}));
        let (verbs, patch) = match step {
            Step::Create(_) | Step::Try(_) if live.is_some() => return Err(Rejection::Exists),
            Step::Update(_) if self.has(Switch::Immutable) => {
                return Err(Rejection::Immutable(String::new()));
            }
            Step::Delete(_) => return Ok((vec![Verb::Delete], None)),
            Step::Create(it) if it.manager.is_some() => {
                (vec![Verb::Create, Verb::Patch], &it.object)
            }
            Step::Create(it) => (vec![Verb::Create], &it.object),
            Step::Update(it) if it.manager.is_none() => (vec![Verb::Update], &it.object),
            Step::Update(it) | Step::Withdraw(it) => (vec![Verb::Patch], &it.object),
            Step::Try(patch)
            | Step::Annotate(patch)
            | Step::Own(patch)
            | Step::LetGo(patch)
            | Step::Release { patch, .. } => (vec![Verb::Patch], patch),
        };
        merge(&mut object, patch);
        Ok((verbs, Some(object)))
    }
}

fn answer(plan: &mut ObjectPlan, question: &Next, live: Option<Value>, policy: Policy<'_>) {
    match question {
        Next::Read => plan.read(live, false),
        Next::Peers => plan.shared_with(Peers::default()),
        Next::Judge(cause) => {
            let facts = Facts {
                cause: Some(*cause),
                id: plan.goal.id(),
                live: live.as_ref().unwrap(),
                recorded_uid: "first",
                owner: plan.goal.record(),
                recorded_at: None,
                is_orphaned: false,
                kept_by: None,
                policy,
                consent: None,
            };
            let removal = match screen(&facts) {
                Screening::Spared(removal) => removal,
                Screening::Open(candidate) => candidate.decide(&Findings::default()),
            };
            plan.judged(removal);
        }
        _ => {}
    }
}

fn cases() -> impl Strategy<Value = Case> {
    let granted = proptest::option::of(proptest::sample::subsequence(VERBS.to_vec(), 0..=4));
    let owner = proptest::option::weighted(0.8, 0..4_u8);
    (0..3_usize, 0..7_u8, owner, granted, any::<u16>()).prop_map(
        |(kind, want, owner, granted, switches)| Case {
            kind,
            want,
            owner,
            granted,
            switches,
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 5_000,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_step_passes_that_rights_a_freeze_a_dry_run_or_protection_forbid(case in cases()) {
        let (before, mut after) = (case.live(), case.live());
        let used = case.follow(&mut after);
        if let Some(granted) = &case.granted {
            prop_assert!(used.iter().all(|verb| granted.contains(verb)), "{used:?}");
        }
        if case.has(Switch::DryRun) {
            prop_assert_eq!(&before, &after);
        }
        if case.has(Switch::Frozen) {
            let but_finalizers = |live: &Option<Value>| live.clone().map(|mut it| {
                it["metadata"]["finalizers"].take();
                it
            });
            prop_assert_eq!(but_finalizers(&before), but_finalizers(&after));
        }
        if case.has(Switch::Protected) && case.kind == 1 {
            prop_assert!(!used.contains(&Verb::Delete));
        }
    }

    #[test]
    fn an_unblocked_plan_ends_with_the_content_and_one_record_of_the_application(case in cases()) {
        let blockers = [Switch::Frozen, Switch::DryRun, Switch::Immutable, Switch::Orphan];
        let switches = blockers.into_iter().fold(case.switches, |all, it| all & !(1 << it as u16));
        let case = Case { kind: 0, want: case.want % 2 * 2, granted: None, switches, ..case };
        let mut after = case.live();
        case.follow(&mut after);
        let after = after.unwrap();
        prop_assert_eq!(&after["data"]["content"], "new");
        prop_assert!(record("ours").owns(&after) && !record("part").owns(&after));
        prop_assert_eq!(record("other").owns(&after), case.owner == Some(3));
        prop_assert_eq!(after["metadata"]["uid"] == "first", case.owner.is_some());
    }
}

#[test]
fn a_hook_that_ends_as_its_release_is_replaced_still_goes_by_its_policy() {
    for (ending, policy, goes) in [
        ("Complete", "hook-succeeded", true),
        ("Failed", "hook-failed", true),
        ("Failed", "hook-succeeded", false),
        ("Complete", "hook-failed", false),
        ("Suspended", "hook-succeeded,hook-failed", false),
    ] {
        let of_another_event = Case {
            kind: 2,
            want: 4,
            owner: Some(1),
            granted: None,
            switches: 0,
        };
        let mut job = of_another_event.live().unwrap();
        job["metadata"]["annotations"] = json!({"helm.sh/hook-delete-policy": policy});
        job["status"] = json!({"conditions": [{"type": ending, "status": "True"}]});
        let mut cluster = Some(job);
        of_another_event.follow(&mut cluster);
        assert_eq!(cluster.is_none(), goes, "{ending} with {policy}");
    }
}

/// Reads lines of `kind name [events [weight [policy]]]`.
fn chart(lines: &str) -> Vec<ParsedManifest> {
    let parse = |(ordinal, line): (usize, &str)| {
        let word = |at| line.split_whitespace().nth(at);
        let object = json!({"apiVersion": "v1", "kind": word(0), "metadata": {"name": word(1), "annotations": {
            "helm.sh/hook": word(2), "helm.sh/hook-weight": word(3), "helm.sh/hook-delete-policy": word(4)}}});
        ParsedManifest { ordinal, object }
    };
    lines.lines().enumerate().map(parse).collect()
}

fn delivery(generation: i64) -> Delivery {
    let (work, written) = (Digest::of(&"uid"), Some(generation.to_string()));
    Delivery {
        work,
        generation,
        written,
        has_stubs: false,
    }
}

/// Names the turns that do something: `-` deletes, and `?` waits. The object `failing` is not applied.
fn turns(chart: &[ParsedManifest], release: &mut Release, failing: &str) -> String {
    let mut sequence = Sequence::new(chart.iter().cloned().map(Ok).collect(), Some(release));
    let mut names = Vec::new();
    while let Some(turn) = sequence.next(Some(release)) {
        let name = turn.manifest.unwrap().name().to_owned();
        if name == failing {
            sequence.fail(turn.at, || name.clone());
            if name == "fatal" {
                release.abort(turn.at);
            }
        }
        names.extend(match turn.role {
            Role::Skip => None,
            Role::Apply | Role::Hook(_) | Role::Restore => Some(name),
            Role::Discard => Some(format!("-{name}")),
            Role::Wait(_) => Some(format!("?{name}")),
        });
    }
    names.join(" ")
}

const CHART: &str = "Job post post-install,post-upgrade
    Deployment main
    Job b pre-install,pre-upgrade x
    Job a pre-install
    ServiceAccount z pre-upgrade,pre-install 0 hook-succeeded
    ConfigMap config pre-install,pre-upgrade -9
    Job both pre-upgrade,post-upgrade -5
    Pod test test
    Job undo post-rollback
    Job backup pre-delete
    Job sweep post-delete
    Namespace ns";

#[test]
fn each_event_has_its_hooks_in_their_order() {
    let chart = chart(CHART);
    let of =
        |is_present, goes_back| Release::of(chart.iter(), delivery(1), None, is_present, goes_back);
    assert_eq!(
        turns(&chart, &mut of(false, false), ""),
        "ns config a b z -z main post"
    );
    assert_eq!(
        turns(&chart, &mut of(true, true), ""),
        "-z ns config main undo"
    );
    let mut upgrade = of(true, false);
    assert_eq!(
        turns(&chart, &mut upgrade, "b"),
        "ns config both b ?z ?main ?both ?post"
    );
    assert_eq!(
        turns(&chart, &mut upgrade, "main"),
        "ns config both b z -z main ?both ?post"
    );
    assert_eq!(
        turns(&chart, &mut upgrade, ""),
        "ns config b -z main both post"
    );
    assert!(upgrade.done);
    let mut deletion = upgrade.into_deletion();
    assert_eq!(turns(&chart, &mut deletion, "backup"), "backup");
    assert_eq!(turns(&chart, &mut deletion, ""), "backup");
    assert_eq!(turns(&chart, &mut deletion, ""), "sweep");
}

#[test]
fn a_release_is_new_with_each_revision_and_an_install_until_the_application_is_there() {
    let chart = chart(CHART);
    let next = |previous: &Release, delivery| {
        Release::of(chart.iter(), delivery, Some(previous), true, false)
    };
    let mut first = Release::of(chart.iter(), delivery(1), None, false, false);
    let again = Release::of(chart.iter(), delivery(2), Some(&first), false, false);
    assert!(again.starts_install(Some(&first)));
    assert!(!next(&first, delivery(2)).starts_install(Some(&first)));
    first.done = true;
    let second = next(&first, delivery(2));
    assert!(!second.done && second.id != first.id && second.event != first.event);
    let orphaned = Delivery {
        generation: 2,
        ..delivery(1)
    };
    let recreated = Delivery {
        work: Digest::of(&"other"),
        ..delivery(2)
    };
    let back =
        |generation| Release::of(chart.iter(), delivery(generation), Some(&first), true, true);
    assert!(
        !back(2).done && back(3).done,
        "only what has arrived is rolled back"
    );
    for same in [delivery(1), orphaned, recreated] {
        assert_eq!(next(&first, same).id, first.id);
    }
}

#[test]
fn a_release_knows_whether_it_is_older_than_a_revision() {
    let written = Some("2027-01-01T00:00:05.5Z".to_owned());
    let release = Release::of(
        [].iter(),
        Delivery {
            written,
            ..delivery(1)
        },
        None,
        false,
        false,
    );
    let predates = |time: &str| release.predates(time.parse().unwrap());
    assert!(predates("2027-01-01T00:00:06Z") && !predates("2027-01-01T00:00:05Z"));
}

#[test]
fn workloads_show_an_application_and_else_what_an_uninstall_removes() {
    let names = |lines| {
        let found = evidence(chart(lines).iter().map(|it| &it.object));
        found
            .iter()
            .map(|it| it.name().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        names("Secret a\nDeployment b\nDeployment c pre-install"),
        ["b"]
    );
    assert_eq!(
        names("Secret a\nNamespace b\nPersistentVolumeClaim c"),
        ["a"]
    );
}

#[test]
fn the_release_of_an_earlier_agent_goes_on() {
    let chart = chart("Job b pre-upgrade");
    let manifests = Digest::of(&[&chart[0].object]);
    let stored = json!({"manifests": manifests, "event": "Upgrade", "done": true});
    let stored = serde_json::from_value(stored).unwrap();
    let mut release = Release::of(chart.iter(), delivery(7), Some(&stored), true, false);
    let mut sequence = Sequence::new(vec![Ok(chart[0].clone())], Some(&release));
    assert_eq!(
        sequence.next(Some(&mut release)).unwrap().role,
        Role::Hook(None)
    );
}

#[test]
fn a_hook_that_fails_permanently_takes_the_spent_ones_before_it() {
    let chart = chart(
        "Role a pre-install 0 hook-succeeded
        Job fatal pre-install 1 hook-succeeded
        Role b pre-install 2 hook-succeeded",
    );
    let mut release = Release::of(chart.iter(), delivery(1), None, false, false);
    assert_eq!(turns(&chart, &mut release, "fatal"), "a fatal ?b -a");
    assert_eq!(turns(&chart, &mut release, "fatal"), "-a fatal ?b -a");
}
