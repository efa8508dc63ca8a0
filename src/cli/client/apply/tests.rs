//! Applies that are refused, or meet other clients between their read and their write.

use clap::Parser;
use kube::ResourceExt;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use muster_api::constants::PAUSED_ANNOTATION;
use muster_api::placement::Placement;
use muster_apiserver::{ApiServer, Storage};

use muster_ctl::access::Access;
use serde_json::json;

use super::*;
use crate::cli::client::proposal::{Proposal, write};

#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(flatten)]
    flags: SetFlags,
}

/// Starts a hub without controllers.
async fn hub() -> (ApiServer, Target) {
    let mut builder = ApiServer::builder().storage(Storage::Memory);
    for crd in muster_api::crds::hub() {
        builder = builder.crd(crd);
    }
    let server = builder.build().await.unwrap();
    let target = Target {
        access: Access {
            client: server.client(),
            namespace: "default".to_owned(),
        },
        name: "web".to_owned(),
    };
    (server, target)
}

/// Gives each placement the status that an apply waits for.
async fn schedule(placements: Api<Placement>) {
    let patch = Patch::Merge(
        json!({"status": {"conditions": [{"type": "PlacementSatisfied",
        "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}),
    );
    loop {
        for placement in placements.list(&ListParams::default()).await.unwrap() {
            let (name, params) = (placement.name_any(), PatchParams::default());
            placements
                .patch_status(&name, &params, &patch)
                .await
                .unwrap();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Does all that comes before the question.
async fn propose(target: &Target, flags: &str) -> Proposal {
    let documents = vec![Document {
        origin: "test".to_owned(),
        object: json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}),
    }];
    let flags = Line::parse_from(flags.split_whitespace()).flags;
    let proposal = Box::pin(Proposal::read(target, documents, &flags, true)).await;
    let mut proposal = proposal.unwrap();
    Box::pin(write::check(target, &mut proposal)).await.unwrap();
    proposal
}

/// Returns the spec of the placement that the set uses.
async fn selection(target: &Target) -> String {
    let name = &target.get().await.unwrap().spec.placement_refs[0].name;
    let placement = target.api::<Placement>().get(name).await.unwrap();
    assert_eq!(placement.owner_references().len(), 1);
    json!(placement.spec).to_string()
}

#[tokio::test]
async fn the_refused_one_of_two_pipelines_changes_nothing() {
    let (server, target) = hub().await;
    let scheduler = tokio::spawn(schedule(target.api()));
    // They create the set, and then they change it.
    for round in ["first", "second"] {
        let winner = propose(&target, &format!("-l {round}=won")).await;
        let loser = propose(&target, &format!("-l {round}=lost")).await;
        Box::pin(write::write(&target, &winner)).await.unwrap();
        let before = target.get().await.unwrap();
        let error = Box::pin(write::write(&target, &loser)).await.unwrap_err();
        assert!(error.to_string().contains("another client"), "{error}");
        assert_eq!(target.get().await.unwrap(), before);
        let spec = selection(&target).await;
        assert!(
            spec.contains(round) && spec.contains("won") && !spec.contains("lost"),
            "{spec}"
        );
    }
    let same = propose(&target, "-l second=won").await;
    assert_eq!(
        Box::pin(write::write(&target, &same)).await.unwrap().verb,
        "unchanged"
    );
    scheduler.abort();
    server.shutdown().await;
}

#[tokio::test]
async fn a_pause_that_is_set_during_the_question_stays() {
    let (server, target) = hub().await;
    let set = json!({"metadata": {"name": "web"}, "spec": {"placementRefs": [{"name": "all"}]}});
    let (sets, set) = (target.sets(), serde_json::from_value(set).unwrap());
    sets.create(&PostParams::default(), &set).await.unwrap();
    let proposal = propose(&target, "").await;
    let pause = Patch::Merge(json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}}));
    sets.patch("web", &PatchParams::default(), &pause)
        .await
        .unwrap();
    assert_eq!(
        Box::pin(write::write(&target, &proposal))
            .await
            .unwrap()
            .verb,
        "configured"
    );
    assert_eq!(
        target.get().await.unwrap().annotations()[PAUSED_ANNOTATION],
        "true"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn a_bad_variable_in_a_part_is_refused_before_anything_is_written() {
    let (server, target) = hub().await;
    let flags = Line::parse_from(["-l", "a=b", "--substitute", "--part-objects", "1"]).flags;
    let documents = |text: &str| {
        Vec::from([("a", ""), ("b", text)].map(|(name, text)| Document {
            origin: "test".to_owned(),
            object: json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
                "data": {"text": text}}),
        }))
    };
    let escaped = Box::pin(Proposal::read(&target, documents("$${1}"), &flags, true)).await;
    let parts = json!(escaped.unwrap().objects.parts).to_string();
    assert!(parts.contains("$${1}"), "{parts}");
    let bad = Box::pin(Proposal::read(&target, documents("${1}"), &flags, true)).await;
    let error = bad.map(drop).unwrap_err().to_string();
    let expected = "substitute: ConfigMap default/b: data.text: ${1}: expected cluster.name";
    assert!(error.contains(expected), "{error}");
    server.shutdown().await;
}
