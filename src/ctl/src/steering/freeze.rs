//! `muster rollout freeze` and `unfreeze`.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::freeze::{ALL, FROZEN_ANNOTATION, Freeze, MAX_DURATION};
use serde_json::json;

use super::pause::clusters_exist;
use super::update::{Change, annotate, update_set};
use crate::clock::hub_time;
use crate::error::CommandError;
use crate::target::Target;

fn places(clusters: &[String]) -> String {
    match clusters {
        [] => "all clusters".to_owned(),
        some => some.join(", "),
    }
}

fn change(freeze: &Freeze, message: String) -> Change {
    let patch = Some(annotate(FROZEN_ANNOTATION, &json!(freeze.annotation())));
    Change { patch, message }
}

/// Freezes these clusters, or all if there are none.
pub(super) async fn freeze(
    target: &Target,
    clusters: &[String],
    length: Duration,
) -> Result<String, CommandError> {
    if !(Duration::from_secs(1)..=MAX_DURATION).contains(&length) {
        let hours = MAX_DURATION.as_secs() / 3600;
        return Err(CommandError::usage(format_args!(
            "--for: expected 1s to {hours}h"
        )));
    }
    clusters_exist(target, clusters).await?;
    let end =
        Timestamp::from_second((hub_time(&target.access.client).await + length).as_second() + 1);
    let end = end.map_err(CommandError::usage)?;
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let mut freeze = Freeze::read(set.metadata.annotations.as_ref());
        let all = clusters.is_empty().then(|| ALL.to_owned());
        freeze
            .0
            .extend(clusters.iter().cloned().chain(all).map(|it| (it, end)));
        Ok(change(
            &freeze,
            format!("{target} frozen in {} until {end}", places(clusters)),
        ))
    })
    .await
}

/// Ends the freeze of these clusters, or every freeze if there are none.
pub(super) async fn unfreeze(target: &Target, clusters: &[String]) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let mut freeze = Freeze::read(set.metadata.annotations.as_ref());
        if !clusters.is_empty() && freeze.at(Timestamp::now()).0.contains_key(ALL) {
            return Err(target.refused("the whole set is frozen; leave out --cluster"));
        } else if let Some(other) = clusters.iter().find(|it| !freeze.0.contains_key(*it)) {
            return Err(target.refused(format_args!("it is not frozen in {other}")));
        } else if freeze.0.is_empty() {
            let message = format!("{target} is not frozen");
            return Ok(Change {
                patch: None,
                message,
            });
        }
        let ended = freeze
            .0
            .iter_mut()
            .filter(|it| clusters.is_empty() || clusters.contains(it.0));
        // That is in the past by any hub's clock.
        ended.for_each(|(_, end)| *end = Timestamp::UNIX_EPOCH);
        Ok(change(
            &freeze,
            format!("{target} unfrozen in {}", places(clusters)),
        ))
    })
    .await
}
