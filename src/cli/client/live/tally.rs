//! Keeps track of which clusters have answered, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write, stderr};

use muster_contract::query::{Answer, State};

use muster_ctl::error::CommandError;
use muster_ctl::print;

#[derive(Debug, Default)]
pub(super) struct Tally {
    is_watch: bool,
    /// The number of clusters in the query.
    expected: usize,
    answers: BTreeMap<String, Answer>,
    /// What a watch has yet to say.
    unshown: BTreeMap<String, BTreeSet<String>>,
    polled: BTreeSet<String>,
    has_progress_line: bool,
}

fn describe(Answer { state, message, .. }: &Answer) -> String {
    format!("{state}: {message}")
}

/// Prints one line for the clusters of which the same is to be said.
fn note_all(texts: BTreeMap<String, BTreeSet<String>>) {
    for (text, clusters) in texts {
        print::note(format_args!(
            "{}: {text}",
            Vec::from_iter(clusters).join(", ")
        ));
    }
}

impl Tally {
    pub(super) fn new(is_watch: bool) -> Self {
        Self {
            is_watch,
            ..Self::default()
        }
    }

    pub(super) fn expect(&mut self, clusters: usize) {
        self.expected = self.expected.max(clusters);
    }

    /// Returns whether the answer is new. A hub that takes over asks all clusters again.
    pub(super) fn record(&mut self, cluster: &str, answer: Answer, is_polled: bool) -> bool {
        let before = self.answers.get(cluster);
        if !self.is_watch && before.is_some() {
            return false;
        }
        let text = match answer.state {
            _ if is_polled && self.polled.insert(cluster.to_owned()) => {
                Some("no watch is free under its cap, so it is polled".to_owned())
            }
            State::Answered => before
                .filter(|it| !it.state.is_complete())
                .map(|_| "answers again".to_owned()),
            _ => (before != Some(&answer)).then(|| describe(&answer)),
        };
        if let Some(text) = text.filter(|_| self.is_watch) {
            self.unshown
                .entry(text)
                .or_default()
                .insert(cluster.to_owned());
        }
        self.answers.insert(cluster.to_owned(), answer);
        true
    }

    pub(super) fn show_progress(&mut self) {
        note_all(std::mem::take(&mut self.unshown));
        self.has_progress_line = self.answers.len() < self.expected && stderr().is_terminal();
        if self.has_progress_line {
            let _ = write!(
                stderr(),
                "{} of {} clusters …",
                self.answers.len(),
                self.expected
            );
        }
    }

    pub(super) fn clear_progress(&mut self) {
        if std::mem::take(&mut self.has_progress_line) {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }

    /// Returns the clusters without a complete answer, and why.
    pub(super) fn missing(&self) -> BTreeMap<&str, String> {
        let missing = self.answers.iter().filter(|it| !it.1.state.is_complete());
        missing
            .map(|(cluster, answer)| (&**cluster, describe(answer)))
            .collect()
    }

    /// Names the clusters that had nothing or not everything to show. Fails unless all have answered.
    pub(super) fn finish(mut self) -> Result<(), CommandError> {
        let complete = self.answers.len() - self.missing().len();
        let is_found = self.answers.values().any(|it| it.state == State::Answered);
        for (cluster, answer) in self
            .answers
            .into_iter()
            .filter(|it| it.1.state != State::Answered)
        {
            self.unshown
                .entry(describe(&answer))
                .or_default()
                .insert(cluster);
        }
        note_all(self.unshown);
        if complete < self.expected.max(1) {
            let why = format!(
                "the answer is partial: {complete} of {} clusters answered in full",
                self.expected
            );
            Err(CommandError::Incomplete(why))
        } else if is_found || self.is_watch {
            Ok(())
        } else {
            Err(CommandError::Refused(
                "it is not found in any cluster".to_owned(),
            ))
        }
    }
}
