//! Leader election.
//!
//! [`LeaseHolder`] acquires, renews and releases a `coordination.k8s.io` Lease by client-go's
//! rules, so it also excludes Go programs that use the same lease.
//!
//! ```text
//!             taken                     not renewed in time, or taken by another
//!  Waiting ──────────► Leading ────────────────────────────────────────────────► Lost (final)
//! ```
//!
//! Clocks of different machines are never compared. A standby counts from the moment it saw the
//! lease change. The leader counts from the moment it sent its last successful renewal. That moment
//! is earlier and its deadline is shorter, so the leader stops before another starts. The
//! timestamps in the lease are only informational.
//!
//! Differs from upstream: a leader that finds another holder in the lease steps down immediately,
//! not at its deadline. A standby retries after 1.0 to 1.2 retry periods, not 1.0 to 2.2, which
//! speeds up a handover.
//!
//! The caller starts and stops the guarded work by following the holder's [`Leadership`].

mod record;
mod settings;
#[cfg(test)]
mod tests;

use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use muster_metrics::Metric;
use rand::Rng;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use self::record::{CachedLease, Outcome};
pub use self::settings::LeaseSettings;
use crate::supervision::{Health, Io, IoError, Registry, Snapshot, Stop, StreamHealth, Timer};

const HELD: Metric = Metric::gauge(
    "muster_lease_held",
    "1 while this process holds the lease, 0 on standby. Absent if no lease is used.",
);

/// The metrics of this module.
pub const METRICS: &[Metric] = &[HELD];

/// Maximum delay between a standby's attempts, in retry periods.
const JITTER: f64 = 1.2;

/// Timeout for releasing the lease. A failure is harmless, because the lease expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependencies of a [`LeaseHolder`].
#[derive(Clone)]
pub struct LeaseDeps {
    /// Client of the cluster that stores the lease.
    pub client: kube::Client,
    /// Name and timing of the lease.
    pub settings: LeaseSettings,
    /// Runs requests on the workers.
    pub io: Io,
    /// Supervises the actor.
    pub registry: Registry,
    /// Receives the stream `lease`, which is alive while the lease can be read.
    pub health: Health,
}

impl std::fmt::Debug for LeaseDeps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseDeps")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// The role of this process in the election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Leadership {
    /// The lease has not been acquired yet. The guarded work must not start.
    Waiting,
    /// This process holds the lease.
    Leading,
    /// The lease was lost for the given reason, and the guarded work must stop. This state is
    /// final.
    Lost(String),
}

/// Starts a holder on the current arbiter.
///
/// It runs until [`Stop`], which releases the lease. The guarded work must have stopped by then.
pub fn start(deps: LeaseDeps) -> (Addr<LeaseHolder>, watch::Receiver<Leadership>) {
    let (sender, receiver) = watch::channel(Leadership::Waiting);
    let name = format!("{}/{}", deps.settings.namespace, deps.settings.name);
    let registry = deps.registry.clone();
    let holder = LeaseHolder::new(deps, sender);
    (registry.start("LeaseHolder", name, holder), receiver)
}

/// The snapshot of a [`LeaseHolder`].
#[derive(Debug, Clone, Serialize)]
pub struct LeaseHolderState {
    /// Namespace and name of the lease.
    pub lease: String,
    /// The identity of this process.
    pub identity: String,
    /// The holder when the lease was last read.
    pub holder: Option<String>,
    /// The role of this process.
    pub standing: Leadership,
}

/// The actor of one lease. A restart clears its cached Lease but keeps its role and deadline.
#[derive(Debug)]
pub struct LeaseHolder {
    deps: LeaseDeps,
    cached: CachedLease,
    standing: watch::Sender<Leadership>,
    /// When the last successful renewal was sent, on this machine's clock.
    renewed: Option<Instant>,
    last_error: Option<String>,
    /// The scheduled or running attempt.
    next_attempt: Timer,
    /// Whether a request is in flight. It may acquire the lease even if it is cancelled.
    request_in_flight: bool,
    deadline: Timer,
    stream: Option<StreamHealth>,
}

impl LeaseHolder {
    fn new(deps: LeaseDeps, standing: watch::Sender<Leadership>) -> Self {
        metrics::gauge!(HELD.name).set(0.0);
        Self {
            deps,
            cached: CachedLease::default(),
            standing,
            renewed: None,
            last_error: None,
            next_attempt: Timer::default(),
            request_in_flight: false,
            deadline: Timer::default(),
            stream: None,
        }
    }

    fn settings(&self) -> &LeaseSettings {
        &self.deps.settings
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.deps.client.clone(), &self.settings().namespace)
    }

    /// Returns half the renew deadline, so that a hung attempt leaves time for another.
    fn request_timeout(&self) -> Duration {
        self.settings().renew_deadline / 2
    }

    fn try_now(&mut self, ctx: &mut Context<Self>) {
        let (leases, cached) = (self.leases(), self.cached.clone());
        let (settings, limit) = (self.settings().clone(), self.request_timeout());
        let work = self.deps.io.run(async move {
            let sent = Instant::now();
            let result = record::acquire_or_renew(&leases, &settings, cached);
            let result = tokio::time::timeout(limit, result).await;
            (sent, result.map_err(|_| no_answer(limit)))
        });
        self.request_in_flight = true;
        self.next_attempt
            .wait_for(ctx, work, |result, holder, ctx| {
                holder.request_in_flight = false;
                let pause = match result {
                    Ok((sent, Ok((cached, outcome)))) => {
                        holder.cached = cached;
                        holder.attempt_finished(sent, outcome, ctx)
                    }
                    Ok((_, Err(error))) => Some(holder.failed(error)),
                    Err(error) => Some(holder.failed(error.to_string())),
                };
                if let Some(pause) = pause {
                    holder.next_attempt.set(ctx, pause, Self::try_now);
                }
            });
    }

    /// Handles the result of an attempt. Returns the delay before the next one, if any.
    fn attempt_finished(
        &mut self,
        sent: Instant,
        outcome: Result<Outcome, kube::Error>,
        ctx: &mut Context<Self>,
    ) -> Option<Duration> {
        match outcome {
            Ok(Outcome::Acquired) => {
                self.readable();
                self.renewed = Some(sent);
                self.watch_deadline(ctx);
                if *self.standing.borrow() == Leadership::Waiting {
                    info!(lease = self.name(), "acquired the lease");
                    metrics::gauge!(HELD.name).set(1.0);
                    self.standing.send_replace(Leadership::Leading);
                }
                Some(self.settings().retry_period)
            }
            Ok(Outcome::HeldBy(holder)) if self.renewed.is_some() => {
                self.lose(&format!("{holder} has taken it"), ctx);
                None
            }
            Ok(Outcome::HeldBy(_)) => {
                self.readable();
                Some(self.pause())
            }
            Err(error) => Some(self.failed(error.to_string())),
        }
    }

    fn readable(&mut self) {
        self.last_error = None;
        if let Some(stream) = &self.stream {
            stream.alive();
        }
    }

    fn failed(&mut self, error: String) -> Duration {
        warn!(
            lease = self.name(),
            error, "failed to acquire or renew the lease, retrying"
        );
        if let Some(stream) = &self.stream {
            stream.failing(&error);
        }
        self.last_error = Some(error);
        if self.renewed.is_some() {
            self.settings().retry_period
        } else {
            self.pause()
        }
    }

    fn pause(&self) -> Duration {
        self.settings()
            .retry_period
            .mul_f64(rand::rng().random_range(1.0..JITTER))
    }

    fn watch_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadline.cancel(ctx);
        let Some(renewed) = self.renewed else { return };
        let left = self
            .settings()
            .renew_deadline
            .saturating_sub(renewed.elapsed());
        let missed = |holder: &mut Self, ctx: &mut Context<Self>| {
            let limit = holder.settings().renew_deadline;
            let error = holder.last_error.take();
            let error = error.map_or_else(String::new, |error| format!(", last error: {error}"));
            holder.lose(&format!("not renewed within {limit:?}{error}"), ctx);
        };
        self.deadline.set(ctx, left, missed);
    }

    fn lose(&mut self, why: &str, ctx: &mut Context<Self>) {
        self.renewed = None;
        self.next_attempt.cancel(ctx);
        self.deadline.cancel(ctx);
        metrics::gauge!(HELD.name).set(0.0);
        let why = format!("lost the lease {}: {why}", self.name());
        if let Some(stream) = &self.stream {
            stream.failing(&why);
        }
        self.standing.send_replace(Leadership::Lost(why));
    }

    fn name(&self) -> String {
        format!("{}/{}", self.settings().namespace, self.settings().name)
    }
}

fn no_answer(limit: Duration) -> String {
    format!("no answer within {limit:?}")
}

impl Actor for LeaseHolder {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.stream = Some(self.deps.health.stream("lease"));
        if matches!(*self.standing.borrow(), Leadership::Lost(_)) {
            return;
        }
        self.watch_deadline(ctx);
        self.try_now(ctx);
    }
}

impl Supervised for LeaseHolder {
    fn restarting(&mut self, _: &mut Context<Self>) {
        self.cached = CachedLease::default();
    }
}

impl Handler<Snapshot> for LeaseHolder {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Context<Self>) -> Self::Result {
        Snapshot::of(&LeaseHolderState {
            lease: self.name(),
            identity: self.settings().identity.clone(),
            holder: self.cached.holder().map(str::to_owned),
            standing: self.standing.borrow().clone(),
        })
    }
}

impl Handler<Stop> for LeaseHolder {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) -> Self::Result {
        self.next_attempt.cancel(ctx);
        self.deadline.cancel(ctx);
        metrics::gauge!(HELD.name).set(0.0);
        let lost = matches!(*self.standing.borrow(), Leadership::Lost(_));
        let may_hold = self.renewed.take().is_some() || self.request_in_flight;
        if lost || !may_hold {
            ctx.stop();
            return Box::pin(async {}.into_actor(self));
        }
        let (leases, settings) = (self.leases(), self.settings().clone());
        let limit = self.request_timeout().min(RELEASE_TIMEOUT);
        let work = self.deps.io.run(async move {
            let released = record::release(&leases, &settings);
            tokio::time::timeout(limit, released).await
        });
        let ended =
            move |result: Result<_, IoError>, holder: &mut Self, ctx: &mut Context<Self>| {
                let error = match result {
                    Ok(Ok(Ok(()))) => None,
                    Ok(Ok(Err(error))) => Some(kube::Error::to_string(&error)),
                    Ok(Err(_)) => Some(no_answer(limit)),
                    Err(error) => Some(error.to_string()),
                };
                match error {
                    None => info!(lease = holder.name(), "released the lease"),
                    Some(error) => {
                        warn!(
                            lease = holder.name(),
                            error, "failed to release the lease, letting it expire"
                        );
                    }
                }
                ctx.stop();
            };
        Box::pin(work.into_actor(self).map(ended))
    }
}
