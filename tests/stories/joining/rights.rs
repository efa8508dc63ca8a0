//! Rights at a hub mean what they say.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use super::fixture::{CLUSTERS, Hub, LIMIT};
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_team_confines_itself_and_takes_nothing_from_others,
        a_stored_policy_holds_or_is_refused
    ]
}

async fn a_team_confines_itself_and_takes_nothing_from_others(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let _agents = tokio::try_join!(hub.member("one"), hub.member("two"))?;
    let label =
        json!({"metadata": {"labels": {"cluster.open-cluster-management.io/clusterset": "shop"}}});
    hub.rest
        .merge_patch(&format!("{CLUSTERS}/one"), &label)
        .await?
        .ok()?;
    let file = hub.dir.join("map.yaml");
    std::fs::write(
        &file,
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}",
    )?;
    let apply = |words: &str| {
        format!(
            "apply {words} -f {} --all-clusters --wait-for-all --timeout 1m",
            file.display()
        )
    };
    hub.run(
        "team create shop --cluster-set shop --no-executor",
        0,
        "written",
    )
    .await?;
    hub.run(&apply("fix --target-namespace monitoring"), 0, "2 of 2")
        .await?;
    hub.run(&apply("web -n shop --target-namespace shop"), 0, "1 of 1")
        .await?;

    hub.run(
        "team create monitoring --cluster-set shop",
        1,
        "default/fix",
    )
    .await?;
    ensure!(hub.rest.get("/api/v1/namespaces/monitoring").await?.code == 404);
    hub.run(
        "team create shop --cluster-set shop --user ann",
        0,
        "written",
    )
    .await?;
    let namespace = hub.rest.get("/api/v1/namespaces/shop").await?.ok()?;
    ensure!(
        namespace["metadata"]["labels"]
            .get("muster.dev/executor")
            .is_none(),
        "{namespace}"
    );

    // The team's set stays in a cluster that leaves the team, and gets no update there.
    let binding = "/apis/cluster.open-cluster-management.io/v1beta2/namespaces/shop/managedclustersetbindings/shop";
    hub.rest.delete(binding).await?.ok()?;
    std::fs::write(
        &file,
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {a: b}}",
    )?;
    let placement = "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/shop/placements";
    eventually(LIMIT, "the hub to see that", || async {
        let found = hub.rest.get(placement).await?.ok()?;
        ensure!(
            found["items"][0]["status"]["numberOfSelectedClusters"] == 0,
            "{found}"
        );
        Ok(())
    })
    .await?;
    let ended = super::fixture::run(&format!(
        "{} {}",
        apply("web -n shop").replace("1m", "5s"),
        hub.flags()
    ))
    .await?;
    ensure!(ended.code != Some(0), "{ended:?}");
    Ok(())
}

async fn a_stored_policy_holds_or_is_refused(servers: Arc<Servers>) -> Result<()> {
    const API: &str = "/apis/admissionregistration.k8s.io/v1";
    let dir = servers.new_dir(&unique_name("joining"))?;
    std::fs::write(dir.join("tokens.csv"), "a,ann,1")?;
    let hub = Hub::start_in(dir, "auth.token_file = 'DIR/tokens.csv'").await?;
    let policy = |expression: &str| {
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
        json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": expression, "reason": "Forbidden"}]}})
    };
    let policies = format!("{API}/validatingadmissionpolicies");
    ensure!(
        hub.rest
            .post(&policies, &policy("unknown(object)"))
            .await?
            .code
            == 422
    );
    let hooks = format!("{API}/validatingwebhookconfigurations");
    ensure!(
        hub.rest
            .post(&hooks, &json!({"metadata": {"name": "p"}}))
            .await?
            .code
            == 403
    );
    let asks = policy("authorizer.group('').resource('nodes').check('delete').allowed()");
    hub.rest.post(&policies, &asks).await?.created()?;
    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}});
    hub.rest
        .post(
            &format!("{API}/validatingadmissionpolicybindings"),
            &binding,
        )
        .await?
        .created()?;
    let edit = json!({"metadata": {"name": "ann"}, "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "User", "name": "ann"}]});
    hub.rest
        .post(
            "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
            &edit,
        )
        .await?
        .created()?;
    let (maps, map) = (
        "/api/v1/namespaces/default/configmaps",
        json!({"metadata": {"name": "a"}}),
    );
    let refused = hub.as_token(Some("a")).await?.post(maps, &map).await?;
    ensure!(
        refused.code == 403 && refused.body.to_string().contains("Policy 'p'"),
        "{refused:?}"
    );
    hub.rest.post(maps, &map).await?.created().map(drop)
}
