//! Subscriptions without a work, so that benchmarks can measure watching alone.

use std::sync::Arc;

use actix::{Actor, Addr, AsyncContext, Context, Handler, MailboxError};
use muster_api::work::{FeedbackRule, ManifestResourceMeta};
use muster_informers::{
    CoverageChanged, Observed, Subscription, SubscriptionClient, WatchSupervisor,
};
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};

use super::pending::PendingObservations;
use super::subscriptions::Subscriptions;
use crate::object_key::key_of;
use crate::plans::Plans;

/// An actor with the per-object state and logic of a work, up to the status patch.
#[derive(Debug)]
pub struct WatchedGroup<F> {
    subscriptions: Subscriptions,
    pending: PendingObservations,
    on_report: F,
}

impl<F: FnMut(usize) + Unpin + 'static> WatchedGroup<F> {
    /// Subscribes to `objects`, compiling `rules` for each, and returns the subscriptions. The group
    /// runs until its system stops, and calls `on_report` with the size of each report.
    ///
    /// # Errors
    ///
    /// Fails if the supervisor has stopped.
    pub async fn spawn(
        supervisor: Addr<WatchSupervisor>,
        objects: impl IntoIterator<Item = ManifestResourceMeta>,
        rules: &[FeedbackRule],
        on_report: F,
    ) -> Result<Vec<Arc<Subscription>>, MailboxError> {
        let ctx = Context::<Self>::new();
        let client = SubscriptionClient::new(supervisor, ctx.address());
        let mut subscriptions = Subscriptions::default();
        let request = |meta| {
            let plans = Plans {
                feedback: FeedbackPlan::shared(rules),
                ..Plans::default()
            };
            subscriptions.request(
                &client,
                &key_of(&meta),
                &meta,
                plans,
                FeedbackLimits::default(),
            )
        };
        // A group never reads its objects, so all must be subscribed before the informer lists.
        let requests: Vec<_> = objects.into_iter().map(request).collect();
        let mut acknowledged = Vec::with_capacity(requests.len());
        for request in requests {
            let object = request.await?;
            acknowledged.push(Arc::clone(object.guard.subscription()));
            subscriptions.insert(object);
        }
        ctx.run(Self {
            subscriptions,
            pending: PendingObservations::default(),
            on_report,
        });
        Ok(acknowledged)
    }
}

impl<F: Unpin + 'static> Actor for WatchedGroup<F> {
    type Context = Context<Self>;
}

/// Evaluates each changed object unless the informer already has, as a report does.
impl<F: FnMut(usize) + Unpin + 'static> Handler<Observed> for WatchedGroup<F> {
    type Result = ();

    fn handle(&mut self, observed: Observed, _: &mut Self::Context) {
        self.pending.receive(observed);
        let mut reported = 0;
        for (id, observation) in self.pending.take(&mut self.subscriptions).reportable {
            if let Some(subscribed) = self.subscriptions.by_id(&id) {
                let filter = &subscribed.filter;
                if observation.feedback.is_none()
                    && let Some(object) = &observation.object
                    && let Ok(object) = filter.decode(object)
                {
                    std::hint::black_box(filter.plans.feedback.evaluate(&object, filter.limits));
                }
                subscribed.record_reported(&observation);
                reported += 1;
            }
        }
        (self.on_report)(reported);
    }
}

impl<F: Unpin + 'static> Handler<CoverageChanged> for WatchedGroup<F> {
    type Result = ();

    fn handle(&mut self, changed: CoverageChanged, _: &mut Self::Context) {
        self.pending.receive_coverage(changed);
        self.pending.accept(&mut self.subscriptions);
    }
}
