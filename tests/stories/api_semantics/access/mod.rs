//! Authorization: access reviews, impersonation, denials and escalation checks.
//!
//! The administrator impersonates test users. Each story has its own, because cluster-wide bindings
//! would affect shared ones.

mod fixtures;
mod grants;
mod reviews;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use self::fixtures::{REVIEWS, Scene, allowed, config_maps, denied};
use super::fixtures::{has, text};
use crate::support::{Story, World};

pub(super) fn stories() -> Vec<Story> {
    let own = on_each_backend![
        refusals_name_user_verb_and_place,
        refusals_name_groups_subresources_and_scope,
        impersonation_completes_an_identity,
        impersonation_needs_a_right_to_it,
        kubectl_asks_as_another_user,
    ];
    [own, reviews::stories(), grants::stories()]
        .into_iter()
        .flatten()
        .collect()
}

const WHO: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

async fn refusals_name_user_verb_and_place(world: World) -> Result<()> {
    let scene = Scene::new(world).await?;
    let (n, me, maps) = (&scene.namespace, scene.me(), scene.config_maps());
    let cases = [
        (me.get(&format!("{maps}/a")).await?, "get", "a"),
        (me.get(&maps).await?, "list", ""),
        (me.get(&format!("{maps}?watch=1")).await?, "watch", ""),
        (
            me.get(&format!("{maps}?fieldSelector=metadata.name%3Db"))
                .await?,
            "list",
            "b",
        ),
        (me.post(&maps, &json!("no object")).await?, "create", ""),
        (me.delete(&maps).await?, "deletecollection", ""),
    ];
    for (answer, verb, name) in cases {
        let named = match name {
            "" => String::new(),
            name => format!(" \"{name}\""),
        };
        let message = format!(
            "configmaps{named} is forbidden: {} in the namespace \"{n}\"",
            scene.refusal(verb, "configmaps", "")
        );
        let details = answer.refused(403, "Forbidden", &message)?;
        let expected = match name {
            "" => json!({ "kind": "configmaps" }),
            name => json!({ "name": name, "kind": "configmaps" }),
        };
        ensure!(details == expected, "{message}\nhas details {details}");
    }
    Ok(())
}

async fn refusals_name_groups_subresources_and_scope(world: World) -> Result<()> {
    let scene = Scene::new(world).await?;
    let (n, user, me) = (&scene.namespace, &scene.user, scene.me());
    let deployment = format!("/apis/apps/v1/namespaces/{n}/deployments/d");
    let cases = [
        (
            me.get("/api/v1/configmaps").await?,
            format!(
                "configmaps is forbidden: {} at the cluster scope",
                scene.refusal("list", "configmaps", "")
            ),
            json!({ "kind": "configmaps" }),
        ),
        (
            me.get(&format!("/api/v1/namespaces/{n}")).await?,
            format!(
                "namespaces \"{n}\" is forbidden: {} in the namespace \"{n}\"",
                scene.refusal("get", "namespaces", "")
            ),
            json!({ "name": n, "kind": "namespaces" }),
        ),
        (
            me.merge_patch(&deployment, &json!({})).await?,
            format!(
                "deployments.apps \"d\" is forbidden: {} in the namespace \"{n}\"",
                scene.refusal("patch", "deployments", "apps")
            ),
            json!({ "name": "d", "group": "apps", "kind": "deployments" }),
        ),
        (
            me.get(&format!("{deployment}/scale")).await?,
            format!(
                "deployments.apps \"d\" is forbidden: {} in the namespace \"{n}\"",
                scene.refusal("get", "deployments/scale", "apps")
            ),
            json!({ "name": "d", "group": "apps", "kind": "deployments" }),
        ),
        (
            me.get("/apis/none.example.com/v1/things/x").await?,
            format!(
                "things.none.example.com \"x\" is forbidden: {} at the cluster scope",
                scene.refusal("get", "things", "none.example.com")
            ),
            json!({ "name": "x", "group": "none.example.com", "kind": "things" }),
        ),
        (
            me.get("/nonsense").await?,
            format!("forbidden: User \"{user}\" cannot get path \"/nonsense\""),
            json!({}),
        ),
    ];
    for (answer, message, details) in cases {
        let seen = answer.refused(403, "Forbidden", &message)?;
        ensure!(seen == details, "{message}\nhas details {seen}");
    }
    // Public paths.
    me.get("/version").await?.ok()?;
    me.get("/apis").await?.ok()?;
    Ok(())
}

async fn impersonation_completes_an_identity(world: World) -> Result<()> {
    let rest = world.hub().await?.rest();
    let account = rest.acting("Impersonate-User", "system:serviceaccount:ns1:sa");
    let v = rest.acting("Impersonate-User", "v");
    let cases = [
        (
            v.clone(),
            json!({ "username": "v", "groups": ["system:authenticated"] }),
        ),
        (
            v.acting("Impersonate-Group", "g")
                .acting("Impersonate-Group", "h")
                .acting("Impersonate-Uid", "7")
                .acting("Impersonate-Extra-example.io%2fTenant", "blue"),
            json!({
                "username": "v", "uid": "7", "groups": ["g", "h", "system:authenticated"],
                "extra": { "example.io/tenant": ["blue"] },
            }),
        ),
        (
            account.clone(),
            json!({
                "username": "system:serviceaccount:ns1:sa",
                "groups": [
                    "system:serviceaccounts", "system:serviceaccounts:ns1", "system:authenticated",
                ],
            }),
        ),
        (
            account.acting("Impersonate-Group", "g"),
            json!({
                "username": "system:serviceaccount:ns1:sa",
                "groups": ["g", "system:authenticated"],
            }),
        ),
    ];
    for (rest, user) in cases {
        let answer = rest.post(WHO, &json!({})).await?.created()?;
        let seen = &answer["status"]["userInfo"];
        ensure!(*seen == user, "{seen} is not {user}");
        text(&answer, "/metadata/creationTimestamp")?;
    }
    let message = "requested &user.DefaultInfo{Name:\"\", UID:\"\", Groups:[]string{\"g\"}, \
                   Extra:map[string][]string(nil)} without impersonating a user name";
    rest.acting("Impersonate-Group", "g")
        .post(WHO, &json!({}))
        .await?
        .refused(400, "BadRequest", message)?;
    Ok(())
}

/// Impersonation does not nest, so an access review checks the permission.
async fn impersonation_needs_a_right_to_it(world: World) -> Result<()> {
    let scene = Scene::new(world).await?;
    let n = &scene.namespace;
    let rules = json!([{
        "apiGroups": [""], "resources": ["serviceaccounts"], "verbs": ["impersonate"],
        "resourceNames": ["sa"],
    }]);
    scene.grant("act", rules).await?;
    let ask = |name: &str| {
        json!({
            "user": scene.user,
            "resourceAttributes": {
                "verb": "impersonate", "resource": "serviceaccounts", "namespace": n, "name": name,
            },
        })
    };
    let by = format!(
        "RoleBinding \"act/{n}\" of Role \"act\" to User \"{}\"",
        scene.user
    );
    scene
        .reviews(&[(ask("sa"), allowed(&by)), (ask("other"), denied())])
        .await
}

/// `kubectl auth can-i` sends only protobuf, so this uses ordinary commands.
async fn kubectl_asks_as_another_user(world: World) -> Result<()> {
    let scene = Scene::new(world).await?;
    scene.grant("reader", config_maps(&["get", "list"])).await?;
    let (n, user) = (scene.namespace.as_str(), scene.user.as_str());
    let listed = scene
        .hub
        .kubectl(&["get", "configmaps", "-n", n, "-o", "name", "--as", user])
        .await?
        .ok()?;
    ensure!(listed.is_empty(), "{listed}");
    let refused = scene
        .hub
        .kubectl(&["get", "secrets", "-n", n, "--as", user])
        .await?;
    let refusal = format!(
        "Error from server (Forbidden): secrets is forbidden: User \"{user}\" cannot list resource \
         \"secrets\" in API group \"\" in the namespace \"{n}\"\n"
    );
    ensure!(
        refused.code == Some(1) && refused.stderr == refusal,
        "{refused:?}"
    );
    let reviews = format!("{REVIEWS}/selfsubjectaccessreviews");
    let review = json!({
        "kind": "SelfSubjectAccessReview", "apiVersion": "authorization.k8s.io/v1",
        "spec": { "resourceAttributes": scene.asked("get", "a") },
    });
    let answer = scene
        .hub
        .kubectl_with_input(
            &["create", "--raw", &reviews, "-f", "-", "--as", user],
            &review.to_string(),
        )
        .await?
        .ok()?;
    let answer: Value = serde_json::from_str(&answer)?;
    has(&answer, &json!({ "status": { "allowed": true } }))
}
