//! The only client that writes to a managed cluster. Outside the gate, it writes only records.

use std::ops::Deref;

use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_contract::secrets;
use muster_kubeclient::apply_patch;
use muster_work::apply::refusal::shorten;
use muster_work::plan::step::Write;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use crate::client::calls::{ApiError, Calls};
use crate::client::spoke::{Spoke, Target, encoded};

/// Writes to the cluster that its [`Spoke`] reads.
#[derive(Debug, Clone)]
pub(crate) struct Writer {
    calls: Calls,
    spoke: Spoke,
}

impl Deref for Writer {
    type Target = Spoke;

    fn deref(&self) -> &Spoke {
        &self.spoke
    }
}

/// Without a field manager, the server would use the client's user agent.
fn posted(dry_run: bool) -> PostParams {
    let field_manager = Some(DEFAULT_FIELD_MANAGER.to_owned());
    PostParams {
        dry_run,
        field_manager,
    }
}

impl Writer {
    pub(crate) const fn new(client: kube::Client, spoke: Spoke) -> Self {
        let calls = Calls::new(client);
        Self { calls, spoke }
    }

    /// Creates a record.
    pub(crate) async fn create_record<T: DeserializeOwned>(
        &self,
        record: &(impl Serialize + Sync),
    ) -> Result<T, ApiError> {
        self.post(Target::record(""), record).await
    }

    /// Creates the CRD of records.
    pub(crate) async fn define_records(&self) -> Result<(), ApiError> {
        let definitions = Target {
            group: "apiextensions.k8s.io",
            resource: "customresourcedefinitions",
            ..Target::record("")
        };
        for definition in muster_api::crds::spoke() {
            self.post::<IgnoredAny>(definitions, &definition).await?;
        }
        Ok(())
    }

    /// Changes a record by a merge patch, or its status if the patch has one.
    pub(crate) async fn patch_record<T: DeserializeOwned>(
        &self,
        name: &str,
        patch: &Value,
    ) -> Result<T, ApiError> {
        let subresource = patch.get("status").map(|_| "status");
        (self.patch(
            Target::record(name),
            subresource,
            DEFAULT_FIELD_MANAGER,
            patch,
        ))
        .await
    }

    /// Deletes a record, if it still has this UID.
    pub(crate) async fn delete_record(&self, name: &str, uid: &str) -> Result<(), ApiError> {
        self.remove(Target::record(name), uid, None, false)
            .await
            .map(drop)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        object: &(impl Serialize + Sync),
    ) -> Result<T, ApiError> {
        let request = target.requests()?.create(&posted(false), encoded(object)?);
        self.noted(self.calls.send(request).await)
    }

    /// Writes an object. Returns it as it is stored, or would be without `dry_run`, and the server's
    /// warnings as one text.
    pub(super) async fn write(
        &self,
        target: Target<'_>,
        write: &Write,
        is_new: bool,
        dry_run: bool,
    ) -> Result<(Value, String), ApiError> {
        let (requests, object) = (target.requests()?, &write.object);
        let request = match &write.manager {
            None if is_new => requests.create(&posted(dry_run), encoded(object)?),
            None => requests.replace(target.name, &posted(dry_run), encoded(object)?),
            Some(manager) => {
                let params = PatchParams {
                    force: write.force,
                    dry_run,
                    ..PatchParams::apply(manager)
                };
                let patch = apply_patch(object).map_err(|it| ApiError::Malformed(it.to_string()));
                requests.patch(target.name, &params, &patch?)
            }
        };
        let answer = self.noted(self.calls.send_for_warnings(request).await);
        if let (Ok((created, _)), true) = (&answer, is_new) {
            self.read_clock(created);
        }
        if (target.group, target.resource) != ("", "secrets") {
            return answer.map(|(stored, warnings)| (stored, shorten(&warnings.join("; "))));
        }
        // What the server says may quote the Secret, and ends up in statuses and logs.
        let redact = |text: &str| secrets::redact(text, object);
        match answer {
            Ok((stored, warnings)) => Ok((stored, shorten(&redact(&warnings.join("; "))))),
            Err(ApiError::Refused(mut status)) => {
                let causes = status.details.iter_mut().flat_map(|it| &mut it.causes);
                let messages = causes.map(|it| &mut it.message);
                for message in messages.chain([&mut status.message]) {
                    *message = redact(message);
                }
                Err(ApiError::Refused(status))
            }
            Err(error) => Err(error),
        }
    }

    /// Changes an object or its subresource by a JSON merge patch.
    pub(super) async fn patch<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        subresource: Option<&str>,
        manager: &str,
        patch: &Value,
    ) -> Result<T, ApiError> {
        let params = PatchParams {
            field_manager: Some(manager.to_owned()),
            ..PatchParams::default()
        };
        let (requests, patch) = (target.requests()?, Patch::Merge(patch));
        let request = match subresource {
            Some(subresource) => {
                requests.patch_subresource(subresource, target.name, &params, &patch)
            }
            None => requests.patch(target.name, &params, &patch),
        };
        self.noted(self.calls.send(request).await)
    }

    /// Deletes the object, if it still has this UID and `version`. Returns whether it did. Unless it
    /// `orphans` them, its dependents follow in the background.
    pub(super) async fn remove(
        &self,
        target: Target<'_>,
        uid: &str,
        version: Option<&str>,
        orphans: bool,
    ) -> Result<bool, ApiError> {
        let propagation = if orphans {
            DeleteParams::orphan()
        } else {
            DeleteParams::background()
        };
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: version.map(str::to_owned),
            }),
            ..propagation
        };
        let request = target.requests()?.delete(target.name, &params);
        match self.noted(self.calls.delete(request).await) {
            Err(error) if error.is_missing_route() => Err(error),
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(false),
            answer => answer.map(|()| true),
        }
    }
}

/// Tests write as another client would.
#[cfg(test)]
impl Writer {
    pub(crate) fn of(client: kube::Client) -> Self {
        let health = muster_runtime::supervision::Health::new();
        Self::new(client.clone(), Spoke::new("test", client, health))
    }

    pub(crate) async fn create<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        object: &(impl Serialize + Sync),
    ) -> Result<T, ApiError> {
        self.post(target, object).await
    }

    pub(crate) async fn apply(
        &self,
        target: Target<'_>,
        object: &Value,
        manager: &str,
        force: bool,
    ) -> Result<Value, ApiError> {
        let (object, manager) = (object.clone(), Some(manager.to_owned()));
        let write = Write {
            object,
            manager,
            force,
        };
        Ok(self.write(target, &write, false, false).await?.0)
    }

    pub(crate) async fn merge<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        patch: &Value,
    ) -> Result<T, ApiError> {
        self.patch(target, None, DEFAULT_FIELD_MANAGER, patch).await
    }

    pub(crate) async fn merge_status(
        &self,
        target: Target<'_>,
        patch: &Value,
    ) -> Result<Value, ApiError> {
        (self.patch(target, Some("status"), DEFAULT_FIELD_MANAGER, patch)).await
    }

    pub(crate) async fn delete(
        &self,
        target: Target<'_>,
        uid: &str,
        version: Option<&str>,
    ) -> Result<bool, ApiError> {
        self.remove(target, uid, version, false).await
    }
}
