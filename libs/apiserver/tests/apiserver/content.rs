//! What the differential test cannot show: compression, warnings, and responses under load.

use http::Request;
use http::response::Parts;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_apiserver::{ApiServer, BACKUP_PATH, UserInfo};
use serde_json::{Value, json};

use crate::support::{config_map, server};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

async fn send(
    client: Client,
    request: http::request::Builder,
    body: Value,
) -> (Parts, bytes::Bytes) {
    let request = request.body(body.to_string().into_bytes().into()).unwrap();
    let (head, body) = client.send(request).await.unwrap().into_parts();
    (head, body.collect_bytes().await.unwrap())
}

async fn filled() -> (ApiServer, Api<ConfigMap>) {
    let server = server().await;
    let maps = Api::default_namespaced(server.client());
    for name in ["a", "b", "c"] {
        maps.create(
            &PostParams::default(),
            &config_map(name, &"x".repeat(100_000)),
        )
        .await
        .unwrap();
    }
    (server, maps)
}

#[tokio::test]
async fn large_responses_are_compressed_on_request() {
    let (server, _) = filled().await;
    let get = |path: &str, coding| {
        send(
            server.client(),
            Request::get(path).header("accept-encoding", coding),
            Value::Null,
        )
    };
    let (head, compressed) = get(MAPS, "br, gzip").await;
    assert_eq!(head.headers["content-encoding"], "gzip");
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(&compressed[..])).unwrap();
    assert!(text == get(MAPS, "gzip;q=0").await.1);
    assert!(get(&format!("{MAPS}/a"), "gzip").await.1.starts_with(b"{"));
}

#[tokio::test]
async fn pages_show_one_revision_while_writes_go_on() {
    let (_server, maps) = filled().await;
    let first = maps
        .list(&ListParams::default().limit(1))
        .await
        .unwrap()
        .metadata;
    maps.delete("b", &DeleteParams::default()).await.unwrap();
    maps.create(&PostParams::default(), &config_map("d", ""))
        .await
        .unwrap();
    let rest = maps
        .list(&ListParams::default().continue_token(&first.continue_.unwrap()))
        .await
        .unwrap();
    assert_eq!(rest.metadata.resource_version, first.resource_version);
    assert_eq!(
        rest.iter().map(ResourceExt::name_any).collect::<String>(),
        "bc"
    );
}

#[tokio::test]
async fn a_get_of_one_object_does_not_reveal_others() {
    let (server, _) = filled().await;
    let (_, body) = send(
        server.client(),
        Request::get(format!("{MAPS}/a?watch=true&timeoutSeconds=1")),
        Value::Null,
    )
    .await;
    assert_eq!(
        serde_json::from_slice::<ConfigMap>(&body)
            .unwrap()
            .name_any(),
        "a"
    );
    let (head, _) = send(
        server.client_as(UserInfo::new("alice")),
        Request::get(BACKUP_PATH),
        Value::Null,
    )
    .await;
    assert_eq!(head.status, 403);
}

fn policy(expression: &str) -> Value {
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]});
    json!({"matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": expression}]})
}

#[tokio::test]
async fn objects_that_have_no_effect_come_with_a_warning() {
    let server = server().await;
    for (resource, spec, warning) in [
        (
            "validatingwebhookconfigurations",
            Value::Null,
            "does not call webhooks",
        ),
        (
            "mutatingadmissionpolicybindings",
            json!({"policyName": "a"}),
            "does not apply",
        ),
        (
            "validatingadmissionpolicies",
            policy("jsonpatch.escapeKey('a') == 'a'"),
            "does not enforce it",
        ),
    ] {
        let request = Request::post(format!("{ADMISSION}/{resource}?fieldValidation=Ignore"));
        let (head, _) = send(
            server.client(),
            request,
            json!({"metadata": {"name": "a"}, "spec": spec}),
        )
        .await;
        assert!(
            head.status == 201 && head.headers["warning"].to_str().unwrap().contains(warning),
            "{head:?}"
        );
    }
}

#[tokio::test]
async fn an_expensive_policy_runs_out_of_budget() {
    let server = server().await;
    let loops = (0..9).fold("true".to_owned(), |inner, _| {
        format!("[0,1,2,3,4,5,6,7,8,9].all(x, {inner})")
    });
    for (resource, spec) in [
        ("policies", policy(&loops)),
        (
            "policybindings",
            json!({"policyName": "a", "validationActions": ["Deny"]}),
        ),
    ] {
        send(
            server.client(),
            Request::post(format!("{ADMISSION}/validatingadmission{resource}")),
            json!({"metadata": {"name": "a"}, "spec": spec}),
        )
        .await;
    }
    let error = crate::support::refused(
        Api::default_namespaced(server.client())
            .create(&PostParams::default(), &config_map("a", ""))
            .await,
    );
    assert!(error.message.contains("cost limit exceeded"), "{error:?}");
}
