//! Names, writes and deletes the Secrets on the hub that hold the values of an application.
//!
//! New values get a new Secret, so that they arrive in one revision with the manifests. Its name is
//! random, because a digest would let a reader of the set test guesses.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::revisions::revisions;
use muster_ctl::target::Target;
use muster_fleet::application::{STAGED_LABEL, secret_prefix};
use muster_fleet::release::{Releases, UndoOrder};
use muster_fleet::replicaset::{Pins, stored_variations};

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

/// Returns the names that `muster apply` has given to the Secrets of a set and of its undone releases, each
/// with the Secret that has those values. An unchanged pipeline must arrive at the same manifests.
async fn known_secrets(target: &Target, set: &ManifestWorkReplicaSet) -> Vec<(String, String)> {
    let pins = Pins::read(&set.metadata);
    let holder = |name: &String| {
        pins.get(name)
            .filter(|_| pins.is_behind(name))
            .unwrap_or(name)
            .clone()
    };
    let own = own_secrets(set).into_iter();
    let mut all: Vec<_> = own.map(|name| (name.clone(), holder(&name))).collect();
    let record = Releases::read(set.metadata.annotations.as_ref());
    let barred = record
        .iter()
        .flat_map(|all| all.all().filter(|it| all.bars(it.revision, it.manifests)));
    // The hub may have yet to see an undo.
    let order = UndoOrder::read(set.metadata.annotations.as_ref());
    let current = record.iter().map(|it| &it.current);
    let undone = current.filter(|it| order.as_ref().is_some_and(|order| order.from == it.number));
    let barred: Vec<_> = barred.chain(undone).map(|it| Some(it.revision)).collect();
    if !barred.is_empty() {
        // A user who may not read the revisions gets a new release.
        let found = revisions(target, set).await.unwrap_or_default();
        let undone = found.iter().filter(|it| barred.contains(&it.0.id()));
        all.extend(
            undone
                .filter_map(|it| stored_variations(&it.1))
                .flat_map(|it| it.secret_snapshots),
        );
    }
    all
}

impl Proposal {
    /// Keeps the name of each Secret on the hub whose values are unchanged, and gives the others new names.
    pub(super) async fn name_secrets(&mut self, target: &Target) -> Result<(), CommandError> {
        let set = self
            .existing
            .as_ref()
            .filter(|_| !self.objects.secrets.is_empty());
        let earlier = match set {
            Some(set) => Box::pin(known_secrets(target, set)).await,
            None => Vec::new(),
        };
        for index in 0..self.objects.secrets.len() {
            let own = &self.objects.secrets[index];
            let (stem, mut same) = (own.name_any(), None);
            for (name, holder) in earlier.iter().filter(|it| it.0.starts_with(&stem)) {
                let stored = target.api::<Secret>().get_opt(holder).await;
                let stored = stored.map_err(failed_to(format!("read Secret {holder}")))?;
                if stored.is_some_and(|it| it.data == own.data) {
                    same = Some(name.clone());
                    break;
                }
            }
            let new = || format!("{stem}-{:08x}", rand::random::<u32>());
            self.objects.rename_secret(index, &same.unwrap_or_else(new));
        }
        Ok(())
    }

    /// Gives the Secrets the names that they have in the set, for a user who cannot compare their values.
    pub(super) fn assume_same_secrets(&mut self) {
        let earlier = self
            .existing
            .iter()
            .flat_map(own_secrets)
            .collect::<Vec<_>>();
        for index in 0..self.objects.secrets.len() {
            let stem = self.objects.secrets[index].name_any();
            if let Some(name) = earlier.iter().find(|it| it.starts_with(&stem)) {
                self.objects.rename_secret(index, name);
            }
        }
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
