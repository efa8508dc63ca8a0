//! Renews a cluster's lease on the hub.

use std::time::Duration;

use http::header::{CONTENT_TYPE, IF_NONE_MATCH};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_contract::lease;
use muster_kubeclient::api_text::text;
use muster_net::packing::RENEWAL;
use muster_pki::Certificate;
use muster_registration::{liveness, names};
use tokio::time::{Instant, timeout};

/// A beat that takes longer is abandoned, so that the next one can use a new connection.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The beats that do without reading the cluster, once two reads in a row have found it the same.
/// Reading it each time would be a third of an idle hub's work.
const BEATS_WITHOUT_READ: u8 = 5;

/// So many brief renewals are followed by a whole one. A lease that the hub has created again gets
/// its annotations only from that.
const MAX_BRIEF_RENEWALS: u16 = 300;

#[derive(Debug, thiserror::Error)]
pub(super) enum HeartbeatError {
    #[error("the hub does not accept the cluster; run muster accept there")]
    NotAccepted,
    #[error("{}", text(.0))]
    Api(#[from] kube::Error),
    #[error("the hub did not respond within {TIMEOUT:?}")]
    Timeout,
}

/// The lease of one cluster.
pub(super) struct Heartbeat {
    name: String,
    clusters: Api<ManagedCluster>,
    leases: Api<Lease>,
    hub: Client,
    /// The result of the last whole renewal, if none has failed since.
    last: Option<Lease>,
    /// Whether to try renewals that have only the time. Only muster's API server takes them.
    is_brief: bool,
    /// The brief renewals since the last whole one.
    brief_renewals: u16,
    /// The cluster, if the last beat has succeeded.
    known: Option<Known>,
}

struct Known {
    cluster: ManagedCluster,
    /// How many more beats may use it.
    uses: u8,
    renewed: Instant,
}

impl Heartbeat {
    pub(super) fn new(hub: &Client, cluster: &str) -> Self {
        Self {
            name: cluster.to_owned(),
            clusters: Api::all(hub.clone()),
            leases: Api::namespaced(hub.clone(), cluster),
            hub: hub.clone(),
            last: None,
            is_brief: true,
            brief_renewals: 0,
            known: None,
        }
    }

    /// Renews the lease, and returns the cluster as it was last read.
    pub(super) async fn beat(
        &mut self,
        certificate: Option<&Certificate>,
    ) -> Result<ManagedCluster, HeartbeatError> {
        let beat = async {
            // After a late beat, the hub may have marked the cluster as unknown.
            let is_in_time =
                |it: &Known| it.renewed.elapsed() < 2 * liveness::interval(&it.cluster);
            let known = self.known.take().filter(is_in_time);
            // The hub may have been upgraded meanwhile.
            self.is_brief |= known.is_none();
            let (cluster, uses) = match known {
                Some(known) if known.uses > 0 => (known.cluster, known.uses - 1),
                before => {
                    let before = before.map(|it| it.cluster);
                    let version = before.as_ref().and_then(ResourceExt::resource_version);
                    let cluster = self.read(before).await?;
                    let is_same = version.is_some() && cluster.resource_version() == version;
                    (cluster, if is_same { BEATS_WITHOUT_READ } else { 0 })
                }
            };
            if !cluster.spec.hub_accepts_client {
                return Err(HeartbeatError::NotAccepted);
            }
            self.renew(certificate).await?;
            self.known = Some(Known {
                cluster: cluster.clone(),
                uses,
                renewed: Instant::now(),
            });
            Ok(cluster)
        };
        timeout(TIMEOUT, Box::pin(beat))
            .await
            .map_err(|_| HeartbeatError::Timeout)?
    }

    /// Reads the cluster. muster's API server sends no body if it is still the `known` one.
    async fn read(&self, known: Option<ManagedCluster>) -> kube::Result<ManagedCluster> {
        let Some(known) = known else {
            return self.clusters.get(&self.name).await;
        };
        let tag = format!("\"{}\"", known.resource_version().unwrap_or_default());
        let url = format!("{}/{}", self.clusters.resource_url(), self.name);
        let request = http::Request::get(url).header(IF_NONE_MATCH, tag);
        let request = request.body(Vec::new()).map_err(kube::Error::HttpError)?;
        match self.hub.request_text(request).await?.as_str() {
            "" => Ok(known),
            text => serde_json::from_str(text).map_err(kube::Error::SerdeError),
        }
    }

    /// Sends only the time. Returns `false` if the server does not know such a request.
    async fn renew_briefly(&self, now: Timestamp) -> kube::Result<bool> {
        let url = format!("{}/{}", self.leases.resource_url(), names::LEASE);
        let time = serde_json::to_vec(&MicroTime(now)).map_err(kube::Error::SerdeError)?;
        let request = http::Request::put(url).header(CONTENT_TYPE, RENEWAL);
        let request = request.body(time).map_err(kube::Error::HttpError)?;
        match self.hub.request_text(request).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 415) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    async fn renew(&mut self, certificate: Option<&Certificate>) -> kube::Result<()> {
        let (now, params) = (Timestamp::now(), PostParams::default());
        let annotations = annotations(certificate);
        let mut last = self.last.take();
        if self.is_brief
            && let Some(lease) = last.take()
        {
            let is_same = |(key, value): &(&str, _)| lease.annotations().get(*key) == Some(value);
            if annotations.iter().all(is_same) && self.brief_renewals < MAX_BRIEF_RENEWALS {
                self.is_brief = self.renew_briefly(now).await?;
                if self.is_brief {
                    self.last = Some(lease);
                    self.brief_renewals += 1;
                    return Ok(());
                }
            }
        }
        self.brief_renewals = 0;
        let known = match last {
            // A brief renewal may have changed the resource version.
            None => self.leases.get_opt(names::LEASE).await?,
            last => last,
        };
        let mut lease = known.unwrap_or_else(|| liveness::lease(&self.name, now));
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(now));
        let annotations = annotations.into_iter();
        (lease.annotations_mut()).extend(annotations.map(|(key, value)| (key.to_owned(), value)));
        // The hub creates the lease only for clusters that have joined with a token.
        self.last = Some(match lease.resource_version() {
            Some(_) => self.leases.replace(names::LEASE, &params, &lease).await?,
            None => self.leases.create(&params, &lease).await?,
        });
        Ok(())
    }
}

/// Returns what an agent says about itself on its lease.
fn annotations(certificate: Option<&Certificate>) -> Vec<(&'static str, String)> {
    let mut all = vec![
        (lease::AGENT_VERSION, env!("CARGO_PKG_VERSION").to_owned()),
        (lease::AGENT_RELEASE, lease::RELEASE.to_string()),
    ];
    if let Some(certificate) = certificate {
        all.push((lease::CERTIFICATE_ISSUER, certificate.issuer_key_id()));
        all.push((lease::CERTIFICATE_EXPIRY, certificate.not_after.to_string()));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unchanged_cluster_is_read_for_each_sixth_beat_and_after_a_late_one() {
        let reads = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&reads);
        let hub = tower::service_fn(move |request: Request<Body>| {
            let is_read = request.uri().path().contains("managedclusters");
            counter.fetch_add(is_read.into(), Ordering::SeqCst);
            let object = json!({"metadata": {"resourceVersion": "1"},
                "spec": {"hubAcceptsClient": true, "leaseDurationSeconds": 10}});
            let body = Body::from(object.to_string().into_bytes());
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        });
        let mut heartbeat = Heartbeat::new(&Client::new(hub, "default"), "c1");
        let mut seen = Vec::new();
        for pause in [0, 10, 10, 10, 10, 10, 10, 10, 10, 30, 10, 10] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            heartbeat.beat(None).await.unwrap();
            seen.push(reads.swap(0, Ordering::SeqCst));
        }
        assert_eq!(seen, [1, 1, 0, 0, 0, 0, 0, 1, 0, 1, 1, 0]);
    }

    /// Returns the numbers of the beats that send a whole lease, to a hub that takes brief ones or not.
    async fn whole_renewals(takes_brief: bool, beats: u16) -> Vec<u16> {
        let wholes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&wholes);
        let answer = move |request: Request<Body>| {
            let content_type = request.headers().get(CONTENT_TYPE);
            if content_type.is_some_and(|it| it == RENEWAL) {
                let status = if takes_brief { 204 } else { 415 };
                return Response::builder().status(status).body(Body::empty());
            }
            if request.method() == http::Method::PUT {
                counter.fetch_add(1, Ordering::SeqCst);
                return Ok(Response::new(request.into_body()));
            }
            let object = json!({"metadata": {"resourceVersion": "1"},
                "spec": {"hubAcceptsClient": true, "leaseDurationSeconds": 10}});
            Ok(Response::new(Body::from(object.to_string().into_bytes())))
        };
        let hub = tower::service_fn(move |request| std::future::ready(answer(request)));
        let (mut heartbeat, mut all) = (Heartbeat::new(&Client::new(hub, "default"), "c1"), vec![]);
        for beat in 0..beats {
            heartbeat.beat(None).await.unwrap();
            all.extend((wholes.swap(0, Ordering::SeqCst) > 0).then_some(beat));
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn the_whole_lease_is_sent_periodically_or_if_the_hub_needs_it() {
        let wholes = whole_renewals(true, MAX_BRIEF_RENEWALS + 5).await;
        assert_eq!(wholes, [0, MAX_BRIEF_RENEWALS + 1]);
        assert_eq!(whole_renewals(false, 3).await, [0, 1, 2]);
    }
}
