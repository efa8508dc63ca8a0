//! Differential tests: muster does with a chart what Helm does, and with an update what kubectl
//! does.

mod chart;
mod difference;
mod expectation;
mod generated;
mod operators;
mod pair;
mod releases;
mod side;
mod step;
mod updates;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let all = [
        releases::stories(),
        updates::stories(),
        operators::stories(),
    ];
    all.into_iter().flatten().collect()
}
