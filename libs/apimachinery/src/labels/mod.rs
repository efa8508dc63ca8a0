//! Label selectors, in their structured form and in the form of a query parameter.
//!
//! ```
//! use muster_apimachinery::labels::Selector;
//!
//! let selector = Selector::parse("app in (web,db),!canary")?;
//! assert!(selector.matches(&[("app".to_owned(), "web".to_owned())].into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod query;
mod requirement;
mod selector;

pub use query::{ParseError, selector_text};
pub use requirement::RequirementError;
pub use selector::{Selector, SelectorError};
