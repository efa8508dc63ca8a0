//! Authentication and authorization.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use muster_cloudevents::bus::tls::Pem;
use muster_grpc::client::{GrpcOptions, Token};
use muster_grpc::server::ServerOptions;
use tonic::Code;

use crate::scripted::{lost, open, subscribed};
use crate::server::{Source, status};
use crate::site::{BOOTSTRAP, BUNDLES, Peer, Site, event, fails};

fn with_fast_heartbeat() -> ServerOptions {
    ServerOptions {
        heartbeat: Some(Duration::from_millis(100)),
        ..ServerOptions::default()
    }
}

/// Row 34.
#[tokio::test]
async fn a_client_needs_a_valid_token_or_certificate() {
    let site = Site::start().await;
    let _source = Source::open(&site);
    let subscribe = async |options| {
        Peer::connect(options)
            .await
            .subscribe(BUNDLES, "edge-a")
            .await
    };
    fails(
        subscribe(site.anonymous()).await,
        Code::Unauthenticated,
        "no token or client certificate",
    );
    fails(
        subscribe(site.options("wrong")).await,
        Code::Unauthenticated,
        "token not authenticated",
    );
    fails(
        site.peer("wrong").await.publish(status("edge-a")).await,
        Code::Unauthenticated,
        "",
    );
    let certified = site.with_identity(Pem::Data(site.certificate("edge-a", 600)));
    let token = Some(Token::Inline("wrong".to_owned()));
    subscribe(GrpcOptions { token, ..certified }).await.unwrap();
    let foreign = Site::start().await.certificate("edge-a", 600);
    subscribe(site.with_identity(Pem::Data(foreign)))
        .await
        .unwrap_err();
}

/// Row 35.
#[tokio::test]
async fn an_agent_reaches_only_its_own_cluster_and_only_as_an_agent() {
    let site = Site::start().await;
    for user in ["edge-b", BOOTSTRAP, "shop"] {
        let (peer, denied) = (
            site.peer(user).await,
            format!("user {user:?} is not allowed to"),
        );
        fails(
            peer.subscribe(BUNDLES, "edge-a").await,
            Code::PermissionDenied,
            &denied,
        );
        fails(
            peer.resync(BUNDLES, "edge-a", &[]).await,
            Code::PermissionDenied,
            &denied,
        );
        fails(
            peer.publish(status("edge-a")).await,
            Code::PermissionDenied,
            &denied,
        );
    }
    let peer = site.peer("edge-a").await;
    for (kind, text) in [
        (
            format!("{BUNDLES}.spec.create_request"),
            "pub /sources/agent",
        ),
        (
            format!("{BUNDLES}.status.resync_request"),
            "pub /sources/agent",
        ),
        (
            format!("{BUNDLES}.status.delete_request"),
            "unsupported action",
        ),
        (
            "g.v1.things.spec.update_request".to_owned(),
            "unsupported action",
        ),
        (
            "dev.muster.agents.v1alpha1.presences.status.update_request".to_owned(),
            "unsupported event",
        ),
    ] {
        fails(
            peer.publish(event(&kind, "edge-a")).await,
            Code::PermissionDenied,
            text,
        );
    }
}

#[tokio::test]
async fn a_subscription_gets_no_event_after_it_has_lost_its_right() {
    let site = Site::with(ServerOptions {
        review_ttl: Duration::ZERO,
        ..ServerOptions::default()
    })
    .await;
    let source = Source::open(&site);
    let mut agent = site
        .peer("edge-a")
        .await
        .subscribe(BUNDLES, "edge-a")
        .await
        .unwrap();
    let bindings: Api<RoleBinding> = Api::namespaced(site.hub(), "edge-a");
    bindings
        .delete_collection(&DeleteParams::default(), &ListParams::default())
        .await
        .unwrap();
    source.send("edge-a", "secret", 1).await.unwrap();
    agent
        .ends(
            Code::PermissionDenied,
            "watch manifestworks of cluster edge-a",
        )
        .await;
}

#[tokio::test]
async fn a_hub_that_cannot_read_its_store_has_no_subscriptions() {
    let lost = Arc::new(AtomicBool::new(false));
    let is_lost = Arc::clone(&lost);
    let site = Site::with(ServerOptions {
        is_cut_off: Some(Arc::new(move || {
            Box::pin(std::future::ready(is_lost.load(Ordering::SeqCst)))
        })),
        ..with_fast_heartbeat()
    })
    .await;
    let (_source, peer) = (Source::open(&site), site.peer("edge-a").await);
    let mut agent = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    lost.store(true, Ordering::SeqCst);
    agent.ends(Code::Unavailable, "its database").await;
    let again = peer.subscribe(BUNDLES, "edge-a").await;
    fails(again.map(drop), Code::Unavailable, "its database");
}

#[tokio::test]
async fn an_idle_subscription_ends_with_its_certificate() {
    let revoked = Arc::new(AtomicBool::new(false));
    let is_revoked = Arc::clone(&revoked);
    let site = Site::with(ServerOptions {
        is_revoked: Some(Arc::new(move |_| is_revoked.load(Ordering::SeqCst))),
        ..with_fast_heartbeat()
    })
    .await;
    let _source = Source::open(&site);
    let connect = async |seconds| {
        Peer::connect(site.with_identity(Pem::Data(site.certificate("edge-a", seconds)))).await
    };
    let brief = connect(5).await;
    let mut lasting = connect(600)
        .await
        .subscribe(BUNDLES, "edge-a")
        .await
        .unwrap();
    brief
        .subscribe(BUNDLES, "edge-a")
        .await
        .unwrap()
        .ends(Code::Unauthenticated, "has expired")
        .await;
    fails(
        brief.publish(status("edge-a")).await,
        Code::Unauthenticated,
        "has expired",
    );
    revoked.store(true, Ordering::SeqCst);
    lasting.ends(Code::Unauthenticated, "is revoked").await;
}

/// Row 32.
#[tokio::test]
async fn renewed_certificates_and_tokens_are_taken_from_disk() {
    let (site, dir) = (Site::start().await, tempfile::tempdir().unwrap());
    let _source = Source::open(&site);
    let write = |name: &str, data: &[u8]| {
        std::fs::write(dir.path().join("new"), data).unwrap();
        std::fs::rename(dir.path().join("new"), dir.path().join(name)).unwrap();
        dir.path().join(name)
    };
    let file = write("identity", &site.certificate("edge-a", 600));
    let mut connection = open(site.with_identity(Pem::File(file)), "edge-a");
    subscribed(&mut connection).await;
    write("identity", &site.certificate("edge-b", 600));
    lost(&mut connection, "the credentials have changed").await;
    lost(&mut connection, "edge-b:agent\" is not allowed").await;

    let token = Some(Token::File(write("token", b"edge-a\n")));
    let mut connection = open(
        GrpcOptions {
            token,
            ..site.anonymous()
        },
        "edge-a",
    );
    subscribed(&mut connection).await;
    write("token", b"edge-b\n");
    lost(&mut connection, "the credentials have changed").await;
    lost(&mut connection, "\"edge-b\" is not allowed").await;
}
