//! The create and update verbs, and the steps that patch and apply share with them.

use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};

use super::call::{Answer, Call};
use super::decode::{self, FieldValidation};
use super::graceful_deletion::is_finished;
use super::raw_data::{DataEncoding, REVISIONS};
use super::state::draft;
use super::{
    access_review, builtin_admission, certificates, crd_lifecycle, escalation, policies, sent_spec,
};
use crate::authz::admission::Operation;
use crate::authz::attributes::{Attributes, ResourceAccess};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::field_error::FieldError;
use crate::model::object::MAX_BYTES;
use crate::model::{object, validation};
use crate::resources::managed;
use crate::resources::strategy::{self, Part};
use crate::schema;
use crate::store::{Expect, ObjectKey, Omitted, Partial, Purpose, Stored, WriteError};
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::Form;

/// Names tried for one `generateName` before the collision is reported.
const GENERATE_NAME_ATTEMPTS: usize = 8;

/// The result of a write.
pub(crate) enum Written {
    /// The stored object, and the tree that it was encoded from if the response needs one.
    Stored(Arc<Stored>, Option<Value>),
    DryRun(Value),
    /// The write completed a pending deletion. Holds the last stored state and the client's
    /// version.
    Gone(Arc<Stored>, Arc<Stored>),
}

impl Written {
    fn answer(self, call: &Call, code: StatusCode) -> Answer {
        match self {
            Self::Stored(_, Some(value)) if value["apiVersion"] == call.api_version => {
                Answer::Value(code, value)
            }
            Self::Stored(stored, _) | Self::Gone(_, stored) => Answer::Object(code, stored),
            Self::DryRun(value) => Answer::Value(code, value),
        }
    }

    pub(crate) fn value(&self) -> Value {
        match self {
            Self::Stored(stored, _) | Self::Gone(_, stored) => stored.value(),
            Self::DryRun(value) => value.clone(),
        }
    }
}

/// Keeps a tree only for an encoding that would have to parse the stored JSON again.
fn for_response(call: &Call, object: Value) -> Option<Value> {
    (call.media.encoding != Encoding::Json && call.media.form == Form::Object).then_some(object)
}

pub(super) fn purpose(call: &Call, draft: &Stored) -> Purpose {
    let mut all = call.server.needed_for_changes.iter();
    let needed = all.find(|(resource, label)| {
        *resource == &*call.def.key && label.is_none_or(|it| draft.label(it).is_some())
    });
    match (needed, call.subresource() == Some("status"), call.remote) {
        // The statuses of labelled objects come from outside, also through a controller.
        (Some((_, None)), _, false) | (Some(_), false, false) => Purpose::OwnChange,
        (_, true, _) => Purpose::Status,
        (Some(_), false, true) => Purpose::Change,
        (None, false, _) => Purpose::Ordinary,
    }
}

/// Encodes and stores an object.
///
/// Trees are freed before the commit. After it they have left the CPU cache, and the task may have
/// moved to another thread, which makes freeing them several times as expensive.
async fn store(call: &Call, expect: Expect, mut new: Partial) -> Result<Written, WriteError> {
    let base = sent_spec::restore(call, &mut new)?;
    let draft = draft(&call.def, &mut new.object, &new.omitted);
    base.inspect(|base| draft.link(base));
    let (mut tree, purpose) = (for_response(call, new.object), purpose(call, &draft));
    let store = &call.server.store;
    let stored = store.put_for(purpose, &call.def.key, expect, draft).await?;
    sent_spec::remember(call, &stored);
    if let Some(tree) = &mut tree {
        object::set_meta(tree, "resourceVersion", stored.revision.to_string().into());
    }
    Ok(Written::Stored(stored, tree))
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
    call.annotate(&name, &mut object, None);
    let new = Partial::from(object);
    let object = &new.object;
    check_size(&new, None)?;
    validate(call, object, None)?;
    require_create(call)?;
    certificates::admit(call, object, None)?;
    call.admit(Operation::Create, &name, object, None)?;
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
        return Ok(Written::DryRun(new.object));
    }
    let expect = if call.def.namespaced && call.server.requires_namespaces {
        Expect::AbsentInActiveNamespace
    } else {
        Expect::Absent
    };
    let encoding = (&*call.def.key == REVISIONS)
        .then(|| DataEncoding::of(&call.content_type, &call.body, &new.object));
    let written = store(call, expect, new).await;
    if let (Some(encoding), Ok(Written::Stored(stored, _))) = (encoding, &written) {
        let server = &call.server;
        (server.data_encodings).insert(&server.store, key, stored.uid(), encoding);
    }
    written.map_err(|e| call.write_error(&name, e))
}

/// Checks that the namespace exists and is not terminating.
fn check_namespace(call: &Call, name: &str) -> ApiResult<()> {
    let Some(namespace) = &call.path.namespace else {
        return Ok(());
    };
    if !call.server.requires_namespaces {
        return Ok(());
    }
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
                update_object(call, part, current, call.load(current)?.into(), new).await,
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

fn validate(call: &Call, object: &Value, old: Option<(Part, &Partial)>) -> ApiResult<()> {
    let omitted = old.map(|(_, old)| &old.omitted);
    let old = old.map(|(part, old)| (part, &old.object));
    let mut errors = Vec::new();
    validation::validate_metadata(object, call.def.name_rule, &mut errors);
    if let Some((_, old)) = old {
        validation::excuse_unchanged(old, call.def.name_rule, &mut errors);
        validation::validate_metadata_update(old, object, &mut errors);
    }
    strategy::validate(&call.def, call.version(), object, old, &mut errors);
    if let Some(omitted) = omitted {
        errors.retain(|error| !omitted.has(&error.field));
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
        policies::validate(
            object,
            call.server.policies.is_strict(),
            &call.warnings,
            &mut errors,
        );
    }
    if !errors.is_empty() {
        return Err(ApiError::invalid(
            &call.kind_subject(object::meta_str(object, "name")),
            &errors,
        ));
    }
    builtin_admission::check_inert(call, object)
}

/// Updates the managed fields and replaces `current` with `new`.
pub(super) async fn update_object(
    call: &Call,
    part: Part,
    current: &Arc<Stored>,
    old: Partial,
    mut object: Value,
) -> ApiResult<Written> {
    let managed_fields = if let Some(json) = &old.omitted.managed_fields {
        call.tracker().update_json(json, &old.object, &object)
    } else {
        call.tracker().update(Some(&old.object), &mut object);
        None
    };
    let omitted = Omitted {
        fields: old.omitted.fields.clone(),
        managed_fields,
    };
    let new = Partial { object, omitted };
    change_object(call, part, current, old, new).await
}

/// Validates `new` and replaces `current` with it. Its managed fields must already be set.
pub(super) async fn change_object(
    call: &Call,
    part: Part,
    current: &Arc<Stored>,
    previous: Partial,
    mut next: Partial,
) -> ApiResult<Written> {
    let (name, old, new) = (call.name(), &previous.object, &mut next.object);
    check_preconditions(call, current, new)?;
    escalation::check(call, new, Some(old))?;
    builtin_admission::on_update(call, old, new);
    let managers = managed::take(new);
    strategy::prepare_update(&call.def, call.version(), part, old, new);
    managed::put(new, managers);
    object::set_meta(new, "resourceVersion", json!(current.revision.to_string()));
    managed::keep_times(old, new);
    call.annotate(name, new, Some(old));
    let gone = is_finished(&call.def.key, new);
    if !gone {
        fit_update(&mut next, &previous)?;
    }
    validate(call, &next.object, Some((part, &previous)))?;
    check_data_encoding(call, &next.object)?;
    certificates::admit(call, &next.object, Some(old))?;
    call.admit(Operation::Update, name, &next.object, Some(old))?;
    if call.dry_run() {
        return Ok(Written::DryRun(next.object));
    }
    let [before, after] = [&previous, &next].map(|it| it.omitted.managed_fields.as_ref());
    if !gone && next.object == *old && managed::differ_only_in_times(before, after) {
        let tree = for_response(call, next.object);
        return Ok(Written::Stored(current.clone(), tree));
    }
    let written = if gone {
        // The final state is the one stored before this change.
        let Partial {
            mut object,
            omitted,
        } = previous;
        let last = draft(&call.def, &mut object, &omitted);
        let response = Arc::new(Stored::encode(&next.object, &next.omitted, &[]));
        current.base().inspect(|base| response.link(base));
        let store = &call.server.store;
        let removed = store.remove(&call.def.key, current.revision, last).await;
        removed.map(|stored| Written::Gone(stored, response))
    } else {
        drop(previous);
        store(call, Expect::Revision(current.revision), next).await
    };
    written.map_err(|e| match e {
        // Changed or deleted between our read and our write.
        WriteError::Missing => ApiError::not_found(&call.subject(name)),
        other => call.write_error(name, other),
    })
}

fn check_data_encoding(call: &Call, new: &Value) -> ApiResult<()> {
    if &*call.def.key != REVISIONS {
        return Ok(());
    }
    let key = ObjectKey::new(call.namespace(), call.name());
    let encodings = &call.server.data_encodings;
    let checked = encodings.check(&key, &call.content_type, &call.body, new);
    checked.map_err(|error| ApiError::invalid(&call.kind_subject(call.name()), &[error]))
}

/// Rejects growth beyond the limit. An object that is already too large can still be cleaned up.
fn check_size(new: &Partial, old: Option<&Partial>) -> ApiResult<()> {
    if object::size_bound(&new.object) + new.omitted.whole_bytes() <= MAX_BYTES {
        return Ok(());
    }
    let size = |it: &Partial| object::size(&it.object) + it.omitted.whole_bytes();
    let bytes = size(new);
    if bytes <= MAX_BYTES || old.is_some_and(|old| bytes <= size(old)) {
        return Ok(());
    }
    Err(ApiError::too_large_because(&format!(
        "object {:?} would be {bytes} bytes, limit is {MAX_BYTES}",
        object::meta_str(&new.object, "name")
    )))
}

/// Checks the size of an update. Removing a finalizer can add a field manager, so an object that is
/// being deleted loses its managers rather than getting stuck.
fn fit_update(new: &mut Partial, old: &Partial) -> ApiResult<()> {
    match check_size(new, Some(old)) {
        Err(_) if object::is_deleting(&old.object) => {
            object::set_meta(&mut new.object, "managedFields", Value::Null);
            new.omitted.managed_fields = None;
            check_size(new, Some(old))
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
        let mut new = Partial::from(old.clone());
        new.object["metadata"]["managedFields"] = json!([{"manager": "cleanup"}]);
        assert!(fit_update(&mut new, &old.clone().into()).is_ok());
        assert_eq!(new.object["metadata"], old["metadata"]);
    }
}
