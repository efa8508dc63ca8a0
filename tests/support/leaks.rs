//! Searches the program's output during the whole run for secrets.
//!
//! That covers its logs, the errors of its commands, each response of its telemetry port, and what
//! its sinks write. A story takes part by giving its Secrets and passwords a value that contains
//! `yellow-canary`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use regex::bytes::Regex;

use super::git::git;

/// Patterns of secrets, each with an example.
const SECRETS: [(&str, &str); 7] = [
    ("yellow-canary", "password=yellow-canary-1"),
    // The same in base64, at each of the three offsets.
    (
        "eWVsbG93LWNhbmFy|bGxvdy1jYW5hcn|ZWxsb3ctY2FuYXJ5",
        "YS15ZWxsb3ctY2FuYXJ5",
    ),
    ("-BEGIN [A-Z ]*PRIVATE KEY-", "-----BEGIN PRIVATE KEY-----"),
    // The same in a kubeconfig or a Secret.
    (
        "LS0tLS1CRUdJTiB(QUklWQVRF|FQyBQUklWQVRF|SU0EgUFJJVkFURS)",
        "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t",
    ),
    (r"eyJ[\w-]+\.eyJ[\w-]+\.", "eyJhbGciOiJ9.eyJzdWIiOiJ9.c2ln"),
    (
        r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b[^.-]",
        "token 07401b.f395accd246ae52d\n",
    ),
    (
        r"\$argon2id\$v=\d+\$[^$]+\$\w",
        "$argon2id$v=19$m=1,t=2,p=1$c2FsdA$aGFzaA",
    ),
];
/// The number of findings that are reported.
const MAX_FINDINGS: usize = 20;

static ANY_SECRET: LazyLock<Regex> = LazyLock::new(|| {
    let any = SECRETS.map(|(pattern, _)| pattern).join("|");
    Regex::new(&format!("(?-u){any}")).expect("the patterns are valid")
});

/// What has been searched so far.
#[derive(Default)]
struct Search {
    bytes: usize,
    findings: Vec<String>,
}

impl Search {
    fn add(&mut self, place: &str, output: &[u8]) {
        self.bytes += output.len();
        if let Some(found) = ANY_SECRET.find(output)
            && self.findings.len() < MAX_FINDINGS
        {
            let context = &output[found.start().saturating_sub(300)..found.end()];
            let context = String::from_utf8_lossy(context);
            self.findings.push(format!("{place}: …{context}"));
        }
    }

    /// Searches the sinks below `dir`: files named `events.log`, rotated or not, and every object
    /// of repositories named `*.git`.
    fn add_sinks(&mut self, dir: &Path) -> Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            let place = path.to_string_lossy();
            if kind.is_dir() && path.extension().is_some_and(|it| it == "git") {
                let objects = git(&["-C", &place, "cat-file", "--batch-all-objects", "--batch"])?;
                self.add(&place, objects.as_bytes());
            } else if kind.is_dir() {
                self.add_sinks(&path)?;
            } else if kind.is_file() && place.contains("/events.log") {
                self.add(&place, &fs::read(&path)?);
            }
        }
        Ok(())
    }
}

fn of_run() -> MutexGuard<'static, Search> {
    static SEARCH: LazyLock<Mutex<Search>> = LazyLock::new(Mutex::default);
    SEARCH.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Searches one output. [`verdict`] reports what was found.
pub(crate) fn search(place: &str, output: impl AsRef<[u8]>) {
    of_run().add(place, output.as_ref());
}

/// Returns whether the run has had any output of the program.
pub(crate) fn has_searched() -> bool {
    of_run().bytes > 0
}

/// Fails if an output or a sink below `dir` has shown a secret, or if the search would miss one.
pub(crate) fn verdict(dir: &Path) -> Result<()> {
    finds_planted_secrets()?;
    let mut search = of_run();
    let output = search.bytes;
    search.add_sinks(dir)?;
    let sinks = search.bytes - output;
    println!("leaks: searched {output} bytes of output and {sinks} bytes in sinks");
    ensure!(search.findings.is_empty(), "{:#?}", search.findings);
    Ok(())
}

fn finds_planted_secrets() -> Result<()> {
    for (pattern, example) in SECRETS {
        let mut control = Search::default();
        control.add("the example", example.as_bytes());
        ensure!(control.findings.len() == 1, "{pattern} misses {example}");
    }
    let (sinks, mut control) = (tempfile::tempdir()?, Search::default());
    let dir = sinks.path().join("story");
    let [repository, log] =
        ["fleet.git", "events.log.1"].map(|it| dir.join(it).display().to_string());
    git(&["init", "--bare", &repository])?;
    fs::write(&log, SECRETS[0].1)?;
    git(&["--git-dir", &repository, "hash-object", "-w", &log])?;
    control.add_sinks(sinks.path())?;
    ensure!(
        control.findings.len() == 2,
        "the search misses a sink: {:?}",
        control.findings
    );
    Ok(())
}

/// Searches what has been appended to a log when it is dropped, even if the log is deleted by then.
pub(crate) struct SearchedLog(PathBuf, File);

impl SearchedLog {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options.read(true).append(true).create(true).open(path)?;
        file.seek(SeekFrom::End(0))?;
        Ok(Self(path.to_owned(), file))
    }
}

impl Drop for SearchedLog {
    fn drop(&mut self) {
        let place = self.0.to_string_lossy();
        for mut line in BufReader::new(&self.1).split(b'\n').map_while(Result::ok) {
            line.push(b'\n');
            search(&place, line);
        }
    }
}
