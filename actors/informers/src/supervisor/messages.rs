//! Commands for the watch supervisor.

use std::sync::Arc;

use actix::Message;
use muster_watchrules::watch_plan::WatchLimits;

use super::loans::Loan;
use crate::coverage::Coverage;
use crate::object::ObjectPath;
use crate::subscription::Subscription;

/// Adds a subscription. The reply acknowledges it and carries its initial coverage.
#[derive(Debug, Message)]
#[rtype(result = "Coverage")]
pub(crate) struct Subscribe(pub(crate) Arc<Subscription>);

/// Removes a subscription, if it exists.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Unsubscribe(pub(crate) Arc<Subscription>);

/// A poll found a change that the object's informer missed. Its connection may be dead.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ChangeMissed(pub(crate) ObjectPath);

/// Asks for a slot that no informer needs.
#[derive(Debug, Message)]
#[rtype(result = "Option<Loan>")]
pub struct Borrow;

/// Replaces the limits, with immediate effect.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ChangeLimits(pub WatchLimits);

/// Replaces informers with new ones.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RestartInformers {
    /// Which informers to replace.
    pub scope: RestartScope,
}

/// Selects the informers for [`RestartInformers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartScope {
    /// All informers.
    All,
    /// Those that cover any part of a subscribed area.
    Areas,
}
