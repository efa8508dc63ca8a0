//! The state that all writers of one branch share.

use crate::config::Config;
use crate::error::Result;
use crate::location::Location;
use crate::store::Store;

/// The cache and deletion count of a branch.
pub(crate) struct Shared {
    /// `None` for a local repository.
    pub(crate) store: Option<Store>,
    /// Whether the branch existed at the last call.
    pub(crate) was_there: bool,
    /// How often it was deleted. Every writer must report a deletion.
    pub(crate) vanished: u64,
}

impl Shared {
    pub(crate) fn open(config: &Config, location: &Location) -> Result<Self> {
        let store = if location.is_local() {
            None
        } else {
            let key = format!("{}\0{}", location.key(), config.branch);
            Some(Store::open(&config.work_dir, &key)?)
        };
        Ok(Self {
            store,
            was_there: config.was_there,
            vanished: 0,
        })
    }
}
