//! Client certificates, signing requests and JSON Web Tokens, as Kubernetes uses them.
//!
//! Nothing here does I/O, and only the check of a token reads the clock.
//!
//! ```
//! use jiff::{SignedDuration, Timestamp};
//! use muster_pki::{Authority, Certificate, Key, SigningRequest, Subject};
//!
//! let (authority, key) = (Authority::generate()?, Key::generate()?);
//! let subject = Subject::new("alice", ["developers"]);
//! let request = SigningRequest::parse(SigningRequest::create(&subject, &key)?.as_bytes())?;
//! let now = Timestamp::now();
//! let issued = authority.issue(&request, now..now + SignedDuration::from_hours(1))?;
//! let certificate = Certificate::parse(issued.as_bytes())?;
//! assert!(certificate.subject == subject && certificate.is_for(&key));
//! # Ok::<(), muster_pki::PkiError>(())
//! ```

#![warn(clippy::missing_errors_doc)]

mod authority;
mod certificate;
mod der;
mod error;
pub mod jwt;
mod key;
mod request;
mod subject;

pub use authority::Authority;
pub use certificate::Certificate;
pub use error::PkiError;
pub use key::Key;
pub use request::SigningRequest;
pub use subject::Subject;
