//! Orders the manifests of a work by Helm's hook annotations (`helm`: `pkg/action/hooks.go`).

use serde::{Deserialize, Serialize};

use super::hash::Digest;
use super::order::{apply_order, kind_rank};
use crate::manifest::{ManifestError, ParsedManifest};

/// What a set of manifests does to a cluster, in Helm's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Event {
    Install,
    Upgrade,
    Rollback,
}

/// One version of a work's manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    manifests: Digest,
    event: Event,
    /// Whether everything has been applied, so that no manifest has to wait again.
    pub done: bool,
}

/// When a manifest is applied. Hooks have a weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It is a hook of another event, and is not applied.
    Skipped,
    /// It is a CRD or a Namespace.
    Definition,
    /// Before the ordinary manifests.
    Pre(i64),
    /// It is an ordinary manifest.
    Main,
    /// After them.
    Post(i64),
}

impl Stage {
    /// Returns whether later manifests wait for this one.
    pub const fn is_hook(self) -> bool {
        matches!(self, Self::Pre(_) | Self::Post(_))
    }
}

type Manifests = [Result<ParsedManifest, ManifestError>];

impl Release {
    /// Returns the release of these manifests. Without a `previous` one, `has_objects` tells an
    /// upgrade from an installation.
    pub fn of(
        manifests: &Manifests,
        previous: Option<&Self>,
        has_objects: bool,
        is_rollback: bool,
    ) -> Self {
        // More users can read a record than a Secret, and could test guesses against a digest.
        let public = manifests.iter().flatten();
        let public = public.filter(|it| it.gvk().kind != "Secret");
        let manifests = Digest::of(&public.map(|it| &it.object).collect::<Vec<_>>());
        let is_installed = match previous {
            Some(previous) if previous.manifests == manifests => return previous.clone(),
            Some(previous) => previous.done || previous.event != Event::Install,
            None => has_objects,
        };
        let event = match (is_installed, is_rollback) {
            (false, _) => Event::Install,
            (true, false) => Event::Upgrade,
            (true, true) => Event::Rollback,
        };
        Self {
            manifests,
            event,
            done: false,
        }
    }

    /// Returns the positions of the manifests in order: by stage, weight and kind, and hooks of
    /// one kind by name.
    pub fn order(&self, manifests: &Manifests) -> Vec<(usize, Stage)> {
        let stage = |at: usize| {
            manifests[at]
                .as_ref()
                .map_or(Stage::Main, |it| self.stage(it))
        };
        let order = apply_order(manifests).into_iter();
        let mut order: Vec<_> = order.map(|at| (at, stage(at))).collect();
        order.sort_by_key(|(at, stage)| {
            let hook = manifests[*at].as_ref().ok().filter(|_| stage.is_hook());
            let key = hook.map(|it| (kind_rank(it.gvk().kind), it.name()));
            (*stage, key)
        });
        order
    }

    fn stage(&self, manifest: &ParsedManifest) -> Stage {
        let gvk = manifest.gvk();
        if let ("", "Namespace") | ("apiextensions.k8s.io", "CustomResourceDefinition") =
            (gvk.group, gvk.kind)
        {
            return Stage::Definition;
        }
        let annotations = &manifest.object["metadata"]["annotations"];
        let Some(hooks) = annotations["helm.sh/hook"].as_str() else {
            return Stage::Main;
        };
        let weight = annotations["helm.sh/hook-weight"].as_str();
        let weight = weight.and_then(|it| it.parse().ok()).unwrap_or(0);
        let has = |name| {
            hooks
                .split(',')
                .any(|it| it.trim().eq_ignore_ascii_case(name))
        };
        let (pre, post) = match self.event {
            Event::Install => ("pre-install", "post-install"),
            Event::Upgrade => ("pre-upgrade", "post-upgrade"),
            Event::Rollback => ("pre-rollback", "post-rollback"),
        };
        if has(pre) {
            Stage::Pre(weight)
        } else if has(post) {
            Stage::Post(weight)
        } else {
            Stage::Skipped
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manifests() -> Vec<Result<ParsedManifest, ManifestError>> {
        let all = [
            ("Job", "post", Some("post-install, post-upgrade"), "0"),
            ("Deployment", "main", None, "0"),
            ("Job", "b", Some("pre-install,pre-upgrade"), "x"),
            ("Job", "a", Some("pre-install"), "0"),
            ("ServiceAccount", "z", Some("pre-upgrade,pre-install"), "0"),
            ("Job", "light", Some("pre-upgrade"), "-5"),
            ("Pod", "test", Some("test"), "0"),
            ("Job", "undo", Some("post-rollback"), "0"),
            ("Namespace", "ns", None, "0"),
        ];
        let parse = |(kind, name, hook, weight): (&str, &str, Option<&str>, &str)| {
            let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name,
                "annotations": {"helm.sh/hook": hook, "helm.sh/hook-weight": weight}}});
            ParsedManifest::parse(0, &object.to_string())
        };
        all.map(parse).into()
    }

    fn applied(release: &Release) -> String {
        let all = manifests();
        let mut order = release.order(&all);
        order.retain(|(_, stage)| *stage != Stage::Skipped);
        let names = order
            .iter()
            .map(|(at, _)| all[*at].as_ref().unwrap().name());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_event_has_its_hooks_in_their_order() {
        let of =
            |has_objects, is_rollback| Release::of(&manifests(), None, has_objects, is_rollback);
        assert_eq!(applied(&of(false, false)), "ns z a b main post");
        assert_eq!(applied(&of(true, false)), "ns light z b main post");
        assert_eq!(applied(&of(true, true)), "ns main undo");
    }

    #[test]
    fn an_installation_lasts_until_it_is_done_and_the_manifests_change() {
        let all = manifests();
        let mut first = Release::of(&all, None, false, false);
        let next = |first: &Release| Release::of(&all[1..], Some(first), true, false).event;
        assert_eq!(next(&first), Event::Install);
        first.done = true;
        assert_eq!(Release::of(&all, Some(&first), true, true), first);
        assert_eq!(next(&first), Event::Upgrade);
    }
}
