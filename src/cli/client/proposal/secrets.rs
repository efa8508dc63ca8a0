//! Names, writes and deletes the Secrets on the hub that hold the values of an application.
//!
//! New values get a new Secret, so that they arrive in one revision with the manifests. Its name is
//! random, because a digest would let a reader of the set test guesses.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::target::Target;
use muster_fleet::application::{STAGED_LABEL, secret_prefix};
use muster_fleet::replicaset::Pins;

use super::Proposal;

/// Returns the names of the Secrets that `muster apply` has written for a set.
fn own_secrets(set: &ManifestWorkReplicaSet) -> Vec<String> {
    let options = set
        .spec
        .options
        .clone()
        .with_annotations(set.metadata.annotations.as_ref());
    let references = options.unwrap_or_default().secret_refs.unwrap_or_default();
    let (names, prefix) = (
        references.into_iter().map(|it| it.name),
        secret_prefix(&set.name_any()),
    );
    names.filter(|name| name.starts_with(&prefix)).collect()
}

impl Proposal {
    /// Keeps each Secret on the hub whose values are unchanged, and gives the others new names.
    pub(super) async fn name_secrets(&mut self, target: &Target) -> Result<(), CommandError> {
        Pins::catch_up(&mut self.objects.set.metadata, &secret_prefix(&target.name));
        let mut earlier = Vec::new();
        if let Some(set) = &self.existing {
            let pins = Pins::read(&set.metadata);
            earlier = own_secrets(set);
            earlier.retain(|name| !pins.is_behind(name));
        }
        for index in 0..self.objects.secrets.len() {
            let (stem, mut same) = (self.objects.secrets[index].name_any(), None);
            if let Some(name) = earlier.iter().find(|it| it.starts_with(&stem)) {
                let stored = target.api::<Secret>().get_opt(name).await;
                let stored = stored.map_err(failed_to(format!("read Secret {name}")))?;
                same = stored.filter(|it| it.data == self.objects.secrets[index].data);
            }
            let new = || format!("{stem}-{:08x}", rand::random::<u32>());
            self.objects
                .rename_secret(index, &same.map_or_else(new, |it| it.name_any()));
        }
        Ok(())
    }

    /// Writes the Secrets. They go with their `owner`.
    pub(crate) async fn write_secrets(
        &self,
        target: &Target,
        owner: Option<&ManifestWorkReplicaSet>,
    ) -> Result<(), CommandError> {
        let params = PatchParams::apply("muster-apply").force();
        for mut secret in self.objects.secrets.iter().cloned() {
            secret
                .labels_mut()
                .insert(STAGED_LABEL.to_owned(), "true".to_owned());
            secret.metadata.owner_references =
                owner.and_then(|it| it.owner_ref(&())).map(|it| vec![it]);
            let (api, name) = (target.api::<Secret>(), secret.name_any());
            let written = api.patch(&name, &params, &Patch::Apply(secret)).await;
            written.map_err(failed_to(format!("write Secret {name}")))?;
        }
        Ok(())
    }

    /// Deletes the Secrets that the set no longer refers to. Its revisions have snapshots of them.
    pub(crate) async fn delete_earlier_secrets(&self, target: &Target) -> Result<(), CommandError> {
        let (earlier, kept) = (
            self.existing.iter().flat_map(own_secrets),
            own_secrets(&self.objects.set),
        );
        for name in earlier.filter(|it| !kept.contains(it)) {
            match target
                .api::<Secret>()
                .delete(&name, &DeleteParams::default())
                .await
            {
                Err(kube::Error::Api(status)) if status.is_not_found() => {}
                deleted => drop(deleted.map_err(failed_to(format!("delete Secret {name}")))?),
            }
        }
        Ok(())
    }
}
