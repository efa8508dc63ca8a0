//! Takes a write to its commit, with the base of its spec before it, and removes unused bases after it.

use std::sync::Arc;

use super::Store;
use super::cache::{Pending, State};
use super::change::{Expect, ObjectId, Write, WriteError};
use super::driver::Commit;
use super::room::Purpose;
use super::specs::{SPECS, base_key, base_text, base_tombstone, new_base};
use super::stored::Stored;

/// The size of the writes that may wait for the disk.
const MAX_PENDING_BYTES: usize = 32 << 20;
/// How often a write is repeated because another server has removed its base.
const RETRIES: usize = 8;

fn base_id(name: &str) -> ObjectId {
    ObjectId {
        resource: SPECS.into(),
        key: base_key(name),
    }
}

impl Store {
    /// Stores an object that has no resource version, and returns it with its new one.
    pub(crate) async fn put(
        &self,
        resource: &Arc<str>,
        expect: Expect,
        draft: Stored,
    ) -> Result<Arc<Stored>, WriteError> {
        self.put_for(Purpose::Ordinary, resource, expect, draft)
            .await
    }

    /// Like [`Self::put`], with the room of a purpose.
    pub(crate) async fn put_for(
        &self,
        purpose: Purpose,
        resource: &Arc<str>,
        expect: Expect,
        draft: Stored,
    ) -> Result<Arc<Stored>, WriteError> {
        self.write(resource, expect, draft, Some(purpose)).await
    }

    /// Removes an object. `draft` is its final state for the deletion event.
    pub(crate) async fn remove(
        &self,
        resource: &Arc<str>,
        revision: u64,
        draft: Stored,
    ) -> Result<Arc<Stored>, WriteError> {
        self.write(resource, Expect::Revision(revision), draft, None)
            .await
    }

    /// A removal has no `purpose`.
    async fn write(
        &self,
        resource: &Arc<str>,
        expect: Expect,
        draft: Stored,
        purpose: Option<Purpose>,
    ) -> Result<Arc<Stored>, WriteError> {
        let is_leaving = purpose.is_none() || draft.deleting;
        let draft = (self.sharer).outline(&self.cache, resource, draft, is_leaving);
        let write = Write {
            id: ObjectId {
                resource: resource.clone(),
                key: draft.key.clone(),
            },
            expect,
            draft,
            removed: purpose.is_none(),
        };
        let outcome = self
            .commit(write, purpose.unwrap_or(Purpose::Ordinary))
            .await;
        // Also after a refusal, because an unused base may be what fills the store.
        for removal in self.remove_unused_bases() {
            // One that fails is tried again after the next write.
            let _ = removal.await;
        }
        outcome
    }

    /// Takes a write to its outcome. If its base is gone by then, both are submitted again.
    async fn commit(&self, mut write: Write, purpose: Purpose) -> Result<Arc<Stored>, WriteError> {
        let mut retries = 0;
        loop {
            let spare = spare_of(&write).filter(|_| retries < RETRIES);
            let commit = loop {
                let settled = self.cache.settled.notified();
                {
                    let mut state = self.cache.lock();
                    if !must_wait(&state, &write) {
                        break self.begin(&mut state, write, purpose)?;
                    }
                }
                settled.await;
            };
            match (commit.await, spare) {
                (Err(WriteError::Busy), Some(spare)) => write = spare,
                (outcome, _) => return outcome,
            }
            retries += 1;
        }
    }

    /// Checks a write, and submits it after its base if the store lacks that.
    fn begin(
        &self,
        state: &mut State,
        write: Write,
        purpose: Purpose,
    ) -> Result<Commit, WriteError> {
        state.check(&write.id, write.expect)?;
        let mut missing = None;
        if let Some(name) = write.draft.base_name() {
            if let Some(stored) = state.base(name) {
                write.draft.link(stored);
            } else if !state.pending.contains_key(&base_id(name)) {
                let unknown = || WriteError::Failed(format!("the shared spec {name} is unknown"));
                missing = Some(write.draft.base().ok_or_else(unknown)?);
            }
        }
        let shares_specs = self.sharing(&write.id.resource).is_some();
        let growth = state.reserve(&write, missing.map(|it| &**it), (purpose, shares_specs))?;
        if let Some(base) = missing {
            let draft = match base.revision {
                0 => base.unlinked(),
                // It has been removed since the writer got it.
                _ => new_base(&String::from_utf8_lossy(&base_text(base))),
            };
            let (id, growth) = (base_id(&base.key.name), draft.size());
            let first = Write {
                id,
                expect: Expect::Absent,
                draft,
                removed: false,
            };
            // Drivers keep the order, and commit no object whose base has failed.
            drop(self.submit(state, first, growth, None)?);
        }
        let base = write.draft.base().cloned();
        self.submit(state, write, growth, base)
    }

    fn submit(
        &self,
        state: &mut State,
        write: Write,
        growth: usize,
        base: Option<Arc<Stored>>,
    ) -> Result<Commit, WriteError> {
        let Some(driver) = &self.driver else {
            let change = state.assign(write);
            let object = change.object.clone();
            state.publish(change);
            return Ok(Box::pin(std::future::ready(Ok(object))));
        };
        let (id, size) = (write.id.clone(), write.draft.size());
        let commit = driver.submit(state, write)?;
        state.pending_growth += growth;
        state.pending_bytes += size;
        state.pending.insert(id, Pending { size, growth, base });
        Ok(commit)
    }

    /// Removes the bases that no object has, and that no waiting write needs.
    fn remove_unused_bases(&self) -> Vec<Commit> {
        let state = &mut *self.cache.lock();
        let is_wanted = |name: &str| {
            let mut bases = state.pending.values().filter_map(|it| it.base.as_ref());
            state.pending.contains_key(&base_id(name)) || bases.any(|base| *base.key.name == *name)
        };
        let unused = state.spec_users.unused.iter();
        let unused = unused.filter(|name| !is_wanted(name));
        let unused: Vec<_> = unused.filter_map(|it| state.base(it).cloned()).collect();
        let removals = unused.into_iter().filter_map(|base| {
            let write = Write {
                id: base_id(&base.key.name),
                expect: Expect::Revision(base.revision),
                draft: base_tombstone(&base.key.name),
                removed: true,
            };
            self.submit(state, write, 0, Some(base)).ok()
        });
        removals.collect()
    }
}

/// Returns a copy of a write that brings its base. Any other has that of the object that it replaces,
/// which no server can remove.
fn spare_of(write: &Write) -> Option<Write> {
    let base = write.draft.base()?;
    let draft = write.draft.unlinked();
    draft.link(base);
    Some(Write {
        id: write.id.clone(),
        draft,
        ..*write
    })
}

/// The outcome of an earlier write to the object decides the precondition, and that of a removal of
/// its base whether the store has that.
fn must_wait(state: &State, write: &Write) -> bool {
    let base = write.draft.base_name();
    let of_base = base.and_then(|name| state.pending.get(&base_id(name)));
    state.pending.contains_key(&write.id)
        || state.pending_bytes >= MAX_PENDING_BYTES
        || of_base.is_some_and(|removal| removal.base.is_some())
}
