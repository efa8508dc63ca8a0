//! Flux's resources follow a source, and are done only when they have applied its present revision.

use muster_contract::manifest::Gvk;
use serde_json::Value;

use super::object::Object;
use super::state::Health;
use super::{custom, is_ignored};

/// The API group of the sources.
pub const GROUP: &str = "source.toolkit.fluxcd.io";
/// The versions in which they are read. Flux before 2.6 has some kinds only in the second.
pub const VERSIONS: [&str; 2] = ["v1", "v1beta2"];
pub(super) const BEHIND: &str = "BehindItsSource";
const RESOURCES: [(&str, &str); 6] = [
    ("Bucket", "buckets"),
    ("ExternalArtifact", "externalartifacts"),
    ("GitRepository", "gitrepositories"),
    ("HelmChart", "helmcharts"),
    ("HelmRepository", "helmrepositories"),
    ("OCIRepository", "ocirepositories"),
];

/// The source of a resource.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    kind: &'a str,
    /// The plural of its kind.
    pub resource: &'static str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// The revision that the resource has, or the digest at the end of that.
    applied: &'a str,
}

impl<'a> Source<'a> {
    /// Returns the source that a resource follows at present.
    pub fn of(follower: &'a Value) -> Option<Self> {
        let (gvk, object) = (Gvk::of(follower), Object(follower));
        let is_chart_oci = || object.text("/spec/chartRef/kind") == "OCIRepository";
        let (reference, applied) = match (gvk.group.strip_suffix(".toolkit.fluxcd.io")?, gvk.kind) {
            _ if is_ignored(follower) || custom::is_suspended(object) => return None,
            ("kustomize", "Kustomization") => ("sourceRef", "lastAppliedRevision"),
            ("source", "HelmChart") => ("sourceRef", "observedSourceArtifactRevision"),
            ("helm", "HelmRelease") if is_chart_oci() => {
                ("chartRef", "lastAttemptedRevisionDigest")
            }
            ("helm", "HelmRelease") => ("chartRef", "lastAttemptedRevision"),
            _ => return None,
        };
        let reference = Object(&follower["spec"][reference]);
        let (kind, namespace, name) = match object.text("/status/helmChart").split_once('/') {
            Some((namespace, name)) if reference.is_empty() => ("HelmChart", namespace, name),
            _ => (
                reference.text("/kind"),
                reference.text("/namespace"),
                reference.text("/name"),
            ),
        };
        // The revision of such an artifact need not be the version of its chart.
        let is_comparable = (gvk.kind, kind) != ("HelmRelease", "ExternalArtifact");
        Some(Self {
            kind,
            resource: RESOURCES.iter().find(|it| it.0 == kind && is_comparable)?.1,
            namespace: if namespace.is_empty() {
                object.text("/metadata/namespace")
            } else {
                namespace
            },
            name,
            applied: follower["status"][applied]
                .as_str()
                .filter(|it| !it.is_empty())?,
        })
    }

    /// Returns the health of a follower whose source could not be read.
    pub fn unread(self, error: &dyn std::fmt::Display) -> Health {
        Health::progressing(
            BEHIND,
            format_args!("failed to read {} {}: {error}", self.kind, self.name),
        )
    }

    /// Returns what the follower waits for, given the live source.
    pub fn wait(self, source: &Value) -> Option<Health> {
        let (
            Self {
                kind,
                name,
                applied,
                ..
            },
            source,
        ) = (self, Object(source));
        let revision = source.text("/status/artifact/revision");
        let observed = source.integer("/status/observedGeneration");
        let is_fetching = observed.is_some()
            && observed < source.integer("/metadata/generation")
            && !custom::is_suspended(source);
        let text = if is_fetching {
            format!("{kind} {name} has yet to fetch what its spec asks for")
        } else if revision.is_empty()
            || revision.rsplit('@').next() == Some(applied)
            || revision == applied
        {
            return None;
        } else {
            format!("it has {applied}, and {kind} {name} has {revision}")
        };
        Some(Health::progressing(BEHIND, text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_follower_waits_for_the_present_revision() {
        let reference = |kind| json!({"kind": kind, "name": "app"});
        for (group, kind, spec, status, resource, revision) in [
            (
                "kustomize",
                "Kustomization",
                json!({"sourceRef": reference("GitRepository")}),
                json!({"lastAppliedRevision": "v1@sha1:a"}),
                "gitrepositories",
                "v1@sha1:a",
            ),
            (
                "helm",
                "HelmRelease",
                json!({"chartRef": reference("OCIRepository")}),
                json!({"lastAttemptedRevisionDigest": "sha256:a"}),
                "ocirepositories",
                "v1@sha256:a",
            ),
            (
                "helm",
                "HelmRelease",
                json!({}),
                json!({"helmChart": "shop/app", "lastAttemptedRevision": "1.0.0"}),
                "helmcharts",
                "1.0.0",
            ),
        ] {
            let follower = json!({"apiVersion": format!("{group}.toolkit.fluxcd.io/v1"), "kind": kind,
                "metadata": {"namespace": "shop"}, "spec": spec, "status": status});
            let own = Source::of(&follower).unwrap();
            assert_eq!(
                (own.resource, own.namespace, own.name),
                (resource, "shop", "app")
            );
            for (generation, revision, waits) in [
                (1, revision, false),
                (2, revision, true),
                (1, "11.0.0", true),
            ] {
                let source = json!({"metadata": {"generation": generation},
                    "status": {"observedGeneration": 1, "artifact": {"revision": revision}}});
                assert_eq!(own.wait(&source).is_some(), waits, "{kind} {source}");
            }
        }
    }
}
