//! Informers that all subscribers of a cluster share, under a watch limit.
//!
//! ```text
//!              Subscribe, Unsubscribe, ChangeMissed, SetAreas
//!  subscriber ───────────────────────────────────────────────► WatchSupervisor (1 per cluster)
//!      ▲      ◄────── CoverageChanged, AreaCoverageChanged ───    │              ▲
//!      │                                ScopeSnapshot, ScopeDelta ▼              │ StatusChanged
//!      └────────────── Observed, area events ───────────────── WatchedResource (1 per watch)
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `client`, `subscription` | subscriptions to one object |
//! | `area` | subscriptions to all objects of a type in a namespace or cluster |
//! | `observation`, `coverage` | the contents of messages to subscribers |
//! | `batches` | batching and retrying those messages |
//! | `supervisor` | owns the subscription registry; starts and stops informers |
//! | `informer` | lists and watches one scope; filters and routes its events |
//! | `detector` | follows the metadata of polled objects, on slots that no informer needs |
//! | `object`, `api` | undecoded objects and the requests that return them |
//!
//! [`muster_watchrules::watch_plan`] decides which watches serve the subscriptions best.

mod api;
mod area;
mod batches;
mod by_name;
mod client;
mod coverage;
mod detector;
mod informer;
mod metrics;
mod object;
mod observation;
mod subscription;
mod supervisor;
#[cfg(test)]
mod tests;

pub use api::{api_of, api_version};
pub use area::{
    Area, AreaCoverageChanged, AreaEvent, AreaFilter, AreaSubscription, Listed, SetAreas,
};
pub use client::{SubscriptionClient, SubscriptionGuard};
pub use coverage::{Coverage, Denial, Unwatched};
pub use detector::{
    ChangeDetector, ChangeDetectorState, Concern, DetectorClient, DetectorSettings, Judged,
    ObjectRead, Reads, Staleness, Stamp,
};
pub use informer::{ObjectRouter, WatchedResource, WatchedResourceState};
pub use metrics::METRICS;
pub use object::{Fields, ObjectPath, WatchedObject};
pub use observation::{Change, Fingerprint, LastSeen, ObjectFilter, ObjectState, Observation};
pub use subscription::{CoverageChanged, Observed, Subscription, SubscriptionId};
pub use supervisor::{
    Borrow, ChangeLimits, Loan, RestartInformers, RestartScope, WatchSupervisor,
    WatchSupervisorState,
};
