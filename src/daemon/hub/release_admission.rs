//! Signs each change of a release with its login. A policy cannot, so only the embedded hub does.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReviewSpec};
use muster_api::constants::{FAILED_ANNOTATION, WORK_GROUP_NAME};
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_apiserver::{Admission, AdmissionRequest, Denial, Operation};
use muster_fleet::release::{
    Approval, Failure, PROVENANCE_ANNOTATION, Provenance, RELEASE_ANNOTATION,
};
use serde::Deserialize;
use serde_json::Value;

const SETS: &str = "manifestworkreplicasets";
/// The options that belong to a revision, and that a user can write as annotations.
const REVISION_FIELDS: [&str; 6] = [
    "overrides",
    "parts",
    "restartedAt",
    "secretRefs",
    "substitute",
    "updateStrategy",
];

/// The hook.
#[derive(Debug)]
pub(super) struct ReleaseAdmission;

#[derive(Debug, thiserror::Error)]
#[error("annotation {key}: {user} cannot {act} as {claimed}")]
struct ForeignName {
    key: String,
    user: String,
    act: &'static str,
    claimed: String,
}

/// A write of a set. Both states may lack the spec if that stays as it is.
struct Write<'a> {
    request: &'a AdmissionRequest<'a>,
    old: BTreeMap<String, String>,
    new: BTreeMap<String, String>,
}

impl<'a> Write<'a> {
    fn of(request: &'a AdmissionRequest<'a>) -> Option<Self> {
        let annotations = |set: &Value| {
            BTreeMap::deserialize(&set["metadata"]["annotations"]).unwrap_or_default()
        };
        let is_write = matches!(request.operation, Operation::Create | Operation::Update)
            && request.subresource.is_none()
            && (request.group, request.resource) == (WORK_GROUP_NAME, SETS);
        is_write.then(|| Self {
            request,
            old: request.old.map(annotations).unwrap_or_default(),
            new: annotations(request.object),
        })
    }

    fn changes(&self, key: &str) -> bool {
        self.old.get(key) != self.new.get(key)
    }

    fn may_write_status(&self) -> bool {
        let request = self.request;
        let review = SubjectAccessReviewSpec {
            user: Some(request.user.username.clone()),
            groups: Some(request.user.groups.clone()),
            resource_attributes: Some(ResourceAttributes {
                verb: Some("patch".to_owned()),
                group: Some(WORK_GROUP_NAME.to_owned()),
                resource: Some(SETS.to_owned()),
                subresource: Some("status".to_owned()),
                namespace: request.namespace.map(str::to_owned),
                name: Some(request.name.to_owned()),
                ..ResourceAttributes::default()
            }),
            ..SubjectAccessReviewSpec::default()
        };
        request.authorizer.review(&review).allowed
    }

    /// Returns whether it stores a record, as the hub and a restore do.
    fn is_record(&self) -> bool {
        self.changes(RELEASE_ANNOTATION)
            && self.new.contains_key(RELEASE_ANNOTATION)
            && self.may_write_status()
    }

    fn may_start_release(&self) -> bool {
        let changes_option = |it: &&str| self.changes(&format!("{ANNOTATION_PREFIX}{it}"));
        let is_retry = self.changes(FAILED_ANNOTATION) && !self.new.contains_key(FAILED_ANNOTATION);
        (self.request.old).is_none_or(|it| it["spec"] != self.request.object["spec"])
            || REVISION_FIELDS.iter().any(changes_option)
            || is_retry
    }

    fn new_approvals(&self) -> BTreeMap<String, String> {
        let mut all = self.new.clone();
        all.retain(|key, _| self.changes(key));
        all
    }

    /// Makes sure that an approval or an abort is by the user that it names. A new set may be a
    /// restored one.
    fn check_names(&self) -> Result<(), ForeignName> {
        let (changed, user) = (self.new_approvals(), &self.request.user.username);
        for (group, approval) in
            Approval::all(Some(&changed)).filter(|_| self.request.old.is_some())
        {
            if let Some((claimed, _)) = approval.signature.filter(|it| it.0 != user) {
                return Err(ForeignName {
                    key: format!("approved.muster.dev/{group}"),
                    user: user.clone(),
                    act: "approve",
                    claimed: claimed.to_owned(),
                });
            }
        }
        let by = |all| Failure::read(Some(all))?.by;
        match by(&self.new).filter(|it| it != user && Some(it) != by(&self.old).as_ref()) {
            Some(claimed) if !self.is_record() => Err(ForeignName {
                key: FAILED_ANNOTATION.to_owned(),
                user: user.clone(),
                act: "abort",
                claimed,
            }),
            _ => Ok(()),
        }
    }
}

/// Returns the groups whose approvals name no user.
fn unsigned_groups(annotations: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let all = Approval::all(Some(annotations));
    all.filter(|it| it.1.signature.is_none()).map(|it| it.0)
}

impl Admission for ReleaseAdmission {
    fn name(&self) -> &'static str {
        "releases.muster.dev"
    }

    fn annotation(&self, request: &AdmissionRequest<'_>) -> Option<(String, String)> {
        let write = Write::of(request)?;
        let own =
            Provenance::read(Some(&write.new)).filter(|_| write.changes(PROVENANCE_ANNOTATION));
        let (user, changed) = (&request.user.username, write.new_approvals());
        let is_signed = own.is_some() || write.may_start_release();
        let mut approved = unsigned_groups(&changed).peekable();
        if !is_signed && approved.peek().is_none() || write.is_record() {
            return None;
        }
        let mut next = Provenance::read(Some(&write.old)).unwrap_or_default();
        if is_signed {
            let stays = |group: &String| unsigned_groups(&write.new).any(|it| it == group);
            next.approvals.retain(|group, _| stays(group));
            next.approved_at.retain(|group, _| stays(group));
            next = Provenance {
                approvals: next.approvals,
                approved_at: next.approved_at,
                ..Provenance::signature(Some(user.clone()), own.and_then(|it| it.message))
            };
        }
        for group in approved {
            next.approvals.insert(group.to_owned(), user.clone());
            next.approved_at.insert(group.to_owned(), Timestamp::now());
        }
        Some((PROVENANCE_ANNOTATION.to_owned(), next.to_string()))
    }

    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
        Ok(Write::of(request).map_or(Ok(()), |it| it.check_names())?)
    }

    fn needs_unchanged_fields(&self) -> bool {
        false
    }

    fn reviews_status(&self) -> bool {
        false
    }
}
