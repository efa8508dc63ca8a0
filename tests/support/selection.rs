//! Chooses the stories of a run without `--all`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::Story;

const LONG: &str = include_str!("../long.txt");

/// Leaves out the stories of `tests/long.txt`, and all but one driver of each other story.
pub(super) fn short_form(mut stories: Vec<Story>) -> Result<Vec<Story>> {
    let lines = LONG.lines();
    let lines = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
    let rules: Vec<_> = lines
        .map(|it| it.strip_prefix('!').map_or((it, false), |it| (it, true)))
        .collect();
    for (start, _) in &rules {
        let matches = stories.iter().any(|it| it.name().starts_with(start));
        ensure!(matches, "tests/long.txt: no story starts with {start}");
    }
    stories.retain(|story| {
        let rule = rules.iter().rfind(|it| story.name().starts_with(it.0));
        rule.is_none_or(|&(_, is_kept)| is_kept)
    });
    let chosen = one_driver_each(&stories);
    stories.retain(|it| it.without_driver().is_none() || chosen.contains(it.name()));
    Ok(stories)
}

/// Chooses a test of each story by the story's name, so that each driver gets about a third.
fn one_driver_each(stories: &[Story]) -> BTreeSet<String> {
    let mut tests = BTreeMap::<&str, Vec<&str>>::new();
    for story in stories {
        if let Some(name) = story.without_driver() {
            tests.entry(name).or_default().push(story.name());
        }
    }
    (tests.iter())
        .map(|(name, all)| all[name.len() % all.len()].to_owned())
        .collect()
}
