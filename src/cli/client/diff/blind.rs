//! The diff of a user who may preview a set, and may not read Secrets.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::Api;
use kube::api::PostParams;
use muster_api::constants::WORK_GROUP_NAME;
use muster_contract::consent::key_of;
use muster_contract::manifest::Gvk;
use muster_contract::secrets::{is_secret, without_data};
use muster_ctl::error::CommandError;
use muster_ctl::print;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;

use super::plan::Plan;
use super::spec::{Spec, manifests};

pub(super) const SETS: (&str, &str) = (WORK_GROUP_NAME, "manifestworkreplicasets");

/// Returns whether the user has a right in the namespace of a set.
pub(super) async fn may(target: &Target, verb: &str, (group, resource): (&str, &str)) -> bool {
    let mut review = SelfSubjectAccessReview::default();
    review.spec.resource_attributes = Some(ResourceAttributes {
        verb: Some(verb.to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        namespace: Some(target.access.namespace.clone()),
        ..ResourceAttributes::default()
    });
    let api = Api::all(target.access.client.clone());
    let answer = api.create(&PostParams::default(), &review).await;
    answer.is_ok_and(|it| it.status.is_some_and(|it| it.allowed))
}

/// Returns whether the user is such a one.
pub(super) async fn is_previewer(target: &Target) -> bool {
    !may(target, "get", ("", "secrets")).await && may(target, "preview", SETS).await
}

fn secrets<'a>(specs: impl IntoIterator<Item = &'a Arc<Spec>>) -> BTreeSet<String> {
    manifests(specs)
        .filter(|it| is_secret(Gvk::of(it)))
        .map(key_of)
        .collect()
}

/// Drops the `staying` Secrets from a spec, and the values of the others.
fn omit(spec: &mut Arc<Spec>, staying: &BTreeSet<String>) {
    let all = &mut Arc::make_mut(spec).manifests;
    all.retain(|it| !staying.contains(&key_of(it)));
    for secret in all.iter_mut().filter(|it| is_secret(Gvk::of(it))) {
        *secret = Arc::new(without_data(secret));
    }
}

/// Reads both sides. Of their Secrets, it compares only which exist.
pub(super) async fn plan(
    target: &Target,
    objects: &Objects,
    only: &[String],
) -> Result<Plan, CommandError> {
    let view = target.relay(true).view(true, only).await;
    let view = view.map_err(|source| target.failed("read the works of", source))?;
    let view = view
        .ok_or_else(|| target.refused("a preview needs get and create on controllerrevisions"))?;
    let mut plan = Box::pin(Plan::read_from(target, objects, only, Some(&view))).await?;
    let mut unknown = BTreeSet::new();
    for sides in plan.clusters.values_mut() {
        let staying = &secrets(sides.old_specs()) & &secrets(&sides.new);
        for spec in sides
            .old
            .iter_mut()
            .map(|it| &mut it.spec)
            .chain(&mut sides.new)
        {
            omit(spec, &staying);
        }
        unknown.extend(staying);
    }
    for key in unknown {
        print::note(format_args!(
            "{key} is not compared, because you may not read Secrets"
        ));
    }
    Ok(plan)
}
