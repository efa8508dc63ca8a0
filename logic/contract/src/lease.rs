//! What an agent says about itself on the Lease of its cluster.

/// Annotation on a Lease: the agent's version.
pub const AGENT_VERSION: &str = "muster.dev/agent-version";
/// Annotation on a Lease: the agent's [`RELEASE`].
pub const AGENT_RELEASE: &str = "muster.dev/agent-release";
/// Counts muster's releases, so that a hub can tell which agents are behind.
pub const RELEASE: u32 = 6;
/// Annotation on a Lease: the key ID of the CA that signed the agent's certificate.
pub const CERTIFICATE_ISSUER: &str = "muster.dev/certificate-issuer";
/// Annotation on a Lease: when the agent's certificate expires (RFC 3339).
pub const CERTIFICATE_EXPIRY: &str = "muster.dev/certificate-expiry";
