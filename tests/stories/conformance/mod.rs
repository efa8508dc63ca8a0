//! The assertions of OCM's integration tests for its work agent, run against muster.
//!
//! `docs/conformance.md` maps the cases to stories.

pub(crate) mod basic;
pub(crate) mod deletion;
pub(crate) mod eviction;
pub(crate) mod executor;
pub(crate) mod feedback;
pub(crate) mod jobs;
pub(crate) mod loops;
pub(crate) mod rules;
pub(crate) mod takeover;
pub(crate) mod ttl;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = Vec::new();
    stories.extend(basic::stories());
    stories.extend(deletion::stories());
    stories.extend(eviction::stories());
    stories.extend(executor::stories());
    stories.extend(feedback::stories());
    stories.extend(jobs::stories());
    stories.extend(loops::stories());
    stories.extend(rules::stories());
    stories.extend(takeover::stories());
    stories.extend(takeover::stories_with_apply());
    stories.extend(ttl::stories());
    stories
}
