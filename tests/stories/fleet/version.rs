//! The versions of the application, and their manifests.

use std::fmt;

use serde_json::{Value, json};

use crate::support::manifests::{AWKWARD_TEXT, annotated, deployment, hook, job, object};

/// The name of the set, and of its Deployment.
pub(super) const NAME: &str = "web";
/// The name of the hook that runs before an install or an upgrade.
const MIGRATION: &str = "migrate";
/// The name of the hook that runs before a rollback.
pub(super) const REVERSAL: &str = "revert";
/// The name of the Secret on the hub from which the application may take a password.
pub(super) const LOGIN: &str = "login";

/// What the pods of a version do in a cluster that is not sick.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quality {
    Good,
    Bad,
    /// They neither get ready nor fail.
    Hanging,
}

impl Quality {
    const ALL: [Self; 3] = [Self::Good, Self::Bad, Self::Hanging];

    const fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Bad => "bad",
            Self::Hanging => "hanging",
        }
    }
}

/// A version, which is displayed as its image.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) number: u32,
    pub(super) quality: Quality,
}

pub(super) const fn good(number: u32) -> Version {
    let quality = Quality::Good;
    Version { number, quality }
}

pub(super) const fn bad(number: u32) -> Version {
    let quality = Quality::Bad;
    Version { number, quality }
}

pub(super) const fn hanging(number: u32) -> Version {
    let quality = Quality::Hanging;
    Version { number, quality }
}

/// Returns the manifest of a Secret whose values come from [`LOGIN`].
pub(super) fn login() -> Value {
    annotated(object("v1", "Secret", LOGIN), "muster.dev/data-from", LOGIN)
}

/// What the manifests have besides the Deployment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Extra {
    #[default]
    Nothing,
    Hooks,
    /// A Secret whose values come from [`LOGIN`].
    Password,
    /// Each version but the first has another selector, for which it recreates the Deployment.
    NewSelector,
}

impl Version {
    /// Returns the version of a Deployment or a Job.
    pub(super) fn of(workload: &Value) -> Option<Self> {
        let image = workload["spec"]["template"]["spec"]["containers"][0]["image"].as_str()?;
        let (name, number) = image.split_once(':')?;
        Some(Self {
            number: number.parse().ok()?,
            quality: Quality::ALL.into_iter().find(|it| it.name() == name)?,
        })
    }

    /// Returns the version in the spec of a set.
    pub(super) fn in_spec(set: &Value) -> Option<Self> {
        let manifests = set["spec"]["manifestWorkTemplate"]["workload"]["manifests"].as_array()?;
        manifests.iter().find_map(Self::of)
    }

    /// Returns the version of the Deployment in a work.
    pub(super) fn in_work(work: &Value) -> Option<Self> {
        let manifests = work["spec"]["workload"]["manifests"].as_array()?;
        Self::of(manifests.iter().find(|it| it["kind"] == "Deployment")?)
    }

    pub(super) fn file(self) -> String {
        format!("{}-{}.json", self.quality.name(), self.number)
    }

    pub(super) fn manifests(self, extra: Extra) -> Vec<Value> {
        let image = self.to_string();
        let mut web = deployment(NAME, &image);
        web["metadata"]["namespace"] = json!("default");
        web["spec"]["template"]["spec"]["containers"][0]["args"] = json!([AWKWARD_TEXT]);
        match extra {
            Extra::Hooks => vec![
                web,
                hook(job(MIGRATION, &image), "pre-install,pre-upgrade"),
                hook(job(REVERSAL, &image), "pre-rollback"),
            ],
            Extra::Password => vec![web, login()],
            Extra::NewSelector if self.number > 1 => {
                let labels = json!({"app": format!("{NAME}-{}", self.number)});
                web["spec"]["selector"]["matchLabels"] = labels.clone();
                web["spec"]["template"]["metadata"]["labels"] = labels;
                vec![annotated(web, "muster.dev/recreate", "true")]
            }
            Extra::Nothing | Extra::NewSelector => vec![web],
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.quality.name(), self.number)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What decides the pods of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pods {
    pub(super) version: Version,
    /// The annotations of the pod template, to which a restart adds.
    pub(super) annotations: Value,
}

impl Pods {
    pub(super) fn of(deployment: &Value) -> Option<Self> {
        Some(Self {
            version: Version::of(deployment)?,
            annotations: deployment["spec"]["template"]["metadata"]["annotations"].clone(),
        })
    }

    pub(super) fn is_restarted(&self) -> bool {
        !self.annotations.is_null()
    }
}

impl fmt::Display for Pods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let note = if self.is_restarted() {
            ", restarted"
        } else {
            ""
        };
        write!(f, "{}{note}", self.version)
    }
}
