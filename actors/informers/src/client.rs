//! The subscriber's side of subscriptions to single objects.

use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, MailboxError};
use muster_runtime::supervision::{tell, tell_past_limit};

use crate::coverage::Coverage;
use crate::object::ObjectPath;
use crate::observation::ObjectFilter;
use crate::subscription::{CoverageChanged, Observed, Subscriber, Subscription, SubscriptionId};
use crate::supervisor::{ChangeMissed, Subscribe, Unsubscribe, WatchSupervisor};

/// Subscribes to objects on behalf of one actor. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SubscriptionClient {
    supervisor: Arc<Addr<WatchSupervisor>>,
    subscriber: Arc<Subscriber>,
}

impl SubscriptionClient {
    /// Creates a client whose observations and coverage changes go to `subscriber`.
    pub fn new<A>(supervisor: Addr<WatchSupervisor>, subscriber: Addr<A>) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<Observed> + Handler<CoverageChanged>,
    {
        Self {
            supervisor: Arc::new(supervisor),
            subscriber: Arc::new(Subscriber::new(subscriber)),
        }
    }

    /// Sends a subscription to the supervisor. The future resolves when it is acknowledged.
    ///
    /// From then on no relevant change is lost while a watch covers the object, so read the object
    /// after that. The supervisor does not wait for any informer before it acknowledges.
    ///
    /// # Errors
    ///
    /// Fails if the supervisor has stopped, or panicked while handling the request.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future unsubscribes.
    pub fn subscribe(
        &self,
        key: &str,
        path: ObjectPath,
        filter: Arc<dyn ObjectFilter>,
    ) -> impl Future<Output = Result<(SubscriptionGuard, Coverage), MailboxError>> + use<> {
        let subscription = Arc::new(Subscription {
            id: SubscriptionId::new(key),
            path,
            filter,
            subscriber: Arc::clone(&self.subscriber),
        });
        // A new clone enqueues at once, so the guard's `Unsubscribe` cannot overtake this.
        let request = Addr::clone(&self.supervisor).send(Subscribe(Arc::clone(&subscription)));
        let guard = SubscriptionGuard {
            supervisor: Arc::clone(&self.supervisor),
            subscription,
        };
        async move { Ok((guard, request.await?)) }
    }
}

/// Unsubscribes when dropped, even if its owner panics or is cancelled.
#[derive(Debug)]
pub struct SubscriptionGuard {
    supervisor: Arc<Addr<WatchSupervisor>>,
    subscription: Arc<Subscription>,
}

impl SubscriptionGuard {
    /// Returns the ID that messages use for this subscription.
    pub fn id(&self) -> &SubscriptionId {
        &self.subscription.id
    }

    /// Returns the subscription.
    pub const fn subscription(&self) -> &Arc<Subscription> {
        &self.subscription
    }

    /// Reports that a poll found a change the informer missed, so that it gets replaced.
    /// Returns whether the supervisor's mailbox took the report.
    pub fn report_missed_change(&self) -> bool {
        let path = self.subscription.path.clone();
        tell(&*self.supervisor, ChangeMissed(path)).is_ok()
    }
}

impl Drop for SubscriptionGuard {
    fn drop(&mut self) {
        // A destructor cannot retry. The number of subscriptions bounds these messages.
        tell_past_limit(
            &self.supervisor,
            Unsubscribe(Arc::clone(&self.subscription)),
        );
    }
}
