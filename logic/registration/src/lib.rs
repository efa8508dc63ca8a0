//! The rules by which clusters join, stay in and leave a fleet, as in OCM's registration.
//!
//! | Module | Decides |
//! |---|---|
//! | [`names`] | the users, groups and objects of a cluster |
//! | [`token`] | the bootstrap token that lets an agent ask to join |
//! | [`request`] | whether a certificate request is an agent's |
//! | [`approval`] | which requests are approved |
//! | [`rbac`] | what an agent may do |
//! | [`cluster`] | the acceptance and taints of a ManagedCluster |
//! | [`liveness`] | whether a cluster is available |
//! | [`inventory`] | the capacity and claims that an agent reports |
//! | [`validity`] | when a certificate is renewed or revoked |
//!
//! Nothing here does I/O or reads a clock. The actors are in `muster-membership`, and
//! `docs/migration.md` lists the differences from upstream.

pub mod approval;
pub mod cluster;
pub mod inventory;
pub mod liveness;
pub mod names;
pub mod rbac;
pub mod request;
pub mod token;
pub mod validity;
