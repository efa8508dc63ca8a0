//! Subscriptions to single objects, and the messages that their subscribers receive.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actix::{Actor, Addr, Context, Handler, Message, Recipient};
use muster_workqueue::Coalescer;

use crate::coverage::Coverage;
use crate::object::ObjectPath;
use crate::observation::{ObjectFilter, Observation};

/// The observations of one informer batch for one subscriber.
#[derive(Debug, Default, Message)]
#[rtype(result = "()")]
pub struct Observed {
    /// The newest observation per subscription.
    pub observations: Coalescer<SubscriptionId, Observation>,
}

/// The coverage of some subscriptions has changed.
#[derive(Debug, Default, Message)]
#[rtype(result = "()")]
pub struct CoverageChanged {
    /// The new coverage per subscription.
    pub coverage: Coalescer<SubscriptionId, Coverage>,
}

/// Identifies a subscription, so that late messages for an ended one can be recognized.
///
/// The identity is the address of the key, which cannot be reused while a clone of the ID exists.
#[derive(Debug, Clone)]
pub struct SubscriptionId(Arc<str>);

impl SubscriptionId {
    pub(crate) fn new(key: &str) -> Self {
        Self(key.into())
    }

    /// Returns the subscriber's own key for the object.
    pub const fn key(&self) -> &Arc<str> {
        &self.0
    }
}

impl PartialEq for SubscriptionId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SubscriptionId {}

impl Hash for SubscriptionId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.as_ptr().hash(state);
    }
}

/// A request for the observations of one object. It is immutable, so the subscriber, the registry
/// and the informers share one copy.
#[derive(Debug)]
pub struct Subscription {
    pub(crate) id: SubscriptionId,
    pub(crate) path: ObjectPath,
    pub(crate) filter: Arc<dyn ObjectFilter>,
    pub(crate) subscriber: Arc<Subscriber>,
}

/// The mailbox of a subscribing actor. It is shared rather than cloned, because actix lets every
/// new clone of an address exceed the mailbox limit by one message.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) id: u64,
    pub(crate) observed: Recipient<Observed>,
    pub(crate) coverage: Recipient<CoverageChanged>,
}

impl Subscriber {
    pub(crate) fn new<A>(addr: Addr<A>) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<Observed> + Handler<CoverageChanged>,
    {
        Self {
            id: next_serial(),
            observed: addr.clone().recipient(),
            coverage: addr.recipient(),
        }
    }
}

pub(crate) fn next_serial() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
