//! Files on a branch of a Git repository, without a work tree and without the `git` program.
//!
//! The caller gives the desired content of files, and the crate commits it on the remote's tip.
//! Others may write to the same branch: after a conflict, the commit is rebuilt. The repository can
//! be remote (`http`, `https`, `git`) or local. All calls block.
//!
//! | Module | Contents |
//! |---|---|
//! | [`branch`] | reading and committing |
//! | [`branches`] | the writers of this process |
//! | [`config`] | settings and limits |
//! | [`path`] | portable paths |
//! | [`layout`] | paths of Kubernetes objects |
//! | [`mod@message`] | commit messages for Kubernetes objects |
//! | [`error`] | errors |
//! | [`pace`] | time and randomness |
//! | `tree` | changes to trees, blob by blob |
//! | `objects`, `store` | the object database and the cache of a remote |
//! | `location`, `remote` | repository URLs and the results of fetches and pushes |
//! | `local` | local repositories |
//! | `wire` | Git's protocol over TCP and HTTP |
//!
//! ```no_run
//! use muster_gitfiles::{Branch, Change, Config, FilePath};
//!
//! let config = Config::new("https://git.example.com/fleet.git", "main", "cache".into());
//! let branch = Branch::open(config)?;
//! let path = FilePath::new("greeting.txt")?;
//! let change = Change { path: path.clone(), content: Some(b"hello".to_vec()) };
//! branch.commit(&[change], "Add a greeting")?;
//! assert_eq!(branch.read(&path)?, Some(b"hello".to_vec()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(clippy::missing_errors_doc)]

pub mod branch;
pub mod branches;
pub mod config;
pub mod error;
pub mod layout;
mod local;
mod location;
pub mod message;
mod objects;
pub mod pace;
pub mod path;
mod remote;
mod shared;
mod store;
mod tree;
mod wire;

pub use branch::{Branch, Change, Outcome};
pub use branches::Branches;
pub use config::{Author, Config, Credentials, Limits};
pub use error::{GitError, GitErrorKind};
pub use layout::ObjectName;
pub use message::{Operation, message};
pub use muster_workqueue::Retry;
pub use pace::{Pace, SystemPace};
pub use path::{FilePath, PathError};
pub use wire::check_authorities;
