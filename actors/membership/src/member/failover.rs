//! Chooses another hub when the current one denies the cluster or stays unreachable.

use std::path::PathBuf;
use std::time::Duration;

use kube::Api;
use muster_api::cluster::ManagedCluster;
use muster_kubeclient::read_kubeconfig;
use muster_registration::cluster::is_denied;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::enrollment::{Bootstrap, Connection, Enrollment, EnrollmentError, quick_client};

/// The checks per timeout. With the default timeout, there is one a minute, as upstream.
const CHECKS: u32 = 10;
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// What a hub says about the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// It has the cluster, or could accept it.
    Open,
    Denied,
    /// It is unreachable, or rejects the credentials.
    Nothing,
}

/// Completes with the position of the hub to switch to. Never does with only one hub.
pub(super) async fn next_hub(
    enrollment: &Enrollment,
    connections: &watch::Receiver<Option<Connection>>,
    hub_timeout: Duration,
) -> usize {
    let Some(Bootstrap::Files(files)) = &enrollment.bootstrap else {
        return std::future::pending().await;
    };
    if files.len() < 2 {
        return std::future::pending().await;
    }
    let current = enrollment
        .store
        .hub_index()
        .ok()
        .filter(|index| *index < files.len())
        .unwrap_or_default();
    let ask = |index: usize| async move {
        let file = (index != current).then(|| &files[index]);
        let connection = connections.borrow().clone();
        let answer = timeout(CHECK_TIMEOUT, Box::pin(ask(enrollment, connection, file))).await;
        let answer =
            answer.map(|it| it.inspect_err(|error| debug!(%error, index, "failed to ask a hub")));
        answer.ok().and_then(Result::ok).unwrap_or(Answer::Nothing)
    };
    choose(current, files.len(), hub_timeout, ask).await
}

/// The silence counts from this call, so a restart gives the current hub its full time again.
async fn choose<F: Future<Output = Answer>>(
    current: usize,
    hubs: usize,
    hub_timeout: Duration,
    ask: impl Fn(usize) -> F,
) -> usize {
    let mut answered = Instant::now();
    loop {
        sleep(hub_timeout / CHECKS).await;
        let answer = ask(current).await;
        if answer == Answer::Open {
            answered = Instant::now();
        } else if answer == Answer::Denied || answered.elapsed() >= hub_timeout {
            for other in (0..hubs).filter(|other| *other != current) {
                if ask(other).await == Answer::Open {
                    return other;
                }
            }
            warn!(
                ?answer,
                "failed to find another hub, staying with the current one"
            );
        }
    }
}

/// Asks the hub of a bootstrap kubeconfig, or else the current one.
async fn ask(
    enrollment: &Enrollment,
    current: Option<Connection>,
    file: Option<&PathBuf>,
) -> Result<Answer, EnrollmentError> {
    let client = if let Some(file) = file {
        quick_client(read_kubeconfig(Some(file.as_path())).map_err(Box::new)?)?
    } else if let Some(connection) = enrollment.reconnect(current)? {
        connection.client
    } else {
        quick_client(
            enrollment
                .bootstrap_kubeconfig()?
                .ok_or(EnrollmentError::NoCredentials)?,
        )?
    };
    let cluster = Api::<ManagedCluster>::all(client)
        .get_opt(enrollment.store.cluster())
        .await?;
    Ok(if cluster.as_ref().is_some_and(is_denied) {
        Answer::Denied
    } else {
        Answer::Open
    })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::Answer::{Denied, Nothing, Open};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hub_is_left_when_it_denies_or_times_out_and_another_is_open() {
        let hub_timeout = Duration::from_secs(600);
        for (answers, expected) in [
            ([Open, Open, Open], None),
            ([Open, Denied, Open], Some((0, 60))),
            ([Denied, Nothing, Open], Some((2, 600))),
            ([Nothing, Denied, Denied], None),
        ] {
            let started = Instant::now();
            let chosen = timeout(
                hub_timeout * 3,
                choose(1, 3, hub_timeout, |hub| ready(answers[hub])),
            )
            .await;
            assert_eq!(
                chosen.ok().map(|hub| (hub, started.elapsed().as_secs())),
                expected,
                "{answers:?}"
            );
        }
    }
}
