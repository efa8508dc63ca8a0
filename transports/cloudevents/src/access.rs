//! Topic permissions for the clients of a broker.
//!
//! | Principal | Publishes (sdk-go) | Reads (sdk-go) |
//! |---|---|---|
//! | source S | `sources/S/clusters/+/sourceevents`, `sources/S/sourcebroadcast` | `sources/S/clusters/+/agentevents`, `clusters/+/agentbroadcast` |
//! | agent of C | `sources/+/clusters/C/agentevents`, `clusters/C/agentbroadcast` | `sources/+/clusters/C/sourceevents`, `sources/+/sourcebroadcast` |
//!
//! | Principal | Publishes (enhancement) | Reads (enhancement) |
//! |---|---|---|
//! | source S | `/sources/S/clusters/+/spec`, `/sources/S/clusters/statusresync` | `/sources/S/clusters/+/status`, `/sources/clusters/+/specresync` |
//! | agent of C | `/sources/+/clusters/C/status`, `/sources/clusters/C/specresync` | `/sources/+/clusters/C/spec`, `/sources/+/clusters/statusresync` |
//!
//! In the enhancement dialect, source S also publishes its presence to
//! `/sources/S/clusters/presence`, and the agent of C to `/sources/clusters/C/presence`. Each side
//! reads the other's presence topics.
//!
//! The topics in the first table come from the configuration ([`Topics`]). A name that is fixed
//! there is also fixed here, so a broker for several sources needs `+` as the source. In the sdk-go
//! dialect, an agent's presence (a retained message or a will) uses one of these topics.

use crate::topics::{is_name, strip_share_prefix};
use crate::{Dialect, Topics};

/// The identity that a broker client acts as.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Principal {
    /// The source with this ID.
    Source(String),
    /// The agent of this cluster.
    Agent(String),
    /// An operator with access to every topic, including the broker's own (`$SYS`).
    Everything,
}

/// The topic rules for one dialect.
///
/// ```
/// # use muster_cloudevents::{Access, Dialect, Principal};
/// let access = Access { dialect: Dialect::Enhancement };
/// let agent = Principal::Agent("edge".to_owned());
/// assert!(access.may_publish(&agent, "/sources/hub/clusters/edge/status"));
/// assert!(!access.may_publish(&agent, "/sources/hub/clusters/other/status"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The dialect that clients use.
    pub dialect: Dialect,
}

/// The permissions of one principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rights {
    /// Unrestricted access.
    Everything,
    /// Access to the listed topics. `+` matches any single level.
    Topics {
        /// Topics that the principal may publish to.
        publish: Vec<String>,
        /// Topics that the principal may subscribe to.
        subscribe: Vec<String>,
    },
}

impl Access {
    /// Returns the permissions of a principal. They are empty if its name is not valid in a topic.
    pub fn rights(&self, principal: &Principal) -> Rights {
        let (publish, subscribe) = match (principal, &self.dialect) {
            (Principal::Everything, _) => return Rights::Everything,
            (Principal::Source(name) | Principal::Agent(name), _) if !is_name(name) => {
                (Vec::new(), Vec::new())
            }
            (_, Dialect::SdkGo(topics)) if topics.check().is_err() => (Vec::new(), Vec::new()),
            (Principal::Source(source), Dialect::SdkGo(topics)) => source_topics(topics, source),
            (Principal::Agent(cluster), Dialect::SdkGo(topics)) => agent_topics(topics, cluster),
            (Principal::Source(source), Dialect::Enhancement) => (
                vec![
                    format!("/sources/{source}/clusters/+/spec"),
                    format!("/sources/{source}/clusters/statusresync"),
                    format!("/sources/{source}/clusters/presence"),
                ],
                vec![
                    format!("/sources/{source}/clusters/+/status"),
                    "/sources/clusters/+/specresync".to_owned(),
                    "/sources/clusters/+/presence".to_owned(),
                ],
            ),
            (Principal::Agent(cluster), Dialect::Enhancement) => (
                vec![
                    format!("/sources/+/clusters/{cluster}/status"),
                    format!("/sources/clusters/{cluster}/specresync"),
                    format!("/sources/clusters/{cluster}/presence"),
                ],
                vec![
                    format!("/sources/+/clusters/{cluster}/spec"),
                    "/sources/+/clusters/statusresync".to_owned(),
                    "/sources/+/clusters/presence".to_owned(),
                ],
            ),
        };
        Rights::Topics { publish, subscribe }
    }

    /// Returns whether a principal may publish to a topic, retained or not.
    pub fn may_publish(&self, principal: &Principal, topic: &str) -> bool {
        self.rights(principal).may_publish(topic)
    }

    /// Returns whether a principal may read everything that a filter can match.
    pub fn may_subscribe(&self, principal: &Principal, filter: &str) -> bool {
        self.rights(principal).may_subscribe(filter)
    }
}

impl Rights {
    /// Returns whether this topic may be published to, retained or not.
    pub fn may_publish(&self, topic: &str) -> bool {
        match self {
            Self::Everything => true,
            Self::Topics { publish, .. } => {
                !topic.contains(['+', '#']) && publish.iter().any(|pattern| covers(pattern, topic))
            }
        }
    }

    /// Returns whether every topic that the filter can match is readable.
    pub fn may_subscribe(&self, filter: &str) -> bool {
        match self {
            Self::Everything => true,
            // Checking each pattern alone is enough. Replace each `+` in the filter with a word
            // that no pattern contains: a pattern that matches the result must also have `+` there.
            Self::Topics { subscribe, .. } => subscribe
                .iter()
                .any(|pattern| covers(pattern, strip_share_prefix(filter))),
        }
    }
}

/// Returns whether `pattern` matches every topic that `filter` can match. Patterns have a fixed
/// number of levels, so they never cover `#`.
fn covers(pattern: &str, filter: &str) -> bool {
    let mut levels = filter.split('/');
    let all_covered = pattern.split('/').all(|pattern| match levels.next() {
        None => false,
        Some("+") => pattern == "+",
        Some(level) if level.contains(['+', '#']) => false,
        Some(level) => pattern == "+" || pattern == level,
    });
    all_covered && levels.next().is_none()
}

/// The level that names the source in event topics, and the sender in broadcast topics.
const SENDER_LEVEL: usize = 1;
/// The level that names the cluster in event topics.
const CLUSTER_LEVEL: usize = 3;

/// Returns the topic with `name` at `level`, or `None` if another name is fixed there.
fn bind_level(topic: &str, level: usize, name: &str) -> Option<String> {
    let mut levels: Vec<_> = strip_share_prefix(topic).split('/').collect();
    let slot = levels.get_mut(level)?;
    if *slot != "+" && *slot != name {
        return None;
    }
    *slot = name;
    Some(levels.join("/"))
}

fn unbound(topic: &str) -> String {
    strip_share_prefix(topic).to_owned()
}

fn source_topics(topics: &Topics, source: &str) -> (Vec<String>, Vec<String>) {
    let bind = |topic: &str| bind_level(topic, SENDER_LEVEL, source);
    let broadcast = topics.source_broadcast.as_deref().and_then(bind);
    let publish = bind(&topics.source_events).into_iter().chain(broadcast);
    let broadcasts = topics.agent_broadcast.as_deref().map(unbound);
    let subscribe = bind(&topics.agent_events).into_iter().chain(broadcasts);
    (publish.collect(), subscribe.collect())
}

fn agent_topics(topics: &Topics, cluster: &str) -> (Vec<String>, Vec<String>) {
    let bind = |topic: &str| bind_level(topic, CLUSTER_LEVEL, cluster);
    let broadcast = topics.agent_broadcast.as_deref();
    let broadcast = broadcast.and_then(|topic| bind_level(topic, SENDER_LEVEL, cluster));
    let publish = bind(&topics.agent_events).into_iter().chain(broadcast);
    let broadcasts = topics.source_broadcast.as_deref().map(unbound);
    let subscribe = bind(&topics.source_events).into_iter().chain(broadcasts);
    (publish.collect(), subscribe.collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sdk_go(words: [&str; 2], source: &str, cluster: &str) -> Access {
        let [first, second] = words;
        let events = format!("{first}/{source}/{second}/{cluster}");
        Access {
            dialect: Dialect::SdkGo(Topics {
                source_events: format!("{events}/sourceevents"),
                agent_events: format!("$share/statuses/{events}/agentevents"),
                source_broadcast: Some(format!("{first}/{source}/sourcebroadcast")),
                agent_broadcast: Some(format!("$share/asked/{second}/{cluster}/agentbroadcast")),
            }),
        }
    }

    fn open() -> Access {
        sdk_go(["sources", "clusters"], "+", "+")
    }

    fn enhancement() -> Access {
        Access {
            dialect: Dialect::Enhancement,
        }
    }

    fn source(name: &str) -> Principal {
        Principal::Source(name.to_owned())
    }

    fn agent(name: &str) -> Principal {
        Principal::Agent(name.to_owned())
    }

    #[test]
    fn principals_publish_only_to_their_own_topics() {
        let rows = [
            ("sources/hub1/clusters/c1/sourceevents", "S"),
            ("sources/hub1/clusters/c10/sourceevents", "S"),
            ("sources/hub10/clusters/c1/sourceevents", ""),
            ("sources/hub1/sourcebroadcast", "S"),
            ("sources/hub10/sourcebroadcast", ""),
            ("sources/hub1/clusters/c1/agentevents", "A"),
            ("sources/hub10/clusters/c1/agentevents", "A"),
            ("sources/hub1/clusters/c10/agentevents", ""),
            ("clusters/c1/agentbroadcast", "A"),
            ("clusters/c10/agentbroadcast", ""),
            ("sources/hub1/clusters/c1/agentevents/more", ""),
            ("/sources/hub1/clusters/c1/agentevents", ""),
            ("sources/hub1/clusters/c1", ""),
            ("sources/+/clusters/c1/agentevents", ""),
            ("sources/hub1/clusters/+/sourceevents", ""),
            ("$share/g/sources/hub1/clusters/c1/agentevents", ""),
            ("$SYS/broker/uptime", ""),
            ("", ""),
        ];
        check_publish(&open(), &rows);
        check_publish(
            &enhancement(),
            &[
                ("/sources/hub1/clusters/c1/spec", "S"),
                ("/sources/hub10/clusters/c1/spec", ""),
                ("/sources/hub1/clusters/statusresync", "S"),
                ("/sources/hub10/clusters/statusresync", ""),
                ("/sources/hub1/clusters/c1/status", "A"),
                ("/sources/hub10/clusters/c1/status", "A"),
                ("/sources/hub1/clusters/c10/status", ""),
                ("/sources/clusters/c1/specresync", "A"),
                ("/sources/clusters/c10/specresync", ""),
                ("/sources/hub1/clusters/presence", "S"),
                ("/sources/hub10/clusters/presence", ""),
                ("/sources/clusters/c1/presence", "A"),
                ("/sources/clusters/c10/presence", ""),
                ("sources/hub1/clusters/c1/status", ""),
            ],
        );
    }

    fn check_publish(access: &Access, rows: &[(&str, &str)]) {
        for (topic, who) in rows {
            let by_source = access.may_publish(&source("hub1"), topic);
            assert_eq!(by_source, *who == "S", "source, {topic}");
            let by_agent = access.may_publish(&agent("c1"), topic);
            assert_eq!(by_agent, *who == "A", "agent, {topic}");
            assert!(access.may_publish(&Principal::Everything, topic));
        }
    }

    #[test]
    fn principals_read_only_their_own_topics_and_broadcasts() {
        check_subscribe(
            &open(),
            &[
                ("sources/hub1/clusters/+/agentevents", "S"),
                ("sources/hub1/clusters/c7/agentevents", "S"),
                ("sources/hub10/clusters/+/agentevents", ""),
                ("sources/+/clusters/+/agentevents", ""),
                ("clusters/+/agentbroadcast", "S"),
                ("clusters/c10/agentbroadcast", "S"),
                ("sources/+/clusters/c1/sourceevents", "A"),
                ("sources/hub1/clusters/c1/sourceevents", "A"),
                ("sources/hub1/clusters/c10/sourceevents", ""),
                ("sources/+/clusters/+/sourceevents", ""),
                ("sources/+/sourcebroadcast", "A"),
                ("sources/hub10/sourcebroadcast", "A"),
                ("$share/g/sources/+/clusters/c1/sourceevents", "A"),
                ("$share/g/sources/+/clusters/c10/sourceevents", ""),
                ("$share/g/sources/hub1/clusters/+/agentevents", "S"),
                ("$share/g", ""),
                ("$share//sources/hub1/clusters/+/agentevents", ""),
                ("$share/g/$share/g/sources/hub1/clusters/+/agentevents", ""),
                ("#", ""),
                ("+/+/+/+/agentevents", ""),
                ("sources/#", ""),
                ("sources/hub1/clusters/c1/#", ""),
                ("sources/hub1/clusters/#", ""),
                ("sources/hub1/clusters/c1/agentevents/#", ""),
                ("sources/+/sourcebroadcast/#", ""),
                ("sources/hub1/clusters/c+/agentevents", ""),
                ("sources/hub1/clusters/c1/+", ""),
                ("$SYS/#", ""),
                ("+/broker/uptime", ""),
                ("", ""),
            ],
        );
        check_subscribe(
            &enhancement(),
            &[
                ("/sources/hub1/clusters/+/status", "S"),
                ("/sources/hub10/clusters/+/status", ""),
                ("/sources/clusters/+/specresync", "S"),
                ("/sources/+/clusters/c1/spec", "A"),
                ("/sources/+/clusters/c10/spec", ""),
                ("/sources/+/clusters/statusresync", "A"),
                ("/sources/clusters/+/presence", "S"),
                ("/sources/+/clusters/presence", "A"),
                ("/sources/+/clusters/+", ""),
                ("/sources/#", ""),
                ("/sources/+/+/specresync", ""),
            ],
        );
    }

    fn check_subscribe(access: &Access, rows: &[(&str, &str)]) {
        for (filter, who) in rows {
            let by_source = access.may_subscribe(&source("hub1"), filter);
            assert_eq!(by_source, *who == "S", "source, {filter}");
            let by_agent = access.may_subscribe(&agent("c1"), filter);
            assert_eq!(by_agent, *who == "A", "agent, {filter}");
            assert!(access.may_subscribe(&Principal::Everything, filter));
        }
    }

    #[test]
    fn the_filters_of_both_sides_are_allowed() {
        for access in [
            sdk_go(["sources", "clusters"], "hub1", "+"),
            sdk_go(["hubs", "consumers"], "hub1", "c1"),
            enhancement(),
        ] {
            for filter in access.dialect.source_filters("hub1").unwrap() {
                assert!(access.may_subscribe(&source("hub1"), &filter), "{filter}");
            }
            for filter in access.dialect.agent_filters("c1").unwrap() {
                assert!(access.may_subscribe(&agent("c1"), &filter), "{filter}");
            }
        }
    }

    #[test]
    fn names_fixed_in_the_config_restrict_access() {
        let maestro = sdk_go(["hubs", "consumers"], "maestro", "+");
        assert_eq!(
            maestro.rights(&agent("c1")),
            Rights::Topics {
                publish: vec![
                    "hubs/maestro/consumers/c1/agentevents".to_owned(),
                    "consumers/c1/agentbroadcast".to_owned(),
                ],
                subscribe: vec![
                    "hubs/maestro/consumers/c1/sourceevents".to_owned(),
                    "hubs/maestro/sourcebroadcast".to_owned(),
                ],
            }
        );
        let other = maestro.rights(&source("hub1"));
        assert!(!other.may_publish("hubs/maestro/consumers/c1/sourceevents"));
        assert!(!other.may_subscribe("hubs/maestro/consumers/+/agentevents"));
        let one = sdk_go(["sources", "clusters"], "hub1", "c1");
        assert!(one.may_publish(&agent("c1"), "sources/hub1/clusters/c1/agentevents"));
        assert!(!one.may_publish(&agent("c2"), "sources/hub1/clusters/c2/agentevents"));
        assert!(!one.may_subscribe(&source("hub1"), "sources/hub1/clusters/+/agentevents"));
    }

    #[test]
    fn invalid_names_and_configs_allow_nothing() {
        let none = Rights::Topics {
            publish: Vec::new(),
            subscribe: Vec::new(),
        };
        for name in ["", "+", "#", "c1/status", "C1", "c.1"] {
            for access in [open(), enhancement()] {
                assert_eq!(access.rights(&source(name)), none, "{name}");
                assert_eq!(access.rights(&agent(name)), none, "{name}");
            }
        }
        let wrong = sdk_go(["+", "clusters"], "+", "+");
        assert_eq!(wrong.rights(&agent("c1")), none);
    }

    /// Matches a topic as specified by MQTT (section 4.7), independently of the code under test.
    fn matches(filter: &[&str], topic: &[&str]) -> bool {
        match (filter, topic) {
            (["#"], _) | ([], []) => true,
            ([first, filter @ ..], [level, topic @ ..]) => {
                (*first == "+" || first == level) && matches(filter, topic)
            }
            _ => false,
        }
    }

    fn level() -> impl Strategy<Value = &'static str> {
        proptest::sample::select(vec![
            "sources",
            "clusters",
            "hub1",
            "hub10",
            "c1",
            "c10",
            "sourceevents",
            "agentevents",
            "sourcebroadcast",
            "agentbroadcast",
            "spec",
            "status",
            "specresync",
            "statusresync",
            "",
        ])
    }

    /// Generates variations of allowed filters, with some levels replaced by other words or
    /// wildcards.
    fn variations(pattern: Vec<String>) -> impl Strategy<Value = (Vec<String>, Vec<String>)> {
        let pattern = proptest::sample::select(pattern);
        let changes = proptest::collection::vec((0..4u8, level(), level()), 7);
        let cut = proptest::option::weighted(0.2, 0..6usize);
        (pattern, changes, cut).prop_map(|(pattern, changes, cut)| {
            let mut filter = Vec::new();
            let mut topic = Vec::new();
            for (pattern, (change, new, fill)) in pattern.split('/').zip(&changes) {
                let level = match change {
                    0 => "+",
                    1 => new,
                    _ => pattern,
                };
                filter.push(level.to_owned());
                topic.push(if level == "+" { fill } else { level }.to_owned());
            }
            if let Some(cut) = cut.filter(|cut| *cut < filter.len()) {
                filter.truncate(cut);
                filter.push("#".to_owned());
            }
            (filter, topic)
        })
    }

    fn all_readable() -> Vec<String> {
        let mut all = Vec::new();
        for access in [open(), enhancement()] {
            for principal in [source("hub1"), agent("c1")] {
                if let Rights::Topics { subscribe, .. } = access.rights(&principal) {
                    all.extend(subscribe);
                }
            }
        }
        all
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        /// Also checks that every readable topic may be subscribed to.
        #[test]
        fn an_allowed_filter_matches_readable_topics_only(
            (filter, topic) in variations(all_readable()),
            shared: bool,
        ) {
            let levels: Vec<_> = filter.iter().map(String::as_str).collect();
            let words: Vec<_> = topic.iter().map(String::as_str).collect();
            let text = levels.join("/");
            let text = if shared { format!("$share/g/{text}") } else { text };
            for access in [open(), enhancement()] {
                for principal in [source("hub1"), agent("c1")] {
                    let Rights::Topics { subscribe, .. } = access.rights(&principal) else {
                        unreachable!("only operators have all rights");
                    };
                    let readable = subscribe.iter().any(|pattern| {
                        matches(&pattern.split('/').collect::<Vec<_>>(), &words)
                    });
                    if access.may_subscribe(&principal, &text) {
                        prop_assert!(matches(&levels, &words));
                        prop_assert!(readable, "{text} matches {topic:?}");
                    }
                    prop_assert_eq!(access.may_subscribe(&principal, &words.join("/")), readable);
                }
            }
        }
    }
}
