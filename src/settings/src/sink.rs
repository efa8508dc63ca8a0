//! Sinks: the destinations of rule events.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use config::Value;
use serde::Deserialize;

use super::list_entry::{Entry, EntryError};
use super::lookup::origin_of;
use super::{Problem, Rules, parse_duration};

/// A sink, which rules name as their destination.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Raw")]
pub struct Sink {
    /// Name.
    pub name: String,
    /// The type of a sink and its options.
    pub kind: SinkKind,
}

/// The type of a sink and its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SinkKind {
    /// Writes a line of JSON for each event.
    Log {
        /// The file; `None` is standard output.
        path: Option<PathBuf>,
        /// The file size in bytes that triggers rotation.
        max_bytes: NonZeroU64,
        /// Number of rotated files to keep.
        keep: u32,
        /// Whether to write Secrets in plain text.
        plain_secrets: bool,
    },
    /// Publishes each event as a CloudEvent to the broker configured in `[mqtt]`.
    Mqtt {
        /// The topic. `{cluster}` expands to the cluster name.
        topic: String,
        /// Whether to publish Secrets in plain text.
        plain_secrets: bool,
    },
    /// Keeps each object as a file on a branch of a Git repository.
    Git(Box<GitSink>),
}

/// Options of a Git sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitSink {
    /// A local path, or a `file`, `git`, `http` or `https` URL.
    pub url: String,
    /// The branch.
    pub branch: String,
    /// The directory in the repository, or empty for the root. `{cluster}` expands to the cluster
    /// name.
    pub folder: String,
    /// Name of the commit author.
    pub author_name: String,
    /// Email address of the commit author.
    pub author_email: String,
    /// The HTTP user name, and the file that contains the password or token.
    pub login: Option<(String, PathBuf)>,
    /// The server's CA, if the system does not trust it.
    pub ca_file: Option<PathBuf>,
    /// Local directory for Git objects. Defaults to one under `rules.data_dir`.
    pub work_dir: Option<PathBuf>,
    /// A command that encrypts a Secret from standard input to standard output.
    pub encrypt: Option<Vec<String>>,
    /// The window for batching changes into one commit, measured from the first change.
    pub window: Duration,
}

/// An unvalidated `[[sinks]]` entry.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Raw {
    name: Option<String>,
    kind: Option<String>,
    path: Option<PathBuf>,
    max_bytes: Option<NonZeroU64>,
    keep: Option<u32>,
    topic: Option<String>,
    plain_secrets: Option<bool>,
    url: Option<String>,
    branch: Option<String>,
    folder: Option<String>,
    author_name: Option<String>,
    author_email: Option<String>,
    username: Option<String>,
    password_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    work_dir: Option<PathBuf>,
    encrypt: Option<Vec<String>>,
    window: Option<String>,
}

/// Default log file size: ten days at one 100-byte event per second.
const MAX_BYTES: NonZeroU64 = NonZeroU64::new(100 << 20).unwrap();
const KEEP: u32 = 3;
/// Default commit window. Short enough for objects to reach the repository within five seconds of a
/// new rule.
const WINDOW: Duration = Duration::from_secs(1);
const TOPIC: &str = "muster/clusters/{cluster}/rules/{sink}";

impl Entry for Raw {
    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn check(&self) -> Result<(), EntryError> {
        self.name.as_deref().ok_or(EntryError::MissingKey("name"))?;
        self.kind().map(|_| ())
    }
}

impl Raw {
    fn kind(&self) -> Result<SinkKind, EntryError> {
        let kind = self.kind.as_deref().ok_or(EntryError::MissingKind)?;
        // Each key, the kind that supports it, and whether it is set.
        let keys = [
            ("path", "log", self.path.is_some()),
            ("max_bytes", "log", self.max_bytes.is_some()),
            ("keep", "log", self.keep.is_some()),
            ("topic", "mqtt", self.topic.is_some()),
            ("url", "git", self.url.is_some()),
            ("branch", "git", self.branch.is_some()),
            ("folder", "git", self.folder.is_some()),
            ("author_name", "git", self.author_name.is_some()),
            ("author_email", "git", self.author_email.is_some()),
            ("username", "git", self.username.is_some()),
            ("password_file", "git", self.password_file.is_some()),
            ("ca_file", "git", self.ca_file.is_some()),
            ("work_dir", "git", self.work_dir.is_some()),
            ("encrypt", "git", self.encrypt.is_some()),
            ("window", "git", self.window.is_some()),
        ];
        for (key, supported_by, set) in keys {
            if set && supported_by != kind {
                return Err(EntryError::UnsupportedKey {
                    key,
                    kind: kind.to_owned(),
                });
            }
        }
        if kind == "git" && self.plain_secrets.is_some() {
            return Err(EntryError::UnsupportedKey {
                key: "plain_secrets",
                kind: kind.to_owned(),
            });
        }
        match kind {
            "mqtt" => self.mqtt(),
            "git" => self.git(),
            _ => self.log(),
        }
    }

    fn log(&self) -> Result<SinkKind, EntryError> {
        if self.path.is_none() && (self.max_bytes.is_some() || self.keep.is_some()) {
            return Err(EntryError::RotationWithoutPath);
        }
        Ok(SinkKind::Log {
            path: self.path.clone(),
            max_bytes: self.max_bytes.unwrap_or(MAX_BYTES),
            keep: self.keep.unwrap_or(KEEP),
            plain_secrets: self.plain_secrets.unwrap_or_default(),
        })
    }

    fn mqtt(&self) -> Result<SinkKind, EntryError> {
        let topic = self.topic.as_deref().unwrap_or(TOPIC);
        if topic.contains(['+', '#']) {
            return Err(EntryError::WildcardTopic(topic.to_owned()));
        }
        Ok(SinkKind::Mqtt {
            topic: topic.replace("{sink}", self.name.as_deref().unwrap_or_default()),
            plain_secrets: self.plain_secrets.unwrap_or_default(),
        })
    }

    fn git(&self) -> Result<SinkKind, EntryError> {
        let login = match (&self.username, &self.password_file) {
            (Some(user), Some(file)) => Some((user.clone(), file.clone())),
            (None, None) => None,
            _ => return Err(EntryError::IncompleteLogin),
        };
        let text = |value: &Option<String>, fallback: &str| {
            value.clone().unwrap_or_else(|| fallback.to_owned())
        };
        Ok(SinkKind::Git(Box::new(GitSink {
            url: self.url.clone().ok_or(EntryError::MissingKey("url"))?,
            branch: text(&self.branch, "main"),
            folder: text(&self.folder, "clusters/{cluster}"),
            author_name: text(&self.author_name, "muster"),
            author_email: text(&self.author_email, "muster@localhost"),
            login,
            ca_file: self.ca_file.clone(),
            work_dir: self.work_dir.clone(),
            encrypt: self.encrypt.clone(),
            window: match &self.window {
                Some(text) => {
                    parse_duration(text).ok_or_else(|| EntryError::InvalidWindow(text.clone()))?
                }
                None => WINDOW,
            },
        })))
    }
}

impl TryFrom<Raw> for Sink {
    type Error = EntryError;

    fn try_from(raw: Raw) -> Result<Self, EntryError> {
        raw.check()?;
        let kind = raw.kind()?;
        Ok(Self {
            name: raw.name.unwrap_or_default(),
            kind,
        })
    }
}

/// Finds Git sinks without a working directory.
pub(super) fn missing_work_dirs(sinks: &[Sink], rules: &Rules, origins: &Value) -> Vec<Problem> {
    let lacks_work_dir = |sink: &Sink| match &sink.kind {
        SinkKind::Git(git) => git.work_dir.is_none() && rules.data_dir.is_none(),
        SinkKind::Log { .. } | SinkKind::Mqtt { .. } => false,
    };
    let sinks = sinks.iter().enumerate();
    let problem = |(index, sink): (usize, &Sink)| {
        let entry = format!("sinks[{index}]");
        Problem::Entry {
            origin: origin_of(origins, &entry).unwrap_or_default(),
            entry: format!("{entry} ({})", sink.name),
            message: "needs work_dir, or rules.data_dir for all sinks".to_owned(),
        }
    };
    sinks
        .filter(|(_, sink)| lacks_work_dir(sink))
        .map(problem)
        .collect()
}
