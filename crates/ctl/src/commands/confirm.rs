//! Asks before a command deletes data.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};

use super::diff::{self, Plan};
use super::interrupt::interruptible;
use super::set::Target;
use crate::error::CommandError;
use crate::print;

/// The terminal of the user. Standard input may carry the manifests.
pub(super) struct Terminal(File);

impl Terminal {
    /// Returns `None` after `--yes`, and in a script.
    pub(super) fn open(yes: bool) -> Option<Self> {
        if yes || !(io::stdin().is_terminal() || io::stderr().is_terminal()) {
            return None;
        }
        let opened = File::options().read(true).write(true).open("/dev/tty");
        opened.ok().map(Self)
    }

    /// Fails if the plan deletes data, and the user does not agree.
    pub(super) async fn confirm(
        self,
        target: &Target,
        plan: Result<Plan, CommandError>,
    ) -> Result<(), CommandError> {
        let question = match plan {
            // A team may not read the works of its clusters.
            Err(error) if error.is_forbidden() => {
                format!(
                    "{}\n\nIt is unknown whether this deletes data. Go on? [y/N] ",
                    print::escaped(error)
                )
            }
            plan => match diff::deleted_data(target, &plan?).await? {
                Some(report) => format!("{}\n\nDelete this data? [y/N] ", print::escaped(report)),
                None => return Ok(()),
            },
        };
        let (sender, answer) = tokio::sync::oneshot::channel();
        // The runtime would wait for a blocking task after Ctrl-C.
        std::thread::spawn(move || sender.send(self.ask(&question)));
        let answer = interruptible(async { Ok(answer.await) }).await?;
        let answer = answer.ok().and_then(Result::ok).unwrap_or_default();
        if ["y", "yes"].contains(&&*answer.trim().to_lowercase()) {
            Ok(())
        } else {
            Err(target.refused("cancelled; nothing was changed"))
        }
    }

    fn ask(mut self, question: &str) -> io::Result<String> {
        self.0.write_all(question.as_bytes())?;
        let mut answer = String::new();
        BufReader::new(self.0).read_line(&mut answer)?;
        Ok(answer)
    }
}
