//! The folder that a set comes from.

use std::fmt;
use std::path::PathBuf;

use kube::core::ObjectMeta;
use serde::{Deserialize, Serialize};

/// Annotation on a set: the tree and the folder that `muster apply` has read it from, by which `--prune`
/// knows it.
pub(crate) const TREE_ANNOTATION: &str = "muster.dev/tree";

/// The value of [`TREE_ANNOTATION`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The value of the key `tree`.
    pub(crate) name: String,
    /// `NAMESPACE/NAME` of the set with which the tree came to the hub. A new set inherits it from the
    /// others of its tree, so it tells apart two trees that have one name.
    pub(crate) founder: String,
    /// The default namespace of the command, if the set is in that. It tells apart the copies of one tree
    /// in two namespaces.
    pub(crate) home: Option<String>,
    /// The path from the folder of that key.
    pub(crate) folder: PathBuf,
}

impl Origin {
    pub(crate) fn read(set: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(set.annotations.as_ref()?.get(TREE_ANNOTATION)?).ok()
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.folder.to_string_lossy();
        let value = serde_json::json!({"name": self.name, "founder": self.founder, "home": self.home, "folder": folder});
        value.fmt(f)
    }
}
