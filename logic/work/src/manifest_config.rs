//! Matches a work's `manifestConfigs` to its objects.

use std::collections::HashMap;

use muster_api::work::{
    ConditionRule, FeedbackRule, FeedbackScrapeType, ManifestConfigOption, UpdateStrategy,
    UpdateStrategyType,
};
use muster_contract::entries::STAND_INS_MARKER;
use thiserror::Error;

use crate::ownership::ObjectId;

/// The options for one object, merged from all matching entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EffectiveConfig<'a> {
    /// Rules of the first matching entry that has any.
    pub feedback_rules: &'a [FeedbackRule],
    /// Rules of the first matching entry that has any.
    pub condition_rules: &'a [ConditionRule],
    /// Strategy of the first matching entry that has one.
    pub update_strategy: Option<&'a UpdateStrategy>,
    /// Whether that entry is for this object, and not the default for all.
    pub has_own_strategy: bool,
    /// Whether the object is watched or polled.
    pub scrape: &'a FeedbackScrapeType,
}

impl EffectiveConfig<'_> {
    /// Nothing configured.
    pub const NONE: EffectiveConfig<'static> = EffectiveConfig {
        feedback_rules: &[],
        condition_rules: &[],
        update_strategy: None,
        has_own_strategy: false,
        scrape: &FeedbackScrapeType::Poll,
    };

    /// Returns the update strategy, which defaults to `Update`.
    pub fn strategy(&self) -> &UpdateStrategyType {
        self.update_strategy
            .map_or(&UpdateStrategyType::Update, |strategy| &strategy.type_)
    }

    /// Names an option that the update strategy does not follow, although it writes the object.
    ///
    /// Differs from upstream, which ignores the option silently.
    pub fn ignored_option(&self) -> Option<&'static str> {
        let options = self.update_strategy?.server_side_apply.as_ref()?;
        (*self.strategy() == UpdateStrategyType::Update && !options.ignore_fields.is_empty())
            .then_some("updateStrategy.serverSideApply.ignoreFields needs the type ServerSideApply")
    }
}

/// Maximum number of character comparisons for wildcards in one pass over a work. This takes a few
/// tens of milliseconds.
pub const MAX_WILDCARD_STEPS: usize = 10_000_000;

/// Wildcard matching exceeded [`MAX_WILDCARD_STEPS`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "manifestConfigs: matching the wildcards of resourceIdentifier with the objects of the work \
     takes more than {MAX_WILDCARD_STEPS} steps, reached at {resource} {namespace}/{name}"
)]
pub struct TooManyWildcards {
    /// Resource of the object.
    pub resource: String,
    /// Its namespace; empty for a cluster-scoped object.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// A work's options, indexed by object.
#[derive(Debug)]
pub struct ManifestConfigs<'a> {
    entries: &'a [ManifestConfigOption],
    /// Positions of the entries without wildcards, by object.
    exact: HashMap<ObjectId<'a>, Vec<usize>>,
    /// Positions of the entries with wildcards, by group and resource.
    wildcards: HashMap<(&'a str, &'a str), Vec<usize>>,
    /// Positions of the entries that apply to any object.
    unconditional: Vec<usize>,
    /// The strategy of the entry whose whole identifier is `*`.
    default_strategy: Option<&'a UpdateStrategy>,
    steps_left: usize,
}

impl<'a> ManifestConfigs<'a> {
    /// Indexes the options of a work for one pass over its manifests.
    pub fn new(entries: &'a [ManifestConfigOption]) -> Self {
        let mut own = entries.split(|it| {
            let id = &it.resource_identifier;
            (&*id.group, &*id.resource) == STAND_INS_MARKER
        });
        let entries = own.next().unwrap_or_default();
        let mut exact: HashMap<_, Vec<_>> = HashMap::new();
        let mut wildcards: HashMap<_, Vec<_>> = HashMap::new();
        for (position, entry) in entries.iter().enumerate() {
            let identifier = &entry.resource_identifier;
            let (group, resource) = (&*identifier.group, &*identifier.resource);
            let (namespace, name) = (&*identifier.namespace, &*identifier.name);
            if namespace.contains('*') || name.contains('*') {
                let candidates = wildcards.entry((group, resource)).or_default();
                candidates.push(position);
            } else {
                let object = ObjectId {
                    group,
                    resource,
                    namespace,
                    name,
                };
                exact.entry(object).or_default().push(position);
            }
        }
        let mut defaults = entries.iter().filter(|entry| {
            let id = &entry.resource_identifier;
            [&id.group, &id.resource, &id.namespace, &id.name] == ["*"; 4]
        });
        Self {
            default_strategy: defaults.find_map(|entry| entry.update_strategy.as_ref()),
            entries,
            exact,
            wildcards,
            unconditional: Vec::new(),
            steps_left: MAX_WILDCARD_STEPS,
        }
    }

    /// Returns options that apply to any object, regardless of their resource identifiers.
    pub fn for_any_object(entries: &'a [ManifestConfigOption]) -> Self {
        Self {
            entries,
            unconditional: (0..entries.len()).collect(),
            ..Self::new(&[])
        }
    }

    /// Finds the options of an object (`ocm`: `pkg/work/helper.FindManifestConfiguration`).
    ///
    /// Group and resource of an entry match exactly, name and namespace by [`wildcard_match`]. An
    /// entry in which all four are `*` gives the update strategy of the objects that have none.
    ///
    /// Differs from upstream: an object is watched if any matching entry requests it. Upstream uses
    /// the last matching entry, and ignores an entry that sets nothing else. Since the CRD defaults
    /// to `Poll`, an unrelated entry would otherwise disable the watch.
    ///
    /// # Errors
    ///
    /// Fails once the lookups of this pass exceed [`MAX_WILDCARD_STEPS`] in total.
    pub fn find(&mut self, object: ObjectId<'_>) -> Result<EffectiveConfig<'a>, TooManyWildcards> {
        let mut matching = self.exact.get(&object).cloned().unwrap_or_default();
        matching.extend_from_slice(&self.unconditional);
        let candidates = self.wildcards.get(&(object.group, object.resource));
        for position in candidates.into_iter().flatten() {
            let identifier = &self.entries[*position].resource_identifier;
            let steps_left = &mut self.steps_left;
            let namespace = &identifier.namespace;
            let matches = match wildcard_match_within(namespace, object.namespace, steps_left) {
                Some(true) => wildcard_match_within(&identifier.name, object.name, steps_left),
                other => other,
            };
            match matches {
                Some(true) => matching.push(*position),
                Some(false) => {}
                None => {
                    return Err(TooManyWildcards {
                        resource: object.resource.to_owned(),
                        namespace: object.namespace.to_owned(),
                        name: object.name.to_owned(),
                    });
                }
            }
        }
        matching.sort_unstable();
        let entries = self.entries;
        let mut found = merge_entries(matching.into_iter().map(|position| &entries[position]));
        found.has_own_strategy = found.update_strategy.is_some();
        found.update_strategy = found.update_strategy.or(self.default_strategy);
        Ok(found)
    }
}

fn merge_entries<'a>(
    matching: impl Iterator<Item = &'a ManifestConfigOption>,
) -> EffectiveConfig<'a> {
    let mut found: EffectiveConfig<'a> = EffectiveConfig::NONE;
    for config in matching {
        if found.feedback_rules.is_empty() {
            found.feedback_rules = &config.feedback_rules;
        }
        if found.condition_rules.is_empty() {
            found.condition_rules = &config.condition_rules;
        }
        found.update_strategy = found.update_strategy.or(config.update_strategy.as_ref());
        if config.feedback_scrape_type == FeedbackScrapeType::Watch {
            found.scrape = &config.feedback_scrape_type;
        }
    }
    found
}

/// Returns whether `text` matches `pattern`, in which `*` matches any sequence of characters and
/// everything else is literal. A `*` does not match newlines unless it is the whole pattern.
pub fn wildcard_match(pattern: &str, text: &str) -> bool {
    let mut unlimited = usize::MAX;
    wildcard_match_within(pattern, text, &mut unlimited).unwrap_or(false)
}

/// Matches like [`wildcard_match`], but returns `None` if the steps run out.
fn wildcard_match_within(pattern: &str, text: &str, steps_left: &mut usize) -> Option<bool> {
    *steps_left = steps_left.checked_sub(1)?;
    if pattern == "*" {
        return Some(true);
    }
    let mut lines = text.split('\n');
    for pattern in pattern.split('\n') {
        let Some(line) = lines.next() else {
            return Some(false);
        };
        if !line_matches(pattern.as_bytes(), line.as_bytes(), steps_left)? {
            return Some(false);
        }
    }
    Some(lines.next().is_none())
}

/// Matches one line. On a mismatch, backtracks and lets the last `*` consume one more byte.
fn line_matches(pattern: &[u8], text: &[u8], steps_left: &mut usize) -> Option<bool> {
    let (mut pattern_pos, mut text_pos) = (0, 0);
    let mut last_star: Option<(usize, usize)> = None;
    while text_pos < text.len() {
        *steps_left = steps_left.checked_sub(1)?;
        if pattern.get(pattern_pos) == Some(&b'*') {
            pattern_pos += 1;
            last_star = Some((pattern_pos, text_pos));
        } else if pattern.get(pattern_pos) == Some(&text[text_pos]) {
            pattern_pos += 1;
            text_pos += 1;
        } else if let Some((after, taken)) = last_star {
            (pattern_pos, text_pos) = (after, taken + 1);
            last_star = Some((after, taken + 1));
        } else {
            return Some(false);
        }
    }
    Some(pattern[pattern_pos..].iter().all(|&rest| rest == b'*'))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn configs(names: impl IntoIterator<Item = String>) -> Vec<ManifestConfigOption> {
        let config = |name: String| -> Value {
            json!({"resourceIdentifier": {"resource": "configmaps", "namespace": "n", "name": name},
                "feedbackScrapeType": "Watch"})
        };
        let all: Value = names.into_iter().map(config).collect();
        serde_json::from_value(all).unwrap()
    }

    fn object(name: &str) -> ObjectId<'_> {
        ObjectId {
            group: "",
            resource: "configmaps",
            namespace: "n",
            name,
        }
    }

    #[test]
    fn exact_names_do_not_use_the_wildcard_budget() {
        let names: Vec<String> = (0..20_000).map(|n| format!("cm-{n}")).collect();
        let configs = configs(names.iter().cloned());
        let mut found = ManifestConfigs::new(&configs);
        for name in &names {
            let config = found.find(object(name)).unwrap();
            assert_eq!(*config.scrape, FeedbackScrapeType::Watch, "{name}");
        }
        assert_eq!(found.steps_left, MAX_WILDCARD_STEPS);
        assert_eq!(found.find(object("other")), Ok(EffectiveConfig::NONE));
    }

    #[test]
    fn expensive_wildcards_fail_with_the_object_name() {
        // Each pattern takes a quadratic number of steps.
        let hard = "a".repeat(2_000);
        let patterns = (0..100).map(|n| format!("*{hard}{n}"));
        let hard = configs(patterns);
        let text = "a".repeat(4_000);
        let mut found = ManifestConfigs::new(&hard);
        let error = (0..100).find_map(|_| found.find(object(&text)).err());
        let error = error.unwrap().to_string();
        assert!(
            error.starts_with("manifestConfigs: ")
                && error.contains("more than 10000000 steps, reached at configmaps n/aaa"),
            "{error}"
        );
        let easy = configs(["*".to_owned()]);
        let mut found = ManifestConfigs::new(&easy);
        for _ in 0..100_000 {
            let config = found.find(object("any")).unwrap();
            assert_eq!(*config.scrape, FeedbackScrapeType::Watch);
        }
    }
}
