//! The topic rules on the wire: the embedded broker, and mosquitto with the files of
//! `deploy/mosquitto`, do what [`Access`] says, topic by topic.

use std::net::SocketAddr;
use std::sync::Arc;

use muster_broker::{Broker, BrokerSettings, Identities, Limits};
use muster_cloudevents::access::{Access, Principal};
use muster_cloudevents::{Dialect, Topics};
use rumqttc::v5::mqttbytes::v5::{ConnectReturnCode, PubAckReason};
use rustls::ClientConfig;

use crate::support::cheap_hash;
use crate::support::client::{Client, Hello};
use crate::support::mosquitto::Mosquitto;

/// The test principals are the source `hub1` and the agent of `c1`.
const SOURCE: &str = "hub1";
const AGENT: &str = "c1";
const OPERATOR: &str = "operator";
const PASSWORD: &str = "open sesame";

/// The valid topics from the tests of [`Access`], plus similar names.
const TOPICS: &[&str] = &[
    "sources/hub1/clusters/c1/sourceevents",
    "sources/hub1/clusters/c10/sourceevents",
    "sources/hub10/clusters/c1/sourceevents",
    "sources/hub10/clusters/c10/sourceevents",
    "sources/hub1/sourcebroadcast",
    "sources/hub10/sourcebroadcast",
    "sources/hub1/clusters/c1/agentevents",
    "sources/hub10/clusters/c1/agentevents",
    "sources/hub1/clusters/c10/agentevents",
    "sources/hub10/clusters/c10/agentevents",
    "clusters/c1/agentbroadcast",
    "clusters/c10/agentbroadcast",
    "sources/hub1/clusters/c1/agentevents/more",
    "/sources/hub1/clusters/c1/agentevents",
    "sources/hub1/clusters/c1",
    "sources/hub1/clusters/c1/else",
    "clusters/c1/agentbroadcast/more",
    "clusters/c1/else",
    // Names of one side where the other side's go.
    "sources/c1/clusters/c1/sourceevents",
    "sources/hub1/clusters/hub1/agentevents",
    "sources/c1/sourcebroadcast",
    "clusters/hub1/agentbroadcast",
    "/sources/hub1/clusters/c1/spec",
    "/sources/hub10/clusters/c1/spec",
    "/sources/hub1/clusters/c10/spec",
    "/sources/hub1/clusters/statusresync",
    "/sources/hub10/clusters/statusresync",
    "/sources/hub1/clusters/c1/status",
    "/sources/hub10/clusters/c1/status",
    "/sources/hub1/clusters/c10/status",
    "/sources/clusters/c1/specresync",
    "/sources/clusters/c10/specresync",
    "/sources/hub1/clusters/presence",
    "/sources/hub10/clusters/presence",
    "/sources/clusters/c1/presence",
    "/sources/clusters/c10/presence",
    "/sources/hub1/clusters/c1/else",
    "/sources/clusters/c1/else",
    "something/else",
];

/// Their filters, likewise.
const FILTERS: &[&str] = &[
    "sources/hub1/clusters/+/agentevents",
    "sources/hub1/clusters/c10/agentevents",
    "sources/hub10/clusters/+/agentevents",
    "sources/+/clusters/+/agentevents",
    "clusters/+/agentbroadcast",
    "clusters/c10/agentbroadcast",
    "sources/+/clusters/c1/sourceevents",
    "sources/hub1/clusters/c1/sourceevents",
    "sources/hub1/clusters/c10/sourceevents",
    "sources/+/clusters/+/sourceevents",
    "sources/+/sourcebroadcast",
    "sources/hub10/sourcebroadcast",
    "$share/g/sources/+/clusters/c1/sourceevents",
    "$share/g/sources/+/clusters/c10/sourceevents",
    "$share/g/sources/hub1/clusters/+/agentevents",
    "#",
    "+/+/+/+/agentevents",
    "sources/#",
    "sources/hub1/clusters/c1/#",
    "sources/hub1/clusters/c1/agentevents/#",
    "sources/+/sourcebroadcast/#",
    "sources/hub1/clusters/c1/+",
    "/sources/hub1/clusters/+/status",
    "/sources/hub10/clusters/+/status",
    "/sources/clusters/+/specresync",
    "/sources/+/clusters/c1/spec",
    "/sources/+/clusters/c10/spec",
    "/sources/+/clusters/statusresync",
    "/sources/clusters/+/presence",
    "/sources/+/clusters/presence",
    "/sources/+/clusters/+",
    "/sources/#",
    "/sources/+/+/specresync",
];

fn sdk_go() -> Access {
    Access {
        dialect: Dialect::SdkGo(Topics {
            source_events: "sources/+/clusters/+/sourceevents".to_owned(),
            agent_events: "sources/+/clusters/+/agentevents".to_owned(),
            source_broadcast: Some("sources/+/sourcebroadcast".to_owned()),
            agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
        }),
    }
}

fn enhancement() -> Access {
    Access {
        dialect: Dialect::Enhancement,
    }
}

fn principal(name: &str) -> Principal {
    match name {
        SOURCE => Principal::Source(name.to_owned()),
        AGENT => Principal::Agent(name.to_owned()),
        _ => Principal::Everything,
    }
}

/// A broker, and the rules that it should have.
struct TestBroker {
    rules: Vec<Access>,
    agents: SocketAddr,
    sources: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    /// Whether forbidden wills and overly wide filters are refused up front. If not, each message
    /// is filtered.
    refuses: bool,
}

impl TestBroker {
    async fn open(&self, name: &str) -> Client {
        let address = if name == AGENT {
            self.agents
        } else {
            self.sources
        };
        match &self.tls {
            None => Client::open(address).await,
            Some(config) => Client::open_tls(address, Arc::clone(config)).await.unwrap(),
        }
    }

    async fn connect(&self, name: &str) -> Client {
        let mut client = self.open(name).await;
        let welcome = client.hello(Hello::user(name, PASSWORD)).await;
        assert_eq!(welcome.code, ConnectReturnCode::Success);
        client
    }

    fn may_publish(&self, name: &str, topic: &str) -> bool {
        let principal = principal(name);
        self.rules
            .iter()
            .any(|rules| rules.may_publish(&principal, topic))
    }

    fn may_subscribe(&self, name: &str, filter: &str) -> bool {
        let principal = principal(name);
        self.rules
            .iter()
            .any(|rules| rules.may_subscribe(&principal, filter))
    }

    async fn check(&self) {
        for name in [SOURCE, AGENT] {
            self.check_publish(name).await;
            self.check_will(name).await;
            self.check_subscribe(name).await;
        }
        for name in [SOURCE, AGENT] {
            let wrong = Hello::user(name, "something else");
            let refused = self.open(name).await.hello(wrong).await;
            assert_ne!(refused.code, ConnectReturnCode::Success, "{name}");
            let refused = self.open(name).await.hello(Hello::anonymous(name)).await;
            assert_ne!(refused.code, ConnectReturnCode::Success, "{name}");
        }
    }

    async fn check_publish(&self, name: &str) {
        let mut client = self.connect(name).await;
        for topic in TOPICS {
            let answer = client.publish(topic, "x").await;
            let refused = answer == PubAckReason::NotAuthorized;
            assert_eq!(
                !refused,
                self.may_publish(name, topic),
                "{name}, {topic}: {answer:?}"
            );
        }
    }

    /// A will is refused, or never published.
    async fn check_will(&self, name: &str) {
        let mut operator = self.connect(OPERATOR).await.reads("#").await;
        for topic in TOPICS {
            let hello = Hello::user(name, PASSWORD).will(topic, "will");
            let mut client = self.open(name).await;
            let answer = client.hello(hello).await.code;
            let allowed = self.may_publish(name, topic);
            if allowed || !self.refuses {
                assert_eq!(answer, ConnectReturnCode::Success, "{name}, {topic}");
                client.die().await;
            } else {
                assert_eq!(answer, ConnectReturnCode::NotAuthorized, "{name}, {topic}");
            }
            operator.publish("end", "end").await;
            if allowed {
                assert_eq!(operator.text().await, "will", "{name}, {topic}");
            }
            assert_eq!(operator.text().await, "end", "{name}, {topic}");
        }
    }

    /// Subscribes to each filter, has messages sent to all topics, and looks which arrive.
    async fn check_subscribe(&self, name: &str) {
        let mut operator = self.connect(OPERATOR).await;
        // The client may read this topic, and receives it last.
        let end = match (&self.rules[0].dialect, name) {
            (Dialect::SdkGo(_), SOURCE) => "clusters/c77/agentbroadcast",
            (Dialect::SdkGo(_), _) => "sources/hub77/sourcebroadcast",
            (Dialect::Enhancement, SOURCE) => "/sources/clusters/c77/specresync",
            (Dialect::Enhancement, _) => "/sources/hub77/clusters/statusresync",
        };
        for filter in FILTERS {
            let mut client = self.connect(name).await.reads(end).await;
            let answer = client.subscribe(filter).await;
            let granted = format!("{answer:?}").starts_with("Success");
            let allowed = self.may_subscribe(name, filter);
            assert_eq!(
                granted,
                allowed || !self.refuses,
                "{name}, {filter}: {answer:?}"
            );
            for topic in TOPICS.iter().chain([&end]) {
                operator.publish(topic, topic).await;
            }
            let mut arrived = Vec::new();
            loop {
                let text = client.text().await;
                if text == end {
                    break;
                }
                arrived.push(text);
            }
            let plain = filter.trim_start_matches("$share/g/");
            let mut expected = TOPICS.to_vec();
            expected.retain(|topic| {
                let matches = mqtt5::topic_matches_filter(topic, plain);
                granted && matches && self.may_subscribe(name, topic)
            });
            assert_eq!(arrived, expected, "{name}, {filter}");
        }
    }
}

#[tokio::test]
async fn the_embedded_broker_has_the_rules_of_a_dialect() {
    for rules in [sdk_go(), enhancement()] {
        let hash = cheap_hash(PASSWORD);
        let mut identities = Identities::default();
        for name in [SOURCE, AGENT, OPERATOR] {
            identities = identities.user(name, &hash, principal(name)).unwrap();
        }
        let broker = Broker::start(BrokerSettings {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            tls: None,
            identities,
            access: rules.clone(),
            limits: Limits::default(),
        });
        let broker = broker.await.unwrap();
        let place = TestBroker {
            rules: vec![rules],
            agents: broker.address(),
            sources: broker.address(),
            tls: None,
            refuses: true,
        };
        place.check().await;
    }
}

#[tokio::test]
async fn mosquitto_has_the_rules_of_both_dialects() {
    let users = [SOURCE, OPERATOR];
    let Some(mosquitto) = Mosquitto::start(&[AGENT], &users, PASSWORD).await else {
        eprintln!("skipped: no mosquitto here; tests/parts/provide gets it or tells how to");
        return;
    };
    let place = TestBroker {
        rules: vec![sdk_go(), enhancement()],
        agents: mosquitto.agents,
        sources: mosquitto.sources,
        tls: Some(mosquitto.ca.client(None)),
        refuses: false,
    };
    place.check().await;
    // A user can log in only on its own listener.
    let config = mosquitto.ca.client(None);
    let mut stranger = Client::open_tls(mosquitto.agents, config).await.unwrap();
    let refused = stranger.hello(Hello::user(SOURCE, PASSWORD)).await;
    assert_ne!(refused.code, ConnectReturnCode::Success);
    // A certificate names the cluster.
    let config = mosquitto.ca.client(Some(&mosquitto.ca.sign(AGENT)));
    let mut agent = Client::open_tls(mosquitto.certified, config).await.unwrap();
    let welcome = agent.hello(Hello::anonymous("certified")).await;
    assert_eq!(welcome.code, ConnectReturnCode::Success);
    for topic in TOPICS {
        let refused = agent.publish(topic, "x").await == PubAckReason::NotAuthorized;
        assert_eq!(!refused, place.may_publish(AGENT, topic), "{topic}");
    }
}
