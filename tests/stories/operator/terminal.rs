//! Runs lines of shell, and keeps them as a script.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use crate::support::bed::Bed;
use crate::support::live::LIMIT;
use crate::support::muster::{Ended, PROGRAM};
use crate::support::{leaks, within};

const PART_OBJECTS: &str = "MUSTER_PART_OBJECTS";

/// A shell in the folder of a bed. Its commands go to the hub, unless they name `$EDGE`.
pub(super) struct Terminal {
    dir: PathBuf,
    hub: PathBuf,
    edge: PathBuf,
    /// Another build may lack a command or a flag.
    is_this_build: bool,
    /// The most objects that `muster apply` puts into one work, if not its default.
    part_objects: Option<u64>,
    /// The commands, with the rest as comments.
    pub(super) script: Vec<String>,
    /// The same with all output, in `operator.log`.
    log: File,
}

impl Terminal {
    pub(super) fn new(
        bed: &Bed,
        muster: &Path,
        kubectl: &Path,
        part_objects: Option<u64>,
    ) -> Result<Self> {
        let dir = bed.dir().to_owned();
        std::fs::create_dir(dir.join("bin"))?;
        symlink(muster, dir.join("bin/muster"))?;
        symlink(kubectl, dir.join("bin/kubectl"))?;
        let mut script = vec![format!("cd {}", dir.display())];
        script.extend(part_objects.map(|it| format!("export {PART_OBJECTS}={it}")));
        Ok(Self {
            hub: bed.hub_file().to_owned(),
            edge: bed.cluster().kubeconfig().to_owned(),
            is_this_build: muster == Path::new(PROGRAM),
            part_objects,
            script,
            log: File::create(dir.join("operator.log"))?,
            dir,
        })
    }

    /// Adds a comment to the script.
    pub(super) fn note(&mut self, text: &str) -> Result<()> {
        self.script.push(format!("# {text}"));
        Ok(writeln!(self.log, "# {text}")?)
    }

    /// Writes objects to a file in its folder.
    pub(super) fn save(&self, name: &str, objects: &[Value]) -> Result<()> {
        let lines: Vec<_> = objects.iter().map(Value::to_string).collect();
        Ok(std::fs::write(self.dir.join(name), lines.join("\n"))?)
    }

    /// Runs one command, as a pipeline does: nothing can answer a question.
    pub(super) async fn run(&mut self, line: &str) -> Result<Ended> {
        self.script.push(line.to_owned());
        writeln!(self.log, "{:.3} $ {line}", jiff::Timestamp::now())?;
        let path = std::env::var("PATH")?;
        let output = Command::new("sh")
            .args(["-c", &format!("exec {line}")])
            .current_dir(&self.dir)
            .env("PATH", format!("{}/bin:{path}", self.dir.display()))
            .env("HOME", &self.dir)
            .env("KUBECONFIG", &self.hub)
            .env("EDGE", &self.edge)
            .envs(self.part_objects.map(|it| (PART_OBJECTS, it.to_string())))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        // The longest `--timeout` is one `LIMIT`.
        let output = within(2 * LIMIT, line, output).await??;
        leaks::search(line, &output.stderr);
        let ended = Ended {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout)?,
            stderr: String::from_utf8(output.stderr)?,
        };
        write!(self.log, "{}{}", ended.stdout, ended.stderr)?;
        let is_unknown = ended.stderr.contains("For more information, try '--help'");
        ensure!(!(is_unknown && self.is_this_build), "{}", ended.stderr);
        if ended.code != Some(0) {
            let mut lines = ended.stderr.lines();
            let error = lines.find(|it| it.starts_with("error"));
            let error = error.or(ended.stderr.lines().last()).unwrap_or_default();
            self.note(&format!("  {}: {error:.160}", output.status))?;
        }
        Ok(ended)
    }
}
