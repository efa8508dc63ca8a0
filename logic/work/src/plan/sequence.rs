//! Gives each manifest of an application its turn, whichever work has carried it.

use std::collections::HashSet;
use std::vec::IntoIter;

use serde_json::Value;

use super::hook::{self, has_policy};
use super::release::{Event, Release};
use crate::apply::{Digest, apply_order};
use crate::protection::is_custom;
use muster_contract::manifest::{Gvk, ManifestError, ParsedManifest};

/// The position of a manifest in a release. Hooks have a weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// A hook of another event.
    Skipped,
    /// A CRD or a Namespace.
    Definition,
    Pre(i64),
    /// The second turn of a hook that goes once all hooks before the ordinary manifests have run.
    AfterPre,
    Main,
    Post(i64),
    AfterPost,
}

/// What is done with a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// It is applied.
    Apply,
    /// It is applied, and later manifests wait for it. It runs once for this occasion.
    Hook(Option<Digest>),
    /// It is a hook that a failed upgrade has changed. It is applied in place, and not judged.
    Restore,
    /// It is a hook of another event. Its object stays as it is.
    Skip,
    /// It is a hook whose object is deleted, as its policy says.
    Discard,
    /// It waits for this object.
    Wait(String),
}

/// A manifest whose time has come. A hook may have several turns, of which the last counts.
#[derive(Debug)]
pub struct Turn {
    /// The position among the manifests of the application.
    pub at: usize,
    /// The manifest.
    pub manifest: Result<ParsedManifest, ManifestError>,
    /// What to do with it.
    pub role: Role,
}

#[derive(Debug)]
struct Entry {
    stage: Stage,
    turn: Turn,
}

/// The turns of one pass.
#[derive(Debug)]
pub struct Sequence {
    entries: IntoIter<Entry>,
    previous: Stage,
    /// The first object that was not applied.
    failed: Option<String>,
    /// Whether the remaining manifests wait for the failed object.
    is_blocked: bool,
    /// The manifests that have failed or wait, and so get no further turn.
    open: HashSet<usize>,
}

fn is_spent(manifest: &Value) -> bool {
    has_policy(manifest, "hook-succeeded")
}

/// Returns the turns of a hook.
fn turns_of(hook: &Value, release: &Release) -> Vec<(Stage, Role, Value)> {
    let [mut pre, post] = release.event.hooks().map(|it| hook::for_event(hook, it));
    let is_restored = release.event == Event::Rollback && pre.is_none() && post.is_none();
    if is_restored {
        // Restores the upgrade hooks that stay on the cluster, such as a ConfigMap that pods read.
        let mut upgrades = Event::Upgrade.hooks().into_iter().rev();
        pre = upgrades.find_map(|it| hook::for_event(hook, it));
        pre.take_if(|it| hook::is_run(it) || is_spent(it));
    }
    let is_prepared = release.prepared || release.done;
    let pre = pre.filter(|_| !is_prepared || post.is_none());
    let phases = [
        pre.map(|it| {
            (
                Stage::Pre(hook::weight(&it)),
                Stage::AfterPre,
                is_prepared,
                it,
            )
        }),
        post.map(|it| {
            (
                Stage::Post(hook::weight(&it)),
                Stage::AfterPost,
                release.done,
                it,
            )
        }),
    ];
    let mut turns = Vec::new();
    for (stage, after, is_over, manifest) in phases.into_iter().flatten() {
        if is_spent(&manifest) {
            turns.push((after, Role::Discard, manifest.clone()));
        }
        if !is_spent(&manifest) || !is_over {
            let is_post = after == Stage::AfterPost;
            let occasion = release.id.as_ref().map(|id| Digest::of(&(id, is_post)));
            let role = if is_restored && is_custom(Gvk::of(&manifest).group) {
                Role::Restore
            } else {
                Role::Hook(occasion)
            };
            turns.push((stage, role, manifest));
        }
    }
    if turns.is_empty() {
        // A failed release leaves its `hook-succeeded` hooks behind. A Job or Pod stays for its log.
        let is_leftover = release.event == Event::Rollback && is_spent(hook) && !hook::is_run(hook);
        let role = if is_leftover {
            Role::Discard
        } else {
            Role::Skip
        };
        turns.push((Stage::Skipped, role, hook.clone()));
    }
    turns
}

impl Sequence {
    /// Orders manifests by stage and kind, and hooks by weight, name and kind. Without a release
    /// there are no hooks. A deletion has only hooks: those before it, or else those after it.
    pub fn new(
        manifests: Vec<Result<ParsedManifest, ManifestError>>,
        release: Option<&Release>,
    ) -> Self {
        let order = apply_order(&manifests);
        let mut manifests: Vec<_> = manifests.into_iter().map(Some).collect();
        let mut entries = Vec::with_capacity(order.len());
        for (at, manifest) in order
            .into_iter()
            .filter_map(|at| Some((at, manifests[at].take()?)))
        {
            let mut add = |stage, role, manifest| {
                let turn = Turn { at, manifest, role };
                entries.push(Entry { stage, turn });
            };
            let (Ok(parsed), Some(release)) = (&manifest, release) else {
                add(Stage::Main, Role::Apply, manifest);
                continue;
            };
            if ["Namespace", "CustomResourceDefinition"].contains(&parsed.gvk().kind) {
                add(Stage::Definition, Role::Apply, manifest);
            } else if hook::is_hook(&parsed.object) {
                for (stage, role, object) in turns_of(&parsed.object, release) {
                    add(stage, role, Ok(ParsedManifest { object, ..*parsed }));
                }
            } else {
                add(Stage::Main, Role::Apply, manifest);
            }
        }
        if let Some(release) = release.filter(|it| it.event == Event::Delete) {
            entries.retain(|it| match it.stage {
                Stage::Pre(_) | Stage::AfterPre => !release.prepared,
                Stage::Post(_) | Stage::AfterPost => release.prepared,
                Stage::Skipped | Stage::Definition | Stage::Main => false,
            });
        }
        entries.sort_by_cached_key(|Entry { stage, turn }| {
            let hook = turn.manifest.as_ref().ok();
            let hook = hook.filter(|_| matches!(turn.role, Role::Hook(_)));
            (*stage, hook.map(|it| it.name().to_owned()))
        });
        Self {
            entries: entries.into_iter(),
            previous: Stage::Skipped,
            failed: None,
            is_blocked: false,
            open: HashSet::new(),
        }
    }

    /// Takes note of a manifest that was not applied. Later manifests wait for it only if hooks order them.
    pub fn fail(&mut self, at: usize, object: impl FnOnce() -> String) {
        self.failed.get_or_insert_with(object);
        self.open.insert(at);
    }

    /// Returns the next turn, and records in the release how far it has come.
    pub fn next(&mut self, mut release: Option<&mut Release>) -> Option<Turn> {
        loop {
            let entry = self.entries.find(|it| !self.open.contains(&it.turn.at));
            let Some(release) = release.as_deref_mut().filter(|it| !it.done) else {
                return entry.map(|it| it.turn);
            };
            let stage = entry.as_ref().map_or(Stage::AfterPost, |it| it.stage);
            let follows_hook = matches!(self.previous, Stage::Pre(_) | Stage::Post(_));
            self.is_blocked |= self.failed.is_some() && (follows_hook || stage > Stage::Main);
            self.previous = stage;
            if !self.is_blocked && stage > Stage::Pre(i64::MAX) {
                let has_seen_all = release.prepared || release.event != Event::Delete;
                release.done = stage == Stage::AfterPost && has_seen_all;
                release.prepared |= entry.is_none() || release.event != Event::Delete;
            }
            let Entry { mut turn, .. } = entry?;
            // As Helm does, a failed phase cleans up after the hooks that have succeeded.
            let is_aborted = release.aborted_at.is_some_and(|at| at != turn.at);
            match (&self.failed, &turn.role, &turn.manifest) {
                (_, Role::Discard, _) if is_aborted || !self.is_blocked => {}
                (_, Role::Discard, _) if stage == Stage::AfterPre && release.prepared => {}
                (_, Role::Discard, _) => continue,
                (Some(failed), ..) if self.is_blocked => {
                    turn.role = Role::Wait(failed.clone());
                    self.open.insert(turn.at);
                }
                (_, Role::Hook(_), Ok(hook)) if is_aborted && is_spent(&hook.object) => {
                    turn.role = Role::Discard;
                }
                _ => {}
            }
            return Some(turn);
        }
    }
}
