//! The names of objects that the hub provides and an agent looks for.

/// The namespace of [`CA_CONFIG_MAP`].
pub const CA_NAMESPACE: &str = "kube-public";
/// The ConfigMap in which an embedded hub publishes its CAs during and after a rotation.
pub const CA_CONFIG_MAP: &str = "muster-ca";
/// Its key. The last CA signs new certificates.
pub const CA_KEY: &str = "ca.crt";
/// The name of a team's service account.
pub const DEFAULT_EXECUTOR: &str = "muster-executor";
