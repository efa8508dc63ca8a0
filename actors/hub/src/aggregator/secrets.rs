//! Takes snapshots of the Secrets that a set refers to, and reads and deletes the Secrets that the hub
//! keeps for revisions. See [`muster_fleet::replicaset::Pins`].

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::{GUARD_ANNOTATION, SNAPSHOT_OF_LABEL};
use muster_api::set_options::SecretRef;
use muster_fleet::application::secret_name;
use muster_fleet::blueprint::{Blueprint, Variations};
use muster_fleet::controller::SetView;
use muster_fleet::replicaset::{Pins, is_snapshot, owner_label, snapshot};
use serde_json::{Value, json};

use crate::views::ObjectName;
use crate::write_error::WriteError;

/// The admission policy by which only those who may read a Secret can refer to it.
const GUARD: &str = "muster-sets";

/// Fails unless [`GUARD`] has checked the author of a set with these references. muster's own API has
/// that policy built in.
async fn check_guard(
    client: &Client,
    id: &ObjectName,
    references: &[SecretRef],
) -> Result<(), WriteError> {
    if references.is_empty()
        || client
            .apiserver_version()
            .await?
            .git_version
            .contains("+muster")
    {
        return Ok(());
    }
    let policies = Api::<ValidatingAdmissionPolicy>::all(client.clone());
    let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(client.clone());
    let binding = match tokio::try_join!(policies.get_metadata(GUARD), bindings.get_metadata(GUARD))
    {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {
            return Err(WriteError::Unguarded);
        }
        found => found?.1,
    };
    // `muster apply` has written the others with the set, as a user who may write Secrets.
    let is_foreign = |it: &SecretRef| !it.name.starts_with(&secret_name(&id.name, &it.target));
    let Some(index) = references.iter().position(is_foreign) else {
        return Ok(());
    };
    // The policy has not seen what was written before it. Nobody could know its UID then.
    let set = Api::<SetView>::namespaced(client.clone(), &id.namespace)
        .get_metadata(&id.name)
        .await?;
    let uid = binding.uid().unwrap_or_default();
    if set.creation_timestamp() >= binding.creation_timestamp()
        || set.annotations().get(GUARD_ANNOTATION) == Some(&uid)
    {
        return Ok(());
    }
    Err(WriteError::Unchecked(index, uid))
}

/// Creates the snapshots of changed Secrets, and names them in the set.
pub(super) async fn pin(
    client: Client,
    set: Arc<SetView>,
    blueprint: Arc<Blueprint>,
    dropped: BTreeSet<String>,
    lagging: BTreeSet<String>,
) -> Result<(), WriteError> {
    let namespace = set.namespace().unwrap_or_default();
    let api: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let references = &blueprint.variations().secret_refs;
    let old = Pins::read(&set.metadata);
    let mut present = Vec::new();
    let names: Vec<&String> = references
        .iter()
        .map(|it| &it.name)
        .chain(&dropped)
        .collect();
    for (index, name) in names.into_iter().enumerate() {
        let source = api.get_opt(name).await.map_err(WriteError::secret(index))?;
        let mut copy = source.map(|it| snapshot(&set.metadata, &it));
        // A Secret that is created again with the same values is no change.
        if let Some((copy, pinned)) = copy.as_mut().zip(old.get(name))
            && copy.name_any() != *pinned
        {
            let earlier = api
                .get_opt(pinned)
                .await
                .map_err(WriteError::secret(index))?;
            if earlier.is_some_and(|it| {
                it.data.unwrap_or_default() == copy.data.clone().unwrap_or_default()
            }) {
                copy.metadata.name = Some(pinned.clone());
            }
        }
        present.push((name.as_str(), copy));
    }
    let new = old.next(
        present
            .iter()
            .map(|(name, it)| (*name, it.as_ref().map(ResourceExt::name_any))),
        |name| lagging.contains(name),
    );
    for (index, (name, snapshot)) in present.iter().enumerate() {
        match (snapshot, new.get(name)) {
            (_, None) if index < references.len() => {
                return Err(WriteError::NoSecret(index, (*name).to_owned()));
            }
            (Some(snapshot), Some(pinned)) if snapshot.name_any() == *pinned => {
                create(&api, snapshot)
                    .await
                    .map_err(WriteError::secret(index))?;
            }
            _ => {}
        }
    }
    if new != old {
        let patch = json!({"metadata": {"resourceVersion": set.resource_version(), "annotations": new.patch()}});
        let sets: Api<SetView> = Api::namespaced(client, &namespace);
        sets.patch_metadata(
            &set.name_any(),
            &PatchParams::default(),
            &Patch::Merge(patch),
        )
        .await?;
    }
    Ok(())
}

/// The name stands for the content, so a Secret that exists is right.
pub(super) async fn create(api: &Api<Secret>, secret: &Secret) -> kube::Result<()> {
    match api.create(&PostParams::default(), secret).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop),
    }
}

/// Returns the data of the snapshot of each reference.
pub(super) async fn read(
    client: Client,
    id: &ObjectName,
    variations: &Variations,
) -> Result<Vec<Value>, WriteError> {
    Box::pin(check_guard(&client, id, &variations.secret_refs)).await?;
    let (api, mut all) = (Api::<Secret>::namespaced(client, &id.namespace), Vec::new());
    let owner = owner_label(&id.namespace, &id.name);
    for (index, reference) in variations.secret_refs.iter().enumerate() {
        let missing = || WriteError::NoSnapshot(index, reference.name.clone());
        let name = variations
            .secret_snapshots
            .get(&reference.name)
            .ok_or_else(missing)?;
        let found = api.get_opt(name).await.map_err(WriteError::secret(index))?;
        let found = found.filter(|it| is_snapshot(it, &owner, &reference.name));
        all.push(json!(found.ok_or_else(missing)?.data));
    }
    Ok(all)
}

/// Deletes the Secrets that the hub keeps for a set, except those that are `used`.
pub(super) async fn delete_unused(
    client: Client,
    id: &ObjectName,
    used: &[String],
) -> Result<(), WriteError> {
    let api: Api<Secret> = Api::namespaced(client, &id.namespace);
    let owner = owner_label(&id.namespace, &id.name);
    let selector = ListParams::default().labels(&format!("{SNAPSHOT_OF_LABEL}={owner}"));
    let kept = api.list_metadata(&selector).await?;
    for name in kept
        .iter()
        .map(ResourceExt::name_any)
        .filter(|it| !used.contains(it))
    {
        match api.delete(&name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            other => drop(other?),
        }
    }
    Ok(())
}
