//! Makes a test a fuzz target.
//!
//! An ordinary run replays the corpus and the same few thousand mutations of it. `tests/fuzz` runs
//! each test whose name starts with `fuzz_` under libFuzzer instead. See `docs/reliability.md`.
//!
//! ```
//! muster_fuzz::Corpus::text(["1.5", "-2e3"]).fuzz(|input| {
//!     if let Ok(number) = String::from_utf8_lossy(input).parse::<f64>() {
//!         assert!(number.to_string().parse::<f64>().is_ok());
//!     }
//! });
//! ```

#![allow(clippy::missing_panics_doc, reason = "a finding fails the test")]

mod bytes;
mod corpus;
mod json;
#[cfg(feature = "libfuzzer")]
mod libfuzzer;

pub use corpus::Corpus;
