//! Runs user-supplied expressions on blocking threads.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::{ConditionRule, IgnoreField, ServerSideApplyConfig};
use muster_contract::manifest::Gvk;
use muster_watchdog::cancellable;
use muster_work::apply::server_side::{IgnoreFields, IgnoreFieldsError};
use muster_work::condition_rules::{EVALUATION_DEADLINE, RulePlan};
use muster_work::health::Health;
use serde_json::Value;

/// Compiles condition rules on a blocking thread, because parsing is slow.
pub(crate) async fn compile_rules(rules: &[ConditionRule], gvk: Gvk<'_>) -> RulePlan {
    if rules.is_empty() {
        return RulePlan::default();
    }
    let rules = rules.to_vec();
    let gvk = [gvk.group, gvk.version, gvk.kind].map(ToOwned::to_owned);
    let compile = move || {
        let [group, version, kind] = &gvk;
        RulePlan::compile(
            &rules,
            Gvk {
                group,
                version,
                kind,
            },
        )
    };
    blocking(compile).await
}

/// Compiles ignored fields, on a blocking thread if they use jq.
pub(crate) async fn compile_ignore_fields(
    settings: &ServerSideApplyConfig,
) -> Result<IgnoreFields, IgnoreFieldsError> {
    let is_costly = |field: &IgnoreField| !field.jq_path_expressions.is_empty();
    if !settings.ignore_fields.iter().any(is_costly) {
        return IgnoreFields::compile(settings);
    }
    let settings = settings.clone();
    blocking(move || IgnoreFields::compile(&settings)).await
}

/// Runs `compute` on a blocking thread. Dropping the future cancels it.
pub(crate) async fn blocking<T: Send + 'static>(compute: impl FnOnce() -> T + Send + 'static) -> T {
    let (_cancel, compute) = cancellable(compute);
    match tokio::task::spawn_blocking(compute).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => std::future::pending().await, // the process is ending
        },
    }
}

/// Evaluates untrusted condition rules on a blocking thread.
pub(crate) async fn derive_conditions(
    rules: RulePlan,
    object: Value,
    generation: i64,
) -> Option<Vec<Condition>> {
    let now = Timestamp::now();
    if !rules.has_rules() {
        return None;
    }
    let plan = rules.clone();
    let (_cancel, evaluate) = cancellable(move || plan.evaluate(&object, generation, now));
    let evaluation = tokio::task::spawn_blocking(evaluate);
    let why = match tokio::time::timeout(EVALUATION_DEADLINE, evaluation).await {
        Ok(Ok(conditions)) => return Some(conditions),
        Ok(Err(error)) if error.is_panic() => "the evaluation failed".to_owned(),
        Ok(Err(_)) => return None, // the process is ending
        Err(_) => format!("no result within {} s", EVALUATION_DEADLINE.as_secs()),
    };
    Some(rules.unknown(&why, generation, now))
}

/// Judges an object by its own status: by the hub's rule for its kind, or else by muster's.
pub(crate) async fn own_health(hub_rule: Option<&RulePlan>, object: &Value) -> Health {
    let Some(rule) = hub_rule else {
        return Health::of(Gvk::of(object), object);
    };
    let results = derive_conditions(rule.clone(), object.clone(), 0).await;
    Health::by_hub_rule(object, &results.unwrap_or_default())
}
