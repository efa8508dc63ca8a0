//! Finds the images in manifests.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns the images of all containers in a document, at any depth.
pub fn images(document: &Value) -> BTreeSet<String> {
    let (mut found, mut open) = (BTreeSet::new(), vec![document]);
    while let Some(value) = open.pop() {
        let containers = value["containers"].as_array().into_iter().flatten();
        found.extend(containers.filter_map(|it| it["image"].as_str().map(str::to_owned)));
        open.extend(value.as_array().into_iter().flatten());
        open.extend(value.as_object().into_iter().flat_map(|it| it.values()));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_image_of_a_container_is_found_once() {
        let pod = json!({"spec": {"containers": [{"image": "b:1"}, {"image": "a:2"}]}});
        let all =
            json!([pod, {"spec": {"template": pod}}, {"data": {"image": "c", "containers": "d"}}]);
        assert_eq!(Vec::from_iter(images(&all)), ["a:2", "b:1"]);
    }
}
