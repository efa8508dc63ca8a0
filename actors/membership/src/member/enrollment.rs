//! Obtains an agent's certificate and renews it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::{StatusCode, Uri};
use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;
use kube::config::{Kubeconfig, KubeconfigError, NamedCluster};
use kube::{Api, Client, Config};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::CLUSTER_NAME_LABEL_KEY;
use muster_contract::objects::{CA_CONFIG_MAP, CA_KEY, CA_NAMESPACE};
use muster_kubeclient::api_text::{text, with_cause};
use muster_pki::{Certificate, PkiError};
use muster_registration::request::{self, State};
use muster_registration::{names, validity};
use muster_runtime::probe::probe;
use muster_workqueue::{Backoff, BackoffPolicy};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::store::{CredentialStore, StoreError};
use crate::objects::create_if_absent;

/// How often a valid certificate is checked against the hub, as upstream.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// How often a pending request is read.
const POLLING: BackoffPolicy =
    BackoffPolicy::new(Duration::from_millis(50), Duration::from_secs(2));
/// The limit for each response, so that a dead connection cannot outlast the certificate.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The most pending requests of one cluster, as upstream.
const MAX_PENDING: usize = 10;

/// Why an agent has no new certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrollmentError {
    /// The directory of the credentials is unusable.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A kubeconfig is missing or invalid.
    #[error("kubeconfig of the hub: {}", with_cause(.0))]
    Kubeconfig(#[from] Box<KubeconfigError>),
    /// A kubeconfig has no current context with a server.
    #[error("kubeconfig of the hub: the current context has no server")]
    NoServer,
    /// A request failed.
    #[error("request to the hub failed: {}", text(.0))]
    Api(#[from] kube::Error),
    /// The request could not be made, or the hub's answer is not a certificate.
    #[error("failed to request a certificate: {0}")]
    Pki(#[from] PkiError),
    /// There is neither a working certificate nor a bootstrap credential.
    #[error(
        "the certificate is missing, expired or revoked; run muster join again, or set registration.bootstrap_kubeconfig"
    )]
    NoCredentials,
    /// The hub does not know the bootstrap credential.
    #[error(
        "the hub rejected the token, which is wrong or has expired; run muster token create on the hub"
    )]
    TokenRejected,
    /// The request was denied, or the signer failed.
    #[error("the hub refused CertificateSigningRequest {0}; delete it there to try again")]
    Refused(String),
    /// The hub has no signer for client certificates, as on Amazon EKS.
    #[error("the hub has approved CertificateSigningRequest {0}, but issues no certificate; {hint}", hint = request::WITHOUT_SIGNER)]
    NotIssued(String),
    /// The agent adds no request to those that already wait.
    #[error(
        "{MAX_PENDING} CertificateSigningRequests of this cluster are pending; delete them on the hub"
    )]
    TooManyRequests,
    /// The hub signed something else than was asked for.
    #[error("the certificate in CertificateSigningRequest {0} is for another key or agent")]
    Mismatch(String),
}

/// The credential with which an agent asks to join.
#[derive(Debug, Clone)]
pub enum Bootstrap {
    /// A kubeconfig file for each hub. The agent uses the first until it fails over. The file is read
    /// at each use.
    Files(Vec<PathBuf>),
    /// A kubeconfig that is never stored.
    Inline(Box<Kubeconfig>),
}

/// A client for the hub, and the certificate that it presents.
#[derive(Clone)]
pub struct Connection {
    /// The client.
    pub client: Client,
    /// Its certificate.
    pub certificate: Certificate,
    route: Arc<Route>,
}

/// What a client takes from its kubeconfig, besides the certificate.
#[derive(PartialEq, Eq)]
struct Route {
    server: Uri,
    server_name: Option<String>,
    proxy: Option<Uri>,
    cas: Option<Vec<Vec<u8>>>,
}

/// Omits the client.
impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// How one cluster gets its credentials.
#[derive(Debug, Clone)]
pub struct Enrollment {
    /// Where they are kept.
    pub store: CredentialStore,
    /// Used whenever there is no working certificate.
    pub bootstrap: Option<Bootstrap>,
    /// The labels of a new ManagedCluster.
    pub labels: BTreeMap<String, String>,
    /// The heartbeat interval of a new ManagedCluster.
    pub heartbeat_interval: Duration,
    /// The validity to ask for. `None` leaves it to the signer.
    pub certificate_lifetime: Option<Duration>,
}

impl Enrollment {
    /// Returns the hub's URL, as the kubeconfig spells it.
    ///
    /// # Errors
    ///
    /// Fails if there is no usable kubeconfig.
    pub fn server(&self) -> Result<String, EnrollmentError> {
        let kubeconfig = match self.bootstrap_kubeconfig() {
            Ok(Some(kubeconfig)) => kubeconfig,
            _ if self.store.kubeconfig().exists() => self.own_kubeconfig()?,
            other => return other.and(Err(EnrollmentError::NoCredentials)),
        };
        Ok(hub_id(&kubeconfig)?.1)
    }

    pub(super) fn bootstrap_kubeconfig(&self) -> Result<Option<Kubeconfig>, EnrollmentError> {
        Ok(match &self.bootstrap {
            Some(Bootstrap::Files(files)) => {
                let file = files.get(self.store.hub_index()?).or(files.first());
                file.map(|it| muster_kubeclient::read_kubeconfig(Some(it.as_path())))
                    .transpose()
                    .map_err(Box::new)?
            }
            Some(Bootstrap::Inline(kubeconfig)) => Some((**kubeconfig).clone()),
            None => None,
        })
    }

    fn own_kubeconfig(&self) -> Result<Kubeconfig, EnrollmentError> {
        let file = self.store.kubeconfig();
        Ok(muster_kubeclient::read_kubeconfig(Some(file.as_path())).map_err(Box::new)?)
    }

    /// Returns a connection with the stored certificate. Returns `None` if there is none, or if the
    /// bootstrap credential is for another hub. Sends no request.
    ///
    /// # Errors
    ///
    /// Fails if the files are unusable.
    pub fn connect(&self) -> Result<Option<Connection>, EnrollmentError> {
        self.reconnect(None)
    }

    /// Like [`Self::connect`], but returns `current` if the files are still those that it has.
    pub(super) fn reconnect(
        &self,
        current: Option<Connection>,
    ) -> Result<Option<Connection>, EnrollmentError> {
        let Some(certificate) = self
            .store
            .certificate()?
            .filter(|_| self.store.kubeconfig().exists())
        else {
            return Ok(None);
        };
        let own = self.own_kubeconfig()?;
        if let Ok(Some(bootstrap)) = self.bootstrap_kubeconfig()
            && hub_id(&bootstrap)? != hub_id(&own)?
        {
            return Ok(None);
        }
        let config = config(own)?;
        let route = Arc::new(Route {
            server: config.cluster_url.clone(),
            server_name: config.tls_server_name.clone(),
            proxy: config.proxy_url.clone(),
            cas: config.root_cert.clone(),
        });
        if let Some(same) = current.filter(|it| it.certificate == certificate && it.route == route)
        {
            return Ok(Some(same));
        }
        Ok(Some(Connection {
            client: muster_kubeclient::multiplexed_client(config)?,
            certificate,
            route,
        }))
    }

    /// Obtains a certificate if there is no working one, or renews it if that is due. Returns the
    /// time until the next call is needed.
    ///
    /// `current` is the connection in use, and `publish` receives every later one. `waiting`
    /// receives the name of a request that needs an administrator, for whom this waits without a limit.
    ///
    /// # Errors
    ///
    /// Fails if the hub is unreachable or refuses. The next call continues with the same request.
    pub async fn refresh(
        &self,
        current: Option<Connection>,
        publish: impl Fn(Connection),
        waiting: impl Fn(&str),
    ) -> Result<Duration, EnrollmentError> {
        self.store.recover()?;
        let mut working = None;
        if let Some(connection) = self.reconnect(current)? {
            publish(connection.clone());
            working = self
                .hub_time(&connection)
                .await?
                .map(|now| (connection, now));
        }
        if let Some((connection, now)) = working {
            let is_outdated = self.follow_ca(&connection).await?;
            let renew_in = validity::renew_in(&connection.certificate, rand::random(), now);
            if !is_outdated && !renew_in.is_zero() {
                return Ok(renew_in.min(CHECK_INTERVAL));
            }
            // The hub's CAs may just have changed.
            let connection = self.reconnect(Some(connection))?;
            self.renew_with(connection.ok_or(EnrollmentError::NoCredentials)?.client)
                .await?;
        } else {
            self.join(waiting).await?;
        }
        let connection = self.connect()?.ok_or(EnrollmentError::NoCredentials)?;
        let (cluster, expires) = (self.store.cluster(), connection.certificate.not_after);
        info!(cluster, %expires, "received a certificate");
        publish(connection);
        Ok(Duration::ZERO)
    }

    /// Replaces the certificate now, using the current one.
    ///
    /// # Errors
    ///
    /// Fails if the hub is unreachable or refuses.
    pub async fn renew(&self) -> Result<(), EnrollmentError> {
        self.renew_with(quick_client(self.own_kubeconfig()?)?).await
    }

    async fn renew_with(&self, client: Client) -> Result<(), EnrollmentError> {
        let pem = self.request(client, "-renewal", |_| {}).await?;
        Ok(self.store.save_certificate(&pem)?)
    }

    /// Returns the hub's time, which decides when a certificate expires. Returns `None` if the hub
    /// rejects the certificate.
    async fn hub_time(&self, own: &Connection) -> Result<Option<Timestamp>, EnrollmentError> {
        let response = match probe(&own.client, "/api").await {
            Ok(response) => response,
            Err(error) => {
                // An expired certificate or a rebuilt hub fails the handshake, as an outage does.
                let Ok(Some(bootstrap)) = self.bootstrap_kubeconfig() else {
                    let has_expired = own.certificate.not_after < Timestamp::now();
                    return if has_expired {
                        Ok(None)
                    } else {
                        Err(error.into())
                    };
                };
                probe(&quick_client(bootstrap)?, "/api").await?;
                // The shared connection may be dead, which says nothing about the certificate.
                let fresh = quick_client(self.own_kubeconfig()?)?;
                let Ok(response) = probe(&fresh, "/api").await else {
                    return Ok(None);
                };
                response
            }
        };
        Ok((response.status != StatusCode::UNAUTHORIZED)
            .then(|| response.time.unwrap_or_else(Timestamp::now)))
    }

    /// Adopts the CAs that the hub publishes, and returns whether the certificate is from a CA that
    /// is being replaced.
    async fn follow_ca(&self, own: &Connection) -> Result<bool, EnrollmentError> {
        let maps: Api<ConfigMap> = Api::namespaced(own.client.clone(), CA_NAMESPACE);
        let bundle = match maps.get(CA_CONFIG_MAP).await {
            Ok(map) => map
                .data
                .unwrap_or_default()
                .remove(CA_KEY)
                .unwrap_or_default(),
            Err(kube::Error::Api(status)) if status.is_forbidden() || status.is_not_found() => {
                return Ok(false);
            }
            Err(error) => return Err(error.into()),
        };
        let authorities = Certificate::parse_all(bundle.as_bytes()).unwrap_or_default();
        let is_issuer = |ca: &Certificate| ca.key_id() == own.certificate.issuer_key_id();
        // Trusting a bundle without the current CA would cut the agent off.
        if !authorities.iter().any(is_issuer) {
            return Ok(false);
        }
        if self.store.save_ca(bundle.as_bytes())? {
            info!(cluster = self.store.cluster(), "updated the hub's CAs");
        }
        Ok(!authorities.last().is_some_and(is_issuer))
    }

    async fn join(&self, waiting: impl Fn(&str)) -> Result<(), EnrollmentError> {
        let bootstrap = self
            .bootstrap_kubeconfig()?
            .ok_or(EnrollmentError::NoCredentials)?;
        let hub = hub_entry(&bootstrap)?.clone();
        let client = quick_client(bootstrap)?;
        let mut cluster = ManagedCluster::default();
        cluster.metadata.name = Some(self.store.cluster().to_owned());
        cluster.metadata.labels = Some(self.labels.clone());
        cluster.spec.lease_duration_seconds = seconds(self.heartbeat_interval);
        let signed = async {
            create_if_absent(&Api::all(client.clone()), &cluster).await?;
            self.request(client, "", waiting).await
        };
        let pem = signed.await.map_err(|error| match error {
            EnrollmentError::Api(kube::Error::Api(status)) if status.code == 401 => {
                EnrollmentError::TokenRejected
            }
            other => other,
        })?;
        self.store.save_hub(hub)?;
        Ok(self.store.save_certificate(&pem)?)
    }

    /// Returns a certificate for the pending key. The request is named after the key, so that a retry
    /// finds it again.
    async fn request(
        &self,
        client: Client,
        suffix: &str,
        waiting: impl Fn(&str),
    ) -> Result<Vec<u8>, EnrollmentError> {
        let (cluster, agent, key) = (
            self.store.cluster(),
            self.store.agent_name()?,
            self.store.pending_key()?,
        );
        let name = format!("{cluster}-{}{suffix}", key.fingerprint());
        let requests: Api<CertificateSigningRequest> = Api::all(client);
        let mut wanted = request::new(&name, cluster, &agent, &key)?;
        wanted.spec.expiration_seconds = self.certificate_lifetime.map(seconds);
        let mut polling = Backoff::new(POLLING);
        let mut approved = None;
        let pem = loop {
            match requests.get_opt(&name).await? {
                None => {
                    // Any token can make requests for any cluster, which must not stop a renewal.
                    if suffix.is_empty() {
                        check_pending(&requests, cluster).await?;
                    }
                    create_if_absent(&requests, &wanted).await?;
                }
                Some(found) if State::of(&found) == State::Refused => {
                    return Err(EnrollmentError::Refused(name));
                }
                Some(found) if request::unsigned_since(&found).is_some() => {
                    if approved.get_or_insert_with(Instant::now).elapsed() > request::SIGNING_TIME {
                        return Err(EnrollmentError::NotIssued(name));
                    }
                }
                Some(found) => match found.status.and_then(|status| status.certificate) {
                    Some(certificate) => break certificate.0,
                    // An automatic approval has arrived by then.
                    None if polling.failures() == 4 => waiting(&name),
                    None => {}
                },
            }
            sleep(polling.failed()).await;
        };
        let user = names::agent_subject(cluster, &agent).common_name;
        if !Certificate::parse(&pem)
            .is_ok_and(|it| it.is_for(&key) && it.subject.common_name == user)
        {
            self.store.discard_pending_key()?;
            return Err(EnrollmentError::Mismatch(name));
        }
        Ok(pem)
    }
}

fn seconds(duration: Duration) -> i32 {
    duration.as_secs().try_into().unwrap_or(i32::MAX)
}

/// Keeps an agent that loses its key at every start from flooding the hub. Upstream also counts
/// finished requests, and so blocks clusters that have renewed often (ocm#853).
async fn check_pending(
    requests: &Api<CertificateSigningRequest>,
    cluster: &str,
) -> Result<(), EnrollmentError> {
    let own = ListParams::default().labels(&format!("{CLUSTER_NAME_LABEL_KEY}={cluster}"));
    let all = match requests.list(&own.match_any()).await {
        Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(()),
        result => result?,
    };
    let pending = all.iter().filter(|it| State::of(it) == State::Pending);
    if pending.count() >= MAX_PENDING {
        return Err(EnrollmentError::TooManyRequests);
    }
    Ok(())
}

fn hub_entry(kubeconfig: &Kubeconfig) -> Result<&NamedCluster, EnrollmentError> {
    let find = || {
        let current = kubeconfig.current_context.as_ref()?;
        let context = kubeconfig
            .contexts
            .iter()
            .find(|it| it.name == *current)?
            .context
            .as_ref()?;
        kubeconfig
            .clusters
            .iter()
            .find(|it| it.name == context.cluster)
    };
    find().ok_or(EnrollmentError::NoServer)
}

/// Returns the name and URL of the hub. A change of either means another hub, as upstream.
fn hub_id(kubeconfig: &Kubeconfig) -> Result<(String, String), EnrollmentError> {
    let hub = hub_entry(kubeconfig)?;
    let server = hub
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.server.clone());
    Ok((hub.name.clone(), server.ok_or(EnrollmentError::NoServer)?))
}

fn config(kubeconfig: Kubeconfig) -> Result<Config, EnrollmentError> {
    Ok(muster_kubeclient::config(kubeconfig, None).map_err(Box::new)?)
}

/// Returns a client for requests that are not watches.
pub(super) fn quick_client(kubeconfig: Kubeconfig) -> Result<Client, EnrollmentError> {
    let mut config = config(kubeconfig)?;
    config.read_timeout = Some(READ_TIMEOUT);
    Ok(muster_kubeclient::client(config)?)
}
