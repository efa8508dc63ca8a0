//! The CertificateSigningRequest of an agent.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::conditions::TRUE;
use muster_pki::{Key, PkiError, SigningRequest};

use crate::names;

/// A hub that takes longer to sign an approved request has no signer.
pub const SIGNING_TIME: Duration = Duration::from_secs(60);
/// What to do about such a hub.
pub const WITHOUT_SIGNER: &str = "if it signs no client certificates, as on EKS, give each agent a service account token instead: see deploy/kustomize/hub-agent-access";

/// Returns when a request was approved, if it still waits for its certificate.
pub fn unsigned_since(request: &CertificateSigningRequest) -> Option<Timestamp> {
    let status = request.status.as_ref()?;
    if status.certificate.is_some() || State::of(request) != State::Approved {
        return None;
    }
    let conditions = status.conditions.iter().flatten();
    let times = conditions.flat_map(|it| &it.last_update_time);
    times
        .chain(&request.metadata.creation_timestamp)
        .map(|it| it.0)
        .max()
}

/// The decision on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// There is none yet.
    Pending,
    /// It was approved, and may or may not be signed.
    Approved,
    /// It was denied, or the signer failed.
    Refused,
}

impl State {
    /// Reads the conditions of a request.
    pub fn of(request: &CertificateSigningRequest) -> Self {
        let conditions = request
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let has = |type_: &str| {
            conditions
                .clone()
                .any(|it| it.type_ == type_ && it.status == TRUE)
        };
        if has("Denied") || has("Failed") {
            Self::Refused
        } else if has("Approved") {
            Self::Approved
        } else {
            Self::Pending
        }
    }
}

/// A request that asks for the identity of one cluster's agent and for nothing more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRequest {
    /// The name of the object.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// When it was created.
    pub created: Timestamp,
    /// The agent's cluster.
    pub cluster: String,
    /// The user that created it.
    pub requester: String,
    /// Whether that user is in [`names::AUTO_ACCEPT_GROUP`].
    pub auto_accept: bool,
    /// Whether that user asks for the identity that it already has.
    pub is_renewal: bool,
    /// The decision.
    pub state: State,
}

impl AgentRequest {
    /// Returns `None` for any other request, which the hub ignores as upstream does.
    pub fn read(request: &CertificateSigningRequest) -> Option<Self> {
        let CertificateSigningRequest { metadata, spec, .. } = request;
        let cluster = names::owner(metadata).filter(|name| names::is_cluster_name(name))?;
        if spec.signer_name != names::SIGNER {
            return None;
        }
        let subject = SigningRequest::parse(&spec.request.0).ok()?.subject;
        let groups = subject
            .organizations
            .iter()
            .filter(|group| *group != names::AGENTS_GROUP);
        if names::cluster_of(&subject.common_name)? != cluster
            || !groups.eq([&names::cluster_group(cluster)])
        {
            return None;
        }
        let requester = spec.username.clone().unwrap_or_default();
        Some(Self {
            name: metadata.name.clone()?,
            uid: metadata.uid.clone()?,
            created: metadata.creation_timestamp.as_ref()?.0,
            cluster: cluster.to_owned(),
            auto_accept: spec
                .groups
                .iter()
                .flatten()
                .any(|it| it == names::AUTO_ACCEPT_GROUP),
            is_renewal: requester == subject.common_name,
            requester,
            state: State::of(request),
        })
    }

    /// Returns whether it waits for an administrator.
    pub fn awaits_acceptance(&self) -> bool {
        self.state == State::Pending && !self.is_renewal
    }
}

/// Returns the request with this name for an agent's key.
///
/// # Errors
///
/// Fails if the system has no randomness.
pub fn new(
    name: &str,
    cluster: &str,
    agent: &str,
    key: &Key,
) -> Result<CertificateSigningRequest, PkiError> {
    let pem = SigningRequest::create(&names::agent_subject(cluster, agent), key)?;
    let usages = ["digital signature", "key encipherment", "client auth"];
    Ok(CertificateSigningRequest {
        metadata: names::metadata(cluster, name),
        spec: CertificateSigningRequestSpec {
            request: ByteString(pem.into_bytes()),
            signer_name: names::SIGNER.to_owned(),
            usages: Some(usages.map(str::to_owned).into()),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    })
}

/// Adds the condition that approves a request.
pub fn approve(request: &mut CertificateSigningRequest, reason: &str, now: Timestamp) {
    let conditions = request
        .status
        .get_or_insert_default()
        .conditions
        .get_or_insert_default();
    conditions.push(CertificateSigningRequestCondition {
        type_: "Approved".to_owned(),
        status: TRUE.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some("Approved for the agent of an accepted cluster.".to_owned()),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
}

#[cfg(test)]
mod tests {
    use muster_pki::Subject;

    use super::*;

    fn stored() -> CertificateSigningRequest {
        let mut request = new("c1-x", "c1", "a", &Key::generate().unwrap()).unwrap();
        request.metadata.uid = Some("uid".to_owned());
        request.metadata.creation_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        request
    }

    #[test]
    fn only_the_exact_identity_of_the_labelled_cluster_is_an_agents() {
        let full = |name: &str| name.replace('@', "system:open-cluster-management:");
        for (user, groups, expected) in [
            ("@c1:a", &["@c1", "@managed-clusters"][..], true),
            ("@c1:a", &["@c1"], true),
            ("@c1:a", &["@c1-x"], false),
            ("@c1:a", &["@c1", "@c2"], false),
            ("@c1:a", &["@c1", "system:masters"], false),
            ("@c1:a", &["@managed-clusters"], false),
            ("@c2:a", &["@c1"], false),
            ("@c1:a:b", &["@c1"], false),
            ("@c1:", &["@c1"], false),
            ("admin", &["@c1"], false),
        ] {
            let subject = Subject::new(full(user), groups.iter().map(|group| full(group)));
            let pem = SigningRequest::create(&subject, &Key::generate().unwrap()).unwrap();
            let mut request = stored();
            request.spec.request = ByteString(pem.into_bytes());
            assert_eq!(
                AgentRequest::read(&request).is_some(),
                expected,
                "{user} {groups:?}"
            );
        }
    }

    #[test]
    fn a_request_needs_its_label_its_signer_and_valid_pem() {
        let changes: [fn(&mut CertificateSigningRequest); 3] = [
            |request| request.metadata.labels = None,
            |request| request.spec.signer_name = "example.org/other".to_owned(),
            |request| request.spec.request.0.truncate(100),
        ];
        for change in changes {
            let mut request = stored();
            change(&mut request);
            assert_eq!(AgentRequest::read(&request), None);
        }
    }

    #[test]
    fn a_renewal_comes_from_the_identity_that_it_asks_for() {
        let mut request = stored();
        for (agent, expected) in [("a", true), ("b", false)] {
            request.spec.username = Some(names::agent_subject("c1", agent).common_name);
            assert_eq!(AgentRequest::read(&request).unwrap().is_renewal, expected);
        }
        assert_eq!(State::of(&request), State::Pending);
        approve(&mut request, "Test", Timestamp::UNIX_EPOCH);
        assert_eq!(State::of(&request), State::Approved);
    }
}
