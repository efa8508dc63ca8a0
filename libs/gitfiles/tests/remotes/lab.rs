//! Test repositories, their servers, and helpers that run `git`.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use muster_gitfiles::{Author, Branch, Change, Config, FilePath, Pace};

use crate::http_server::HttpServer;
use crate::isolation::isolate;
use crate::servers::DaemonServer;

/// The transports that every behaviour test covers.
pub(crate) const TRANSPORTS: [Transport; 3] = [Transport::Path, Transport::Daemon, Transport::Http];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Path,
    Daemon,
    Http,
}

/// A frozen clock whose sleeps return immediately.
#[derive(Debug, Default)]
pub(crate) struct FrozenPace {
    pub(crate) waited: Mutex<Vec<Duration>>,
}

impl Pace for FrozenPace {
    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_700_000_000)
    }

    fn sleep(&self, wait: Duration) {
        self.waited.lock().unwrap().push(wait);
    }

    fn random(&self) -> f64 {
        0.5
    }
}

pub(crate) struct Lab {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) pace: Arc<FrozenPace>,
    daemon: DaemonServer,
    pub(crate) http: HttpServer,
}

impl Lab {
    /// Returns `None` with a message if `git` is missing. In CI that is a failure.
    pub(crate) fn new() -> Option<Self> {
        let has_git = Command::new("git").arg("--version").output().is_ok();
        if !has_git {
            assert_ne!(
                std::env::var("CI").as_deref(),
                Ok("true"),
                "no git on the PATH"
            );
            eprintln!("skipped: no git on the PATH; install the package git");
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        for name in ["repositories", "clones", "home"] {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        let root = folder.path().join("repositories");
        Some(Self {
            pace: Arc::default(),
            daemon: DaemonServer::start(root.clone()),
            http: HttpServer::start(root, None),
            folder,
        })
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.folder.path().join("repositories")
    }

    /// Creates an empty bare repository.
    pub(crate) fn bare(&self, name: &str) -> PathBuf {
        let path = self.root().join(name);
        git(
            self.folder.path(),
            &["init", "-q", "--bare", "-b", "main", path.to_str().unwrap()],
        );
        git(&path, &["config", "http.receivepack", "true"]);
        git(&path, &["config", "receive.fsckObjects", "true"]);
        path
    }

    /// Returns the URL of repository `name` for a transport.
    pub(crate) fn url(&self, transport: Transport, name: &str) -> String {
        match transport {
            Transport::Path => self.root().join(name).display().to_string(),
            Transport::Daemon => format!("git://127.0.0.1:{}/{name}", self.daemon.port()),
            Transport::Http => format!("http://127.0.0.1:{}/{name}", self.http.port()),
        }
    }

    /// Returns a configuration with its own working folder.
    pub(crate) fn config(&self, transport: Transport, name: &str, branch: &str) -> Config {
        let work_dir = tempfile::tempdir_in(self.folder.path()).unwrap().keep();
        let mut config = Config::new(self.url(transport, name), branch, work_dir);
        config.pace = self.pace.clone();
        config.author = Author {
            name: "Ann".to_owned(),
            email: "ann@example.com".to_owned(),
        };
        config
    }

    pub(crate) fn open(&self, transport: Transport, name: &str) -> Branch {
        Branch::open(self.config(transport, name, "main")).unwrap()
    }

    /// Someone else commits and pushes with the git program.
    pub(crate) fn other_pushes(&self, bare: &Path, branch: &str, files: &[(&str, &str)]) {
        push_by_git(&self.folder.path().join("clones"), bare, branch, files);
    }
}

/// See [`Lab::other_pushes`]; for threads that have no lab.
pub(crate) fn push_by_git(clones: &Path, bare: &Path, branch: &str, files: &[(&str, &str)]) {
    let clone = tempfile::tempdir_in(clones).unwrap();
    let clone = clone.path();
    git(clone, &["clone", "-q", bare.to_str().unwrap(), "."]);
    let remote_branch = format!("origin/{branch}");
    if try_git(clone, &["rev-parse", "-q", "--verify", &remote_branch]).is_some() {
        git(clone, &["checkout", "-q", "-B", branch, &remote_branch]);
    } else {
        git(clone, &["checkout", "-q", "-B", branch]);
    }
    for (path, content) in files {
        let path = clone.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    git(clone, &["add", "-A"]);
    git(clone, &["commit", "-q", "-m", "by another"]);
    git(clone, &["push", "-q", "origin", branch]);
}

fn command(dir: &Path, args: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new("git");
    isolate(&mut command);
    command
        .current_dir(dir)
        .args(args)
        .stdin(Stdio::null())
        .env("GIT_AUTHOR_NAME", "Bob")
        .env("GIT_AUTHOR_EMAIL", "bob@example.com")
        .env("GIT_COMMITTER_NAME", "Bob")
        .env("GIT_COMMITTER_EMAIL", "bob@example.com");
    command
}

/// Runs `git` and returns its output, or `None` if it fails.
pub(crate) fn try_git(dir: &Path, args: &[&str]) -> Option<String> {
    let output = command(dir, args).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout)
        .trim_end()
        .to_owned();
    output.status.success().then_some(text)
}

/// Runs `git`, asserts success and returns its output.
pub(crate) fn git(dir: &Path, args: &[&str]) -> String {
    git_with_input(dir, args, Path::new("/dev/null"))
}

/// Like [`git`], with a file as input.
pub(crate) fn git_with_input(dir: &Path, args: &[&str], input: &Path) -> String {
    let input = fs::File::open(input).unwrap();
    let output = command(dir, args).stdin(input).output().unwrap();
    assert!(
        output.status.success(),
        "git {args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout)
        .unwrap()
        .trim_end()
        .to_owned()
}

/// The paths of all files of a branch.
pub(crate) fn ls(bare: &Path, branch: &str) -> Vec<String> {
    let listed = git(bare, &["ls-tree", "-r", "--name-only", branch]);
    listed.lines().map(str::to_owned).collect()
}

pub(crate) fn count(bare: &Path, branch: &str) -> usize {
    git(bare, &["rev-list", "--count", branch]).parse().unwrap()
}

pub(crate) fn tip(bare: &Path, branch: &str) -> Option<String> {
    try_git(
        bare,
        &[
            "rev-parse",
            "-q",
            "--verify",
            &format!("refs/heads/{branch}"),
        ],
    )
}

/// Asserts that git finds no corruption.
pub(crate) fn assert_sound(bare: &Path) {
    git(bare, &["fsck", "--strict", "--full"]);
}

/// About 600,000 incompressible bytes.
pub(crate) fn noise() -> String {
    let mut text = String::new();
    for n in 0..40_000_u64 {
        write!(text, "{:x}", n.wrapping_mul(0x9E37_79B9_7F4A_7C15)).unwrap();
    }
    text
}

pub(crate) fn path(text: &str) -> FilePath {
    FilePath::new(text).unwrap()
}

pub(crate) fn set(at: &str, content: &str) -> Change {
    Change {
        path: path(at),
        content: Some(content.as_bytes().to_vec()),
    }
}

pub(crate) fn delete(at: &str) -> Change {
    Change {
        path: path(at),
        content: None,
    }
}
