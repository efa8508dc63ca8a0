//! Lists and watches Kubernetes objects, with a deadline for every wait.
//!
//! [`watcher`] takes the place of kube's. ADR 0035 says why.

mod collection;
mod deadline;
mod event_reader;
mod list_watch;

pub use collection::Collection;
pub use event_reader::EventReader;
pub use list_watch::{Events, answer_of, list_watch, watcher};
