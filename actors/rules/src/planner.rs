//! Resolves rules against the types that the API server serves.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_watchrules::watch_rules::{
    Catalog, Exclusions, REMOVAL_GRACE, RulePlan, RuleSnapshot, Scan, plan_rules,
};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::config::RulesDeps;
use crate::request::RequestError;

/// Applies after a failed or partial discovery. Each heartbeat runs discovery as well.
const DISCOVERY_BACKOFF: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(1),
    max: Duration::from_secs(30),
    reset_after: Duration::from_secs(120),
};

/// A plan and the inputs from which it was made.
pub(crate) struct Planned {
    pub(crate) plan: RulePlan,
    pub(crate) rules: Arc<RuleSnapshot>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) exclusions: Arc<Exclusions>,
    /// Whether a type that is missing from the catalog can be considered gone.
    pub(crate) catalog_settled: bool,
}

/// Owns the results of discovery. A failed discovery leaves the known types as they are.
pub(crate) struct Planner {
    catalog: Arc<Catalog>,
    exclusions: Arc<Exclusions>,
    /// The catalog's time counts from here, so that changes of the system clock do not affect it.
    origin: (Timestamp, Instant),
    first_plan: Option<Instant>,
    error: Option<String>,
    backoff: Backoff,
}

impl Planner {
    pub(crate) fn new(deps: &RulesDeps) -> Self {
        let mut exclusions = deps.settings.never_watch.clone();
        for (sink, factory) in &deps.sinks {
            for (resource, reason) in factory.refuses() {
                exclusions.refuse(sink, resource, reason);
            }
        }
        Self {
            catalog: Arc::default(),
            exclusions: Arc::new(exclusions),
            origin: (Timestamp::now(), Instant::now()),
            first_plan: None,
            error: None,
            backoff: Backoff::new(DISCOVERY_BACKOFF),
        }
    }

    /// Records the result of a discovery. Returns the delay before a retry, if one is needed.
    pub(crate) fn discovered(
        &mut self,
        cluster: &str,
        scan: Result<Scan, RequestError>,
    ) -> Option<Duration> {
        match scan {
            Ok(scan) => {
                let (timestamp, instant) = self.origin;
                let now = timestamp.checked_add(instant.elapsed());
                Arc::make_mut(&mut self.catalog).observe(now.unwrap_or(Timestamp::MAX), scan);
                if self.error.take().is_some() {
                    info!(cluster, "discovery recovered");
                }
            }
            Err(error) => {
                let error = error.to_string();
                if self.error.as_ref() != Some(&error) {
                    warn!(cluster, error, "discovery failed, keeping current watches");
                }
                self.error = Some(error);
            }
        }
        if self.error.is_some() || self.catalog.degraded().next().is_some() {
            return Some(self.backoff.failed());
        }
        self.backoff.succeeded();
        None
    }

    /// Returns the error of the last discovery, if it failed.
    pub(crate) fn discovery_error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Makes a plan. Returns `None` until a discovery has succeeded.
    pub(crate) fn plan(&mut self, rules: Arc<RuleSnapshot>) -> Option<Planned> {
        if !self.catalog.is_loaded() {
            return None;
        }
        // An API server that started together with the agent may not serve all its types yet.
        let grace = Duration::try_from(REMOVAL_GRACE).unwrap_or(Duration::MAX);
        let first_plan = self.first_plan.get_or_insert_with(Instant::now);
        Some(Planned {
            plan: plan_rules(&rules, &self.catalog, &self.exclusions),
            rules,
            catalog: Arc::clone(&self.catalog),
            exclusions: Arc::clone(&self.exclusions),
            catalog_settled: self.catalog.is_complete() && first_plan.elapsed() >= grace,
        })
    }
}
