//! Proxies, balancers, poolers and credentials that change.

mod bytes;
mod chaos;
mod databases;
mod kubeconfigs;
mod links;
mod services;
mod site;
mod transports;

use crate::support::Story;

pub(crate) fn stories() -> Vec<Story> {
    let subjects = [
        bytes::stories(),
        chaos::stories(),
        databases::stories(),
        kubeconfigs::stories(),
        links::stories(),
        services::stories(),
        transports::stories(),
    ];
    subjects.into_iter().flatten().collect()
}
