//! Sets of field paths: what a manager owns. `FieldsV1` is their JSON form.

use std::cmp::Ordering;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::element::Element;
use super::error::ParseError;

/// A tree of paths. Cheap to clone: sets share the subtrees that an operation leaves unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Ordered by step and never empty. No branch is empty either.
    branches: Option<Arc<Vec<Branch>>>,
}

/// The paths of a set that start with one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The first step.
    pub step: Element,
    /// Whether the step alone is a path of the set. Paths below it do not make it one.
    pub member: bool,
    /// The rest of the longer paths.
    pub below: FieldSet,
}

impl Branch {
    fn is_empty(&self) -> bool {
        !self.member && self.below.is_empty()
    }
}

/// Collects branches in any order. Those with the same step are united.
impl FromIterator<Branch> for FieldSet {
    fn from_iter<I: IntoIterator<Item = Branch>>(branches: I) -> Self {
        Self::new(branches.into_iter().collect())
    }
}

impl FieldSet {
    fn new(mut branches: Vec<Branch>) -> Self {
        branches.retain(|branch| !branch.is_empty());
        if !branches.is_sorted_by(|a, b| a.step < b.step) {
            branches.sort_by(|a, b| a.step.cmp(&b.step));
            let unite = |same: &[Branch]| {
                if let [only] = same {
                    return only.clone();
                }
                let below = same.iter().flat_map(|branch| branch.below.branches());
                Branch {
                    step: same[0].step.clone(),
                    member: same.iter().any(|branch| branch.member),
                    below: Self::new(below.cloned().collect()),
                }
            };
            let by_step = branches.chunk_by(|a, b| a.step == b.step);
            branches = by_step.map(unite).collect();
        }
        Self {
            branches: (!branches.is_empty()).then(|| branches.into()),
        }
    }

    /// A set of paths of plain fields.
    pub fn of_fields(paths: &[&[&str]]) -> Self {
        let branch = |path: &&[&str]| {
            let (name, rest) = path.split_first()?;
            Some(Branch {
                step: Element::field(name),
                member: rest.is_empty(),
                below: Self::of_fields(&[rest]),
            })
        };
        paths.iter().filter_map(branch).collect()
    }

    /// Returns whether the set has no paths.
    pub fn is_empty(&self) -> bool {
        self.branches.is_none()
    }

    /// Returns the branches, ordered by step.
    pub fn branches(&self) -> &[Branch] {
        self.branches.as_deref().map_or(&[], Vec::as_slice)
    }

    fn branch(&self, step: &Element) -> Option<&Branch> {
        let branches = self.branches();
        let at = branches.binary_search_by(|branch| branch.step.cmp(step));
        at.ok().map(|at| &branches[at])
    }

    /// Returns whether `path` is in the set.
    pub fn has(&self, path: &[Element]) -> bool {
        match path {
            [] => false,
            [last] => self.has_member(last),
            [first, rest @ ..] => self.child(first).is_some_and(|c| c.has(rest)),
        }
    }

    /// Returns whether the path that consists of `step` alone is in the set.
    pub fn has_member(&self, step: &Element) -> bool {
        self.branch(step).is_some_and(|branch| branch.member)
    }

    /// Returns the paths below `step`, if there are any.
    pub fn child(&self, step: &Element) -> Option<&Self> {
        Some(&self.branch(step)?.below).filter(|below| !below.is_empty())
    }

    /// Every path: at each level the members first, then what is below.
    pub fn paths(&self) -> Vec<Vec<Element>> {
        let branches = self.branches().iter();
        let members = branches.clone().filter(|branch| branch.member);
        let mut paths: Vec<_> = members.map(|branch| vec![branch.step.clone()]).collect();
        for branch in branches {
            paths.extend(branch.below.paths().into_iter().map(|mut path| {
                path.insert(0, branch.step.clone());
                path
            }));
        }
        paths
    }

    /// Returns the paths that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        if other.is_empty() {
            return self.clone();
        }
        if self.is_empty() {
            return other.clone();
        }
        let (mut ours, mut theirs) = (self.branches(), other.branches());
        let mut all = Vec::with_capacity(ours.len().max(theirs.len()));
        while let ([a, more_ours @ ..], [b, more_theirs @ ..]) = (ours, theirs) {
            let next;
            (next, ours, theirs) = match a.step.cmp(&b.step) {
                Ordering::Less => (a.clone(), more_ours, theirs),
                Ordering::Greater => (b.clone(), ours, more_theirs),
                Ordering::Equal => {
                    let both = Branch {
                        step: a.step.clone(),
                        member: a.member || b.member,
                        below: a.below.union(&b.below),
                    };
                    (both, more_ours, more_theirs)
                }
            };
            all.push(next);
        }
        all.extend(ours.iter().chain(theirs).cloned());
        Self {
            branches: Some(all.into()),
        }
    }

    /// Returns the paths that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let both = self.branches().iter().filter_map(|ours| {
            let theirs = other.branch(&ours.step)?;
            Some(Branch {
                step: ours.step.clone(),
                member: ours.member && theirs.member,
                below: ours.below.intersection(&theirs.below),
            })
        });
        both.collect()
    }

    /// Returns the paths that are not in `other`. The children of a removed path are kept.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        self.without(other, false)
    }

    /// Like [`Self::difference`], but also removes the children.
    #[must_use]
    pub fn recursive_difference(&self, other: &Self) -> Self {
        self.without(other, true)
    }

    fn without(&self, other: &Self, recursive: bool) -> Self {
        let branches = self.branches().iter();
        if branches.clone().all(|b| other.branch(&b.step).is_none()) {
            return self.clone();
        }
        let left = branches.filter_map(|ours| match other.branch(&ours.step) {
            None => Some(ours.clone()),
            Some(theirs) if recursive && theirs.member => None,
            Some(theirs) => Some(Branch {
                step: ours.step.clone(),
                member: ours.member && !theirs.member,
                below: ours.below.without(&theirs.below, recursive),
            }),
        });
        left.collect()
    }

    /// The set as `FieldsV1`.
    pub fn to_json(&self) -> Value {
        Value::Object(self.to_map())
    }

    fn to_map(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        for branch in self.branches() {
            let mut below = branch.below.to_map();
            if branch.member && !below.is_empty() {
                below.insert(".".to_owned(), Map::new().into());
            }
            fields.insert(branch.step.text(), below.into());
        }
        fields
    }

    /// Reads `FieldsV1`.
    ///
    /// # Errors
    ///
    /// Fails on a malformed key or a value that is not an object.
    pub fn from_json(fields: &Value) -> Result<Self, ParseError> {
        let fields = object(fields)?;
        if fields.is_empty() {
            return Ok(Self::default());
        }
        let mut branches = Vec::with_capacity(fields.len());
        for (key, json) in fields.iter().filter(|(key, _)| *key != ".") {
            let Some(step) = Element::parse(key)? else {
                continue;
            };
            let below = Self::from_json(json)?;
            let member = below.is_empty() || object(json)?.contains_key(".");
            branches.push(Branch {
                step,
                member,
                below,
            });
        }
        Ok(Self::new(branches))
    }
}

fn object(fields: &Value) -> Result<&Map<String, Value>, ParseError> {
    fields
        .as_object()
        .ok_or_else(|| ParseError::NotAnObject(fields.clone()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(fields: &Value) -> FieldSet {
        FieldSet::from_json(fields).unwrap()
    }

    #[test]
    fn sets_survive_a_round_trip() {
        let fields = json!({
            "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
            "f:spec": {
                "f:containers": {"k:{\"name\":\"a\"}": {".": {}, "f:image": {}}},
                "f:finalizers": {"v:\"x\"": {}},
                "f:replicas": {},
            },
        });
        assert_eq!(set(&fields).to_json(), fields);
        assert!(set(&json!({})).is_empty());
        let text: Vec<String> = set(&fields)
            .paths()
            .iter()
            .map(|p| super::super::element::path_text(p))
            .collect();
        assert_eq!(
            text,
            [
                ".metadata.labels",
                ".metadata.labels.app",
                ".spec.replicas",
                ".spec.containers[name=\"a\"]",
                ".spec.containers[name=\"a\"].image",
                ".spec.finalizers[=\"x\"]",
            ]
        );
    }

    #[test]
    fn unknown_steps_are_dropped_and_damage_is_refused() {
        assert_eq!(
            set(&json!({"z:1": {}, "f:a": {}})).to_json(),
            json!({"f:a": {}})
        );
        for fields in [json!([]), json!({"a": {}}), json!({"f:a": 1})] {
            assert!(FieldSet::from_json(&fields).is_err(), "{fields}");
        }
    }

    #[test]
    fn sets_combine() {
        let a = set(&json!({"f:a": {".": {}, "f:b": {}}, "f:c": {}, "f:d": {"f:e": {}}}));
        let b = set(&json!({"f:a": {}, "f:d": {"f:e": {}, "f:f": {}}}));
        assert_eq!(
            a.union(&b).to_json(),
            json!({"f:a": {".": {}, "f:b": {}}, "f:c": {}, "f:d": {"f:e": {}, "f:f": {}}})
        );
        assert_eq!(
            a.intersection(&b).to_json(),
            json!({"f:a": {}, "f:d": {"f:e": {}}})
        );
        assert_eq!(
            a.difference(&b).to_json(),
            json!({"f:a": {"f:b": {}}, "f:c": {}})
        );
        assert_eq!(a.recursive_difference(&b).to_json(), json!({"f:c": {}}));
    }

    #[test]
    fn two_spellings_of_one_step_are_united() {
        let twice =
            json!({r#"k:{"a":1,"b":2}"#: {"f:x": {}}, r#"k:{"b":2,"a":1}"#: {".": {}, "f:y": {}}});
        assert_eq!(
            set(&twice).to_json(),
            json!({r#"k:{"a":1,"b":2}"#: {".": {}, "f:x": {}, "f:y": {}}})
        );
    }

    #[test]
    fn membership_is_not_inherited() {
        let set = FieldSet::of_fields(&[&["a", "b"]]);
        let path = [Element::field("a"), Element::field("b")];
        assert!(set.has(&path));
        assert!(!set.has(&path[..1]));
        assert!(!set.has(&[]));
    }
}
