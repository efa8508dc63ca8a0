//! A local repository for a Git sink.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::support::eventually;
use crate::support::git::git;
use crate::support::live::LIMIT;

/// A repository that rules write to.
pub(super) struct Repository {
    sink: &'static str,
    path: PathBuf,
}

impl Repository {
    pub(super) fn new(dir: &Path, sink: &'static str) -> Result<Self> {
        let path = dir.join(format!("{sink}.git"));
        git(&["init", "-q", "--bare", &path.display().to_string()])?;
        Ok(Self { sink, path })
    }

    /// The settings of its sink.
    pub(super) fn settings(&self) -> String {
        let sink = self.sink;
        let path = self.path.display().to_string();
        let work = self.path.with_extension("work").display().to_string();
        format!("[[sinks]]\nname = {sink:?}\nkind = \"git\"\nurl = {path:?}\nwork_dir = {work:?}\n")
    }

    pub(super) fn git(&self, args: &[&str]) -> Result<String> {
        let path = self.path.display().to_string();
        git(&[&["-C", path.as_str()], args].concat())
    }

    /// Writes or removes a file on the branch, as someone else would.
    pub(super) fn push(&self, file: &str, text: Option<&str>) -> Result<()> {
        let clone = tempfile::tempdir()?;
        let dir = clone.path().display().to_string();
        git(&[
            "clone",
            "-q",
            "-b",
            "main",
            &self.path.display().to_string(),
            &dir,
        ])?;
        let path = clone.path().join(file);
        match text {
            Some(text) => muster_privatefiles::create_parents(&path)
                .and_then(|()| std::fs::write(&path, text))?,
            None if path.exists() => std::fs::remove_file(&path)?,
            None => {}
        }
        let user = [
            "-C",
            &dir,
            "-c",
            "user.name=ann",
            "-c",
            "user.email=ann@example.org",
        ];
        for line in [
            "add -A",
            "commit -q --allow-empty -m edit",
            "push -q origin main",
        ] {
            git(&user.into_iter().chain(line.split(' ')).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    pub(super) fn tip(&self) -> Result<String> {
        Ok(self.git(&["rev-parse", "main"])?.trim().to_owned())
    }

    pub(super) fn files(&self) -> Result<String> {
        self.git(&["ls-tree", "-r", "--name-only", "main"])
    }

    /// Subjects of the commits after this one.
    pub(super) fn commits_since(&self, tip: &str) -> Result<String> {
        self.git(&["log", "--format=%s", &format!("{tip}..main")])
    }

    /// Waits until a file exists and satisfies `wanted`, and returns its text.
    pub(super) async fn file_is(
        &self,
        file: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<String> {
        eventually(LIMIT, &format!("{file} to be there"), || async {
            let text = self.git(&["show", &format!("main:{file}")])?;
            ensure!(wanted(&text), "{text}");
            Ok(text)
        })
        .await
    }

    /// Waits until these are the commits after `tip` and returns the last.
    pub(super) async fn commits_are(&self, tip: &str, expected: &str) -> Result<String> {
        eventually(LIMIT, &format!("{expected:?} to be committed"), || async {
            let commits = self.commits_since(tip)?;
            ensure!(commits.trim() == expected, "{commits}");
            self.tip()
        })
        .await
    }
}
