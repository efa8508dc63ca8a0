//! Works whose specs are large enough to be shared, for the stories about a failing store.

use anyhow::{Result, ensure};
use muster_api::constants::RENDERED_ANNOTATION;
use serde_json::{Value, json};

use crate::support::Rest;

/// The namespace of each work, and its value. Two specs are equal, and one is an edit of them.
const PLACES: [(&str, &str); 3] = [("one", "any"), ("two", "any"), ("three", "edited")];

fn works(namespace: &str) -> String {
    format!("/apis/work.open-cluster-management.io/v1/namespaces/{namespace}/manifestworks")
}

fn work(release: usize, value: &str) -> Value {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "large"},
        "data": {"option": value, "text": release.to_string().repeat(4_000)}});
    json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "large", "annotations": {RENDERED_ANNOTATION: release.to_string()}},
        "spec": {"workload": {"manifests": [map]}}})
}

/// Creates the works of release 0, and their namespaces.
pub(crate) async fn create(rest: &Rest) -> Result<()> {
    for (namespace, value) in PLACES {
        let object = json!({"metadata": {"name": namespace}});
        rest.post("/api/v1/namespaces", &object).await?.created()?;
        rest.post(&works(namespace), &work(0, value))
            .await?
            .created()?;
    }
    Ok(())
}

/// Gives all of them another release.
pub(crate) async fn change(rest: &Rest, release: usize) -> Result<()> {
    for (namespace, value) in PLACES {
        let path = works(namespace) + "/large";
        rest.merge_patch(&path, &work(release, value)).await?.ok()?;
    }
    Ok(())
}

/// Checks that each has all of this release.
pub(crate) async fn are_whole(rest: &Rest, release: usize) -> Result<()> {
    for (namespace, value) in PLACES {
        let found = rest.get(&(works(namespace) + "/large")).await?.ok()?;
        let expected = work(release, value);
        ensure!(
            found["spec"]["workload"] == expected["spec"]["workload"],
            "{found}"
        );
    }
    Ok(())
}
