//! The findings of `muster check`.

use std::fmt::Display;

use serde::Serialize;

use crate::cli::error::CommandError;
use crate::cli::output::{Output, document, print_line};

/// A list in a message is cut after this many names.
const MAX_NAMES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Ok,
    Warning,
    Failed,
}

#[derive(Debug, Serialize)]
struct Finding {
    name: String,
    status: Status,
    message: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    hint: &'static str,
}

/// All findings, in the order in which they were checked.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    checks: Vec<Finding>,
}

impl Report {
    fn add(
        &mut self,
        name: impl Display,
        status: Status,
        message: impl Display,
        hint: &'static str,
    ) {
        self.checks.push(Finding {
            name: name.to_string(),
            status,
            message: message.to_string(),
            hint,
        });
    }

    pub(super) fn ok(&mut self, name: impl Display, message: impl Display) {
        self.add(name, Status::Ok, message, "");
    }

    pub(super) fn warn(&mut self, name: impl Display, message: impl Display, hint: &'static str) {
        self.add(name, Status::Warning, message, hint);
    }

    pub(super) fn fail(&mut self, name: impl Display, message: impl Display, hint: &'static str) {
        self.add(name, Status::Failed, message, hint);
    }

    pub(super) fn show(&self, output: Option<Output>) -> Result<(), CommandError> {
        if let Some(output @ (Output::Json | Output::Yaml)) = output {
            return print_line(document(self, "the checks", output)?);
        }
        for Finding {
            name,
            status,
            message,
            hint,
        } in &self.checks
        {
            let word = match status {
                Status::Ok => "ok",
                Status::Warning => "WARNING",
                Status::Failed => "FAILED",
            };
            print_line(format_args!("{word:8} {name}: {message}"))?;
            if !hint.is_empty() {
                print_line(format_args!("{:8} hint: {hint}", ""))?;
            }
        }
        Ok(())
    }

    /// Fails if a check has failed. Warnings do not count.
    pub(super) fn verdict(&self) -> Result<(), CommandError> {
        match self
            .checks
            .iter()
            .filter(|finding| finding.status == Status::Failed)
            .count()
        {
            0 => Ok(()),
            failed => Err(CommandError::Incomplete(format!(
                "{failed} of {} checks failed",
                self.checks.len()
            ))),
        }
    }
}

/// Joins the first few names, and counts the rest.
pub(super) fn some_of(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
