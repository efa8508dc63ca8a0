//! The configuration of a writer.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{GitErrorKind, Result};
use crate::pace::{Pace, SystemPace};
use crate::path::FilePath;

/// The configuration of one writer on one branch.
#[derive(Clone, Debug)]
pub struct Config {
    /// A local path, or a `file`, `git`, `http` or `https` URL. It must not contain credentials.
    pub url: String,
    /// The branch, such as `main`. It is created from the default branch if necessary.
    pub branch: String,
    /// Whether this writer had files on the branch before a restart. If so, a missing branch is
    /// reported as vanished.
    pub was_there: bool,
    /// The folder that paths are relative to. `None` is the repository root.
    pub base: Option<FilePath>,
    /// The author of commits.
    pub author: Author,
    /// Credentials, for HTTP remotes only.
    pub credentials: Credentials,
    /// Certificates (PEM) of the authorities to trust with `https` instead of the system's.
    pub authorities: Option<PathBuf>,
    /// The folder for cached objects, with a subfolder per branch. It is safe to lose.
    pub work_dir: PathBuf,
    /// Size, time and retry limits.
    pub limits: Limits,
    /// The source of time and randomness.
    pub pace: Arc<dyn Pace>,
}

impl Config {
    /// Creates a configuration for the whole repository, with no credentials and default limits.
    pub fn new(url: impl Into<String>, branch: impl Into<String>, work_dir: PathBuf) -> Self {
        Self {
            url: url.into(),
            branch: branch.into(),
            was_there: false,
            base: None,
            author: Author {
                name: "muster".to_owned(),
                email: "muster@localhost".to_owned(),
            },
            credentials: Credentials::None,
            authorities: None,
            work_dir,
            limits: Limits::default(),
            pace: Arc::new(SystemPace),
        }
    }

    /// Validates the settings without contacting the remote.
    pub(crate) fn check(&self) -> Result<()> {
        let setting = |field, reason: &str| {
            Err(GitErrorKind::Setting {
                field,
                reason: reason.to_owned(),
            })
        };
        if gix_ref::FullName::try_from(format!("refs/heads/{}", self.branch)).is_err()
            || self.branch.starts_with('-')
        {
            return setting("branch", "it is not a valid branch name");
        }
        let is_odd = |text: &str| {
            text.trim().is_empty() || text.contains(|c: char| c.is_control() || "<>".contains(c))
        };
        if is_odd(&self.author.name) {
            return setting(
                "author.name",
                "it is empty, or has angle brackets or control characters",
            );
        }
        if is_odd(&self.author.email) || self.author.email.contains(' ') {
            return setting(
                "author.email",
                "it is empty, or has spaces, angle brackets or control characters",
            );
        }
        if let Credentials::Basic { user, .. } = &self.credentials
            && user.contains(':')
        {
            return setting("credentials.user", "it has a colon");
        }
        if self.limits.tries == 0 {
            return setting("limits.tries", "it is 0");
        }
        Ok(())
    }
}

/// The author and committer of every commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    /// The name.
    pub name: String,
    /// The email address.
    pub email: String,
}

/// Credentials for an HTTP server.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Anonymous access.
    #[default]
    None,
    /// Basic authentication. Most servers accept a token as the password.
    Basic {
        /// The user, without a colon.
        user: String,
        /// The password or token.
        password: String,
    },
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Basic { user, .. } => f
                .debug_struct("Basic")
                .field("user", user)
                .finish_non_exhaustive(),
        }
    }
}

/// The limits of a writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of attempts when pushes conflict.
    pub tries: u32,
    /// The delay before the second attempt. It doubles each time, with up to 50% jitter.
    pub back_off: Duration,
    /// Maximum size of a fetch, in bytes.
    pub fetch_bytes: u64,
    /// Maximum size of an object in bytes; one is in memory at a time. Also limits the total size
    /// of listed paths.
    pub object_bytes: usize,
    /// Maximum number of cached packs. Each commit and fetch adds one. Beyond this, the cache is
    /// cleared.
    pub packs: usize,
    /// Timeout for connecting and for each read or write.
    pub stall: Duration,
    /// Timeout for a whole exchange, such as a fetch or a push.
    pub conversation: Duration,
}

impl Default for Limits {
    /// 1 GiB covers large configuration repositories, and 256 MiB exceeds the file limit of public
    /// hosts.
    fn default() -> Self {
        Self {
            tries: 5,
            back_off: Duration::from_millis(200),
            fetch_bytes: 1 << 30,
            object_bytes: 256 << 20,
            packs: 200,
            stall: Duration::from_secs(30),
            conversation: Duration::from_secs(300),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        Config::new("/srv/x.git", "main", PathBuf::from("/tmp"))
    }

    #[test]
    fn refuses_settings_by_name() {
        assert!(config().check().is_ok());
        let refused = |change: fn(&mut Config)| {
            let mut config = config();
            change(&mut config);
            config.check().expect_err("a bad setting").to_string()
        };
        assert!(refused(|c| c.branch = "a..b".to_owned()).starts_with("branch "));
        assert!(refused(|c| c.branch.clear()).starts_with("branch "));
        assert!(refused(|c| c.branch = "-f".to_owned()).starts_with("branch "));
        assert!(refused(|c| c.author.name = "a\nb".to_owned()).starts_with("author.name "));
        assert!(refused(|c| c.author.name = " ".to_owned()).starts_with("author.name "));
        assert!(refused(|c| c.author.email = "<a@b>".to_owned()).starts_with("author.email "));
        assert!(refused(|c| c.author.email = "a b".to_owned()).starts_with("author.email "));
        assert!(refused(|c| c.limits.tries = 0).starts_with("limits.tries "));
        let user = refused(|c| {
            c.credentials = Credentials::Basic {
                user: "a:b".to_owned(),
                password: "secret".to_owned(),
            };
        });
        assert!(user.starts_with("credentials.user "));
        assert!(!user.contains("secret"));
    }

    #[test]
    fn debug_output_has_no_password() {
        let credentials = Credentials::Basic {
            user: "ann".to_owned(),
            password: "secret".to_owned(),
        };
        let text = format!("{credentials:?}");
        assert!(text.contains("ann") && !text.contains("secret"), "{text}");
    }
}
