//! Feedback values of one work.

use std::fmt;
use std::sync::Arc;

/// An object that works of one template put on every cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceKey {
    /// API group, empty for the core group.
    pub group: String,
    /// API version.
    pub version: String,
    /// Plural resource name.
    pub resource: String,
    /// Object name.
    pub name: String,
    /// Namespace, empty for cluster-scoped objects.
    pub namespace: String,
}

/// One value that a cluster reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// An integer.
    Integer(i64),
    /// Text, also raw JSON.
    Text(String),
    /// A boolean.
    Boolean(bool),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(value) => value.fmt(f),
            Self::Text(value) => value.fmt(f),
            Self::Boolean(value) => value.fmt(f),
        }
    }
}

/// The layout of a report: its objects and the names of their values.
pub(crate) type Shape = Vec<(ResourceKey, Vec<String>)>;

/// The feedback of one cluster.
///
/// Names are stored separately from values so that clusters can share them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub(crate) shape: Arc<Shape>,
    /// The values of all objects, in the order of `shape`.
    values: Box<[Value]>,
    pub(crate) truncated: bool,
}

impl Report {
    /// Sets whether the work's status was truncated, so that values may be missing.
    #[must_use]
    pub fn with_truncated(self, truncated: bool) -> Self {
        Self { truncated, ..self }
    }

    /// Returns each object with its values.
    pub fn resources(
        &self,
    ) -> impl Iterator<
        Item = (
            &ResourceKey,
            impl ExactSizeIterator<Item = (&str, &Value)> + Clone,
        ),
    > {
        let mut rest = &*self.values;
        self.shape.iter().map(move |(resource, names)| {
            let (own, after) = rest.split_at(names.len());
            rest = after;
            (resource, names.iter().map(String::as_str).zip(own))
        })
    }

    /// Joins the reports of several works.
    pub(crate) fn concat<'a>(reports: impl Iterator<Item = &'a Self> + Clone) -> Self {
        Self {
            shape: Arc::new(reports.clone().flat_map(|it| &*it.shape).cloned().collect()),
            values: reports.clone().flat_map(|it| &it.values).cloned().collect(),
            truncated: reports.into_iter().any(|it| it.truncated),
        }
    }

    /// Returns whether both reports have the same objects and value names.
    pub(crate) fn has_same_shape(&self, other: &Self) -> bool {
        self.shape == other.shape
    }
}

impl FromIterator<(ResourceKey, Vec<(String, Value)>)> for Report {
    fn from_iter<I: IntoIterator<Item = (ResourceKey, Vec<(String, Value)>)>>(all: I) -> Self {
        let mut values = Vec::new();
        let mut shape = Shape::new();
        for (resource, entries) in all {
            let (names, entries): (Vec<String>, Vec<Value>) = entries.into_iter().unzip();
            shape.push((resource, names));
            values.extend(entries);
        }
        Self {
            shape: Arc::new(shape),
            values: values.into(),
            truncated: false,
        }
    }
}
