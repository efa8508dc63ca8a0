//! Clusters join a fleet, stay in it and leave it.

mod attack;
mod brokers;
mod cluster_sets;
mod company;
mod connections;
mod failover;
mod fixture;
mod grpc;
mod heartbeats;
mod identities;
mod lifecycle;
mod real_hub;
mod rejoining;
mod revocation;
mod rights;
mod rotation;
mod setup;
mod tools;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [
        attack::stories(),
        brokers::stories(),
        cluster_sets::stories(),
        company::stories(),
        connections::stories(),
        failover::stories(),
        grpc::stories(),
        heartbeats::stories(),
        identities::stories(),
        lifecycle::stories(),
        real_hub::stories(),
        rejoining::stories(),
        revocation::stories(),
        rights::stories(),
        rotation::stories(),
        setup::stories(),
        tools::stories(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
