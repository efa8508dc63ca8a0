//! Messages between an informer and its supervisor.

use std::sync::Arc;

use actix::Message;
use tokio::sync::mpsc;

use crate::area::{Area, AreaSubscription};
use crate::coverage::Denial;
use crate::subscription::Subscription;

/// Requests the subscriptions in an informer's scope. An informer sends this before it lists, at
/// every start. The reply is `None` if the supervisor no longer knows the informer.
#[derive(Debug, Message)]
#[rtype(result = "Option<ScopeSnapshot>")]
pub(crate) struct GetScope {
    pub(crate) informer: u64,
}

/// The subscriptions in an informer's scope, and the stream of all later changes to them.
#[derive(Debug)]
pub(crate) struct ScopeSnapshot {
    pub(crate) objects: Vec<Arc<Subscription>>,
    pub(crate) areas: Vec<(Area, AreaSubscription)>,
    pub(crate) deltas: mpsc::Receiver<ScopeDelta>,
}

/// A change to the subscriptions in an informer's scope.
#[derive(Debug)]
pub(crate) enum ScopeDelta {
    Subscribed(Arc<Subscription>),
    Unsubscribed(Vec<Arc<Subscription>>),
    AreasReplaced(Vec<(Area, AreaSubscription)>),
}

/// Reports an informer's status to its supervisor.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct StatusChanged {
    pub(crate) informer: u64,
    pub(crate) status: Status,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// A list is complete.
    Synced,
    /// The API server refused the list or the watch.
    Refused { denial: Denial, message: String },
}

impl Status {
    /// Converts an error response. Returns `None` if the error is transient.
    pub(crate) fn refused(response: &kube::core::Status) -> Option<Self> {
        Denial::from_code(response.code).map(|denial| Self::Refused {
            denial,
            message: response.message.clone(),
        })
    }
}
