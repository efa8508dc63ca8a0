//! A model checker for [releases](crate::release).
//!
//! It takes a real [`ReplicaSet`](crate::replicaset::ReplicaSet) with three clusters, and a fourth
//! that joins, through every order of the [steps](world::Step) of users, agents and time. After each
//! write, an [`oracle`] with its own account of the past checks the rules.
//!
//! Reports, approvals and waiting are free. A [`Budget`] limits the rest. Seeded walks go deeper.
//! `MUSTER_MODEL=commands,disturbances,walks` sets other limits.

mod oracle;
mod search;
mod world;

use search::{explore, walk};
use world::{Budget, Kind, World};

fn check(kind: Kind) {
    let budget = |commands, disturbances| Budget {
        commands,
        disturbances,
    };
    let (budgets, walks) = match std::env::var("MUSTER_MODEL") {
        Err(_) => (vec![budget(1, 0)], 100),
        Ok(text) => {
            let limits: Vec<u32> = text.split(',').map(|it| it.parse().unwrap()).collect();
            (vec![budget(limits[0], limits[1])], limits[2])
        }
    };
    for limits in budgets {
        let states = explore(&World::new(kind, limits)).unwrap_or_else(|it| panic!("{it}"));
        eprintln!("{kind:?}, {limits:?}: {states} states");
    }
    let start = World::new(kind, budget(8, 8));
    for seed in 0..walks {
        walk(&start, seed.into()).unwrap_or_else(|it| panic!("{it}"));
    }
}

#[test]
fn with_a_manual_gate() {
    check(Kind::Manual);
}

#[test]
fn with_a_soak_gate() {
    check(Kind::Soak);
}

#[test]
fn with_one_cluster_at_a_time() {
    check(Kind::OneByOne);
}

#[test]
fn with_tolerated_failures() {
    check(Kind::Tolerant);
}

#[test]
fn with_a_stop_instead_of_a_rollback() {
    check(Kind::Stop);
}

#[test]
fn without_options() {
    check(Kind::Plain);
}
