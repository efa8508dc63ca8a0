//! Passwords that a claim's data needs.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::stage::Stage;
use crate::stories::operator::census::{CLAIM, SECRET};
use crate::stories::operator::cloud::ROUTE;
use crate::stories::operator::release::{self, KEY_USES};
use crate::stories::operator::session::CERTAIN_STATUS;
use crate::support::manifests::{claim, config_map, object, secret};

/// Returns one render of a chart that generates its password.
fn chart(stage: &Stage<'_>, password: &str) -> [Value; 3] {
    let server = release::mounting(release::server("db"), "store");
    let server = release::using(server, "login", stage.session.names().key_use());
    [secret("login", password), claim("store"), server]
}

/// Takes one of the two ways on after a refusal.
async fn go_on(stage: &mut Stage<'_>, flags: &str) -> Result<()> {
    if stage.one_of([true, false]) {
        let flags = format!("{flags} --keep-values {}/login", stage.namespace);
        let objects = chart(stage, "last");
        return stage.install(&objects, &flags).await;
    }
    replace(stage, flags).await
}

async fn replace(stage: &mut Stage<'_>, flags: &str) -> Result<()> {
    let (objects, namespace) = (chart(stage, "last"), stage.namespace.clone());
    let name = stage.name(SECRET, "login");
    stage.session.allow_new_values(&name);
    let flags = format!("{flags} --replace-secret {namespace}/login");
    stage.install(&objects, &flags).await?;
    (stage.session)
        .until("the new password", |it| !it.replaceable.contains(&name))
        .await
}

/// Removes the application in a way that keeps its claim.
async fn leave(stage: &mut Stage<'_>) -> Result<()> {
    if stage.one_of([true, true, false]) {
        return stage.command("delete SET --timeout 5s").await;
    }
    stage.attempt(&[claim("store")], "").await?;
    stage.approve().await
}

pub(super) async fn generated_password(stage: &mut Stage<'_>) -> Result<()> {
    let first = chart(stage, "first");
    stage.install(&first, "").await?;
    if stage.one_of([true, false, false]) {
        stage.defer().await?;
    }
    let (second, flags) = (chart(stage, "second"), stage.one_of(["", "--yes"]));
    stage.attempt(&second, flags).await?;
    stage.catch_up().await?;
    if stage.one_of([true, false]) {
        go_on(stage, "").await?;
    }
    leave(stage).await?;
    // A new set finds the data and its password in the cluster.
    let third = chart(stage, "third");
    stage.attempt(&third, "").await?;
    stage.turn_to("rotated");
    Box::pin(changed_password(stage)).await
}

/// The database has a new password when its release is undone, or when someone edits the set.
async fn changed_password(stage: &mut Stage<'_>) -> Result<()> {
    let first = chart(stage, "first");
    stage.install(&first, "").await?;
    replace(stage, "").await?;
    stage.command("rollout undo SET").await?;
    let status = format!("muster {}", CERTAIN_STATUS.replace("SET", stage.set));
    stage.session.must(&status).await?;
    if stage.one_of([true, false]) {
        stage.command("rollout restart SET").await?;
    }

    // The edited manifest has its values instead of a reference, and lacks muster's annotation.
    let edited = chart(stage, "edited");
    let manifests = stage.placed(edited);
    let patch = json!({"spec": {"secretRefs": null,
        "manifestWorkTemplate": {"workload": {"manifests": manifests}}}});
    let line = format!("kubectl patch mwrs {} --type merge -p '{patch}'", stage.set);
    stage.session.must(&line).await?;
    stage.wait().await?;
    stage.command("delete SET --timeout 5s").await
}

pub(super) async fn takeover_from_helm(stage: &mut Stage<'_>) -> Result<()> {
    let installed = chart(stage, "from-helm");
    let installed = stage
        .placed(installed)
        .map(|it| release::of_helm(it, stage.set, &stage.namespace));
    let namespace = [object("v1", "Namespace", &stage.namespace)];
    (stage.session)
        .create_everywhere(&[&namespace[..], &installed].concat())
        .await?;
    let rendered = chart(stage, "rendered");
    let flags = stage.one_of(["--take-over", "--take-over --yes"]);
    stage.attempt(&rendered, flags).await?;
    go_on(stage, "--take-over").await?;
    leave(stage).await
}

/// A resource without a finalizer owns a StatefulSet and the Secret that its operator has generated.
pub(super) async fn operators_key(stage: &mut Stage<'_>) -> Result<()> {
    let api = format!("{}/v1", stage.session.names().cloud());
    let settings = config_map("settings", "a");
    let both = [settings.clone(), object(&api, ROUTE, "pg")];
    stage.install(&both, "").await?;

    let mut database = release::using(release::database("pg"), "pg", stage.one_of(KEY_USES));
    database["spec"]["persistentVolumeClaimRetentionPolicy"].take();
    let owned = stage.placed([secret("pg", "generated"), database]);
    let resource = stage.name(ROUTE, "pg");
    for at in 0..2 {
        let uid = stage.session.uid_of(at, &resource).context("no resource")?;
        let owned = owned.clone().map(|mut object| {
            object["metadata"]["ownerReferences"] = json!([{"apiVersion": api, "kind": ROUTE,
                "name": "pg", "uid": uid, "controller": true}]);
            object
        });
        let file = format!("generated-{at}.json");
        stage.session.create(at, &file, &owned).await?;
    }
    stage.expect(&[stage.name(CLAIM, "data-pg-0")]).await?;

    if stage.one_of([true, true, false]) {
        stage.attempt(&[settings], "").await?;
        stage.approve().await
    } else {
        stage.command("delete SET --timeout 5s").await
    }
}
