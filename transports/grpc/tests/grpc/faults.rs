//! Source and agents agree again after whatever happens between them.

use std::sync::Arc;
use std::time::Duration;

use muster_cloudevents::client::ConnectionState;
use muster_cloudevents::resync::StatusHashes;
use muster_cloudevents::{Action, Dialect};
use muster_grpc::client::{GrpcOptions, KeepAlive};
use muster_grpc::server::ServerOptions;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fleet::{Edge, Hub};
use crate::proxy::Proxy;
use crate::scripted::{delivery, lost, open, subscribed};
use crate::server::Source;
use crate::site::Site;
use crate::soon;
use crate::things::{Thing, codec, store, thing};

/// Creates, changes or deletes a document of `edge-a` or `edge-b`.
fn change(hub: &Hub, random: &mut StdRng) {
    let things = hub.store.list();
    let Some(old) = things.get(random.random_range(0..things.len() + 10)) else {
        let cluster = ["edge-a", "edge-b"][random.random_range(0..2)];
        return hub.put(thing(&random.random::<u64>().to_string(), cluster));
    };
    if random.random_bool(0.2) {
        hub.store.delete(&old.uid);
    } else {
        hub.store
            .set_spec(&old.uid, random.random::<u64>().to_string());
    }
    hub.client.changed(&old.uid);
}

fn through(address: &str, options: GrpcOptions) -> GrpcOptions {
    GrpcOptions {
        url: address.to_owned(),
        ..options
    }
}

async fn is_subscribed(edge: &Edge) {
    soon(
        edge.client
            .state()
            .wait_for(|it| *it == ConnectionState::Subscribed),
    )
    .await
    .unwrap();
}

/// Forwards each connection until a random number of bytes has passed in one direction.
async fn cutting_proxy(site: &Site) -> (String, tokio::sync::watch::Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, server) = (listener.local_addr().unwrap().to_string(), site.address);
    let (cuts, count) = tokio::sync::watch::channel(0);
    tokio::spawn(async move {
        let mut random = StdRng::seed_from_u64(5);
        while let Ok((client, _)) = listener.accept().await {
            let limits = [(); 2].map(|()| 1 << random.random_range(6..17));
            let [up, down] = limits.map(|limit: u64| random.random_range(limit..2 * limit));
            let (cuts, server) = (cuts.clone(), TcpStream::connect(server).await.unwrap());
            tokio::spawn(async move {
                let ((from_client, mut to_client), (from_server, mut to_server)) =
                    (client.into_split(), server.into_split());
                let (mut from_client, mut from_server) =
                    (from_client.take(up), from_server.take(down));
                tokio::select! {
                    _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
                    _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
                }
                let _ = to_client.shutdown().await;
                cuts.send_modify(|count| *count += 1);
            });
        }
    });
    (address, count)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_are_cut_at_any_byte_lose_nothing() {
    let site = Site::start().await;
    let (hub, (proxy, cuts)) = (Hub::start(&site, store()), cutting_proxy(&site).await);
    let [a, b] = ["edge-a", "edge-b"].map(|it| Edge::start(through(&proxy, site.options(it)), it));
    let (mut random, mut ticks) = (
        StdRng::seed_from_u64(1),
        tokio::time::interval(Duration::from_millis(10)),
    );
    soon(async {
        while *cuts.borrow() < 40 {
            ticks.tick().await;
            change(&hub, &mut random);
        }
    })
    .await;
    hub.agrees_with(&[&a, &b]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_of_either_side_lose_nothing() {
    let (site, mut random) = (Site::start().await, StdRng::seed_from_u64(2));
    let start = |cluster, store| Edge::with(site.options(cluster), cluster, store);
    let (mut a, mut b) = (start("edge-a", store()), start("edge-b", store()));
    let mut hub = Hub::start(&site, store());
    for round in 0..12 {
        for _ in 0..40 {
            change(&hub, &mut random);
            tokio::task::yield_now().await;
        }
        match round % 4 {
            0 => hub = Hub::start(&site, Arc::clone(&{ hub }.store)),
            1 => a = start("edge-a", Arc::clone(&{ a }.store)),
            2 => b = start("edge-b", store()),
            _ => [false, true]
                .into_iter()
                .for_each(|it| site.server.set_leading(it)),
        }
        is_subscribed(&a).await;
    }
    hub.agrees_with(&[&a, &b]).await;
}

#[tokio::test]
async fn a_silent_link_is_noticed_by_heartbeats_or_by_pings() {
    let brief = Duration::from_millis(500);
    let pings = KeepAlive {
        interval: brief,
        timeout: 4 * brief,
    };
    for (heartbeat, keep_alive, reason) in [
        (Some(brief), None, "no heartbeat received for 1.5s"),
        (None, Some(pings), "the subscription ended"),
    ] {
        let site = Site::with(ServerOptions {
            heartbeat,
            ..ServerOptions::default()
        })
        .await;
        let (_source, proxy) = (Source::open(&site), Proxy::to(site.address).await.unwrap());
        let options = GrpcOptions {
            keep_alive,
            ..site.options("edge-a")
        };
        let mut connection = open(through(proxy.address(), options), "edge-a");
        subscribed(&mut connection).await;
        proxy.stall();
        lost(&mut connection, reason).await;
        subscribed(&mut connection).await;
    }
}

#[tokio::test]
async fn an_agent_that_comes_back_over_its_dead_connection_is_there() {
    let site = Site::start().await;
    let (hub, proxy) = (
        Hub::start(&site, store()),
        Proxy::to(site.address).await.unwrap(),
    );
    let first = Edge::start(through(proxy.address(), site.options("edge-a")), "edge-a");
    hub.sees("edge-a", true).await;
    proxy.stall();
    drop(first);
    hub.put(thing("one", "edge-a"));
    let second = Edge::start(site.options("edge-a"), "edge-a");
    hub.agrees_with(&[&second]).await;
    proxy.close();
    hub.put(thing("two", "edge-a"));
    hub.agrees_with(&[&second]).await;
    hub.sees("edge-a", true).await;
    drop(second);
    hub.sees("edge-a", false).await;
}

#[tokio::test]
async fn a_slow_agent_keeps_its_connection() {
    let heartbeat = Duration::from_millis(500);
    let site = Site::with(ServerOptions {
        heartbeat: Some(heartbeat),
        ..ServerOptions::default()
    })
    .await;
    let (source, mut connection) = (Source::open(&site), open(site.options("edge-a"), "edge-a"));
    subscribed(&mut connection).await;
    for _ in 0..400 {
        source.send("edge-a", "one", 20_000).await.unwrap();
    }
    // This takes longer than the three heartbeats that may be missed.
    let mut ticks = tokio::time::interval(heartbeat / 50);
    for _ in 0..400 {
        ticks.tick().await;
        delivery(&mut connection).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_than_fits_into_a_queue_arrives() {
    let site = Site::start().await;
    let (hub, edge) = (
        Hub::start(&site, store()),
        Edge::start(site.options("edge-a"), "edge-a"),
    );
    hub.sees("edge-a", true).await;
    for number in 0..40 {
        hub.put(Thing::new(
            format!("large-{number}"),
            "edge-a",
            "x".repeat(500_000),
        ));
    }
    hub.agrees_with(&[&edge]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_resources_are_resynced() {
    let site = Site::start().await;
    let hub = Hub::start(&site, store());
    for number in 0..3_000 {
        hub.put(thing(&format!("thing-{number}"), "edge-a"));
    }
    hub.agrees_with(&[&Edge::start(site.options("edge-a"), "edge-a")])
        .await;
}

#[tokio::test]
async fn an_agent_does_not_repeat_its_resync_request_when_the_source_sends_one() {
    let site = Site::start().await;
    let (mut source, edge) = (
        Source::open(&site),
        Edge::start(site.options("edge-a"), "edge-a"),
    );
    // Its presence and its request, in either order.
    for _ in 0..2 {
        source.next().await;
    }
    let hub = muster_cloudevents::Source::new("hub", Dialect::Enhancement, codec()).unwrap();
    let spec = hub
        .send(Action::CreateRequest, &thing("one", "edge-a"))
        .unwrap();
    for outgoing in hub
        .resync_requests("edge-a", StatusHashes::default())
        .unwrap()
        .into_iter()
        .chain([spec])
    {
        source.0.publisher.publish(outgoing).await.unwrap();
    }
    assert_eq!(
        source.next().await.kind,
        "g.v1.things.status.update_request"
    );
    drop(edge);
}
