//! The agent lives with a cluster's controllers.

mod fixture;
mod jobs;
mod keeping;
mod webhook;
mod writers;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let all = [writers::stories(), jobs::stories(), keeping::stories()];
    all.into_iter().flatten().collect()
}
