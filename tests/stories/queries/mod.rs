//! Live queries to clusters, and freezes.

mod asking;
mod fixture;
mod freezing;
mod rights;
mod watching;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let all = [
        asking::stories(),
        watching::stories(),
        rights::stories(),
        freezing::stories(),
    ];
    all.into_iter().flatten().collect()
}
