//! Why the credentials of a kubeconfig cannot be had. No message has a secret.

use std::process::ExitStatus;
use std::time::Duration;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("the credentials were not read")]
    Unread,
    #[error("{key} {file}: {why}")]
    File {
        key: &'static str,
        file: String,
        why: String,
    },
    #[error("{0}-data is not Base64")]
    Base64(&'static str),
    #[error("the token has invalid characters")]
    Token,
    #[error(
        "auth-provider oidc has no current id-token, and muster does not refresh it; run kubectl \
         once, or use a credential plugin such as kubelogin"
    )]
    IdToken,
    #[error("a client certificate and its key must be given together")]
    HalfPair,
    #[error("the client certificate is not PEM")]
    Certificate,
    #[error("the client key is not unencrypted PEM")]
    Key,
    #[error(
        "the client key must be RSA with 2048 to 4096 bits, Ed25519, or ECDSA with P-256 or P-384; \
         P-521 is not supported"
    )]
    KeyType,
    #[error("the client certificate is for another key")]
    OtherKey,
    #[error("the credential plugin {0} {1}")]
    Plugin(String, PluginError),
    /// The CA, the proxy, a header or an auth-provider is unusable.
    #[error("{0}")]
    Setup(String),
}

/// What has happened to a credential plugin.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PluginError {
    /// With the kubeconfig's hint, if it has one.
    #[error("is not installed{0}")]
    Missing(String),
    #[error("cannot run: {0}")]
    Io(std::io::ErrorKind),
    #[error("did not finish within {0:?}")]
    Timeout(Duration),
    #[error("is forbidden by credentialPluginPolicy in {0}")]
    Denied(String),
    #[error("was not run, because {0} is no valid kuberc")]
    Preferences(String),
    #[error("needs a terminal as standard input, because its interactiveMode is Always")]
    NoTerminal,
    #[error("failed ({0})")]
    Failed(ExitStatus),
    #[error("printed 1 MiB or more")]
    TooLong,
    #[error("printed no ExecCredential with a token or a certificate")]
    NoCredential,
}
