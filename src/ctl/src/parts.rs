//! Reads and writes the parts of a large set. One with values of Secrets is in a Secret.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::PostParams;
use muster_fleet::application::{conceal_part, is_part_concealed, reveal_part};

use crate::error::{CommandError, failed_to};
use crate::target::Target;

/// Returns a part of the hub with its values.
pub async fn read(target: &Target, name: &str) -> Result<ControllerRevision, CommandError> {
    let part = target.api::<ControllerRevision>().get(name).await;
    reveal(
        target,
        part.map_err(failed_to(format!("read part {name}")))?,
        &[],
    )
    .await
}

/// Gives a part its values, from `secrets` or else from the hub.
pub async fn reveal(
    target: &Target,
    mut part: ControllerRevision,
    secrets: &[Secret],
) -> Result<ControllerRevision, CommandError> {
    if is_part_concealed(&part) {
        let name = part.name_any();
        let secret = if let Some(own) = secrets.iter().find(|it| it.name_any() == name) {
            own.clone()
        } else {
            let stored = target.api::<Secret>().get(&name).await;
            stored.map_err(failed_to(format!("read Secret {name}")))?
        };
        reveal_part(&mut part, &secret).map_err(|error| target.refused(error))?;
    }
    Ok(part)
}

/// The name of a part stands for its content, so one that exists is right.
pub async fn create(
    target: &Target,
    mut part: ControllerRevision,
    params: &PostParams,
) -> Result<(), CommandError> {
    let (secret, name) = (conceal_part(&mut part), part.name_any());
    let is_done = |created: kube::Result<()>| match created {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map_err(failed_to(format!("create part {name}"))),
    };
    if let Some(secret) = secret {
        is_done(
            target
                .api::<Secret>()
                .create(params, &secret)
                .await
                .map(drop),
        )?;
    }
    let api = target.api::<ControllerRevision>();
    if api.get_metadata(&name).await.is_err() {
        is_done(api.create(params, &part).await.map(drop))?;
    }
    Ok(())
}
