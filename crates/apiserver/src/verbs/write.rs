//! The create and update verbs, and the steps that patch and apply share with them.

use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};

use super::call::{Answer, Call};
use super::decode::{self, FieldValidation};
use super::graceful_deletion::is_finished;
use super::previous::Previous;
use super::{access_review, builtin_admission, crd_lifecycle, escalation, policies};
use crate::authz::admission::Operation;
use crate::authz::attributes::{Attributes, ResourceAccess};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::field_error::FieldError;
use crate::model::object::MAX_BYTES;
use crate::model::{object, validation};
use crate::resources::managed;
use crate::resources::strategy::{self, Part};
use crate::schema;
use crate::store::{Expect, ObjectKey, Stored, WriteError};
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::Form;

/// Names tried for one `generateName` before the collision is reported.
const GENERATE_NAME_ATTEMPTS: usize = 8;

/// The result of a write.
pub(crate) enum Written {
    /// The stored object, and the tree that it was encoded from.
    Stored(Arc<Stored>, Value),
    DryRun(Value),
    /// The write completed a pending deletion. Holds the last stored state and the client's
    /// version.
    Gone(Arc<Stored>, Value),
}

impl Written {
    fn answer(self, call: &Call, code: StatusCode) -> Answer {
        match self {
            // Other encodings would have to parse the stored JSON again.
            Self::Stored(_, value)
                if call.media.encoding != Encoding::Json
                    && call.media.form == Form::Object
                    && value["apiVersion"] == call.api_version =>
            {
                Answer::Value(code, value)
            }
            Self::Stored(stored, _) => Answer::Object(code, stored),
            Self::DryRun(value) | Self::Gone(_, value) => Answer::Value(code, value),
        }
    }

    pub(crate) fn value(&self) -> &Value {
        let (Self::Stored(_, value) | Self::DryRun(value) | Self::Gone(_, value)) = self;
        value
    }
}

pub(crate) async fn create(call: &Call) -> ApiResult<Answer> {
    let mut object = decode::object(call, decode::body(call)?, FieldValidation::of(call)?)?;
    call.tracker().update(None, &mut object);
    if call.def.builtin.is_some_and(|b| b.review) {
        return access_review::answer(call, object);
    }
    set_namespace(call, &mut object)?;
    if object::meta_str(&object, "name").is_empty() {
        for _ in 1..GENERATE_NAME_ATTEMPTS {
            match create_object(call, object.clone()).await {
                Err(error) if error.reason == "AlreadyExists" => {}
                written => return finish(call, written?, StatusCode::CREATED).await,
            }
        }
    }
    finish(
        call,
        create_object(call, object).await?,
        StatusCode::CREATED,
    )
    .await
}

pub(super) fn set_namespace(call: &Call, object: &mut Value) -> ApiResult<()> {
    if !call.def.namespaced {
        object::set_meta(object, "namespace", Value::Null);
        return Ok(());
    }
    let Some(namespace) = &call.path.namespace else {
        return Err(ApiError::method_not_allowed(
            "the server does not allow this method on the requested resource",
        ));
    };
    check_namespace_of(call, object)?;
    object::set_meta(object, "namespace", json!(namespace));
    Ok(())
}

/// Checks that the object's namespace matches the request's.
pub(super) fn check_namespace_of(call: &Call, object: &Value) -> ApiResult<()> {
    let given = object::meta_str(object, "namespace");
    if call.def.namespaced && !given.is_empty() && given != call.namespace() {
        return Err(ApiError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// Stores a new object unless the name is taken. Its managed fields must already be set.
pub(super) async fn create_object(call: &Call, mut object: Value) -> ApiResult<Written> {
    if object::meta_str(&object, "name").is_empty() {
        let prefix = object::meta_str(&object, "generateName");
        if !prefix.is_empty() {
            let name = object::generate_name(prefix);
            object::set_meta(&mut object, "name", json!(name));
        }
    }
    let name = object::meta_str(&object, "name").to_owned();
    check_namespace(call, &name)?;
    if !object::meta_str(&object, "resourceVersion").is_empty() {
        return Err(ApiError::unexpected(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    // The type may have changed while the body was read.
    if call
        .server
        .registry
        .types()
        .by_key(&call.def.key)
        .is_none_or(|def| def.terminating)
    {
        return Err(ApiError::method_not_allowed(
            "create not allowed while custom resource definition is terminating",
        ));
    }
    escalation::check(call, &object, None)?;
    strategy::prepare_create(&call.def, call.version(), &mut object);
    builtin_admission::on_create(call, &mut object)?;
    check_size(&object, None, 0)?;
    validate(call, &object, None)?;
    require_create(call)?;
    call.admit(Operation::Create, &name, &object, None)?;
    let key = ObjectKey::new(call.namespace(), &name);
    if let Some(existing) = call.server.store.get(&call.def.key, &key) {
        let subject = call.subject(&name);
        return Err(if existing.deleting {
            ApiError::still_deleting(&subject)
        } else {
            ApiError::already_exists(&subject)
        });
    }
    if call.dry_run() {
        return Ok(Written::DryRun(object));
    }
    let expect = if call.def.namespaced {
        Expect::AbsentInActiveNamespace
    } else {
        Expect::Absent
    };
    let stored = call.server.put(&call.def, &key, expect, &mut object).await;
    stored
        .map(|stored| Written::Stored(stored, object))
        .map_err(|e| call.write_error(&name, e))
}

/// Checks that the namespace exists and is not terminating.
fn check_namespace(call: &Call, name: &str) -> ApiResult<()> {
    let Some(namespace) = &call.path.namespace else {
        return Ok(());
    };
    let key = ObjectKey::new("", namespace);
    let Some(found) = call
        .server
        .store
        .get(crate::resources::builtin::NAMESPACES, &key)
    else {
        return Err(ApiError::not_found(&crate::model::api_error::Subject::new(
            "",
            "namespaces",
            namespace,
        )));
    };
    if found.deleting {
        return Err(ApiError::namespace_terminating(
            &call.subject(name),
            namespace,
        ));
    }
    Ok(())
}

pub(crate) async fn update(call: &Call, part: Part) -> ApiResult<Answer> {
    loop {
        // A retry is rare, so it decodes again instead of every update keeping a copy.
        let mut new = decode::object(call, decode::body(call)?, FieldValidation::of(call)?)?;
        check_name(call, &new)?;
        object::set_meta(&mut new, "namespace", json!(call.path.namespace));
        let creates = part == Part::Main
            && call.def.builtin.is_some_and(|b| b.create_on_update)
            && object::meta_str(&new, "uid").is_empty();
        let current = call.stored();
        let (written, code) = match &current {
            Ok(current) => (
                update_object(call, part, current, call.load(current).into(), new).await,
                StatusCode::OK,
            ),
            Err(_) if creates => {
                set_namespace(call, &mut new)?;
                object::set_meta(&mut new, "resourceVersion", Value::Null);
                call.tracker().update(None, &mut new);
                (create_object(call, new).await, StatusCode::CREATED)
            }
            Err(missing) => return Err(missing.clone()),
        };
        match written {
            Err(error) if call.lost_race(&error, current.as_ref().ok()) => {}
            written => return finish(call, written?, code).await,
        }
    }
}

pub(super) fn check_name(call: &Call, object: &Value) -> ApiResult<()> {
    let name = object::meta_str(object, "name");
    if name.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({} based on URL) was undeterminable: name must be provided",
            call.name()
        )));
    }
    if name != call.name() {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            call.name()
        )));
    }
    let namespace = object::meta_str(object, "namespace");
    if !namespace.is_empty() && namespace != call.namespace() {
        return Err(ApiError::bad_request(format!(
            "the namespace of the object ({namespace}) does not match the namespace on the request ({})",
            call.namespace()
        )));
    }
    Ok(())
}

/// Rejects a change of the UID.
pub(super) fn check_uid(call: &Call, current: &Stored, target: &Value) -> ApiResult<()> {
    let uid = object::meta_str(target, "uid");
    if uid.is_empty() || uid == current.uid() {
        return Ok(());
    }
    let error = FieldError::invalid("metadata.uid", &json!(uid), "field is immutable");
    Err(ApiError::invalid(&call.kind_subject(call.name()), &[error]))
}

/// Runs the side effects of a write and builds the response.
pub(super) async fn finish(call: &Call, written: Written, code: StatusCode) -> ApiResult<Answer> {
    if let Written::Stored(stored, _) | Written::Gone(stored, _) = &written {
        crd_lifecycle::after_write(&call.server, &call.def, stored).await?;
    }
    Ok(written.answer(call, code))
}

fn validate(call: &Call, object: &Value, old: Option<(Part, &Previous)>) -> ApiResult<()> {
    let lacks_spec = old.is_some_and(|(_, old)| old.spec.is_some());
    let old = old.map(|(part, old)| (part, &old.object));
    let mut errors = Vec::new();
    validation::validate_metadata(object, call.def.name_rule, &mut errors);
    if let Some((_, old)) = old {
        validation::validate_metadata_update(old, object, &mut errors);
    }
    strategy::validate(&call.def, call.version(), object, old, &mut errors);
    if lacks_spec {
        errors.retain(|error| error.field != "spec");
    }
    // Rules may rely on the types of what they look at.
    if errors.is_empty()
        && let Some(schema) = call
            .version()
            .schema
            .get()
            .filter(|_| call.def.builtin.is_none())
        && let Some(rules) = schema.rules.as_ref().filter(|rules| rules.apply_to(object))
    {
        call.require_thread()?;
        schema::validate_rules(rules, schema, object, old.map(|(_, old)| old), &mut errors);
    }
    if &*call.def.key == policies::POLICIES {
        policies::validate(object, &call.warnings, &mut errors);
    }
    if !errors.is_empty() {
        return Err(ApiError::invalid(
            &call.kind_subject(object::meta_str(object, "name")),
            &errors,
        ));
    }
    builtin_admission::warn_if_inert(call, object);
    Ok(())
}

/// Updates the managed fields and replaces `current` with `new`.
pub(super) async fn update_object(
    call: &Call,
    part: Part,
    current: &Arc<Stored>,
    old: Previous,
    mut new: Value,
) -> ApiResult<Written> {
    call.tracker().update(Some(&old.object), &mut new);
    change_object(call, part, current, old, new).await
}

/// Validates `new` and replaces `current` with it. Its managed fields must already be set.
pub(super) async fn change_object(
    call: &Call,
    part: Part,
    current: &Arc<Stored>,
    previous: Previous,
    mut new: Value,
) -> ApiResult<Written> {
    let (name, old, spec) = (call.name(), &previous.object, previous.spec.as_deref());

    check_preconditions(call, current, &new)?;
    escalation::check(call, &new, Some(old))?;
    builtin_admission::on_update(call, old, &mut new);
    let managers = managed::take(&mut new);
    strategy::prepare_update(&call.def, call.version(), part, old, &mut new);
    managed::put(&mut new, managers);
    object::set_meta(
        &mut new,
        "resourceVersion",
        json!(current.revision.to_string()),
    );
    managed::keep_times(old, &mut new);
    let gone = is_finished(&call.def.key, &new);
    if !gone {
        fit_update(&mut new, old, spec.map_or(0, <[u8]>::len))?;
    }
    validate(call, &new, Some((part, &previous)))?;
    call.admit(Operation::Update, name, &new, Some(old))?;
    if call.dry_run() {
        return Ok(Written::DryRun(new));
    }
    if new == *old && !gone {
        return Ok(Written::Stored(current.clone(), new));
    }
    let server = &call.server;
    let written = if gone {
        // The final state is the one stored before this change.
        let removed = server
            .remove(&call.def, &current.key, current.revision, previous.object)
            .await;
        removed.map(|stored| Written::Gone(stored, new))
    } else {
        let expect = Expect::Revision(current.revision);
        let stored = server
            .put_with_spec(&call.def, &current.key, expect, &mut new, spec)
            .await;
        stored.map(|stored| Written::Stored(stored, new))
    };
    written.map_err(|e| match e {
        // Changed or deleted between our read and our write.
        WriteError::Missing => ApiError::not_found(&call.subject(name)),
        other => call.write_error(name, other),
    })
}

/// Rejects growth beyond the limit. An object that is already too large can still be cleaned up.
/// Both objects have `omitted` more bytes than their trees.
fn check_size(new: &Value, old: Option<&Value>, omitted: usize) -> ApiResult<()> {
    if object::size_bound(new) + omitted <= MAX_BYTES {
        return Ok(());
    }
    let bytes = object::size(new) + omitted;
    if bytes <= MAX_BYTES || old.is_some_and(|old| bytes <= object::size(old) + omitted) {
        return Ok(());
    }
    Err(ApiError::too_large_because(&format!(
        "object {:?} would be {bytes} bytes, limit is {MAX_BYTES}",
        object::meta_str(new, "name")
    )))
}

/// Checks the size of an update. Removing a finalizer can add a field manager, so an object that is
/// being deleted loses its managers rather than getting stuck.
fn fit_update(new: &mut Value, old: &Value, omitted: usize) -> ApiResult<()> {
    match check_size(new, Some(old), omitted) {
        Err(_) if object::is_deleting(old) => {
            object::set_meta(new, "managedFields", Value::Null);
            check_size(new, Some(old), omitted)
        }
        other => other,
    }
}

fn check_preconditions(call: &Call, current: &Stored, new: &Value) -> ApiResult<()> {
    let subject = call.subject(call.name());
    let uid = object::meta_str(new, "uid");
    if !uid.is_empty() && uid != current.uid() {
        let path = registry_path(call);
        return Err(ApiError::conflict(
            &subject,
            &format!(
                "StorageError: invalid object, Code: 4, Key: {path}, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                current.uid()
            ),
        ));
    }
    let revision = object::meta_str(new, "resourceVersion");
    match revision.parse::<u64>() {
        _ if revision.is_empty() => {
            if call.def.builtin.is_some_and(|b| b.unconditional_update) {
                return Ok(());
            }
            let error = FieldError::invalid_text(
                "metadata.resourceVersion",
                "0",
                "must be specified for an update",
            );
            Err(ApiError::invalid(&subject, &[error]))
        }
        Ok(revision) if revision == current.revision => Ok(()),
        Ok(_) => Err(ApiError::modified(&subject)),
        Err(_) => Err(ApiError::invalid(
            &call.kind_subject(call.name()),
            &[FieldError::invalid_text(
                "metadata.resourceVersion",
                &format!("{revision:?}"),
                &format!("strconv.ParseUint: parsing {revision:?}: invalid syntax"),
            )],
        )),
    }
}

fn registry_path(call: &Call) -> String {
    let parts = [
        call.def.group.as_str(),
        call.def.plural.as_str(),
        call.namespace(),
        call.name(),
    ];
    let parts: Vec<&str> = parts.into_iter().filter(|p| !p.is_empty()).collect();
    format!("/registry/{}", parts.join("/"))
}

/// Asserts the `create` permission for an apply that creates. The request was only authorized as a
/// patch.
fn require_create(call: &Call) -> ApiResult<()> {
    if call.name().is_empty() {
        return Ok(());
    }
    let asked = Attributes::Resource(ResourceAccess {
        verb: "create".to_owned(),
        group: call.def.group.clone(),
        resource: call.def.plural.clone(),
        namespace: call.namespace().to_owned(),
        name: call.name().to_owned(),
        ..ResourceAccess::default()
    });
    call.server.authorizer.require(&call.user, &asked)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;
    use kube::Api;
    use kube::api::{DeleteParams, Patch, PatchParams};

    use super::*;
    use crate::server::api_server::ApiServer;

    async fn mirrored(bytes: usize) -> (ApiServer, Api<Node>) {
        let server = ApiServer::builder().build().await.unwrap();
        let node = json!({
            "metadata": {
                "name": "big", "uid": "u-1", "creationTimestamp": "2026-01-01T00:00:00Z",
                "finalizers": ["example.org/a", "example.org/b"],
            },
            "spec": {"providerID": "x".repeat(bytes)},
            "status": {"phase": "Running"},
        });
        let mirror = server.mirror::<Node>().unwrap();
        mirror
            .update("", "big", |_| Some(node.clone()))
            .await
            .unwrap();
        let api = Api::all(server.client());
        (server, api)
    }

    /// Sends a merge patch and returns the status code.
    async fn merge(api: &Api<Node>, change: Value) -> u16 {
        match api
            .patch("big", &PatchParams::default(), &Patch::Merge(change))
            .await
        {
            Ok(_) => 200,
            Err(kube::Error::Api(status)) => status.code,
            Err(error) => panic!("{error}"),
        }
    }

    fn finalizers(names: &[&str]) -> Value {
        json!({"metadata": {"finalizers": names}})
    }

    #[tokio::test]
    async fn a_large_mirrored_object_grows_up_to_the_limit() {
        let (_server, api) = mirrored(4 << 20).await;
        let more = finalizers(&["example.org/a", "example.org/b", "example.org/c"]);
        assert_eq!(merge(&api, more).await, 200);
        let text = "x".repeat(2 << 20);
        let status = Patch::Merge(json!({"status": {"phase": text}}));
        api.patch_status("big", &PatchParams::default(), &status)
            .await
            .unwrap();
        let spec = json!({"spec": {"externalID": text}});
        assert_eq!(merge(&api, spec).await, 413);
    }

    #[tokio::test]
    async fn an_oversized_object_can_shrink_and_be_deleted() {
        let (_server, api) = mirrored(MAX_BYTES).await;
        api.delete("big", &DeleteParams::default()).await.unwrap();
        assert_eq!(merge(&api, finalizers(&["example.org/a"])).await, 200);
        assert_eq!(merge(&api, finalizers(&[])).await, 200);
        assert!(api.get_opt("big").await.unwrap().is_none());
    }

    #[test]
    fn field_managers_do_not_block_a_deletion() {
        let old = json!({
            "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": "x".repeat(MAX_BYTES),
        });
        let mut new = old.clone();
        new["metadata"]["managedFields"] = json!([{"manager": "cleanup"}]);
        assert!(fit_update(&mut new, &old, 0).is_ok());
        assert_eq!(new["metadata"], old["metadata"]);
    }
}
