//! What the view says about the clusters of an approval, and about times.

use muster_contract::hash::Digest;
use serde_json::json;

use super::hub::Hub;

#[test]
fn an_approval_covers_all_its_clusters() {
    let names: Vec<String> = (0..501).map(|it| format!("p{it:03}")).collect();
    let prod: Vec<&str> = names.iter().map(String::as_str).collect();
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    let groups = [("0", "canary", &["a"][..]), ("1", "prod", &prod[..])];
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, &groups);
    hub.finish();
    let scope = hub.controller.view().unwrap().scopes.approve;
    assert_eq!((scope.count, scope.digest), (501, Digest::of(&names)));
}
