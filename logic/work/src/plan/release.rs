//! Decides, once for an application and a cluster, whether new manifests install, upgrade or roll back.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::hook::is_hook;
use crate::apply::Digest;
use crate::protection::{has_kept_values, keep_annotation};
use muster_contract::inventory::Item;
use muster_contract::manifest::{Gvk, ParsedManifest};

/// The most objects that are looked for to find out whether an application is there.
const MAX_EVIDENCE: usize = 20;

/// What a release does to a cluster, in Helm's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The application is new to the cluster.
    Install,
    /// It is there.
    Upgrade,
    /// It goes back to an earlier revision.
    Rollback,
    /// It is removed.
    Delete,
}

impl Event {
    /// Returns the names of its hooks: before and after the ordinary manifests.
    pub const fn hooks(self) -> [&'static str; 2] {
        match self {
            Self::Install => ["pre-install", "post-install"],
            Self::Upgrade => ["pre-upgrade", "post-upgrade"],
            Self::Rollback => ["pre-rollback", "post-rollback"],
            Self::Delete => ["pre-delete", "post-delete"],
        }
    }
}

/// The write of the hub that has brought the manifests. It tells revisions apart that differ only in
/// Secrets, of which a record holds no digest: its readers could test guesses against that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The digest of the work's UID.
    pub work: Digest,
    /// Its generation.
    pub generation: i64,
    /// When the hub has written its spec.
    pub written: Option<String>,
    /// Whether it has stubs, which the hub removes in a write of its own.
    pub has_stubs: bool,
}

impl Delivery {
    /// Neither a work that is created again nor a change of its options alone is a new revision.
    /// Nor is the way back from a revision that never arrived.
    fn supersedes(&self, earlier: &Self, goes_back: bool) -> bool {
        self.work == earlier.work
            && (!goes_back || self.generation == earlier.generation + 1)
            && self.generation != earlier.generation
            && self.written != earlier.written
            && !earlier.has_stubs
    }
}

/// One revision of an application on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    manifests: Digest,
    pub(super) event: Event,
    /// Whether everything has been applied, so that no manifest has to wait again.
    pub done: bool,
    /// Whether the hooks before the ordinary manifests have succeeded.
    #[serde(default)]
    pub prepared: bool,
    /// The position of a hook that has failed permanently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) aborted_at: Option<usize>,
    /// Makes hooks run again. Without it, as from an earlier agent, they run once for each manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<Digest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delivery: Option<Delivery>,
    /// When the current delete hooks began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

impl Release {
    /// Returns the release of these manifests. Unless one was finished before, `is_present` says
    /// whether the cluster has the application.
    pub fn of<'a>(
        manifests: impl Iterator<Item = &'a ParsedManifest>,
        delivery: Delivery,
        previous: Option<&Self>,
        is_present: bool,
        goes_back: bool,
    ) -> Self {
        let public = manifests.filter(|it| it.gvk().kind != "Secret");
        let manifests = Digest::of(&public.map(|it| &it.object).collect::<Vec<_>>());
        let is_current = |it: &Self| {
            it.manifests == manifests
                && it.event != Event::Delete
                && !(it.delivery.as_ref()).is_some_and(|it| delivery.supersedes(it, goes_back))
        };
        let is_installed = match previous {
            Some(previous) if is_current(previous) => {
                // A failed hook gets another try with each generation.
                let is_same = previous.delivery.as_ref() == Some(&delivery);
                return Self {
                    aborted_at: previous.aborted_at.filter(|_| is_same),
                    delivery: Some(delivery),
                    ..previous.clone()
                };
            }
            Some(previous) => previous.done || previous.event != Event::Install || is_present,
            None => is_present,
        };
        let event = match (is_installed, goes_back) {
            (false, _) => Event::Install,
            (true, false) => Event::Upgrade,
            (true, true) => Event::Rollback,
        };
        Self {
            id: Some(Digest::of(&(&manifests, &delivery))),
            manifests,
            event,
            done: false,
            prepared: false,
            aborted_at: None,
            delivery: Some(delivery),
            since: None,
        }
    }

    /// Returns whether it is an install that starts with this pass.
    pub fn starts_install(&self, previous: Option<&Self>) -> bool {
        self.event == Event::Install && previous.is_none_or(|it| it.id != self.id)
    }

    /// Returns whether the hub has written it before this time.
    pub fn predates(&self, time: Timestamp) -> bool {
        let written = self
            .delivery
            .as_ref()
            .and_then(|it| it.written.as_ref()?.parse().ok());
        written.is_some_and(|written: Timestamp| written < time)
    }

    /// Makes the next delivery of the same manifests part of this release, so that no hook runs again.
    pub fn forget_delivery(&mut self) {
        self.delivery = None;
    }

    /// Takes note that the hook at a position has failed permanently.
    pub const fn abort(&mut self, at: usize) {
        self.aborted_at = Some(at);
    }

    /// Returns the release as one that another agent has finished, so that it starts no hook again.
    #[must_use]
    pub fn into_finished(self) -> Self {
        Self {
            id: None,
            done: true,
            ..self
        }
    }

    /// Returns the release that removes the application.
    #[must_use]
    pub fn into_deletion(self) -> Self {
        if self.event == Event::Delete {
            return self;
        }
        Self {
            id: Some(Digest::of(&(&self.id, Event::Delete))),
            event: Event::Delete,
            done: false,
            prepared: false,
            aborted_at: None,
            ..self
        }
    }
}

/// Returns the objects that show that a cluster has the application: its workloads, or else whatever
/// an uninstall would have removed.
pub fn evidence<'a>(manifests: impl Iterator<Item = &'a Value>) -> Vec<Item> {
    const WORKLOADS: [&str; 4] = ["Deployment", "StatefulSet", "DaemonSet", "CronJob"];
    const LASTING: [&str; 4] = [
        "Namespace",
        "CustomResourceDefinition",
        "PersistentVolumeClaim",
        "PersistentVolume",
    ];
    let ordinary = manifests.filter(|it| {
        !is_hook(it)
            && keep_annotation(it).is_none()
            && !has_kept_values(it)
            && !LASTING.contains(&Gvk::of(it).kind)
    });
    let (workloads, others): (Vec<_>, _) =
        ordinary.partition(|it| WORKLOADS.contains(&Gvk::of(it).kind));
    let found = if workloads.is_empty() {
        others
    } else {
        workloads
    };
    found.into_iter().take(MAX_EVIDENCE).map(Item::of).collect()
}
