//! Counts the objects that need each base.

use std::collections::{BTreeSet, HashMap};

use super::SPECS;
use super::reference::base_key;
use crate::store::cache::Objects;
use crate::store::change::ObjectId;
use crate::store::stored::Stored;

#[derive(Debug, Default)]
pub(in crate::store) struct Users {
    counts: HashMap<String, usize>,
    /// The stored bases that have none.
    pub(in crate::store) unused: BTreeSet<String>,
}

impl Users {
    pub(in crate::store) fn of(&self, base: &str) -> usize {
        self.counts.get(base).copied().unwrap_or_default()
    }

    /// Records that an object or a base has come, changed or gone.
    pub(in crate::store) fn record(
        &mut self,
        resource: &str,
        old: Option<&Stored>,
        new: Option<&Stored>,
    ) {
        if resource == SPECS {
            if let Some(base) = old {
                self.unused.remove(&*base.key.name);
            }
            let unused = new.filter(|it| self.of(&it.key.name) == 0);
            self.unused.extend(unused.map(|it| it.key.name.to_string()));
            return;
        }
        let [old, new] = [old, new].map(|it| it.and_then(Stored::base_name));
        if old == new {
            return;
        }
        if let Some(base) = new {
            *self.counts.entry(base.to_owned()).or_default() += 1;
            self.unused.remove(base);
        }
        if let Some(base) = old
            && let Some(count) = self.counts.get_mut(base)
        {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(base);
                self.unused.insert(base.to_owned());
            }
        }
    }
}

/// Links loaded objects to their bases. Fails with the first one whose base is missing.
pub(in crate::store) fn link_all(objects: &Objects) -> Result<(), ObjectId> {
    let bases = objects.get(SPECS);
    for (resource, all) in objects {
        for (key, object) in all {
            if let Some(name) = object.base_name() {
                let base = bases.and_then(|it| it.get(&base_key(name)));
                object.link(base.ok_or_else(|| ObjectId {
                    resource: resource.clone(),
                    key: key.clone(),
                })?);
            }
        }
    }
    Ok(())
}
