//! Admission control for the embedded hub, equivalent to OCM's webhook.

use muster_api::constants as names;
use muster_api::rollout::RolloutStrategy;
use muster_api::work::{Manifest, ManifestWorkExecutor};
use muster_apiserver::{Admission, AdmissionRequest, Operation};
use muster_contract::manifest::{AdmissionError, validate_manifests};
use muster_fleet::replicaset::ConfigError;
use muster_fleet::rollout::{Strategy, StrategyError};
use muster_work::execute_as::{ExecutorError, Requester, executor_check};
use serde_json::Value;

use super::set_admission;

/// The validator for ManifestWorks and replica sets.
///
/// It checks a work's manifests and the user's permission to use its executor. It also checks a
/// set's template and strategies. Upstream has no webhook for sets, so their errors surface in
/// every cluster or not at all.
#[derive(Debug)]
pub(super) struct WorkAdmission;

impl Admission for WorkAdmission {
    fn name(&self) -> &'static str {
        "manifestworkvalidators.admission.work.open-cluster-management.io"
    }

    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), muster_apiserver::Denial> {
        Ok(validate(request)?)
    }

    fn needs_unchanged_fields(&self) -> bool {
        false
    }

    fn reviews_status(&self) -> bool {
        false
    }
}

/// The reason for rejecting a write.
#[derive(Debug, thiserror::Error)]
enum ValidationError {
    #[error(transparent)]
    Encode(serde_json::Error),
    #[error(transparent)]
    Manifests(#[from] AdmissionError),
    #[error("spec.placementRefs[{index}].rolloutStrategy: {source}")]
    ParseStrategy {
        index: usize,
        source: serde_json::Error,
    },
    #[error("spec.placementRefs[{index}].rolloutStrategy.{source}")]
    Strategy {
        index: usize,
        source: Box<StrategyError>,
    },
    #[error("failed to parse spec.executor: {0}")]
    ParseExecutor(#[source] serde_json::Error),
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    #[error(transparent)]
    Options(#[from] Box<ConfigError>),
}

fn validate(request: &AdmissionRequest<'_>) -> Result<(), ValidationError> {
    let checked = matches!(request.operation, Operation::Create | Operation::Update)
        && request.subresource.is_none()
        && request.group == names::WORK_GROUP_NAME;
    let path = match request.resource {
        "manifestworks" if checked => "/spec/workload/manifests",
        "manifestworkreplicasets" if checked => "/spec/manifestWorkTemplate/workload/manifests",
        _ => return Ok(()),
    };
    check_manifests(request, path)?;
    if request.resource == "manifestworkreplicasets" {
        check_strategies(request)?;
        set_admission::check_options(request).map_err(Box::new)?;
    }
    if request.resource == "manifestworks" {
        check_executor(request)?;
    }
    Ok(())
}

fn check_manifests(request: &AdmissionRequest<'_>, path: &str) -> Result<(), ValidationError> {
    let submitted = request.object.pointer(path);
    // Always allow writes that leave the manifests unchanged, such as removing a finalizer. An
    // object admitted under other rules must remain deletable.
    if request
        .old
        .is_some_and(|old| old.pointer(path) == submitted)
    {
        return Ok(());
    }
    let manifests = submitted
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default();
    let manifests = manifests
        .iter()
        .map(Manifest::from_value)
        .collect::<Result<Vec<_>, _>>()
        .map_err(ValidationError::Encode)?;
    validate_manifests(&manifests, muster_api::work::size_limit(&manifests))
        .map_err(ValidationError::from)
}

/// Rejects invalid strategies, which would stall the whole set.
fn check_strategies(request: &AdmissionRequest<'_>) -> Result<(), ValidationError> {
    const PATH: &str = "/spec/placementRefs";
    let refs = request.object.pointer(PATH);
    // As above, existing objects must remain deletable.
    if request.old.is_some_and(|old| old.pointer(PATH) == refs) {
        return Ok(());
    }
    let refs = refs.and_then(Value::as_array).map(Vec::as_slice);
    for (index, reference) in refs.unwrap_or_default().iter().enumerate() {
        let strategy = reference.get("rolloutStrategy").cloned();
        let strategy: Option<RolloutStrategy> =
            serde_json::from_value(strategy.unwrap_or(Value::Null))
                .map_err(|source| ValidationError::ParseStrategy { index, source })?;
        Strategy::read(&strategy.unwrap_or_default()).map_err(|error| {
            ValidationError::Strategy {
                index,
                source: Box::new(error),
            }
        })?;
    }
    Ok(())
}

/// Checks that the user may use the work's executor.
fn check_executor(request: &AdmissionRequest<'_>) -> Result<(), ValidationError> {
    let new = executor(request.object)?;
    // Treat an unparsable old executor as a different one.
    let old = request.old.and_then(|old| executor(old).ok().flatten());
    let requester = Requester {
        username: request.user.username.clone(),
        uid: request.user.uid.clone(),
        groups: request.user.groups.clone(),
        extra: request.user.extra.clone(),
    };
    let cluster = request.namespace.unwrap_or_default();
    let check = executor_check(&requester, cluster, new.as_ref(), old.as_ref())?;
    match check {
        Some(check) if !request.authorizer.review(&check.review).allowed => {
            Err(check.refusal.into())
        }
        _ => Ok(()),
    }
}

fn executor(work: &Value) -> Result<Option<ManifestWorkExecutor>, ValidationError> {
    let executor = work
        .pointer("/spec/executor")
        .cloned()
        .unwrap_or(Value::Null);
    serde_json::from_value(executor).map_err(ValidationError::ParseExecutor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::authorization::v1::SubjectAccessReviewSpec;
    use muster_apiserver::{Authorize, Decision, UserInfo};
    use serde_json::json;
    use std::sync::Mutex;

    /// An authorizer that allows only `root` and records all reviews.
    #[derive(Default)]
    struct RecordingAuthorizer(Mutex<Vec<SubjectAccessReviewSpec>>);

    impl Authorize for RecordingAuthorizer {
        fn review(&self, spec: &SubjectAccessReviewSpec) -> Decision {
            self.0.lock().unwrap().push(spec.clone());
            Decision {
                allowed: spec.user.as_deref() == Some("root"),
                reason: String::new(),
            }
        }
    }

    fn admit(resource: &str, object: &Value, old: Option<&Value>) -> Result<(), String> {
        admit_as(
            &UserInfo::new("u"),
            &RecordingAuthorizer::default(),
            resource,
            object,
            old,
        )
    }

    fn admit_as(
        user: &UserInfo,
        authorizer: &RecordingAuthorizer,
        resource: &str,
        object: &Value,
        old: Option<&Value>,
    ) -> Result<(), String> {
        WorkAdmission
            .admit(&AdmissionRequest {
                operation: if old.is_some() {
                    Operation::Update
                } else {
                    Operation::Create
                },
                group: names::WORK_GROUP_NAME,
                version: "v1",
                resource,
                subresource: None,
                namespace: Some("c1"),
                name: "w",
                object,
                old,
                user,
                authorizer,
            })
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_new_or_changed_strategy_must_be_valid() {
        let set = |strategy: Value| {
            let manifests = json!([config_map("cm")]);
            json!({"spec": {"manifestWorkTemplate": work(&manifests)["spec"], "placementRefs": [
                {"name": "a"}, {"name": "b", "rolloutStrategy": strategy}]}})
        };
        let admit = |new: &Value, old: Option<&Value>| admit("manifestworkreplicasets", new, old);
        let good = set(json!({"type": "Progressive", "progressive": {"maxConcurrency": "50%"}}));
        assert_eq!(admit(&good, None), Ok(()));
        let bad = set(json!({"type": "Progressive", "progressive": {"maxConcurrency": "5"}}));
        let expected = "spec.placementRefs[1].rolloutStrategy.progressive.maxConcurrency: '5' is an \
                   invalid maximum threshold value: string is not a percentage";
        assert_eq!(admit(&bad, None), Err(expected.to_owned()));
        assert_eq!(admit(&bad, Some(&good)), Err(expected.to_owned()));
        assert_eq!(admit(&bad, Some(&bad)), Ok(()), "must remain deletable");
        for limit in [json!(0), json!("0%"), json!(-1)] {
            let body = json!({"maxConcurrency": limit});
            let none = set(json!({"type": "Progressive", "progressive": body}));
            let expected = "spec.placementRefs[1].rolloutStrategy.progressive.maxConcurrency: must be \
                       more than 0; leave it out for all clusters at once";
            assert_eq!(admit(&none, None), Err(expected.to_owned()), "{limit}");
        }
        let error = admit(&set(json!({"type": 5})), None).unwrap_err();
        assert!(
            error.starts_with("spec.placementRefs[1].rolloutStrategy: "),
            "{error}"
        );
    }

    fn work(manifests: &Value) -> Value {
        json!({"spec": {"workload": {"manifests": manifests}}})
    }

    fn config_map(name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "ns"}})
    }

    #[test]
    fn invalid_manifests_are_rejected_with_upstream_messages() {
        let refusal =
            |manifests: Value| admit("manifestworks", &work(&manifests), None).unwrap_err();
        assert_eq!(refusal(json!([])), "manifests should not be empty");
        assert_eq!(
            refusal(json!([{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}}])),
            "name must be set in manifest"
        );
        assert_eq!(
            refusal(json!([config_map("a"), config_map("a")])),
            "duplicate manifest for resource ns/a with resource type v1.ConfigMap: manifests 0 \
             and 1 are for the same object"
        );
        let big = "x".repeat(600 * 1024);
        let mut large = config_map("a");
        large["data"] = json!({"big": big});
        assert_eq!(admit("manifestworks", &work(&json!([large])), None), Ok(()));
        let mut other = large.clone();
        other["metadata"]["name"] = "b".into();
        assert!(refusal(json!([large, other])).contains("exceeds the 512000 limit"));
        other["data"]["big"] = big.repeat(3).into();
        assert!(refusal(json!([other])).contains("exceeds the 1490000 limit"));
        assert_eq!(
            admit("manifestworks", &work(&json!([config_map("a")])), None),
            Ok(())
        );
    }

    fn with_executor(name: &str) -> Value {
        let mut work = work(&json!([config_map("a")]));
        work["spec"]["executor"] = json!({"subject": {
            "type": "ServiceAccount", "serviceAccount": {"namespace": "ns1", "name": name},
        }});
        work
    }

    #[test]
    fn setting_an_executor_requires_permission() {
        let mut user = UserInfo::new("u").group("g");
        user.uid = "x".to_owned();
        user.extra
            .insert("example.io/tenant".to_owned(), vec!["blue".to_owned()]);
        let authorizer = RecordingAuthorizer::default();
        let sa = with_executor("sa");
        assert_eq!(
            admit_as(&user, &authorizer, "manifestworks", &sa, None).unwrap_err(),
            "user u cannot manipulate the Manifestwork with executor ns1/sa in namespace c1"
        );
        let spec = authorizer.0.lock().unwrap().pop().unwrap();
        assert_eq!((spec.uid, spec.extra), (Some(user.uid), Some(user.extra)));
        let attributes = spec.resource_attributes.unwrap();
        assert_eq!(attributes.verb.as_deref(), Some("execute-as"));
        assert_eq!(
            attributes.name.as_deref(),
            Some("system:serviceaccount:ns1:sa")
        );

        let root = UserInfo::new("root");
        assert_eq!(
            admit_as(&root, &authorizer, "manifestworks", &sa, None),
            Ok(())
        );
        // An unchanged executor needs no review.
        let unchanged = RecordingAuthorizer::default();
        let mut labelled = sa.clone();
        labelled["metadata"] = json!({"labels": {"a": "b"}});
        let same = admit_as(
            &UserInfo::new("u"),
            &unchanged,
            "manifestworks",
            &labelled,
            Some(&sa),
        );
        assert_eq!(same, Ok(()));
        assert!(unchanged.0.lock().unwrap().is_empty());
        assert!(admit("manifestworks", &with_executor("other"), Some(&sa)).is_err());
    }

    #[test]
    fn malformed_executors_are_rejected() {
        let mut work = with_executor("sa");
        work["spec"]["executor"] = json!({"subject": {"type": "ServiceAccount"}});
        assert_eq!(
            admit("manifestworks", &work, None).unwrap_err(),
            "executor service account can not be nil"
        );
        work["spec"]["executor"] = json!({"subject": 1});
        let refusal = admit("manifestworks", &work, None).unwrap_err();
        assert!(
            refusal.starts_with("failed to parse spec.executor"),
            "{refusal}"
        );
    }

    #[test]
    fn the_executor_of_a_template_is_left_to_another_hook() {
        let template = with_executor("sa")["spec"].clone();
        let set = json!({"spec": {"manifestWorkTemplate": template}});
        assert_eq!(admit("manifestworkreplicasets", &set, None), Ok(()));
    }

    #[test]
    fn templates_of_replica_sets_are_checked_too() {
        let set = json!({"spec": {"manifestWorkTemplate": {"workload": {"manifests": []}}}});
        let refusal = admit("manifestworkreplicasets", &set, None).unwrap_err();
        assert_eq!(refusal, "manifests should not be empty");
    }

    #[test]
    fn writes_that_leave_the_manifests_alone_pass() {
        let old = work(&json!([]));
        let mut new = old.clone();
        new["metadata"] = json!({"finalizers": []});
        assert_eq!(admit("manifestworks", &new, Some(&old)), Ok(()));
        assert_eq!(admit("placements", &json!({}), None), Ok(()));
    }
}
