//! Defines which events a rule matches, for both the planner and the router.
//!
//! An item matches an event if all its criteria do. [`ItemSelector::matches_type`] checks group,
//! version, resource and scope to decide what to watch. [`ItemSelector::matches_object`] checks
//! namespace and labels for each event.
//!
//! | Criterion | Empty | `*` | Otherwise |
//! |---|---|---|---|
//! | operations | all | all | those named |
//! | groups, versions | all; the planner takes one of them | all | those named, exactly |
//! | resources | – | all | names in any case; `x/*` is any subresource of x, and not x; `x/y` is one |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use muster_apimachinery::labels::Selector;

/// A kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// The object is new.
    Create,
    /// The object has changed.
    Update,
    /// The object was deleted or is terminating.
    Delete,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 3] = [Self::Create, Self::Update, Self::Delete];

    /// Returns the name used in rules and events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A set of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operations(u8);

impl Operations {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// The full set.
    pub const ALL: Self = Self(0b111);

    /// Adds an operation.
    pub const fn insert(&mut self, operation: Operation) {
        self.0 |= 1 << operation as u8;
    }

    /// Adds all operations of another set.
    pub const fn insert_all(&mut self, others: Self) {
        self.0 |= others.0;
    }

    /// Returns whether the set contains the operation.
    pub const fn contains(self, operation: Operation) -> bool {
        self.0 & (1 << operation as u8) != 0
    }
}

/// The groups or the versions that an item names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NameFilter {
    /// None are named. All match, and the planner picks the default.
    Unnamed,
    /// The wildcard `*`.
    All,
    /// Only these names.
    Only(BTreeSet<Arc<str>>),
}

impl NameFilter {
    /// Parses a list of names.
    pub fn of<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let names: BTreeSet<Arc<str>> = names.map(Into::into).collect();
        if names.is_empty() {
            Self::Unnamed
        } else if names.contains("*") {
            Self::All
        } else {
            Self::Only(names)
        }
    }

    /// Returns whether the name matches.
    pub fn matches(&self, name: &str) -> bool {
        match self {
            Self::Unnamed | Self::All => true,
            Self::Only(names) => names.contains(name),
        }
    }
}

/// A resource name in an item, in lowercase.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourcePattern {
    /// `*`: every resource.
    All,
    /// A resource by its plural.
    Named(Arc<str>),
    /// `x/*`: the subresources of x.
    Subresources(Arc<str>),
    /// `x/y`: one subresource.
    Subresource(Arc<str>, Arc<str>),
}

impl ResourcePattern {
    /// Parses a pattern, ignoring case and surrounding whitespace.
    pub fn parse(text: &str) -> Self {
        let text = text.trim().to_lowercase();
        match text.split_once('/') {
            None if text == "*" => Self::All,
            None => Self::Named(text.into()),
            Some((resource, "*")) => Self::Subresources(resource.into()),
            Some((resource, subresource)) => Self::Subresource(resource.into(), subresource.into()),
        }
    }

    /// Returns whether a resource or subresource matches. An empty name never does.
    pub fn matches(&self, resource: &str) -> bool {
        let same = |a: &str, b: &str| !a.is_empty() && a == b.to_lowercase();
        match (self, resource.split_once('/')) {
            (Self::All, _) => true,
            (Self::Named(own), None) => same(own, resource),
            (Self::Subresources(own), Some((resource, _))) => same(own, resource),
            (Self::Subresource(own, part), Some((resource, subresource))) => {
                same(own, resource) && same(part, subresource)
            }
            _ => false,
        }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("*"),
            Self::Named(name) => f.write_str(name),
            Self::Subresources(resource) => write!(f, "{resource}/*"),
            Self::Subresource(resource, subresource) => write!(f, "{resource}/{subresource}"),
        }
    }
}

/// The scope of an item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ItemScope {
    /// Cluster-scoped objects.
    Cluster,
    /// Objects in any namespace.
    AllNamespaces,
    /// Objects in this namespace. A WatchRule always has this scope.
    Namespace(Arc<str>),
}

impl ItemScope {
    /// Returns whether the scope selects namespaced types.
    pub const fn is_namespaced(&self) -> bool {
        !matches!(self, Self::Cluster)
    }

    /// Returns whether a namespace matches. `None` stands for a cluster-scoped object.
    pub fn matches(&self, namespace: Option<&str>) -> bool {
        match self {
            Self::Cluster => namespace.is_none(),
            Self::AllNamespaces => namespace.is_some(),
            Self::Namespace(own) => namespace == Some(&**own),
        }
    }
}

/// The properties of a type that rules match on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypeFacts<'a> {
    /// API group; empty for the core group.
    pub group: &'a str,
    /// API version.
    pub version: &'a str,
    /// Plural resource name.
    pub resource: &'a str,
    /// Whether its objects have a namespace.
    pub namespaced: bool,
}

/// One item of a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemSelector {
    /// Scope of the objects.
    pub reach: ItemScope,
    /// API groups.
    pub groups: NameFilter,
    /// API versions.
    pub versions: NameFilter,
    /// Resources; one of them has to match.
    pub resources: BTreeSet<ResourcePattern>,
    /// Kinds of change.
    pub operations: Operations,
    /// Requirements on labels, all of which have to hold.
    pub labels: Selector,
}

impl ItemSelector {
    /// Returns whether the type matches.
    pub fn matches_type(&self, of: TypeFacts<'_>) -> bool {
        self.matches_scope(of.namespaced)
            && self.groups.matches(of.group)
            && self.versions.matches(of.version)
            && self.resources.iter().any(|own| own.matches(of.resource))
    }

    /// Returns whether a namespaced or cluster-scoped type can match.
    pub const fn matches_scope(&self, namespaced: bool) -> bool {
        self.reach.is_namespaced() == namespaced
    }

    /// Returns whether an object of a matching type matches. The namespace is always checked,
    /// because the watch may be wider.
    pub fn matches_object(
        &self,
        namespace: Option<&str>,
        labels: &BTreeMap<String, String>,
    ) -> bool {
        self.reach.matches(namespace) && self.labels.matches(labels)
    }

    /// Returns whether an event matches.
    pub fn matches(
        &self,
        operation: Operation,
        of: TypeFacts<'_>,
        namespace: Option<&str>,
        labels: &BTreeMap<String, String>,
    ) -> bool {
        self.operations.contains(operation)
            && self.matches_type(of)
            && self.matches_object(namespace, labels)
    }
}
