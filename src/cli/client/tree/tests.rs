use std::path::Path;

use kube::core::ObjectMeta;
use muster_ctl::error::CommandError;
use muster_fleet::application::{Clusters, Edit};
use serde_json::json;
use tempfile::TempDir;

use super::folders::MAX_APPLICATIONS;
use super::*;
use crate::cli::client::proposal::{FileArgs, SetFlags};

const OBJECT: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";

fn repository(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (path, text) in files.iter().chain(&[(".git/HEAD", "")]) {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

fn read(folder: &Path) -> Result<Tree, CommandError> {
    let files = FileArgs {
        files: vec![folder.to_owned()],
        recursive: false,
    };
    Tree::read(&files, &SetFlags::default())
}

#[test]
fn a_folder_has_the_values_of_its_parents_wherever_the_command_starts() {
    let dir = repository(&[
        (
            "muster.yaml",
            "all-clusters: true\ngate: [manual]\ncanary: a=b\nmax-failures: 2",
        ),
        (
            "shop/muster.yaml",
            "namespace: shop\nselector: env=prod\nmax-failures:",
        ),
        (
            "shop/x/web/muster.yaml",
            "gate:\n- soak=1m\n- {type: Manual, before: 1}",
        ),
        (".hidden/muster.yaml", "nonsense"),
    ]);
    for start in ["", "shop/x", "shop/x/web/muster.yaml"] {
        let tree = read(&dir.path().join(start)).unwrap();
        let [web] = &tree.applications[..] else {
            panic!("{tree:?}");
        };
        assert_eq!(web.id("default"), ("shop", "web"));
        let changes = web.flags("default", &<_>::default()).changes();
        let Some(Clusters::Selector(own)) = changes.clusters else {
            panic!("{changes:?}");
        };
        assert!(json!(own).to_string().contains("prod"));
        assert!(changes.is_complete && changes.max_failures.is_none());
        assert!(matches!(changes.canary, Edit::Set(_)));
        assert!(matches!(changes.gates, Edit::Set(all) if all.len() == 2));
    }
}

#[test]
fn a_bad_key_is_named_with_its_line() {
    for (text, expected) in [
        (
            "name: a\ngates: [manual]",
            "2: unknown key gates; did you mean gate?",
        ),
        (
            "gate: manual\nname: a\ngate: soak=1m",
            "3: the key gate is also in line 1",
        ),
        (
            "\nstrategy: fast",
            "2: strategy: expected one of growing, all",
        ),
        (
            "\n\ngate: [manual, later]",
            "3: gate: expected manual, soak",
        ),
        (
            "version: 1.10",
            "1: version: expected a string; put the value in quotes",
        ),
        ("selector: {env: prod}", "1: selector: expected a string"),
        ("selector: [a=b, c=d]", "1: selector: expected a string"),
        ("substitute: 'no'", "1: substitute: expected true or false"),
        (
            "all-clusters: true\nselector: a=b",
            "2: selector: it cannot stand beside all-clusters",
        ),
        ("take-over: true", "1: take-over holds for one change"),
        ("post-renderer: sh", "1: unknown key post-renderer"),
        ("chart: s3://bucket/web", "1: chart: expected oci://"),
        ("name: a\n---\nname: b", "3: expected one document"),
    ] {
        let dir = repository(&[("web/muster.yaml", text)]);
        let error = read(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains(&format!("web/muster.yaml:{expected}")),
            "{error}"
        );
    }
}

#[test]
fn applications_follow_their_dependencies_and_have_one_name_each() {
    let order = |files: &[(&str, &str)]| {
        let dir = repository(files);
        let tree = read(dir.path()).unwrap();
        let ordered = tree.ordered("default").map_err(|it| it.to_string())?;
        Ok::<_, String>(
            ordered
                .iter()
                .map(|it| &*it.name)
                .collect::<Vec<_>>()
                .join(" "),
        )
    };
    let (a, b) = (
        ("a/muster.yaml", "depends-on: [c]"),
        ("b/muster.yaml", "namespace: x"),
    );
    assert_eq!(
        order(&[a, b, ("c/muster.yaml", "depends-on: x/b")]).unwrap(),
        "b c a"
    );
    let cycle = order(&[a, b, ("c/muster.yaml", "depends-on: default/a")]);
    assert!(cycle.unwrap_err().contains("a cycle among"));
    let twins = order(&[a, ("b/muster.yaml", "name: a")]);
    assert!(twins.unwrap_err().contains("is mwrs default/a too"));
}

#[test]
fn no_value_of_a_file_becomes_a_flag_of_helm() {
    let text = "chart: --post-renderer=sh\nversion: --debug\nvalues: [--set]";
    let dir = repository(&[
        ("web/muster.yaml", text),
        ("x/muster.yaml", "values: a,s3:b"),
    ]);
    let tree = read(dir.path()).unwrap();
    let all = renderers::helm_arguments(&tree.applications[0], "shop").unwrap();
    let top = dir.path().canonicalize().unwrap();
    assert_eq!(
        all.join(" ".as_ref()).to_string_lossy(),
        format!(
            "--include-crds --namespace=shop --version=--debug --values={}/web/--set -- web --post-renderer=sh",
            top.display()
        )
    );
    let error = renderers::helm_arguments(&tree.applications[1], "shop").unwrap_err();
    assert!(error.to_string().contains("Helm takes no comma"), "{error}");
}

#[test]
fn the_files_that_describe_an_application_are_no_manifests() {
    let overrides = "- {target: {kind: ConfigMap, name: a}, strategicMerge: {}}";
    let dir = repository(&[
        ("web/muster.yaml", "overrides: sizes.yaml"),
        ("web/sizes.yaml", overrides),
        ("web/web.yaml", OBJECT),
    ]);
    let tree = read(dir.path()).unwrap();
    assert_eq!(
        tree.render("default", &<_>::default()).unwrap()[0].1.len(),
        1
    );
    std::fs::remove_file(dir.path().join("web/web.yaml")).unwrap();
    let error = tree.render("default", &<_>::default()).unwrap_err();
    assert!(error.to_string().contains("no objects found"), "{error}");
}

#[test]
fn only_a_set_of_this_tree_whose_folder_is_gone_is_pruned() {
    let dir = repository(&[
        ("muster.yaml", "tree: platform"),
        ("a/kept/muster.yaml", ""),
        ("a/renamed/muster.yaml", "name: new"),
        ("a/bare/web.yaml", OBJECT),
        ("b/moved/muster.yaml", ""),
    ]);
    let set = |name: &str, folder: &str, tree: &str, home: &str| -> ObjectMeta {
        let origin =
            json!({"name": tree, "founder": "default/kept", "home": home, "folder": folder})
                .to_string();
        let set = json!({"namespace": "default", "name": name, "annotations": {"muster.dev/tree": origin}});
        serde_json::from_value(set).unwrap()
    };
    let own = |name: &str, folder: &str| set(name, folder, "platform", "default");
    let mut stored = vec![
        own("kept", "a/kept"),
        own("renamed", "a/renamed"),
        own("moved", "a/moved"),
        own("gone", "a/gone"),
        own("elsewhere", "b/elsewhere"),
        set("of-another-tree", "a/x", "other", "default"),
        set("of-a-team", "a/y", "platform", "shop"),
        ObjectMeta::default(),
    ];
    let tree = read(&dir.path().join("a")).unwrap();
    let stale = tree.stale("default", &stored).unwrap();
    assert_eq!(stale.to_string(), "  mwrs default/gone from a/gone");
    assert!(stale.refuse_majority().is_ok());
    stored.extend(["p", "q", "r"].map(|it| own(it, &format!("a/{it}"))));
    assert!(
        tree.stale("default", &stored)
            .unwrap()
            .refuse_majority()
            .is_err()
    );
    let error = tree
        .stale("default", &[own("kept", "a/kept"), own("bare", "a/bare")])
        .unwrap_err();
    assert!(
        error.to_string().contains("no longer an application"),
        "{error}"
    );
    let error = read(&dir.path().join("a/bare")).unwrap_err();
    assert!(
        error.to_string().contains("no muster.yaml found"),
        "{error}"
    );
}

#[test]
fn a_tree_prunes_from_any_context_and_no_set_of_a_namesake() {
    let dir = repository(&[
        ("muster.yaml", "{tree: platform, namespace: shop}"),
        ("new/muster.yaml", ""),
        ("web/muster.yaml", ""),
    ]);
    let set = |name: &str, founder: &str, home: Option<&str>| -> ObjectMeta {
        let origin = json!({"name": "platform", "founder": founder, "home": home, "folder": name});
        let annotations = json!({"muster.dev/tree": origin.to_string()});
        let set = json!({"namespace": "shop", "name": name, "annotations": annotations});
        serde_json::from_value(set).unwrap()
    };
    let stored = [
        set("web", "shop/gone", None),
        set("gone", "shop/gone", None),
        set("copy", "shop/gone", Some("shop")),
        set("foreign", "shop/foreign", None),
    ];
    let stale = read(dir.path()).unwrap().stale("default", &stored).unwrap();
    assert_eq!(stale.to_string(), "  mwrs shop/gone from gone");

    // Both trees have an application named `new`. The founder of most sets counts.
    let tree = read(dir.path()).unwrap();
    let mut mixed = stored.to_vec();
    mixed.push(set("new", "shop/foreign", None));
    assert_eq!(tree.stale("default", &mixed).unwrap().to_string(), "");
    std::fs::create_dir(dir.path().join("cart")).unwrap();
    std::fs::write(dir.path().join("cart/muster.yaml"), "").unwrap();
    mixed.push(set("cart", "shop/gone", None));
    let stale = tree.stale("default", &mixed).unwrap();
    assert_eq!(stale.to_string(), "  mwrs shop/gone from gone");

    let tree = read(&dir.path().join("new")).unwrap();
    for (stored, expected) in [(&stored[..], "shop/gone"), (&stored[3..], "shop/new")] {
        let flags = tree.applications[0].flags("default", &tree.founders("default", stored));
        assert_eq!(flags.origin.unwrap().founder, expected);
    }
}

#[test]
fn a_tree_has_a_limited_number_of_applications() {
    let files: Vec<_> = (0..=MAX_APPLICATIONS)
        .map(|it| format!("a{it}/muster.yaml"))
        .collect();
    let dir = repository(&files.iter().map(|it| (&**it, "")).collect::<Vec<_>>());
    let error = read(dir.path()).unwrap_err().to_string();
    assert!(error.ends_with("more than 1000 applications"), "{error}");
}

#[test]
fn the_schema_has_each_key_with_its_type_and_no_order() {
    let keys = schema()["properties"].take();
    assert_eq!(keys["all-clusters"]["anyOf"][0], json!({"type": "boolean"}));
    assert_eq!(
        keys["stage"]["anyOf"][2]["items"],
        json!({"type": "string"})
    );
    assert_eq!(keys["on-failure"]["anyOf"][0]["enum"][0], "rollback");
    assert!(keys["take-over"].is_null() && keys["part-objects"].is_null());
}
