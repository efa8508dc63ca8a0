//! The rules of a cluster, with a revision number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::rule::{CompiledRule, RuleKind, RuleName};

/// An immutable snapshot of the rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleSnapshot {
    /// Increases with every change.
    pub revision: u64,
    /// The rules, by name.
    pub rules: BTreeMap<RuleName, Arc<CompiledRule>>,
}

/// The state of the rule store.
///
/// Rules arrive as watch events and as full lists. There is no snapshot until both kinds have been
/// listed, because a partial one would stop watches that are still needed.
#[derive(Debug, Clone, Default)]
pub struct RuleStoreState {
    snapshot: Arc<RuleSnapshot>,
    listed: BTreeSet<RuleKind>,
}

impl RuleStoreState {
    /// Adds or replaces a rule. Returns whether its meaning changed, which starts a new revision.
    /// UID and generation are always updated.
    pub fn put(&mut self, rule: CompiledRule) -> bool {
        let old = self.snapshot.rules.get(&rule.name);
        let changed = old.is_none_or(|old| **old != rule);
        let snapshot = Arc::make_mut(&mut self.snapshot);
        snapshot.rules.insert(rule.name.clone(), Arc::new(rule));
        snapshot.revision += u64::from(changed);
        changed
    }

    /// Removes a deleted or invalid rule. Returns whether it was present.
    pub fn remove(&mut self, name: &RuleName) -> bool {
        if !self.snapshot.rules.contains_key(name) {
            return false;
        }
        let snapshot = Arc::make_mut(&mut self.snapshot);
        snapshot.rules.remove(name);
        snapshot.revision += 1;
        true
    }

    /// Replaces all rules of a kind. Returns whether anything changed. Becoming ready counts as a
    /// change, even without rules.
    pub fn replace_all(
        &mut self,
        kind: RuleKind,
        rules: impl IntoIterator<Item = CompiledRule>,
    ) -> bool {
        let was_ready = self.ready();
        let mut gone: BTreeSet<RuleName> = self
            .snapshot
            .rules
            .keys()
            .filter(|name| name.kind() == kind)
            .cloned()
            .collect();
        let mut changed = false;
        for rule in rules {
            gone.remove(&rule.name);
            changed |= self.put(rule);
        }
        for name in &gone {
            changed |= self.remove(name);
        }
        self.listed.insert(kind);
        if self.ready() && !was_ready {
            Arc::make_mut(&mut self.snapshot).revision += 1;
            changed = true;
        }
        changed
    }

    /// Whether all rules are known.
    pub fn ready(&self) -> bool {
        self.listed.len() == 2
    }

    /// Returns a cheap snapshot, once both kinds have been listed.
    pub fn snapshot(&self) -> Option<Arc<RuleSnapshot>> {
        self.ready().then(|| Arc::clone(&self.snapshot))
    }
}
