//! `muster apply`, `muster diff` and `muster delete` with whole applications.

mod data;
mod fixture;
mod lifecycle;
mod previews;
mod published;
mod reading;
mod releases;
mod slips;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let all = [
        published::stories(),
        data::stories(),
        lifecycle::stories(),
        previews::stories(),
        reading::stories(),
        releases::stories(),
        slips::stories(),
    ];
    all.into_iter().flatten().collect()
}
