//! Ownership of client ids.
//!
//! A client that connects with an id disconnects its current user and takes over its queue. So an
//! id must be derived from the client's name or be listed for it.

use std::collections::HashMap;

use muster_cloudevents::access::Principal;

/// The suffixes after the cluster name in the client ids of muster's and sdk-go's agents.
const AGENT_SUFFIXES: [&str; 2] = ["-work-agent", "-work-agent-client"];
/// The suffix after the source id in the client id of a muster hub.
const SOURCE_SUFFIX: &str = "-source";
/// The prefix of the ids that mqtt5 assigns. 32 random hex digits follow.
const ASSIGNED: &str = "auto-";
const ASSIGNED_DIGITS: usize = 32;

/// Decides which principal may use a client id.
#[derive(Debug, Default)]
pub(crate) struct ClientIds {
    listed: HashMap<String, Principal>,
    /// The known principal and login names, with their principals.
    names: HashMap<String, Vec<Principal>>,
    /// Whether clients with unlisted names can connect, for example by certificate.
    open: bool,
}

impl ClientIds {
    /// Reserves an id for a principal. Returns false if another principal has it.
    pub(crate) fn list(&mut self, client_id: &str, principal: &Principal) -> bool {
        let before = self.listed.insert(client_id.to_owned(), principal.clone());
        before.is_none_or(|before| before == *principal)
    }

    /// Registers a name of a principal.
    pub(crate) fn name(&mut self, name: &str, principal: &Principal) {
        let known = self.names.entry(name.to_owned()).or_default();
        if !known.contains(principal) {
            known.push(principal.clone());
        }
    }

    /// Allows for clients with unlisted names.
    pub(crate) fn open(&mut self) {
        self.open = true;
    }

    /// Whether a principal that has logged in by this name may use a client id.
    pub(crate) fn may_use(
        &self,
        principal: &Principal,
        login: Option<&str>,
        client_id: &str,
    ) -> bool {
        let own = match principal {
            // An operator may do everything.
            Principal::Everything => return true,
            Principal::Agent(name) | Principal::Source(name) => name.as_str(),
        };
        if let Some(owner) = self.listed.get(client_id) {
            return owner == principal;
        }
        if is_assigned(client_id) {
            return true;
        }
        if let Some(owner) = fixed_owner(client_id) {
            return owner == *principal;
        }
        [Some(own), login]
            .into_iter()
            .flatten()
            .any(|name| self.is_derived(name, principal, client_id))
    }

    fn is_derived(&self, name: &str, principal: &Principal, client_id: &str) -> bool {
        let Some(rest) = client_id.strip_prefix(name) else {
            return false;
        };
        let fits = match rest.chars().next() {
            None => true,
            // The id may start with a longer name: `edge-2-agent` belongs to `edge-2`, not `edge`.
            Some('-') => !self.open,
            Some(next) => !is_part_of_name(next),
        };
        fits && !self.is_contested(name, principal, client_id)
    }

    /// Whether another principal has a name that matches at least as much of the id.
    fn is_contested(&self, name: &str, principal: &Principal, client_id: &str) -> bool {
        let ends = client_id
            .char_indices()
            .filter(|(at, next)| *at >= name.len() && (*next == '-' || !is_part_of_name(*next)))
            .map(|(at, _)| at)
            .chain([client_id.len()]);
        ends.filter_map(|end| self.names.get(&client_id[..end]))
            .flatten()
            .any(|other| other != principal)
    }
}

/// Returns whether a character can appear in the name of a cluster or source.
const fn is_part_of_name(letter: char) -> bool {
    matches!(letter, 'a'..='z' | 'A'..='Z' | '0'..='9' | '-')
}

fn is_assigned(client_id: &str) -> bool {
    let digits = client_id.strip_prefix(ASSIGNED);
    digits.is_some_and(|digits| {
        digits.len() == ASSIGNED_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Returns the owner implied by a well-known suffix, even if that name is not listed.
fn fixed_owner(client_id: &str) -> Option<Principal> {
    let of_agent = |suffix: &&str| client_id.strip_suffix(*suffix);
    if let Some(cluster) = AGENT_SUFFIXES.iter().find_map(of_agent) {
        return Some(Principal::Agent(cluster.to_owned()));
    }
    let source = client_id.strip_suffix(SOURCE_SUFFIX)?;
    Some(Principal::Source(source.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(name: &str) -> Principal {
        Principal::Agent(name.to_owned())
    }

    fn source(name: &str) -> Principal {
        Principal::Source(name.to_owned())
    }

    fn known() -> ClientIds {
        let mut ids = ClientIds::default();
        for name in ["edge", "edge-1", "edge-2"] {
            ids.name(name, &agent(name));
        }
        ids.name("hub1", &source("hub1"));
        ids.name("the-hub", &source("hub1"));
        assert!(ids.list("factory-7", &agent("edge-1")));
        ids
    }

    #[test]
    fn a_derived_id_belongs_to_its_principal() {
        let ids = known();
        for (client_id, owner) in [
            ("edge-1", agent("edge-1")),
            ("edge-1-work-agent", agent("edge-1")),
            ("edge-1-work-agent-client", agent("edge-1")),
            ("edge-1-anything", agent("edge-1")),
            ("edge-1:anything", agent("edge-1")),
            ("edge-2.x", agent("edge-2")),
            ("edge", agent("edge")),
            ("edge-x", agent("edge")),
            ("edge-10", agent("edge")),
            ("edge-work-agent", agent("edge")),
            ("hub1", source("hub1")),
            ("hub1-source", source("hub1")),
            ("hub1-client-0", source("hub1")),
            ("factory-7", agent("edge-1")),
        ] {
            for asks in [
                agent("edge"),
                agent("edge-1"),
                agent("edge-2"),
                source("hub1"),
            ] {
                let may = ids.may_use(&asks, None, client_id);
                assert_eq!(may, asks == owner, "{asks:?}, {client_id}");
            }
            assert!(ids.may_use(&Principal::Everything, None, client_id));
        }
    }

    #[test]
    fn an_id_without_a_name_in_it_has_to_be_listed() {
        let mut ids = known();
        for client_id in [
            "agent",
            "edge1",
            "edge-",
            "xedge-1",
            "",
            "auto-1",
            "-work-agent",
        ] {
            assert!(
                !ids.may_use(&agent("edge-1"), None, client_id),
                "{client_id}"
            );
        }
        assert!(
            !ids.list("factory-7", &agent("edge-2")),
            "it is listed twice"
        );
    }

    #[test]
    fn the_name_of_a_login_counts_like_that_of_its_principal() {
        let ids = known();
        assert!(ids.may_use(&source("hub1"), Some("the-hub"), "the-hub-1"));
        assert!(!ids.may_use(&agent("edge"), Some("edge"), "the-hub-1"));
        assert!(!ids.may_use(&agent("edge"), Some("the"), "the-hub-1"));
    }

    #[test]
    fn any_client_may_use_an_assigned_id() {
        let id = format!("auto-{:032x}", 7);
        assert!(known().may_use(&agent("edge-1"), None, &id));
    }

    /// A cluster that is known by its certificate only is not on any list.
    #[test]
    fn ids_of_unlisted_clusters_are_protected() {
        let mut ids = ClientIds::default();
        ids.name("edge", &agent("edge"));
        ids.open();
        for client_id in ["edge-7", "edge-7-work-agent", "edge-7-client"] {
            assert!(!ids.may_use(&agent("edge"), None, client_id), "{client_id}");
        }
        assert!(ids.may_use(&agent("edge-7"), None, "edge-7-work-agent"));
        assert!(ids.may_use(&agent("edge-7"), None, "edge-7"));
        assert!(ids.may_use(&agent("edge"), None, "edge-work-agent"));
        assert!(ids.may_use(&agent("edge"), None, "edge:7"));
    }

    #[test]
    fn ids_derived_from_a_shared_name_must_be_listed() {
        let mut ids = known();
        ids.name("hub1", &agent("hub1"));
        assert!(ids.list("hub1-listed", &source("hub1")));
        for (client_id, owner) in [
            ("hub1", None),
            ("hub1:a", None),
            ("hub1-client-0", None),
            ("hub1-work-agent", Some(agent("hub1"))),
            ("hub1-source", Some(source("hub1"))),
            ("hub1-listed", Some(source("hub1"))),
        ] {
            for principal in [agent("hub1"), source("hub1")] {
                let allowed = ids.may_use(&principal, None, client_id);
                assert_eq!(allowed, owner.as_ref() == Some(&principal), "{client_id}");
            }
        }
    }

    #[test]
    fn an_unlisted_cluster_cannot_take_the_ids_of_a_source() {
        let mut ids = known();
        ids.name("source.hub1", &source("hub1"));
        ids.open();
        for (cluster, client_id) in [("hub1", "hub1:a"), ("source", "source.hub1")] {
            assert!(!ids.may_use(&agent(cluster), None, client_id));
            assert!(ids.may_use(&source("hub1"), Some("source.hub1"), client_id));
        }
    }
}
