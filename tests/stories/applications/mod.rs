//! `muster apply`, `muster diff` and `muster delete` with whole applications.

mod consents;
mod custom_data;
mod data;
mod fixture;
mod keys;
mod leaving;
mod lifecycle;
mod ocm_agent;
mod other_tools;
mod ownership;
mod parts;
mod previews;
mod published;
mod reading;
mod releases;
mod risky_writes;
mod slips;
mod stages;
mod trees;
mod withheld;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let all = [
        published::stories(),
        consents::stories(),
        custom_data::stories(),
        data::stories(),
        keys::stories(),
        leaving::stories(),
        lifecycle::stories(),
        ocm_agent::stories(),
        other_tools::stories(),
        ownership::stories(),
        parts::stories(),
        previews::stories(),
        reading::stories(),
        releases::stories(),
        risky_writes::stories(),
        slips::stories(),
        stages::stories(),
        trees::stories(),
        withheld::stories(),
    ];
    all.into_iter().flatten().collect()
}
