//! Reads and writes the Lease object.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};
use tokio::time::Instant;

use super::LeaseSettings;

/// The lease as it was last seen.
#[derive(Debug, Clone, Default)]
pub(super) struct CachedLease {
    lease: Option<Lease>,
    /// When this process first saw the current spec.
    since: Option<Instant>,
}

/// The holder of the lease after an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// This process acquired or renewed it.
    Acquired,
    /// Another process holds it.
    HeldBy(String),
}

impl CachedLease {
    /// Stores a lease that was read at `now`. Only a changed spec counts as a renewal.
    pub(super) fn observe(&mut self, lease: Lease, now: Instant) {
        let before = self.lease.as_ref().map(|lease| &lease.spec);
        if before != Some(&lease.spec) || self.since.is_none() {
            self.since = Some(now);
        }
        self.lease = Some(lease);
    }

    fn spec(&self) -> Option<&LeaseSpec> {
        self.lease.as_ref()?.spec.as_ref()
    }

    /// Returns the holder, even if the lease has expired.
    pub(super) fn holder(&self) -> Option<&str> {
        let holder = self.spec()?.holder_identity.as_deref();
        holder.filter(|holder| !holder.is_empty())
    }

    /// Returns the holder if it is another process and the lease has not expired.
    fn held_by_other(&self, me: &str, now: Instant) -> Option<&str> {
        let holder = self.holder().filter(|holder| *holder != me)?;
        let seconds = self.spec()?.lease_duration_seconds.unwrap_or_default();
        let duration = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        (now < self.since? + duration).then_some(holder)
    }

    /// Returns the lease with `settings.identity` as its holder.
    fn taken(&self, settings: &LeaseSettings, wall: Timestamp) -> Lease {
        let mut lease = self.lease.clone().unwrap_or_default();
        let before = lease.spec.take();
        let renewal = self.holder() == Some(&settings.identity);
        let now = Some(MicroTime(wall));
        let transitions = before.as_ref().and_then(|spec| spec.lease_transitions);
        let spec = LeaseSpec {
            holder_identity: Some(settings.identity.clone()),
            lease_duration_seconds: i32::try_from(settings.duration.as_secs()).ok(),
            acquire_time: match &before {
                Some(spec) if renewal => spec.acquire_time.clone(),
                _ => now.clone(),
            },
            renew_time: now,
            lease_transitions: Some(match (&before, renewal) {
                (None, _) => 0,
                (Some(_), true) => transitions.unwrap_or_default(),
                (Some(_), false) => transitions.unwrap_or_default().saturating_add(1),
            }),
            // Keep the fields of coordinated leader election.
            ..before.unwrap_or_default()
        };
        lease.metadata = ObjectMeta {
            name: Some(settings.name.clone()),
            namespace: Some(settings.namespace.clone()),
            ..lease.metadata
        };
        lease.spec = Some(spec);
        lease
    }
}

/// Acquires or renews the lease unless another process holds it. Returns the updated cache even
/// after an error.
pub(super) async fn acquire_or_renew(
    leases: &Api<Lease>,
    settings: &LeaseSettings,
    mut cached: CachedLease,
) -> (CachedLease, Result<Outcome, kube::Error>) {
    let outcome = attempt(leases, settings, &mut cached).await;
    (cached, outcome)
}

async fn attempt(
    leases: &Api<Lease>,
    settings: &LeaseSettings,
    cached: &mut CachedLease,
) -> Result<Outcome, kube::Error> {
    let params = PostParams::default();
    // The leader renews from its cache in one request. A stale cache causes a conflict.
    if cached.holder() == Some(&settings.identity) {
        let wanted = cached.taken(settings, Timestamp::now());
        match leases.replace(&settings.name, &params, &wanted).await {
            Ok(lease) => {
                cached.observe(lease, Instant::now());
                return Ok(Outcome::Acquired);
            }
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    let Some(lease) = leases.get_opt(&settings.name).await? else {
        *cached = CachedLease::default();
        let lease = leases
            .create(&params, &cached.taken(settings, Timestamp::now()))
            .await?;
        cached.observe(lease, Instant::now());
        return Ok(Outcome::Acquired);
    };
    cached.observe(lease, Instant::now());
    if let Some(holder) = cached.held_by_other(&settings.identity, Instant::now()) {
        return Ok(Outcome::HeldBy(holder.to_owned()));
    }
    let wanted = cached.taken(settings, Timestamp::now());
    let lease = leases.replace(&settings.name, &params, &wanted).await?;
    cached.observe(lease, Instant::now());
    Ok(Outcome::Acquired)
}

/// Releases the lease so that others need not wait for it to expire. Like client-go, it clears the
/// holder and sets the duration to one second.
pub(super) async fn release(
    leases: &Api<Lease>,
    settings: &LeaseSettings,
) -> Result<(), kube::Error> {
    let Some(mut lease) = leases.get_opt(&settings.name).await? else {
        return Ok(());
    };
    let Some(spec) = &mut lease.spec else {
        return Ok(());
    };
    if spec.holder_identity.as_ref() != Some(&settings.identity) {
        return Ok(());
    }
    let now = Some(MicroTime(Timestamp::now()));
    spec.holder_identity = Some(String::new());
    spec.lease_duration_seconds = Some(1);
    spec.acquire_time.clone_from(&now);
    spec.renew_time = now;
    let params = PostParams::default();
    leases.replace(&settings.name, &params, &lease).await?;
    Ok(())
}
