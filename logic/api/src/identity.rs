//! Distinct types for the names and IDs that muster stores and passes between components.
//!
//! Each is an immutable string that is cheap to clone and serialises as a plain string. It
//! dereferences to `str`, so lookups can borrow a name from a topic or an object without
//! allocating. The types do not validate their contents.
//!
//! Names of clusters and works are keys of large tables. Up to 23 bytes they are stored inline, so
//! that a comparison does not miss the CPU cache.
//!
//! ```
//! use std::collections::HashMap;
//!
//! use muster_api::{ClusterName, WorkName};
//!
//! let works = HashMap::from([(ClusterName::from("edge-1"), WorkName::from("web"))]);
//! assert_eq!(works["edge-1"], "web");
//! ```
//!
//! One kind of identity does not convert into another:
//!
//! ```compile_fail,E0277
//! let cluster: muster_api::ClusterName = muster_api::WorkName::from("web").into();
//! ```

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident($text:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name($text);

        impl $name {
            /// Returns the identity as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<&String> for $name {
            fn from(text: &String) -> Self {
                text.as_str().into()
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }

        impl From<$name> for String {
            fn from(identity: $name) -> Self {
                identity.as_str().to_owned()
            }
        }

        impl PartialEq<str> for $name {
            fn eq(&self, other: &str) -> bool {
                self.as_str() == other
            }
        }

        impl PartialEq<&str> for $name {
            fn eq(&self, other: &&str) -> bool {
                self.as_str() == *other
            }
        }

        impl PartialEq<String> for $name {
            fn eq(&self, other: &String) -> bool {
                self.as_str() == other
            }
        }

        impl PartialEq<$name> for &str {
            fn eq(&self, other: &$name) -> bool {
                *self == other.as_str()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        // Messages quote names with `{:?}`, so the type's name must not appear.
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
}

identity! {
    /// The name of a ManagedCluster, which is also the hub namespace of its works.
    ClusterName(SmolStr)
}

identity! {
    /// The name of a ManifestWork. It is unique within a cluster.
    WorkName(SmolStr)
}

identity! {
    /// The ID of a CloudEvents source, as it appears in topics.
    SourceId(Arc<str>)
}

identity! {
    /// The `resourceid` of a resource that is sent as events. For a ManifestWork, this is its UID.
    ResourceId(Arc<str>)
}
