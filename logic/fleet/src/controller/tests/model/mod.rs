//! A model checker for [releases](crate::release).
//!
//! It takes a real controller with three clusters, and a fourth that joins, through the
//! [steps](step::Step) of users, agents and time. Its writes are delayed, lost and repeated. An
//! [`oracle`] with its own account of the past checks the rules.
//!
//! The search tries every order within a [`Budget`]. Seeded walks go deeper, with finer steps.
//! `MUSTER_MODEL=commands,disturbances,walks` sets other limits.

mod oracle;
mod search;
mod step;
mod world;

use search::{explore, walk};
use step::{Budget, Image, Mishap, Reach, Step};
use world::{Kind, World};

fn search(kind: Kind, commands: u32, disturbances: u32, reach: Reach) {
    let budget = Budget {
        commands,
        disturbances,
        reach,
    };
    let states = explore(&World::new(kind, budget)).unwrap_or_else(|it| panic!("{it}"));
    eprintln!("{kind:?}, {budget:?}: {states} states");
}

fn check(kind: Kind) {
    let limits = std::env::var("MUSTER_MODEL").unwrap_or_else(|_| "1,1,60".to_owned());
    let limits: Vec<u32> = limits.split(',').map(|it| it.parse().unwrap()).collect();
    search(kind, limits[0], limits[1], Reach::Wide);
    let budget = Budget {
        commands: 8,
        disturbances: 8,
        reach: Reach::Fine,
    };
    let start = World::new(kind, budget);
    for seed in 0..limits[2] {
        walk(&start, seed.into()).unwrap_or_else(|it| panic!("{it}"));
    }
}

#[test]
fn three_commands_deep_with_a_disturbance() {
    search(Kind::Manual, 3, 1, Reach::Core);
}

/// Returns a world with a new image and a new password, whose image a user has undone while the hub is
/// down. That takes three commands and one disturbance.
fn undone_without_a_hub(budget: Budget) -> World {
    let mut world = World::new(Kind::Manual, budget);
    for step in [Step::Apply(Image::Good), Step::Rotate] {
        world.take(step).unwrap();
        while let Some(step) = world.next_free_step() {
            world.take(step).unwrap();
        }
    }
    for step in [Step::StopHub, Step::Undo(None)] {
        world.take(step).unwrap();
    }
    world
}

#[test]
fn after_an_undo_that_the_hub_has_not_seen() {
    let world = undone_without_a_hub(Budget {
        commands: 4,
        disturbances: 1,
        reach: Reach::Wide,
    });
    explore(&world).unwrap_or_else(|it| panic!("{it}"));
}

#[test]
fn after_an_undo_whose_revision_is_not_stored() {
    for mishap in [Mishap::Lost, Mishap::Crash] {
        let mut world = undone_without_a_hub(Budget {
            commands: 5,
            disturbances: 2,
            reach: Reach::Core,
        });
        for step in [Step::Apply(Image::HangsInProd), Step::Store(mishap)] {
            world.take(step).unwrap();
        }
        explore(&world).unwrap_or_else(|it| panic!("{it}"));
    }
}

/// Takes the steps by which a rollout goes on, up to a limit.
fn go_on(world: &mut World, limit: usize) {
    for _ in 0..limit {
        if let Some(step) = world.next_free_step() {
            world.take(step).unwrap();
        }
    }
}

#[test]
fn after_a_refused_spec_and_a_lost_record() {
    let budget = Budget {
        commands: 3,
        disturbances: 2,
        reach: Reach::Wide,
    };
    let images = |world: &World| ["a", "b", "c"].map(|it| world.hub.image(it));
    // From the approval of the release to the end of its rollback.
    for moment in 2..7 {
        for stop in [None, Some(Step::StopHub)] {
            let mut world = World::new(Kind::Manual, budget);
            world.take(Step::Apply(Image::HangsInProd)).unwrap();
            go_on(&mut world, moment);
            for step in stop.into_iter().chain([Step::Refuse, Step::LoseRecord]) {
                world.take(step).unwrap();
            }
            go_on(&mut world, 30);
            assert_eq!(images(&world), [Image::First as u8; 3], "{moment} {stop:?}");
            // The failed manifests do not return with a valid spec, and no brake holds a fix.
            for (image, ends) in [
                (Image::HangsInProd, Image::First),
                (Image::Good, Image::Good),
            ] {
                let mut fixed = world.clone();
                fixed.take(Step::Apply(image)).unwrap();
                go_on(&mut fixed, 30);
                assert_eq!(images(&fixed), [ends as u8; 3], "{moment} {stop:?}");
            }
        }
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
fn with_the_meaning_of_ocm() {
    check(Kind::Plain);
}
