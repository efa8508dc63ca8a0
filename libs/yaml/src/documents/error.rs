//! Why input is refused.

/// How deep a document may nest. Real CRDs reach about 40.
pub const MAX_DEPTH: usize = 90;
/// The most memory that the anchors and aliases of one file may take.
pub const MAX_ALIAS_BYTES: usize = 32 << 20;

/// Input that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct ReadError {
    /// File and line, and the object if it is known.
    pub place: String,
    /// What is wrong there.
    pub problem: Problem,
}

/// What is wrong with a document. No message quotes a value, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// The bytes are in another encoding.
    #[error("not UTF-8, or UTF-16 with a byte order mark")]
    Encoding,
    /// The parser's message.
    #[error("{0}")]
    Syntax(String),
    /// It exceeds this depth, which is [`MAX_DEPTH`] for a file.
    #[error("nests more than {0} levels deep")]
    TooDeep(usize),
    /// It exceeds this number of nodes.
    #[error("has more than {0} keys and values")]
    TooLarge(usize),
    /// The body of a request goes on after its document.
    #[error("expected a single document")]
    SeveralDocuments,
    /// See [`MAX_ALIAS_BYTES`].
    #[error("anchors and aliases expand to more than {} MiB", MAX_ALIAS_BYTES >> 20)]
    Aliases,
    /// An alias is inside its own anchor.
    #[error("an anchor contains itself")]
    Cycle,
    /// JSON has no such key.
    #[error("a key must be a string, a number or a boolean (is this an unrendered template?)")]
    Key,
    /// A mapping has this key in an earlier line too.
    #[error("the key {0} is also in line {1}")]
    RepeatedKey(String, usize),
    /// `<<` has another value.
    #[error("<< expects a mapping or a list of mappings")]
    Merge,
    /// A scalar does not have the type of its tag.
    #[error("the value is not a valid !!{0}")]
    Tag(String),
    /// JSON has no such number.
    #[error("infinity and NaN cannot be sent to Kubernetes; put the value in quotes")]
    NotFinite,
    /// A document is a scalar or a list.
    #[error("expected an object with apiVersion and kind")]
    NotAnObject,
    /// The document is input for Kustomize.
    #[error("render it first, with kubectl kustomize")]
    Kustomization,
    /// A required field is absent.
    #[error("{0} must be set")]
    Missing(&'static str),
    /// YAML has read the field as another type.
    #[error("{0}: expected a string; put the value in quotes")]
    NotText(String),
    /// The field has the wrong type.
    #[error("{0}: expected {1}")]
    Type(String, &'static str),
}

/// A problem and its line, from 1.
pub(super) type AtLine = (usize, Problem);
