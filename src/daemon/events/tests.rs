use std::time::Duration;

use muster_broker::hash_password;
use muster_cloudevents::Dialect;
use muster_workclient::events::ConnectionState;
use muster_workclient::{Driver, LOOPBACK_HUB_ID};

use super::Links;
use crate::daemon::agents::work_drivers::events_driver;
use muster_settings::{Settings, Sources};

pub(in crate::daemon) fn settings(set: &[(&str, &str)]) -> Settings {
    let with = |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
    let is_remote = |it: &(&str, &str)| *it == BROKER || it.0 == "mqtt.config_file";
    let is_plain = set.iter().any(is_remote) && !set.iter().any(|it| it.0 == "mqtt.ca_file");
    let consent = is_plain.then_some(&NO_TLS).into_iter();
    Settings::load(&consent.chain(set).fold(Sources::default(), with)).unwrap()
}

const NO_TLS: (&str, &str) = ("mqtt.tls", "false");
pub(in crate::daemon) const MQTT: (&str, &str) = ("transport.driver", "mqtt");
const LISTEN: (&str, &str) = ("broker.listen", "127.0.0.1:0");
pub(in crate::daemon) const BROKER: (&str, &str) = ("mqtt.broker", "broker:1883");

async fn error(set: &[(&str, &str)]) -> String {
    match Links::start(&settings(set)).await {
        Ok(links) => events_driver(&links, "edge-a", None)
            .unwrap_err()
            .to_string(),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn errors_name_their_setting() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let junk = file("junk", "junk here");
    let duplicate = file(
        "twice",
        "user a $argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$aGFzaGhhc2hoYXNo agent a\nuser a x agent b",
    );
    let missing = "/no/such/file";
    for (set, start) in [
        (
            &[MQTT, ("mqtt.config_file", missing)][..],
            "mqtt.config_file: cannot read /no/such/file: ",
        ),
        (&[MQTT, ("mqtt.config_file", &junk)], "mqtt.config_file: "),
        (
            &[LISTEN, ("broker.users_file", missing)],
            "broker.users_file: cannot read /no/such/file: ",
        ),
        (
            &[LISTEN, ("broker.users_file", &junk)],
            "broker.users_file: ",
        ),
        (
            &[LISTEN, ("broker.users_file", &duplicate)],
            "broker.users_file: user \"a\"",
        ),
        (
            &[MQTT, ("mqtt.broker", "other:1883")],
            "mqtt.broker: other:1883 has no TLS",
        ),
        (
            &[("broker.listen", "192.0.2.1:1")],
            "broker.listen: 192.0.2.1:1 has no TLS",
        ),
        (
            &[("broker.listen", "192.0.2.1:1"), NO_TLS],
            "broker: the MQTT broker cannot listen on 192.0.2.1:1: ",
        ),
        (
            &[MQTT, BROKER, ("mqtt.password_file", missing)],
            "mqtt.password_file: cannot read /no/such/file: ",
        ),
        (&[MQTT, BROKER, ("mqtt.ca_file", missing)], "mqtt: "),
        (
            &[MQTT, BROKER, ("mqtt.data_dir", &format!("{junk}/below"))],
            "mqtt.data_dir: failed to create ",
        ),
    ] {
        let error = error(set).await;
        assert!(error.starts_with(start), "{error}");
    }
}

/// Returns an agent's client ID, hub ID and dialect.
async fn agent(set: &[(&str, &str)], cluster: &str) -> (String, String, Dialect) {
    let links = Links::start(&settings(set)).await.unwrap();
    match events_driver(&links, cluster, None).unwrap() {
        Driver::Events { agent, hub_id, .. } => (agent.agent, hub_id, agent.dialect),
        other => panic!("{other:?}"),
    }
}

/// Conformance row 41 of `docs/conformance.md`.
#[tokio::test]
async fn a_grpc_hub_is_named_after_its_url_as_it_is_written() {
    let settings = [
        ("transport.driver", "grpc"),
        ("grpc.url", "dns:///Hub:8090"),
    ];
    assert_eq!(agent(&settings, "edge-a").await.1, "dns:///Hub:8090");
}

#[tokio::test]
async fn an_agent_is_named_after_its_cluster_and_its_hub_after_the_broker() {
    let (name, hub, dialect) = agent(&[MQTT, BROKER], "edge-a").await;
    assert_eq!((&*name, &*hub), ("edge-a-work-agent", "broker:1883"));
    assert_eq!(dialect.only_source(), None);
    // `mqtt.client_id` applies only if there is exactly one cluster.
    let id = ("mqtt.client_id", "me");
    assert_eq!(
        agent(&[MQTT, BROKER, id], "edge-a").await.0,
        "edge-a-work-agent"
    );
    let (_, hub, dialect) = agent(&[MQTT, LISTEN, ("mqtt.dialect", "enhancement")], "edge-a").await;
    assert_eq!((&*hub, dialect), (LOOPBACK_HUB_ID, Dialect::Enhancement));
}

#[tokio::test]
async fn an_ocm_config_file_sets_broker_topics_and_source() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mqtt.yaml");
    let yaml = "brokerHost: ocm:1883\ntopics:\n  sourceEvents: sources/maestro/consumers/+/sourceevents\n  agentEvents: sources/maestro/consumers/+/agentevents\n";
    std::fs::write(&path, yaml).unwrap();
    let file = ("mqtt.config_file", path.to_str().unwrap());
    let (_, hub, dialect) = agent(&[MQTT, file], "edge-a").await;
    assert_eq!(
        (&*hub, dialect.only_source()),
        ("ocm:1883", Some("maestro"))
    );
    let links = Links::start(&settings(&[MQTT, file])).await.unwrap();
    assert_eq!(links.config.source(), "maestro");
    let named = settings(&[MQTT, file, ("mqtt.source", "other")]);
    assert_eq!(Links::start(&named).await.unwrap().config.source(), "other");
    // By default, the ID is unique on an external broker and `hub` on the embedded one.
    let links = Links::start(&settings(&[MQTT, BROKER])).await.unwrap();
    assert!(
        links.config.source().starts_with("hub-"),
        "{}",
        links.config.source()
    );
    let links = Links::start(&settings(&[MQTT, LISTEN])).await.unwrap();
    assert_eq!(links.config.source(), "hub");
}

/// A CA in a temporary directory that signs certificates for `localhost`.
struct Ca {
    dir: tempfile::TempDir,
    issuer: rcgen::CertifiedIssuer<'static, rcgen::KeyPair>,
}

impl Ca {
    fn new() -> Self {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        let issuer = rcgen::CertifiedIssuer::self_signed(params, key).unwrap();
        let ca = Self {
            dir: tempfile::tempdir().unwrap(),
            issuer,
        };
        ca.file("ca.crt", &ca.issuer.pem());
        ca
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Writes `<name>.crt` and `<name>.key`.
    fn sign(&self, name: &str) -> (String, String) {
        let names = ["localhost".to_owned()];
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let subject = &mut params.distinguished_name;
        subject.push(rcgen::DnType::CommonName, name);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (
            self.file(&format!("{name}.crt"), &certificate.pem()),
            self.file(&format!("{name}.key"), &key.serialize_pem()),
        )
    }
}

/// Connects an agent and returns its first state after `Connecting`.
async fn connection_state(set: &[(&str, &str)], cluster: &str) -> String {
    let links = Links::start(&settings(set)).await.unwrap();
    let driver = events_driver(&links, cluster, None).unwrap();
    let works = muster_workclient::WorkClient::builder(driver).build().await;
    let mut state = works.as_ref().unwrap().link().unwrap().state;
    let known = state.wait_for(|state| *state != ConnectionState::Connecting);
    let known = tokio::time::timeout(Duration::from_secs(60), known).await;
    format!("{:?}", *known.unwrap().unwrap())
}

#[tokio::test]
async fn clients_need_a_valid_certificate_or_password() {
    let ca = Ca::new();
    let ((broker_cert, broker_key), (cert, key)) = (ca.sign("broker"), ca.sign("edge-a"));
    let ca_file = ca.path("ca.crt");
    let hash = hash_password("secret");
    let users = format!("user b {hash} agent edge-b\ncertificate edge-a agent edge-a\n");
    let users = ca.file("users", &users);
    let broker = settings(&[
        LISTEN,
        ("broker.users_file", &users),
        ("broker.cert_file", &broker_cert),
        ("broker.key_file", &broker_key),
        ("broker.client_ca_file", &ca_file),
    ]);
    let broker = Links::start(&broker).await.unwrap();
    let address = format!("localhost:{}", broker.broker_address().unwrap().port());
    let remote = [MQTT, ("mqtt.broker", &*address), ("mqtt.ca_file", &ca_file)];

    let by_certificate = [
        ("mqtt.client_cert_file", &*cert),
        ("mqtt.client_key_file", &*key),
    ];
    let set = [&remote[..], &by_certificate].concat();
    assert_eq!(connection_state(&set, "edge-a").await, "Subscribed");
    // The certificate cannot act as another cluster.
    let lost = connection_state(&set, "edge-c").await;
    assert!(lost.contains("ClientIdentifierNotValid"), "{lost}");

    let password = ca.file("password", "secret\n");
    let by_password = [
        ("mqtt.username", "b"),
        ("mqtt.password_file", password.as_str()),
    ];
    let set = [&remote[..], &by_password].concat();
    assert_eq!(connection_state(&set, "edge-b").await, "Subscribed");
    ca.file("password", "wrong");
    let lost = connection_state(&set, "edge-b").await;
    assert!(lost.contains("BadUsernameOrPassword"), "{lost}");
    let lost = connection_state(&remote, "edge-b").await;
    assert!(lost.contains("NotAuthorized"), "{lost}");
    // Without TLS, the connection fails before authentication.
    let set = [&remote[..], &by_password, &[("mqtt.tls", "false")]].concat();
    let lost = connection_state(&set, "edge-b").await;
    assert!(lost.starts_with("Lost"), "{lost}");
    broker.stop().await;
}

#[tokio::test]
async fn anonymous_clients_connect_only_if_allowed() {
    for (allow, prefix) in [("true", "Subscribed"), ("false", "Lost")] {
        let set = settings(&[LISTEN, ("broker.allow_anonymous", allow)]);
        let broker = Links::start(&set).await.unwrap();
        let address = broker.broker_address().unwrap().to_string();
        let state = connection_state(&[MQTT, ("mqtt.broker", &address)], "edge-a").await;
        assert!(state.starts_with(prefix), "{allow}: {state}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_configured_source_ignores_the_saved_id() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("source-id"), "not/an/id").unwrap();
    let data_dir = ("hub.data_dir", dir.path().to_str().unwrap());
    let message = error(&[MQTT, BROKER, data_dir]).await;
    assert!(message.contains("is not a source id"), "{message}");
    let set = settings(&[MQTT, BROKER, data_dir, ("mqtt.source", "mine")]);
    assert_eq!(Links::start(&set).await.unwrap().config.source(), "mine");
}
