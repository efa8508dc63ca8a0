//! Live feedback: objects that are watched, and how many watches that takes.
//!
//! Polls are an hour apart by default, so every update comes from a watch.
//!
//! `conformance::feedback` has upstream's tests of watched objects.

mod changes;
mod fixtures;
mod outages;
mod rollout;
mod slots;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = changes::stories();
    stories.extend(rollout::stories());
    stories.extend(slots::stories());
    stories.extend(outages::stories());
    stories
}
