//! Feeds mutations of a corpus to a target, in an ordinary test on stable Rust.
//!
//! By default, a target gets the same few thousand inputs on every run. `tests/fuzz` runs all tests
//! whose name starts with `fuzz_` for longer and with a random seed. See `docs/reliability.md`.
//!
//! ```
//! muster_fuzz::Corpus::text(["1.5", "-2e3"]).fuzz(|input| {
//!     if let Ok(number) = String::from_utf8_lossy(input).parse::<f64>() {
//!         assert!(number.to_string().parse::<f64>().is_ok());
//!     }
//! });
//! ```

#![allow(
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "a finding fails the test"
)]

mod bytes;
mod corpus;
mod json;
mod run;
mod shrink;

pub use corpus::Corpus;
