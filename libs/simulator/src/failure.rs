//! Which workloads fail, and how.

/// A failure mode of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No replica ever becomes ready.
    NeverReady,
    /// This many replicas become ready, every further one crashes.
    CrashAfter(u32),
    /// The image cannot be pulled. Unlike with the other failures, a Job then never ends.
    ImagePull,
    /// One replica keeps losing and regaining its readiness.
    Flapping,
    /// All replicas become ready, then one is lost with its node.
    NodeLost,
}

/// A text does not name a [`Failure`].
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid failure {0:?} (expected never-ready, crash-after-N, image-pull, flapping or node-lost)"
)]
pub struct InvalidFailure(String);

impl std::str::FromStr for Failure {
    type Err = InvalidFailure;

    fn from_str(text: &str) -> Result<Self, InvalidFailure> {
        match text {
            "never-ready" => Ok(Self::NeverReady),
            "image-pull" => Ok(Self::ImagePull),
            "flapping" => Ok(Self::Flapping),
            "node-lost" => Ok(Self::NodeLost),
            _ => text
                .strip_prefix("crash-after-")
                .and_then(|count| count.parse().ok())
                .map(Self::CrashAfter)
                .ok_or_else(|| InvalidFailure(text.to_owned())),
        }
    }
}

impl Failure {
    /// Returns the maximum number of ready replicas.
    pub(crate) fn ready_at_most(self) -> i32 {
        match self {
            Self::NeverReady | Self::ImagePull => 0,
            Self::Flapping | Self::NodeLost => i32::MAX,
            Self::CrashAfter(replicas) => i32::try_from(replicas).unwrap_or(i32::MAX),
        }
    }
}

/// A failure for the workloads whose name matches a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureRule {
    /// Name of the workload; `*` stands for any text.
    pub name: String,
    /// The failure mode.
    pub failure: Failure,
}

impl FailureRule {
    /// Parses `[CLUSTER/]WORKLOAD=FAILURE`, or a bare failure for all workloads. Also returns the
    /// cluster.
    ///
    /// # Errors
    ///
    /// Fails if the failure is unknown.
    pub fn parse(text: &str) -> Result<(Option<&str>, Self), InvalidFailure> {
        let (target, failure) = text.split_once('=').unwrap_or(("*", text));
        let (cluster, name) = target
            .split_once('/')
            .map_or((None, target), |(cluster, name)| (Some(cluster), name));
        Ok((
            cluster,
            Self {
                name: name.to_owned(),
                failure: failure.parse()?,
            },
        ))
    }

    fn fits(&self, name: &str) -> bool {
        let mut parts = self.name.split('*');
        let Some(rest) = parts.next().and_then(|first| name.strip_prefix(first)) else {
            return false;
        };
        let mut parts: Vec<&str> = parts.collect();
        let Some(last) = parts.pop() else {
            return rest.is_empty();
        };
        let mut rest = rest;
        for part in parts {
            match rest.find(part) {
                Some(at) => rest = &rest[at + part.len()..],
                None => return false,
            }
        }
        rest.ends_with(last)
    }
}

/// The failure of a workload, if any.
pub(crate) fn of(rules: &[FailureRule], name: &str) -> Option<Failure> {
    rules
        .iter()
        .find(|rule| rule.fits(name))
        .map(|rule| rule.failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_fit_names() {
        let cases = [
            ("web", "web", true),
            ("web", "web2", false),
            ("web*", "web2", true),
            ("*web", "my-web", true),
            ("*web", "web2", false),
            ("a*b*c", "a-b-c", true),
            ("a*b*c", "a-c", false),
            ("*", "anything", true),
            ("a*a", "a", false),
        ];
        for (pattern, name, want) in cases {
            let rule = FailureRule {
                name: pattern.to_owned(),
                failure: Failure::NeverReady,
            };
            assert_eq!(rule.fits(name), want, "{pattern} {name}");
        }
    }

    #[test]
    fn the_first_rule_that_fits_counts() {
        let rules = [
            FailureRule {
                name: "a*".to_owned(),
                failure: Failure::CrashAfter(1),
            },
            FailureRule {
                name: "*".to_owned(),
                failure: Failure::NeverReady,
            },
        ];
        assert_eq!(of(&rules, "ab"), Some(Failure::CrashAfter(1)));
        assert_eq!(of(&rules, "b"), Some(Failure::NeverReady));
        assert_eq!(of(&[], "b"), None);
    }
}
