//! Finds the works that carry one application. The actor of the first applies all of them.

use std::hash::{DefaultHasher, Hash, Hasher};

use muster_contract::parts::{Header, INFIX};

use crate::client::applied_work::name_of;
use crate::env::Env;
use crate::work::Work;

/// More works than any hub writes for one application.
const MAX_WORKS: usize = 1_000;

/// One work of an application.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) work: Work,
    /// Whether the revision has no such part. Then the work counts as one without manifests.
    pub(crate) is_surplus: bool,
}

/// The works of an application, as far as they have arrived.
#[derive(Debug)]
pub(crate) struct Application {
    /// In order. Most applications have one.
    pub(crate) members: Vec<Member>,
    /// Whether each part of the first work's revision is among them.
    pub(crate) is_complete: bool,
}

/// Returns whether the actor of the application's first work applies this work. Stored works of which
/// neither has a header are applied one by one.
pub(crate) fn is_follower(env: &Env, work: &Work) -> bool {
    work.place().is_some_and(|(first, _)| {
        work.header.is_some() || env.claims.work(first).is_some_and(|it| it.header.is_some())
    })
}

impl Application {
    /// Returns the application of a first work. If that is being deleted, these are the works that go.
    pub(crate) fn of(env: &Env, first: Work) -> Self {
        let count = first.header.as_ref().map_or(0, |it| it.count);
        let (mut further, mut is_complete) = (Vec::new(), count < MAX_WORKS);
        let is_leader = first.set().is_some() && first.place().is_none();
        for position in (1..MAX_WORKS).take_while(|_| is_leader) {
            let work = env.claims.work(&format!("{}{INFIX}{position}", first.name));
            let work = work.filter(|it| it.set() == first.set() && is_follower(env, it));
            let is_surplus = position > count;
            if is_surplus && work.is_none() {
                break;
            }
            let belongs = |it: &Work| match &first.header {
                _ if first.deleting => it.deleting || first.removal.is_some(),
                _ if it.deleting && !is_surplus => false,
                Some(header) if !is_surplus => {
                    let expected = Header {
                        position,
                        ..(**header).clone()
                    };
                    it.header.as_deref() == Some(&expected)
                }
                _ => env
                    .records
                    .version(&name_of(&env.identity, &it.name))
                    .is_some(),
            };
            let work = work.filter(belongs);
            is_complete &= is_surplus || work.is_some();
            further.extend(work.map(|work| Member { work, is_surplus }));
        }
        let (work, is_surplus) = (first, false);
        let members = [Member { work, is_surplus }].into_iter().chain(further);
        Self {
            members: members.collect(),
            is_complete,
        }
    }

    pub(crate) fn first(&self) -> &Work {
        &self.members[0].work
    }

    /// Returns whether it has parts, so that the hub needs no stubs to move an object.
    pub(crate) fn is_assembled(&self) -> bool {
        self.first().header.is_some() || self.members.len() > 1
    }

    /// Identifies the specs of the further works.
    pub(crate) fn shape(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for Member { work, .. } in self.members[1..].iter().filter(|it| !it.is_surplus) {
            (&work.uid, work.generation).hash(&mut hasher);
        }
        hasher.finish()
    }
}
