//! The error of this crate.

/// A key, request or certificate is unusable, or could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PkiError {
    /// The input has no PEM block of this type.
    #[error("it has no PEM block of type {0}")]
    NoBlock(&'static str),
    /// The input exceeds this many bytes.
    #[error("it is larger than {0} bytes")]
    TooLarge(usize),
    /// The content of the block is invalid.
    #[error("failed to parse the {what}: {why}")]
    Malformed {
        /// The expected content.
        what: &'static str,
        /// The parser's error.
        why: String,
    },
    /// A request was not signed by its own key.
    #[error("the signature of the request is invalid")]
    Signature,
    /// Only ECDSA P-256 keys can sign.
    #[error("the key is not an ECDSA P-256 key")]
    KeyType,
    /// A key does not belong to its certificate.
    #[error("the key does not match the certificate")]
    Mismatch,
    /// Generating or signing failed.
    #[error("failed to sign: {0}")]
    Sign(String),
}

impl PkiError {
    pub(crate) fn malformed<E: ToString>(what: &'static str) -> impl Fn(E) -> Self {
        move |error| Self::Malformed {
            what,
            why: error.to_string(),
        }
    }
}

impl From<rcgen::Error> for PkiError {
    fn from(error: rcgen::Error) -> Self {
        Self::Sign(error.to_string())
    }
}
