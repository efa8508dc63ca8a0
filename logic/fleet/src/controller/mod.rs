//! The controller of one set. It takes API objects, the responses to its requests and the time, and
//! returns requests, the status and a [view](crate::replicaset::View).
//!
//! ```text
//! Input ─► handle() ─► Controller ─┬─► requests(): the record, revisions, works
//!   ▲                              ├─► status(), view()
//!   └──── Response ◄── the hub ◄───┴─► wake_at(): the next timer
//! ```
//!
//! The hub, `muster explain` and the model checker all run it. The spec only asks for releases. What
//! rolls out is the current release, so a spec that is refused stops no deadline and no rollback.

mod configure;
mod messages;
mod objects;
mod record;
mod revisions;
mod room;
mod shelf;
mod state;
#[cfg(test)]
mod tests;
mod updates;
mod work_template;
mod works;

pub use messages::{
    Failed, Input, Lane, Notice, Request, Response, RevisionOutcome, RevisionRequest, WorkPatch,
    WorkRequest, WorkWrite, WriteOutcome,
};
pub use objects::{Compiled, SetView, SetViewSpec};
pub use room::RoomReview;
pub use state::{Controller, Settings, Surroundings, ValuesByCluster};
pub use work_template::{Rendered, WorkTemplate};
