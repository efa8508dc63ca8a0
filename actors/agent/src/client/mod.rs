//! Requests to the hub and the spoke.

pub(crate) mod applied_work;
pub(crate) mod calls;
pub(crate) mod guard;
pub(crate) mod hub_works;
pub(crate) mod inventory;
pub(crate) mod kept;
pub(crate) mod lineage_annotations;
pub(crate) mod removed_works;
pub(crate) mod rest_mapper;
pub(crate) mod served;
pub(crate) mod spoke;
