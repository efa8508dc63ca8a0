//! Draws where a rollout is: a bar for each wave, and who is next.

use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::replicaset::{RolloutStatus, Wave};

use muster_ctl::table::table;

const WIDTH: u32 = 20;

/// Returns `[####!!>>....]` for the succeeded, failed, started and waiting clusters. A state that
/// has a cluster gets at least one cell.
fn bar(wave: &Wave) -> String {
    let started = wave
        .clusters
        .saturating_sub(wave.waiting + wave.succeeded + wave.failed);
    let parts = [
        ("#", wave.succeeded),
        ("!", wave.failed),
        (">", started),
        (".", wave.waiting),
    ];
    let mut cells = parts.map(|(_, count)| (count * WIDTH).div_ceil(wave.clusters.max(1)));
    let excess = cells.iter().sum::<u32>().saturating_sub(WIDTH);
    if let Some(widest) = cells.iter_mut().max() {
        *widest = widest.saturating_sub(excess);
    }
    let parts = parts.iter().zip(cells);
    let drawn: String = parts
        .map(|((sign, _), cells)| sign.repeat(cells as usize))
        .collect();
    format!("[{drawn:<width$}]", width = WIDTH as usize)
}

/// Returns a table of the waves and a line on the next cluster, if the status has them.
pub(super) fn draw(status: &ManifestWorkReplicaSetStatus) -> Option<String> {
    let rollout = status.rollout.as_ref().filter(|it| !it.waves.is_empty())?;
    let rows = rollout.waves.iter().map(|wave| {
        let succeeded = format!("{}/{}", wave.succeeded, wave.clusters);
        [
            wave.placement.clone(),
            wave.group.clone(),
            bar(wave),
            succeeded,
            wave.failed.to_string(),
        ]
    });
    let waves = table(
        ["PLACEMENT", "WAVE", "PROGRESS", "SUCCEEDED", "FAILED"],
        rows,
    );
    Some(next(rollout).map_or_else(|| waves.clone(), |next| format!("{waves}\n{next}")))
}

fn next(rollout: &RolloutStatus) -> Option<String> {
    let cluster = rollout.next_cluster.as_ref()?;
    let gate = rollout.gate.iter();
    let gate = gate.map(|it| format!(", behind the {} gate of {}", it.type_, it.group));
    let time = rollout
        .next_time
        .iter()
        .map(|it| format!(", not before {:.0}", it.0));
    Some(format!(
        "next: {cluster}{}",
        gate.chain(time).collect::<String>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_among_many_clusters_is_visible() {
        let wave = |clusters, succeeded, failed, waiting| {
            bar(&Wave {
                clusters,
                waiting,
                succeeded,
                failed,
                ..Wave::default()
            })
        };
        assert_eq!(wave(4, 2, 0, 1), "[##########>>>>>.....]");
        assert_eq!(wave(10_000, 9_998, 1, 0), "[##################!>]");
        assert_eq!(wave(0, 0, 0, 0), format!("[{:20}]", ""));
    }
}
