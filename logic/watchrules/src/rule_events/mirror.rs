//! Tracks the objects of one area that a sink has.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::{Operation, RuleNames};

/// Ids from here on belong to one-off relists, not to watches.
pub const FIRST_RELIST: u64 = 1 << 63;

/// Maximum number of tracked lists. Two overlap while a watch is replaced, and any others were
/// abandoned.
const MAX_LISTS: usize = 4;

/// Namespace and name.
type Key = (Arc<str>, Arc<str>);

/// A state of an object that matches a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// `metadata.uid`.
    pub uid: Arc<str>,
    /// `metadata.resourceVersion` as a number.
    pub version: u64,
    /// Hash of the sanitized object.
    pub hash: [u8; 32],
    /// The rules that want its deletion. They are stored because a deleted object may no longer
    /// match them.
    pub on_delete: RuleNames,
}

impl State {
    /// Returns whether the two states look the same to a sink.
    fn is_equivalent(&self, other: &Self) -> bool {
        self.uid == other.uid && self.hash == other.hash
    }
}

/// How a new state affects the sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SinkEffect {
    /// The sink needs an event.
    Emit(Operation),
    /// The sink already has this state or a newer one.
    Known,
    /// The sink has this state, but different rules now want its deletion.
    OtherRules,
    /// A replaced watch reported an object that the sink lacks. It may be deleted by now, so it
    /// must be read.
    Uncertain,
    /// The sink needs an event but its buffer is full, so the area must be relisted.
    Missed,
}

/// The objects that are missing from a complete list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Absent {
    /// Objects that were deleted.
    pub gone: Vec<Gone>,
    /// Objects that another watch reported after the list began. They must be read, because the
    /// list may be older.
    pub uncertain: Vec<(Arc<str>, Arc<str>)>,
}

/// A deleted object that the sink still has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gone {
    /// Its namespace; empty for an object without one.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// [`State::on_delete`] of its last state.
    pub on_delete: RuleNames,
}

#[derive(Debug, Clone)]
struct Known {
    state: State,
    /// The value of the mirror's counter when it was last seen.
    seen: u64,
}

/// The objects of one area that a sink is known to have.
#[derive(Debug, Default)]
pub struct Mirror {
    known: HashMap<Key, Known>,
    /// Versions of deleted objects that a running list may still contain.
    tombstones: HashMap<Key, u64>,
    /// Running lists by watch, with the counter at their start.
    lists: BTreeMap<u64, u64>,
    /// The newest watch that has completed a list. Older ones may still deliver events.
    watch: u64,
    count: u64,
}

impl Mirror {
    /// Creates an empty mirror.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an object that the sink had before a restart, to compare with the next list. `state`
    /// has version 0.
    pub fn restore(&mut self, namespace: Arc<str>, name: Arc<str>, state: State) {
        let known = Known { state, seen: 0 };
        self.known.insert((namespace, name), known);
    }

    /// Takes what the sink really has, for the next list to repair. Returns whether that differs.
    /// `stored` has the hash of each object if that is known, and the rules that want its deletion if any
    /// rule selects it. Objects for which an event `is_pending` stay as they are.
    pub fn correct(
        &mut self,
        mut stored: HashMap<Key, (Option<[u8; 32]>, Option<RuleNames>)>,
        is_pending: impl Fn(&Key) -> bool,
    ) -> bool {
        let mut differs = false;
        self.known.retain(|key, known| match stored.remove(key) {
            _ if is_pending(key) => true,
            Some((hash, _)) => {
                let hash = hash.unwrap_or(known.state.hash);
                differs |= std::mem::replace(&mut known.state.hash, hash) != hash;
                true
            }
            None => {
                differs = true;
                false
            }
        });
        for (key, (hash, on_delete)) in stored {
            if let Some(on_delete) = on_delete.filter(|_| !is_pending(&key)) {
                let (uid, hash) = (Arc::default(), hash.unwrap_or_default());
                self.restore(
                    key.0,
                    key.1,
                    State {
                        uid,
                        version: 0,
                        hash,
                        on_delete,
                    },
                );
                differs = true;
            }
        }
        differs
    }

    /// Hands the objects of one namespace, or of all, to another area's mirror, where they count as
    /// just seen.
    pub fn hand_over(&mut self, namespace: Option<&str>, to: &mut Self) {
        let inside = |(own, _): &Key| namespace.is_none_or(|namespace| *namespace == **own);
        for (key, known) in self.known.extract_if(|key, _| inside(key)) {
            to.count += 1;
            let seen = to.count;
            to.known.insert(key, Known { seen, ..known });
        }
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Returns whether the sink has no objects.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Iterates over the namespace, name and state of each object.
    pub fn delivered(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>, &State)> {
        let all = self.known.iter();
        all.map(|((namespace, name), known)| (namespace, name, &known.state))
    }

    /// Returns whether the sink has this object.
    pub fn has(&self, namespace: &Arc<str>, name: &Arc<str>) -> bool {
        let key = (Arc::clone(namespace), Arc::clone(name));
        self.known.contains_key(&key)
    }

    /// Records that a watch has started to list the area.
    pub fn listing(&mut self, watch: u64) {
        // A watch lists again after a restore of the cluster, whose versions have then gone back.
        if watch == self.watch {
            for known in self.known.values_mut() {
                known.state.version = 0;
            }
        }
        self.lists.insert(watch, self.count);
        while self.lists.len() > MAX_LISTS {
            self.lists.pop_first();
        }
    }

    /// Records a matching state from a watch or relist. `room` says whether the buffer can take
    /// another event.
    pub fn wanted(
        &mut self,
        watch: u64,
        namespace: &Arc<str>,
        name: &Arc<str>,
        state: State,
        room: bool,
    ) -> SinkEffect {
        let key = (Arc::clone(namespace), Arc::clone(name));
        if self.is_stale(&key, state.version) {
            return SinkEffect::Known;
        }
        if watch < self.watch && !self.known.contains_key(&key) {
            return SinkEffect::Uncertain;
        }
        self.count += 1;
        let count = self.count;
        let known = Known { state, seen: count };
        match self.known.get_mut(&key) {
            None if room => {
                self.known.insert(key, known);
                SinkEffect::Emit(Operation::Create)
            }
            None => SinkEffect::Missed,
            Some(before) if before.state.is_equivalent(&known.state) => {
                let other_rules = before.state.on_delete != known.state.on_delete;
                *before = known;
                if other_rules {
                    SinkEffect::OtherRules
                } else {
                    SinkEffect::Known
                }
            }
            Some(before) if room => {
                *before = known;
                SinkEffect::Emit(Operation::Update)
            }
            Some(before) => {
                before.seen = count;
                SinkEffect::Missed
            }
        }
    }

    /// Records that an object was deleted or no longer matches. Returns [`State::on_delete`] if the
    /// sink needs a deletion.
    pub fn unwanted(
        &mut self,
        namespace: &Arc<str>,
        name: &Arc<str>,
        version: u64,
    ) -> Option<RuleNames> {
        let key = (Arc::clone(namespace), Arc::clone(name));
        if self.is_stale(&key, version) {
            return None;
        }
        if !self.lists.is_empty() {
            self.tombstones.insert(key.clone(), version);
        }
        Some(self.known.remove(&key)?.state.on_delete)
    }

    /// Returns whether a newer state of the object has been seen.
    fn is_stale(&mut self, key: &Key, version: u64) -> bool {
        if self
            .tombstones
            .get(key)
            .is_some_and(|gone| version <= *gone)
        {
            return true;
        }
        let Some(known) = self.known.get_mut(key) else {
            return false;
        };
        let late = version < known.state.version;
        if late {
            self.count += 1;
            known.seen = self.count;
        }
        late
    }

    /// Records a complete list. `listed` says whether it contained an object.
    pub fn listed(&mut self, watch: u64, listed: impl Fn(&str, &str) -> bool) -> Absent {
        let mut absent = Absent::default();
        let Some(began) = self.lists.remove(&watch) else {
            return absent; // the list started before the subscription
        };
        if watch < FIRST_RELIST {
            self.watch = self.watch.max(watch);
        }
        self.known.retain(|(namespace, name), known| {
            if listed(namespace, name) {
                return true;
            }
            let (namespace, name) = (Arc::clone(namespace), Arc::clone(name));
            if known.seen > began {
                absent.uncertain.push((namespace, name));
                return true;
            }
            absent.gone.push(Gone {
                namespace,
                name,
                on_delete: Arc::clone(&known.state.on_delete),
            });
            false
        });
        if self.lists.is_empty() {
            self.tombstones.clear();
        }
        absent
            .gone
            .sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        absent.uncertain.sort();
        absent
    }

    /// Records that a read did not find an object. Returns [`State::on_delete`], unless the object
    /// was seen after [`Mirror::count`] was `asked`.
    pub fn absent(
        &mut self,
        namespace: &Arc<str>,
        name: &Arc<str>,
        asked: u64,
    ) -> Option<RuleNames> {
        let key = (Arc::clone(namespace), Arc::clone(name));
        let unseen = self.known.get(&key)?.seen <= asked;
        let known = unseen.then(|| self.known.remove(&key))??;
        Some(known.state.on_delete)
    }

    /// Returns the number of states seen so far.
    pub const fn count(&self) -> u64 {
        self.count
    }
}
