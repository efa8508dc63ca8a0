//! The routes of one sink, and the command that changes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actix::Message;
use muster_informers::Area;
use muster_watchrules::watch_rules::{Catalog, Exclusions, RuleNames, RuleSnapshot};

use crate::area_router::{Routers, Superseded};
use crate::gone_types::{deleting_rules, is_gone};
use crate::observation::Route;
use crate::sink_buffer::SinkBuffer;
use crate::sinks::Stored;
use crate::unselected::is_unselected;

/// The complete desired routing of a cluster, sent to every queue. It is idempotent.
#[derive(Debug, Clone, Default, Message)]
#[rtype(result = "()")]
pub(crate) struct SetRoutes {
    pub(crate) routers: Routers,
    /// The types that the API server serves.
    pub(crate) catalog: Arc<Catalog>,
    /// Whether a type that is missing from the catalog can be considered gone.
    pub(crate) catalog_settled: bool,
    /// The names of all valid rules.
    pub(crate) rules: Arc<BTreeSet<String>>,
    /// The rules themselves.
    pub(crate) snapshot: Arc<RuleSnapshot>,
    /// The namespaces of the rules that the snapshot lacks, because they are invalid or new. These
    /// may select anything there. `None` stands for a ClusterWatchRule.
    pub(crate) unplanned: BTreeSet<Option<Arc<str>>>,
    /// The types that no rule selects.
    pub(crate) exclusions: Arc<Exclusions>,
    /// Set on a retry: batches may have overtaken the command and been dropped.
    pub(crate) relist: bool,
}

/// Keeps the areas of a sink's buffer in line with the last [`SetRoutes`].
#[derive(Debug, Default)]
pub(crate) struct SinkRoutes {
    desired: SetRoutes,
    active: BTreeMap<Area, Arc<Route>>,
    /// The revision of the rules for which the sink was last searched for what no watch covers, and
    /// whether the catalog had settled.
    searched: Option<(u64, bool)>,
}

impl SinkRoutes {
    pub(crate) fn set(&mut self, desired: SetRoutes, sink: &str, buffer: &mut SinkBuffer) {
        self.desired = desired;
        self.apply(sink, buffer);
    }

    /// Finishes an interrupted update and relists all areas, after a panic or a stall.
    pub(crate) fn recover(&mut self, sink: &str, buffer: &mut SinkBuffer) {
        self.desired.relist = true;
        self.apply(sink, buffer);
    }

    fn apply(&mut self, sink: &str, buffer: &mut SinkBuffer) {
        let desired = &self.desired;
        buffer.retain_counts(&desired.rules);
        // Add areas first, so that they take over the objects of the removed ones.
        for (area, router) in &desired.routers {
            let Some(route) = router.route(sink) else {
                continue;
            };
            let changed = self.active.get(area) != Some(route);
            if changed {
                buffer.add_area(area);
                self.active.insert(area.clone(), Arc::clone(route));
            }
            if desired.relist || (changed && router.generation != router.epoch) {
                buffer.request_relist(area);
            }
        }
        self.active.retain(|area, route| {
            let router = desired.routers.get(area);
            let keep = router.is_some_and(|router| router.route(sink).is_some());
            if !keep {
                buffer.remove_area(route, desired.catalog.has(&area.resource));
            }
            keep
        });
        if desired.catalog_settled {
            buffer.prune_restored(&desired.catalog, &desired.rules);
        }
    }

    /// Returns the namespaces that may have been deleted with their rules while the agent was down.
    pub(crate) fn doubtful_namespaces(&self, buffer: &SinkBuffer) -> BTreeSet<Arc<str>> {
        // The rules are unknown before the first plan.
        if self.desired.catalog.is_loaded() {
            buffer.doubtful_namespaces(&self.desired.rules)
        } else {
            BTreeSet::new()
        }
    }

    /// Takes note of whether those namespaces are gone.
    pub(crate) fn settle_namespaces(&self, found: Vec<(Arc<str>, bool)>, buffer: &mut SinkBuffer) {
        let desired = &self.desired;
        buffer.settle_namespaces(found, &desired.rules);
        if desired.catalog_settled {
            buffer.prune_restored(&desired.catalog, &desired.rules);
        }
    }

    /// Returns whether the sink is due to be searched for what no watch covers. That includes a sink
    /// without rules.
    pub(crate) fn take_search(&mut self) -> bool {
        let desired = &self.desired;
        let state = Some((desired.snapshot.revision, desired.catalog_settled));
        // The rules are unknown before the first plan.
        desired.catalog.is_loaded() && std::mem::replace(&mut self.searched, state) != state
    }

    /// Makes that search due again.
    pub(crate) const fn search_again(&mut self) {
        self.searched = None;
    }

    /// Deletes what the search has found of types that are gone, as far as the rules select that.
    pub(crate) fn delete_gone(&self, sink: &str, stored: &[Stored], buffer: &mut SinkBuffer) {
        let desired = &self.desired;
        // The type may have returned during the search.
        let gone = stored.iter().filter_map(|it| {
            let rules = deleting_rules(&desired.snapshot, &desired.exclusions, sink, it);
            let is_due = desired.catalog_settled
                && !rules.is_empty()
                && is_gone(&desired.catalog, &it.key.resource);
            is_due.then(|| (it.key.clone(), rules))
        });
        buffer.delete_unwatched(gone.collect());
    }

    /// Deletes those of the sink's objects that no rule selects.
    pub(crate) fn delete_unselected(&self, sink: &str, stored: &[Stored], buffer: &mut SinkBuffer) {
        let desired = &self.desired;
        // The rules are unknown before the first plan.
        if !desired.catalog.is_loaded() {
            return;
        }
        let unselected = (stored.iter()).filter(|it| is_unselected(desired, sink, buffer, it));
        let deletions = unselected.map(|Stored { key, .. }| {
            // An event needs a rule, and the name of this one is not known anymore.
            let rules: RuleNames = Arc::new([Arc::<str>::from(format!("{}/", key.namespace))]);
            (key.clone(), rules)
        });
        let deletions = deletions.collect();
        buffer.delete_unwatched(deletions);
    }

    /// Fails if the router of this generation has been replaced.
    pub(crate) fn check(&self, area: &Area, generation: u64) -> Result<(), Superseded> {
        match self.desired.routers.get(area) {
            Some(router) if router.generation > generation => Err(Superseded(Arc::clone(router))),
            _ => Ok(()),
        }
    }

    pub(crate) const fn active(&self) -> &BTreeMap<Area, Arc<Route>> {
        &self.active
    }
}
