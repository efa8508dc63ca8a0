//! A server with TLS in front of an embedded API with RBAC, and plain clients for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::api::PostParams;
use kube::{Api, Client};
use muster_apiserver::{ApiServer, Authorization, ServeOptions, Serving, UserInfo};
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_cloudevents::extension::{CLUSTER_NAME, ORIGINAL_SOURCE};
use muster_cloudevents::work::Form;
use muster_cloudevents::{Event, Message, Stamp};
use muster_grpc::client::{Channel, Dialer, GrpcOptions, Token};
use muster_grpc::proto::{CloudEvent, HEARTBEAT, PublishRequest, SubscriptionRequest};
use muster_grpc::server::{Agents, Server, ServerOptions};
use muster_net::http::{ConnectionLimits, Connections};
use muster_net::pem;
use muster_pki::{Authority, Key, SigningRequest};
use muster_registration::{names, rbac};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

use crate::{soon, things};

/// The accepted clusters. Each name is also the token of its agent.
pub(crate) const CLUSTERS: [&str; 3] = ["edge-a", "edge-b", "cluster1"];
/// The sources, each with its name as its token.
pub(crate) const SOURCES: [&str; 2] = ["shop", "bank"];
pub(crate) const BOOTSTRAP: &str = "bootstrap";
pub(crate) const BUNDLES: &str = "io.open-cluster-management.works.v1alpha1.manifestbundles";

pub(crate) struct Site {
    pub(crate) server: Server,
    pub(crate) agents: Agents,
    pub(crate) address: SocketAddr,
    pub(crate) serving: JoinHandle<()>,
    ca: Authority,
    api: (ApiServer, Serving),
}

impl Site {
    pub(crate) async fn start() -> Self {
        Self::with(ServerOptions::default()).await
    }

    pub(crate) async fn with(options: ServerOptions) -> Self {
        let api = Box::pin(api()).await;
        let things = muster_cloudevents::Codec::data_type(&things::codec());
        let agents = Agents::new(vec![Form::Bundles.data_type(), things]);
        let options = ServerOptions {
            agents: Some(agents.clone()),
            ..options
        };
        let (server, ca) = (
            Server::new(api.0.client(), options),
            Authority::generate().unwrap(),
        );
        server.set_leading(true);
        let (address, serving) = serve(&server, &ca).await;
        Self {
            server,
            agents,
            address,
            serving,
            ca,
            api,
        }
    }

    /// Starts another server with the same certificates, on standby.
    pub(crate) async fn standby(&self) -> (Server, SocketAddr) {
        let server = Server::new(self.hub(), ServerOptions::default());
        let (address, _) = serve(&server, &self.ca).await;
        (server, address)
    }

    /// Returns the administrator's client.
    pub(crate) fn hub(&self) -> Client {
        self.api.0.client()
    }

    /// Returns the administrator's token.
    pub(crate) fn admin(&self) -> &str {
        self.api.1.token()
    }

    pub(crate) fn anonymous(&self) -> GrpcOptions {
        GrpcOptions {
            tls: Some(Tls {
                ca: Some(Pem::Data(self.ca.pem().into())),
                identity: None,
                check_interval: Duration::from_millis(50),
            }),
            initial_backoff: Duration::from_millis(10),
            max_backoff: Duration::from_millis(100),
            ..GrpcOptions::new(self.address.to_string())
        }
    }

    pub(crate) fn options(&self, token: &str) -> GrpcOptions {
        GrpcOptions {
            token: Some(Token::Inline(token.to_owned())),
            ..self.anonymous()
        }
    }

    /// Returns the certificate and key of a cluster's agent as one PEM text.
    pub(crate) fn certificate(&self, cluster: &str, seconds: i64) -> Vec<u8> {
        let key = Key::generate().unwrap();
        let request =
            SigningRequest::create(&names::agent_subject(cluster, "agent"), &key).unwrap();
        let request = SigningRequest::parse(request.as_bytes()).unwrap();
        let [from, to] = [-60, seconds].map(|it| Timestamp::now() + SignedDuration::from_secs(it));
        (self.ca.issue(&request, from..to).unwrap() + &key.to_pem()).into_bytes()
    }

    pub(crate) fn with_identity(&self, pem: Pem) -> GrpcOptions {
        let mut options = self.anonymous();
        options.tls.as_mut().unwrap().identity = Some((pem.clone(), pem));
        options
    }

    pub(crate) async fn peer(&self, token: &str) -> Peer {
        Peer::connect(self.options(token)).await
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.server.stop();
    }
}

async fn serve(server: &Server, ca: &Authority) -> (SocketAddr, JoinHandle<()>) {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let roots = pem::roots(pem::certificates(ca.pem().as_bytes()).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let (certificate, key) = ca.issue_server(vec!["127.0.0.1".to_owned()]).unwrap();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.allow_unauthenticated().build().unwrap())
        .with_single_cert(
            pem::certificates(certificate.as_bytes()).unwrap(),
            pem::private_key(key.to_pem().as_bytes()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (connections, tls) = (
        Connections::new(ConnectionLimits::default()),
        Some(Arc::new(config)),
    );
    (
        address,
        tokio::spawn(
            server
                .clone()
                .serve(listener, connections, watch::channel(tls).1),
        ),
    )
}

pub(crate) async fn create<K>(api: &Api<K>, object: &K) -> K
where
    K: Clone + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug,
{
    api.create(&PostParams::default(), object).await.unwrap()
}

pub(crate) fn typed<K: serde::de::DeserializeOwned>(object: Value) -> K {
    serde_json::from_value(object).unwrap()
}

/// Starts an API with the roles that the hub gives its agents.
async fn api() -> (ApiServer, Serving) {
    let builder = ApiServer::builder().authorization(Authorization::Rbac);
    let crds = muster_api::crds::hub().into_iter();
    let api = crds
        .fold(builder, muster_apiserver::ApiServerBuilder::trusted_crd)
        .build()
        .await
        .unwrap();
    let (hub, mut options) = (api.client(), ServeOptions::default());
    let (role, binding) = rbac::bootstrap();
    let (mut roles, mut bindings) = (vec![role], vec![binding]);
    roles.extend(rbac::shared_roles());
    let mut login = |name: &str, group: &str| {
        options
            .tokens
            .insert(name.to_owned(), UserInfo::new(name).group(group));
    };
    login(BOOTSTRAP, names::BOOTSTRAP_GROUP);
    for cluster in CLUSTERS {
        login(cluster, &names::cluster_group(cluster));
        create::<Namespace>(
            &Api::all(hub.clone()),
            &typed(json!({"metadata": {"name": cluster}})),
        )
        .await;
        roles.push(rbac::cluster_role(cluster, true));
        bindings.push(rbac::cluster_binding(cluster));
        for mut binding in [
            rbac::work_binding(cluster),
            rbac::registration_binding(cluster),
        ] {
            binding.metadata.finalizers = None;
            create(&Api::namespaced(hub.clone(), cluster), &binding).await;
        }
    }
    for source in SOURCES {
        login(source, "sources");
        roles.push(typed::<ClusterRole>(json!({"metadata": {"name": source},
            "rules": [{"nonResourceURLs": [format!("/sources/{source}")], "verbs": ["pub", "sub"]}]})));
        bindings.push(typed::<ClusterRoleBinding>(json!({"metadata": {"name": source},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": source},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": source}]})));
    }
    for role in roles {
        create(&Api::all(hub.clone()), &role).await;
    }
    for binding in bindings {
        create(&Api::all(hub.clone()), &binding).await;
    }
    let serving = api.serve(options).await.unwrap();
    (api, serving)
}

/// Returns an event of a cluster's agent.
pub(crate) fn event(kind: &str, cluster: &str) -> Event {
    let event = Event::new(Stamp::now(), "agent", &kind.parse().unwrap());
    event.with(CLUSTER_NAME, cluster).with(ORIGINAL_SOURCE, "")
}

pub(crate) fn to_event(event: CloudEvent) -> Event {
    Message::try_from(event).unwrap().try_into().unwrap()
}

/// A client that does only what a test tells it.
pub(crate) struct Peer(pub(crate) Channel);

impl Peer {
    pub(crate) async fn connect(options: GrpcOptions) -> Self {
        Self(soon(Dialer::new(options).unwrap().dial()).await.unwrap())
    }

    pub(crate) async fn send(&self, event: CloudEvent) -> Result<(), Status> {
        soon(self.0.publish(PublishRequest { event: Some(event) })).await
    }

    pub(crate) async fn publish(&self, event: Event) -> Result<(), Status> {
        self.send(Message::from(event).into()).await
    }

    /// Sends a spec resync request with these IDs and versions.
    pub(crate) async fn resync(
        &self,
        data_type: &str,
        cluster: &str,
        known: &[(&str, i64)],
    ) -> Result<(), Status> {
        let entry = |(id, version): &(_, _)| json!({"resourceID": id, "resourceVersion": version});
        let data = json!({"resourceVersions": known.iter().map(entry).collect::<Vec<_>>()});
        let request = event(&format!("{data_type}.spec.resync_request"), cluster);
        self.publish(request.with_json(data.to_string())).await
    }

    pub(crate) async fn request(&self, request: SubscriptionRequest) -> Result<Events, Status> {
        let stream = soon(self.0.subscribe(request)).await?.into_inner();
        Ok(Events(stream, self.0.clone()))
    }

    pub(crate) async fn subscribe(&self, data_type: &str, cluster: &str) -> Result<Events, Status> {
        self.request(request(data_type, cluster)).await
    }
}

pub(crate) fn request(data_type: &str, cluster: &str) -> SubscriptionRequest {
    SubscriptionRequest {
        source: String::new(),
        cluster_name: cluster.to_owned(),
        data_type: data_type.to_owned(),
    }
}

/// A subscription, which keeps its connection open.
#[derive(Debug)]
pub(crate) struct Events(
    pub(crate) Streaming<CloudEvent>,
    #[allow(dead_code)] Channel,
);

impl Events {
    /// Skips heartbeats and the hub's requests for statuses.
    async fn next_result(&mut self) -> Result<Event, Status> {
        soon(async {
            loop {
                let event = self
                    .0
                    .message()
                    .await?
                    .expect("a subscription ends with an error");
                if event.kind != HEARTBEAT && !event.kind.ends_with("status.resync_request") {
                    return Ok(to_event(event));
                }
            }
        })
        .await
    }

    pub(crate) async fn next(&mut self) -> Event {
        self.next_result().await.unwrap()
    }

    /// Skips events until one passes the test.
    pub(crate) async fn until(&mut self, test: impl Fn(&Event) -> bool) -> Event {
        loop {
            let event = self.next().await;
            if test(&event) {
                return event;
            }
        }
    }

    /// Expects the end, without any event before it.
    pub(crate) async fn ends(&mut self, code: Code, text: &str) {
        fails(self.next_result().await, code, text);
    }
}

#[track_caller]
pub(crate) fn fails<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.unwrap_err();
    assert!(
        status.code() == code && status.message().contains(text),
        "{status:?}"
    );
}

/// Expects a Kubernetes error in the form that Go clients read.
#[track_caller]
pub(crate) fn fails_with(result: Result<(), Status>, code: u16, text: &str) {
    let status = result.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    let error = &serde_json::from_str::<Value>(status.message()).unwrap()["ErrStatus"];
    assert!(
        error["code"] == code && error["message"].as_str().unwrap().contains(text),
        "{error}"
    );
}
