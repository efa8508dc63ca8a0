//! Tracks the problems of a set's works, so that its status can name an example of each kind.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use muster_api::{ClusterName, WorkName};

use crate::replicaset::work_key::WorkKey;

/// Maximum length of a problem message, in bytes. It fits an object, a container's last message and a
/// warning, and keeps 10,000 failing clusters under 8 MB. The work has the full message.
pub const MAX_PROBLEM_BYTES: usize = 768;

/// The kind of a work's problem, ordered worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProblemKind {
    /// The agent failed to apply the work.
    Failed,
    /// A condition rule marked the work as degraded.
    Degraded,
    /// The work is applied, but one of its objects is missing.
    NotAvailable,
    /// The cluster differs from the backup that the hub was restored from.
    Held,
    /// An object or a hook is not ready yet.
    Waiting,
    /// The work needs more than its agent can do.
    Unsupported,
    /// The work has succeeded with an object whose status the health check cannot read.
    NotJudged,
}

/// Formats as words for a message, such as `not available`.
impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed => "failed",
            Self::Degraded => "degraded",
            Self::NotAvailable => "not available",
            Self::Held => "held after a restore",
            Self::Waiting => "waiting",
            Self::Unsupported => "unsupported",
            Self::NotJudged => "not judged",
        })
    }
}

/// The reason a work is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WorkProblem {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// Reason of the condition that reports it.
    pub reason: Box<str>,
    /// The condition's message on one line, at most [`MAX_PROBLEM_BYTES`] long.
    pub text: Box<str>,
}

impl WorkProblem {
    /// Creates a problem from a condition's reason and message.
    pub fn new(kind: ProblemKind, reason: &str, message: &str) -> Self {
        Self {
            kind,
            reason: reason.into(),
            text: one_line(message).into(),
        }
    }
}

/// Prepares text for embedding in a status message: joins lines, replaces the `; ` separator and
/// limits the length. Of a long text both ends remain, which name the object and the cause.
pub(crate) fn one_line(text: &str) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    let line = words.join(" ").replace("; ", ", ");
    if line.len() <= MAX_PROBLEM_BYTES {
        return line;
    }
    let half = (MAX_PROBLEM_BYTES - '…'.len_utf8()) / 2;
    let is_boundary = |at: &usize| line.is_char_boundary(*at);
    let head = (0..=half).rfind(is_boundary).unwrap_or_default();
    let tail = (line.len() - half..=line.len())
        .find(is_boundary)
        .unwrap_or_default();
    format!("{}…{}", &line[..head], &line[tail..])
}

/// The problems of a set's counted works, ordered by kind and cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProblemIndex {
    works: BTreeMap<(ProblemKind, WorkKey), Arc<WorkProblem>>,
}

impl ProblemIndex {
    pub(crate) fn clear(&mut self) {
        self.works.clear();
    }

    /// Replaces a work's problem.
    pub(crate) fn replace(
        &mut self,
        key: &WorkKey,
        before: Option<&Arc<WorkProblem>>,
        after: Option<&Arc<WorkProblem>>,
    ) {
        if before == after {
            return;
        }
        if let Some(before) = before {
            self.works.remove(&(before.kind, key.clone()));
        }
        if let Some(after) = after {
            self.works
                .insert((after.kind, key.clone()), Arc::clone(after));
        }
    }

    /// Returns the clusters with this kind of problem, each with the problem.
    pub(crate) fn all(&self, kind: ProblemKind) -> impl Iterator<Item = (&str, &WorkProblem)> {
        let lowest = WorkKey {
            cluster: ClusterName::default(),
            name: WorkName::default(),
        };
        let found = self.works.range((kind, lowest)..);
        found.map_while(move |(it, problem)| (it.0 == kind).then_some((&*it.1.cluster, &**problem)))
    }

    /// Returns the first of those.
    pub(crate) fn first(&self, kind: ProblemKind) -> Option<(&str, &WorkProblem)> {
        self.all(kind).next()
    }

    /// Names the first clusters that a restore holds, and what ends that.
    pub(crate) fn held(&self) -> Option<String> {
        const NAMED: usize = 10;
        let kind = ProblemKind::Held;
        let (mut all, problem) = (self.all(kind).map(|it| it.0), self.first(kind)?.1);
        let named = all.by_ref().take(NAMED).collect::<Vec<_>>().join(", ");
        let more = all.next().map_or("", |_| " and more");
        Some(format!("{kind} in {named}{more}: {}", problem.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_become_one_bounded_line_without_separators() {
        assert_eq!(
            one_line("a\n  b; timed out in 5\tc"),
            "a b, timed out in 5 c"
        );
        for long in ["x".repeat(100_000), "ä; ".repeat(100_000), "a ".repeat(500)] {
            let line = one_line(&format!("Job a: {long} is immutable"));
            assert!(line.len() <= MAX_PROBLEM_BYTES, "{line}");
            assert!(
                line.starts_with("Job a: ")
                    && line.contains('…')
                    && line.ends_with(" is immutable"),
                "{line}"
            );
            assert!(
                line.len() > MAX_PROBLEM_BYTES - 8 && !line.contains("; "),
                "{line}"
            );
        }
        let fits = "x".repeat(MAX_PROBLEM_BYTES);
        assert_eq!(one_line(&fits), fits);
    }

    #[test]
    fn the_first_cluster_of_each_kind_is_named() {
        let key = |cluster: &str| WorkKey {
            cluster: cluster.into(),
            name: "w".into(),
        };
        let problem = |kind, text| Some(Arc::new(WorkProblem::new(kind, "R", text)));
        let mut problems = ProblemIndex::default();
        let failed = problem(ProblemKind::Failed, "no such type");
        problems.replace(&key("c2"), None, failed.as_ref());
        problems.replace(&key("c1"), None, failed.as_ref());
        let degraded = problem(ProblemKind::Degraded, "slow");
        problems.replace(&key("c0"), None, degraded.as_ref());
        let first = |problems: &ProblemIndex, kind| {
            let (cluster, problem) = problems.first(kind)?;
            Some(format!("{cluster} {}", problem.text))
        };
        let text = Some("c1 no such type".to_owned());
        assert_eq!(first(&problems, ProblemKind::Failed), text);
        let text = Some("c0 slow".to_owned());
        assert_eq!(first(&problems, ProblemKind::Degraded), text);
        assert_eq!(first(&problems, ProblemKind::NotAvailable), None);
        problems.replace(&key("c1"), failed.as_ref(), degraded.as_ref());
        problems.replace(&key("c2"), failed.as_ref(), None);
        assert_eq!(first(&problems, ProblemKind::Failed), None);
    }
}
