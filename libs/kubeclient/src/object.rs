//! Objects whose type is erased, so that the loop that lists and watches is compiled only once.

use std::any::Any;
use std::fmt;

use kube::Resource;
use kube::api::{ObjectList, ObjectMeta};
use serde::de::DeserializeOwned;

use crate::delivered::Key;

/// An object that a watch can resume from.
pub trait Versioned: Any + Send {
    /// Returns its `metadata.resourceVersion`.
    fn resource_version(&self) -> Option<&str>;

    /// Returns its namespace, which may be empty, and its name.
    fn namespace_and_name(&self) -> (&str, &str);

    /// Returns its metadata, if it keeps that.
    fn metadata(&self) -> Option<&ObjectMeta> {
        None
    }
}

impl<K: Resource + Send + 'static> Versioned for K {
    fn resource_version(&self) -> Option<&str> {
        self.meta().resource_version.as_deref()
    }

    fn namespace_and_name(&self) -> (&str, &str) {
        let (namespace, name) = (&self.meta().namespace, &self.meta().name);
        (
            namespace.as_deref().unwrap_or_default(),
            name.as_deref().unwrap_or_default(),
        )
    }

    fn metadata(&self) -> Option<&ObjectMeta> {
        Some(self.meta())
    }
}

/// An object of the type that its [`Collection`](crate::Collection) was made for.
pub struct AnyObject(Box<dyn Versioned>);

/// Omits the content, which can be a Secret.
impl fmt::Debug for AnyObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyObject").finish_non_exhaustive()
    }
}

impl AnyObject {
    pub(crate) fn new(object: impl Versioned) -> Self {
        Self(Box::new(object))
    }

    /// Returns the object.
    ///
    /// # Panics
    ///
    /// Panics unless `K` is the type of its collection.
    pub fn downcast<K: Versioned>(self) -> K {
        let object: Box<dyn Any> = self.0;
        *object
            .downcast()
            .expect("an object has the type of its collection")
    }

    pub(crate) fn resource_version(&self) -> Option<&str> {
        self.0.resource_version()
    }

    pub(crate) fn name(&self) -> &str {
        self.0.namespace_and_name().1
    }

    pub(crate) fn key(&self) -> Key {
        Key::of(self.0.namespace_and_name())
    }

    pub(crate) fn uid(&self) -> &str {
        let uid = self.0.metadata().and_then(|it| it.uid.as_deref());
        uid.unwrap_or_default()
    }
}

/// A page of a list.
pub(crate) struct Page {
    pub(crate) items: Vec<AnyObject>,
    pub(crate) resource_version: Option<String>,
    /// Whether the server has sent only the metadata of the items.
    pub(crate) only_metadata: bool,
    /// `None` on the last page.
    pub(crate) continue_token: Option<String>,
}

/// Decodes the JSON of one value.
pub(crate) type Decode<T> = fn(&str) -> serde_json::Result<T>;

/// Decodes the objects of one type.
///
/// Both functions read a `str`, as kube's `Api` does. Each other kind of input would compile the
/// type's deserializer again.
#[derive(Clone, Copy)]
pub(crate) struct Decoder {
    pub(crate) object: Decode<AnyObject>,
    pub(crate) page: Decode<Page>,
}

impl Decoder {
    pub(crate) fn of<K: Versioned + Clone + DeserializeOwned>() -> Self {
        Self {
            object: |text| serde_json::from_str::<K>(text).map(AnyObject::new),
            page: |text| {
                let list: ObjectList<K> = serde_json::from_str(text)?;
                Ok(Page {
                    only_metadata: list.types.kind == "PartialObjectMetadataList",
                    items: list.items.into_iter().map(AnyObject::new).collect(),
                    resource_version: list.metadata.resource_version,
                    continue_token: list.metadata.continue_.filter(|token| !token.is_empty()),
                })
            },
        }
    }
}
