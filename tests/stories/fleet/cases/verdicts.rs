//! A release has one verdict, which every command and view gives.

use std::time::Duration;

use crate::stories::fleet::case::Case;
use crate::stories::fleet::shape::Shape;
use crate::stories::fleet::step::Expected::{
    Agreement, Everywhere, Exit, Printed, Ready, Restarted, RolledBack, Runs, Untouched, Waiting,
};
use crate::stories::fleet::step::Step::{
    Apply, EndStall, Expect, Follow, Heal, Mark, Pause, Restart, Resume, Retry, Sicken, Sleep,
    Stall, Undo,
};
use crate::stories::fleet::step::{Plan, Step};
use crate::stories::fleet::version::{Extra, bad, good};

const ALL: &[usize] = &[1, 2, 3, 4, 5, 6];

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_wait_fails_if_its_release_is_undone,
        a_wait_fails_if_its_release_is_replaced,
        a_wait_fails_if_a_rotated_secret_replaces_its_release,
        a_wait_ends_without_a_paused_cluster,
        all_views_agree_after_a_rollback,
        all_views_show_an_abort_during_a_pause,
        a_tolerated_failure_is_not_final_while_clusters_soak,
        an_unchanged_apply_says_that_its_failure_is_old,
        an_apply_after_a_restart_is_unchanged,
    ]
}

fn interrupted_wait(by: Step) -> Plan {
    Plan::installed(Shape::CANARY).then([
        Stall(1),
        Follow(good(2), ""),
        Expect(Runs("211111")),
        by,
        EndStall(1),
        Expect(Exit(3, "replaced by")),
    ])
}

fn a_wait_fails_if_its_release_is_undone() -> Plan {
    interrupted_wait(Undo).finished(good(1))
}

fn a_wait_fails_if_its_release_is_replaced() -> Plan {
    interrupted_wait(Apply(good(3))).finished(good(3))
}

fn a_wait_fails_if_a_rotated_secret_replaces_its_release() -> Plan {
    let plan = Plan::new(
        Shape::CANARY.with(Extra::Password),
        [Step::RotatePassword(1)],
    );
    let steps = [
        Stall(1),
        Follow(good(2), ""),
        Expect(Runs("211111")),
        Expect(Waiting),
        Step::RotatePassword(2),
        Expect(Exit(3, "replaced by")),
        EndStall(1),
    ];
    plan.released(good(1)).then(steps).finished(good(2))
}

fn a_wait_ends_without_a_paused_cluster() -> Plan {
    Plan::installed(Shape::CANARY).then([
        Pause(Some(6)),
        Follow(good(2), ""),
        Expect(Runs("222221")),
        Expect(Ready),
        Expect(Exit(0, "rolled out")),
        Resume(Some(6)),
        Expect(Everywhere(good(2))),
    ])
}

fn all_views_agree_after_a_rollback() -> Plan {
    Plan::installed(Shape::CANARY).then([
        Follow(bad(2), ""),
        Expect(Exit(3, "rolled back")),
        Expect(RolledBack),
        Expect(Agreement),
    ])
}

fn all_views_show_an_abort_during_a_pause() -> Plan {
    Plan::installed(Shape::MANUAL).then([
        Apply(good(2)),
        Expect(Runs("211111")),
        Pause(None),
        Step::Abort,
        Expect(Agreement),
        Step::History,
        Expect(Printed("(failed)")),
        Resume(None),
        Expect(Runs("111111")),
    ])
}

/// One cluster misses its deadline. A second failure would still roll the release back.
fn a_tolerated_failure_is_not_final_while_clusters_soak() -> Plan {
    let flags = "--strategy progressive --max-failures 1 --min-success-time 1h \
                 --progress-deadline 12s";
    let shape = Shape {
        has_deadline: true,
        ..Shape::ONE_GROUP
    };
    Plan::installed(shape).then([
        Stall(4),
        Follow(good(2), flags),
        Expect(Runs("222222")),
        Sleep(Duration::from_secs(13)),
        Expect(Waiting),
        Sicken(5),
        Expect(Runs("111111")),
        EndStall(4),
        Heal(5),
        Expect(Exit(3, "rolled back")),
    ])
}

fn an_unchanged_apply_says_that_its_failure_is_old() -> Plan {
    Plan::installed(Shape::CANARY).then([
        Stall(1),
        Apply(good(2)),
        Expect(Runs("211111")),
        Sicken(1),
        Expect(Runs("111111")),
        EndStall(1),
        Heal(1),
        Expect(RolledBack),
        Mark,
        Follow(good(2), ""),
        Expect(Exit(3, "rollout retry")),
        Expect(Untouched(ALL)),
        Retry,
        Expect(Everywhere(good(2))),
    ])
}

fn an_apply_after_a_restart_is_unchanged() -> Plan {
    Plan::installed(Shape::CANARY).then([
        Restart,
        Expect(Restarted),
        Expect(Ready),
        Mark,
        Apply(good(1)),
        Expect(Printed("unchanged")),
        Expect(Untouched(ALL)),
    ])
}
