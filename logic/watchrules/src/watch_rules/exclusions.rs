//! Types that rules may not watch.

use std::collections::{BTreeMap, BTreeSet};

use crate::watch_plan::Resource;

/// The group and plural name of a type, in any version.
type Type = (String, String);

fn lower((group, resource): (&str, &str)) -> Type {
    (group.to_lowercase(), resource.to_lowercase())
}

fn type_of(resource: &Resource) -> Type {
    let (group, resource) = (resource.group(), resource.resource());
    (group.to_owned(), resource.to_owned())
}

/// The types that are excluded for all rules or for particular sinks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exclusions {
    of_all: BTreeSet<Type>,
    /// By sink, with the reason.
    of_sinks: BTreeMap<String, BTreeMap<Type, String>>,
}

/// Types that change constantly or are derived from others.
const DEFAULT_EXCLUSIONS: [(&str, &str); 11] = [
    ("", "pods"),
    ("", "events"),
    ("", "endpoints"),
    ("events.k8s.io", "events"),
    ("discovery.k8s.io", "endpointslices"),
    ("coordination.k8s.io", "leases"),
    ("apps", "controllerrevisions"),
    ("flowcontrol.apiserver.k8s.io", "flowschemas"),
    (
        "flowcontrol.apiserver.k8s.io",
        "prioritylevelconfigurations",
    ),
    ("batch", "jobs"),
    ("batch", "cronjobs"),
];

impl Exclusions {
    /// Excludes the given types, as group and plural name.
    pub fn new<'a>(types: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self {
            of_all: types.into_iter().map(lower).collect(),
            of_sinks: BTreeMap::new(),
        }
    }

    /// Excludes a type for one sink, with a human-readable reason.
    pub fn refuse(&mut self, sink: &str, of: (&str, &str), why: impl Into<String>) {
        let of_sink = self.of_sinks.entry(sink.to_owned()).or_default();
        of_sink.insert(lower(of), why.into());
    }

    /// Returns whether the type is excluded for all rules.
    pub fn contains(&self, resource: &Resource) -> bool {
        self.of_all.contains(&type_of(resource))
    }

    /// Returns why a sink rejects a type, if it does.
    pub fn refusal(&self, sink: &str, resource: &Resource) -> Option<&str> {
        let of_sink = self.of_sinks.get(sink)?;
        of_sink.get(&type_of(resource)).map(String::as_str)
    }
}

impl Default for Exclusions {
    fn default() -> Self {
        Self::new(DEFAULT_EXCLUSIONS)
    }
}
