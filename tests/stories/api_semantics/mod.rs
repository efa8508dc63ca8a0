//! The exact responses of a Kubernetes API server: status codes, reasons, messages, resource
//! versions and events. Expected values come from the real server, so any difference is a bug in
//! the embedded one.

mod access;
mod crds;
mod deletion;
mod discovery;
mod fixtures;
mod jobs;
mod limits;
mod objects;
mod patches;
mod revisions;
mod selectors;
mod server_side_apply;
mod subresources;
mod tables;
mod watching;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    [
        access::stories(),
        objects::stories(),
        jobs::stories(),
        limits::stories(),
        selectors::stories(),
        patches::stories(),
        revisions::stories(),
        server_side_apply::stories(),
        subresources::stories(),
        deletion::stories(),
        watching::stories(),
        crds::stories(),
        tables::stories(),
        discovery::stories(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
