//! Each stage has a stable release, whatever changes at the same time, and going back needs no permission.

use crate::stories::fleet::case::Case;
use crate::stories::fleet::shape::{NEWCOMER, Shape};
use crate::stories::fleet::step::Expected::{
    Agreement, AtGate, Declined, Everywhere, Failed, Printed, Ready, RolledBack, Runs, Stays,
};
use crate::stories::fleet::step::Step::{
    Abort, Apply, ApplyWith, Approve, ApproveRelease, BreakSpec, CloseWindow, EndStall, Expect,
    FixSpec, Heal, History, Join, LoseWork, Move, OpenWindow, RemoveCanary, RestartHub, Retry,
    RotatePassword, Sicken, Stall, Undo,
};
use crate::stories::fleet::step::{LOSE_RECORD, Plan};
use crate::stories::fleet::version::{Extra, bad, good, hanging};

pub(super) fn cases() -> Vec<Case> {
    cases![
        an_abort_after_a_rotated_secret_leaves_no_cluster_on_its_manifests,
        an_undo_passes_over_a_release_that_never_worked,
        a_sick_canary_stays_on_its_stable_release,
        an_undo_keeps_a_gate_that_has_come_since,
        a_cluster_that_has_missed_the_stable_release_gets_it_after_a_failure,
        a_first_release_goes_on_once_its_canary_has_recovered,
        an_empty_canary_lets_nothing_through,
        an_approval_is_for_one_release_and_opens_a_soak,
        a_refused_spec_stops_no_deadline,
        a_lost_work_and_an_undo_keep_the_present_values,
    ]
}

/// Returns the cases that run on both kinds of hub.
pub(super) fn cases_on_each_hub() -> Vec<Case> {
    cases![
        a_hotfix_that_fails_in_the_canary_stops_no_rollback_behind_it,
        an_undo_passes_the_gate_and_outlasts_an_unchanged_pipeline,
        a_cluster_that_joins_behind_a_closed_gate_gets_the_stable_release,
        a_refused_spec_and_a_lost_record_stop_no_rollback,
    ]
}

fn a_hotfix_that_fails_in_the_canary_stops_no_rollback_behind_it() -> Plan {
    Plan::installed(Shape::MANUAL).then([
        Stall(6),
        Apply(good(2)),
        Expect(AtGate),
        Approve,
        Expect(Runs("222222")),
        Apply(bad(3)),
        Expect(Failed),
        Sicken(6),
        Expect(Runs("?????1")),
        Heal(6),
        EndStall(6),
        Expect(Stays("111111")),
    ])
}

fn an_abort_after_a_rotated_secret_leaves_no_cluster_on_its_manifests() -> Plan {
    let plan = Plan::new(Shape::MANUAL.with(Extra::Password), [RotatePassword(1)]);
    plan.released(good(1)).then([
        Stall(6),
        Apply(good(2)),
        Expect(AtGate),
        Approve,
        Expect(Runs("222222")),
        RotatePassword(2),
        Abort,
        EndStall(6),
        Expect(Stays("111111")),
    ])
}

fn an_undo_passes_over_a_release_that_never_worked() -> Plan {
    let plan = Plan::installed(Shape::CANARY).then([Apply(hanging(2)), Expect(Runs("211111"))]);
    plan.released(good(3))
        .then([Undo, Expect(Everywhere(good(1)))])
}

fn a_sick_canary_stays_on_its_stable_release() -> Plan {
    let fails = |number| {
        [
            Apply(good(number)),
            Expect(RolledBack),
            Expect(Stays("222222")),
        ]
    };
    let plan = Plan::installed(Shape::CANARY)
        .released(good(2))
        .then([Sicken(1)]);
    plan.then(fails(3)).then(fails(4)).then([Heal(1)])
}

fn an_undo_passes_the_gate_and_outlasts_an_unchanged_pipeline() -> Plan {
    Plan::installed(Shape::MANUAL).released(good(2)).then([
        Undo,
        Expect(Everywhere(good(1))),
        Undo,
        Expect(Declined("--to-revision")),
        Apply(good(2)),
        Expect(Failed),
        Expect(Stays("111111")),
        History,
        Expect(Printed("(failed)")),
        Retry,
        Expect(AtGate),
        Expect(Stays("211111")),
    ])
}

fn an_undo_keeps_a_gate_that_has_come_since() -> Plan {
    Plan::installed(Shape::CANARY).then([
        ApplyWith(good(2), "--gate manual"),
        Expect(AtGate),
        Approve,
        Expect(Everywhere(good(2))),
        Undo,
        Expect(Everywhere(good(1))),
        Apply(good(3)),
        Expect(AtGate),
        Expect(Stays("311111")),
        Approve,
        Expect(Everywhere(good(3))),
    ])
}

fn a_cluster_that_joins_behind_a_closed_gate_gets_the_stable_release() -> Plan {
    Plan::installed(Shape::MANUAL).then([
        Apply(good(2)),
        Expect(AtGate),
        Join(NEWCOMER),
        Expect(Stays("2111111")),
    ])
}

fn a_cluster_that_has_missed_the_stable_release_gets_it_after_a_failure() -> Plan {
    Plan::installed(Shape::CANARY).then([
        CloseWindow(6),
        Apply(good(2)),
        Expect(Runs("222221")),
        Expect(Ready),
        Apply(bad(3)),
        Expect(RolledBack),
        OpenWindow(6),
        Expect(Stays("222222")),
    ])
}

fn a_first_release_goes_on_once_its_canary_has_recovered() -> Plan {
    Plan::new(Shape::CANARY, [Sicken(1), Apply(good(1))]).then([
        Expect(Failed),
        Expect(Stays("1-----")),
        Heal(1),
        Expect(Everywhere(good(1))),
    ])
}

fn an_empty_canary_lets_nothing_through() -> Plan {
    Plan::installed(Shape::CANARY).then([
        RemoveCanary(1),
        Apply(good(2)),
        Expect(AtGate),
        Expect(Stays("111111")),
        Approve,
        Expect(Everywhere(good(2))),
    ])
}

fn an_approval_is_for_one_release_and_opens_a_soak() -> Plan {
    Plan::installed(Shape::CANARY).then([
        ApplyWith(good(2), "--gate soak=1h"),
        Expect(Printed("release 2")),
        Apply(good(3)),
        Expect(Runs("311111")),
        ApproveRelease(2),
        Expect(Declined("nothing was approved")),
        Expect(Stays("311111")),
        ApproveRelease(3),
        Expect(Everywhere(good(3))),
    ])
}

fn a_refused_spec_stops_no_deadline() -> Plan {
    let shape = Shape {
        has_deadline: true,
        ..Shape::CANARY
    };
    Plan::installed(shape).then([
        ApplyWith(hanging(2), "--progress-deadline 3s"),
        BreakSpec,
        Expect(Failed),
        Expect(Runs("111111")),
        FixSpec,
        Expect(RolledBack),
    ])
}

fn a_refused_spec_and_a_lost_record_stop_no_rollback() -> Plan {
    Plan::installed(Shape::CANARY).then([
        Stall(1),
        Apply(bad(2)),
        Expect(Runs("211111")),
        BreakSpec,
        LOSE_RECORD,
        RestartHub,
        EndStall(1),
        Expect(Runs("111111")),
        FixSpec,
        Expect(RolledBack),
    ])
}

fn a_lost_work_and_an_undo_keep_the_present_values() -> Plan {
    Plan::installed(Shape::MANUAL.with_inputs()).then([
        Apply(good(2)),
        Expect(AtGate),
        Move(6, 1),
        LoseWork(6),
        Expect(Agreement),
        Expect(Runs("211111")),
        Approve,
        Expect(Everywhere(good(2))),
        RotatePassword(2),
        Expect(AtGate),
        Approve,
        Expect(Ready),
        Undo,
        Expect(Everywhere(good(1))),
    ])
}
