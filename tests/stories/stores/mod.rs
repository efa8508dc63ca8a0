//! Where a hub keeps its objects: a file, PostgreSQL or Kubernetes, and moves between them.

mod accounts;
mod database;
mod failover;
mod fixture;
mod leadership;
mod moves;
mod own_works;
mod payloads;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let subjects = [
        accounts::stories(),
        database::stories(),
        failover::stories(),
        leadership::stories(),
        moves::stories(),
        own_works::stories(),
        payloads::stories(),
    ];
    subjects.into_iter().flatten().collect()
}
