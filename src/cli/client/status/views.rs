//! Reads the views of the sets that are not ready, because their works do not show every failure.

use std::collections::BTreeMap;

use kube::{Api, Client};
use muster_inspect::fleet::{Failures, Fleet, Id, SetLine};

use muster_ctl::error::CommandError;
use muster_ctl::fetch::{self, FetchError, Notes};
use muster_ctl::works::Detail;

/// The failures of each set, with the state of the set for which they were read.
#[derive(Default)]
pub(super) struct Views(BTreeMap<Id, (SetLine, Failures)>);

impl Views {
    /// Gives the fleet the failures of its sets, and reads those of the sets that have changed.
    pub(super) async fn complete(&mut self, client: &Client, fleet: &mut Fleet, notes: &mut Notes) {
        self.0.retain(|id, it| fleet.sets.get(id) == Some(&it.0));
        for (id, line) in &fleet.sets {
            if !line.needs_view() || self.0.contains_key(id) {
                continue;
            }
            match Box::pin(read(client, id)).await {
                Ok(failures) => {
                    self.0.insert(id.clone(), (line.clone(), failures));
                }
                // The next set would meet the same error, perhaps after the same wait.
                Err(error) => {
                    let error = CommandError::from(error);
                    notes.push(format!("more clusters may have failed: {error}"));
                    break;
                }
            }
        }
        let known = self.0.iter().map(|(id, it)| (id.clone(), it.1.clone()));
        fleet.failures = known.collect();
    }
}

async fn read(client: &Client, (namespace, name): &Id) -> Result<Failures, FetchError> {
    let found = fetch::get(&Api::namespaced(client.clone(), namespace), name).await;
    let what = format!("mwrs {namespace}/{name}");
    match found.map_err(|source| FetchError { what, source })? {
        Some(set) => {
            let (fetched, _) = fetch::set(client, set, Detail::Conditions).await?;
            Ok(Failures::of(&fetched))
        }
        None => Ok(Failures::default()),
    }
}
