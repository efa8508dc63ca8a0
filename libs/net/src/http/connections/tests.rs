use std::net::IpAddr;

use super::*;

impl Connections {
    /// Admits a connection as the accept loop does, without a socket.
    fn admit(&self, peer: IpAddr) -> Option<Visitor> {
        match self.limiter.admit(peer) {
            Ok(slot) => Some(self.accepted(slot)),
            Err(limit) => {
                self.accept_failed(AcceptError::Refused((peer, 0).into(), limit));
                None
            }
        }
    }
}

fn connections(total: usize, per_peer: usize) -> Connections {
    Connections::new(ConnectionLimits {
        total,
        per_peer,
        ..ConnectionLimits::default()
    })
}

const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn far(host: u8) -> IpAddr {
    [192, 0, 2, host].into()
}

fn is_displaced(visitor: &Visitor) -> bool {
    visitor.slot.is_evicted()
}

#[tokio::test(start_paused = true)]
async fn the_idle_timeout_starts_when_the_last_response_ends() {
    let connections = connections(1, 1);
    let visitor = connections.admit(HERE).unwrap();
    let (start, idle) = (Instant::now(), connections.limits.idle);
    let request = visitor.begin();
    let respond = async {
        sleep(3 * idle).await;
        drop(request);
    };
    tokio::join!(connections.timed_out(visitor.slot.state()), respond);
    assert_eq!(start.elapsed(), 4 * idle);
}

#[tokio::test(start_paused = true)]
async fn anonymous_connections_are_evicted_first() {
    let connections = connections(3, 3);
    let first = connections.admit(HERE).unwrap();
    first.mark_authenticated();
    tokio::time::advance(Duration::from_secs(1)).await;
    let silent = connections.admit(HERE).unwrap();
    tokio::time::advance(Duration::from_secs(1)).await;
    let later = connections.admit(HERE).unwrap();
    let fourth = connections.admit(HERE).unwrap();
    let displaced = [&first, &silent, &later, &fourth].map(is_displaced);
    assert_eq!(displaced, [false, true, false, false]);
    drop(silent);
    let counts = connections.counts();
    assert_eq!((counts.open, counts.accepted, counts.displaced), (3, 4, 1));
    drop((first, later, fourth));
    assert_eq!(connections.counts().open, 0);
}

#[tokio::test(start_paused = true)]
async fn a_connection_with_a_request_keeps_its_slot() {
    let connections = connections(2, 2);
    let visitors = [connections.admit(HERE), connections.admit(HERE)];
    let visitors = visitors.map(Option::unwrap);
    for visitor in &visitors {
        visitor.mark_authenticated();
    }
    let requests = [visitors[0].begin(), visitors[1].begin()];
    assert!(connections.admit(HERE).is_none());
    assert_eq!(connections.counts().refused, 1);
    drop(requests);
    assert!(connections.admit(HERE).is_some());
}

#[tokio::test(start_paused = true)]
async fn one_address_takes_its_own_places_only() {
    let connections = connections(10, 2);
    let other = connections.admit(far(2)).unwrap();
    let mut crowd: Vec<Visitor> = Vec::new();
    for _ in 0..50 {
        crowd.push(connections.admit(far(1)).unwrap());
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    assert_eq!(connections.counts().open, 3);
    assert!(!is_displaced(&other));
    assert_eq!(crowd.iter().filter(|v| !is_displaced(v)).count(), 2);
    // All local clients share one address.
    let local: Vec<_> = (0..5).map(|_| connections.admit(HERE).unwrap()).collect();
    assert!(local.iter().all(|visitor| !is_displaced(visitor)));
}

#[tokio::test(start_paused = true)]
async fn unfinished_anonymous_requests_keep_nobody_out() {
    let connections = connections(2, 2);
    let stalled = [far(1), far(2)].map(|peer| connections.admit(peer).unwrap());
    let _requests = stalled.each_ref().map(Visitor::begin);
    let probes = [HERE, HERE].map(|peer| connections.admit(peer).unwrap());
    assert!(stalled.iter().all(is_displaced));
    assert!(!probes.iter().any(is_displaced));
}

#[tokio::test(start_paused = true)]
async fn an_ipv6_network_counts_as_one_peer() {
    let cases = [
        (["2001:db8::1", "2001:db8::ffff:0:0:2"], 1),
        (["2001:db8::1", "2001:db8:0:1::1"], 2),
        (["::ffff:192.0.2.1", "192.0.2.1"], 1),
        (["::ffff:192.0.2.1", "::ffff:192.0.2.2"], 2),
        (["::1", "::1"], 2),
        (["::ffff:127.0.0.1", "::ffff:127.0.0.1"], 2),
    ];
    for (peers, open) in cases {
        let connections = connections(10, 1);
        let _visitors = peers.map(|peer| connections.admit(peer.parse().unwrap()));
        assert_eq!(connections.counts().open, open, "{peers:?}");
    }
}

fn agent(number: usize) -> String {
    format!("system:open-cluster-management:c{number}:agent")
}

/// Returns a connection with a watch, unless it or its login is refused.
fn watching(all: &Connections, peer: IpAddr, user: &str) -> Option<(Visitor, RequestGuard)> {
    let visitor = all.admit(peer)?;
    let watch = visitor.begin();
    visitor.log_in(user).then_some((visitor, watch))
}

#[tokio::test(start_paused = true)]
async fn agents_behind_one_address_outlast_its_strangers() {
    let connections = connections(100, 2);
    let log_in = |number| watching(&connections, far(1), &agent(number)).unwrap();
    let mut fleet: Vec<_> = (0..90).map(log_in).collect();
    let strangers: Vec<_> = (0..50).map(|_| connections.admit(far(1))).collect();
    assert_eq!(connections.counts().open, 92);
    fleet.push(log_in(90));
    assert!(!fleet.iter().any(|(visitor, _)| is_displaced(visitor)));
    drop((fleet, strangers));
    let limiter = &connections.limiter;
    assert_eq!((limiter.connections(), limiter.peers()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn an_agent_has_one_limit_for_all_addresses() {
    let (connections, user) = (connections(1000, 1000), agent(0));
    let log_in = |host| watching(&connections, far(host), &user);
    let mut own: Vec<_> = (0..100).map_while(log_in).collect();
    assert_eq!(own.len(), 64);
    assert!(watching(&connections, far(0), &agent(1)).is_some());
    let (idle, _) = own.remove(0);
    assert!(log_in(0).is_some() && is_displaced(&idle));
}

#[tokio::test(start_paused = true)]
async fn a_shared_credential_is_limited_at_each_address() {
    let connections = connections(100, 2);
    let logins = [(1, "a"), (1, "a"), (1, "a"), (2, "a"), (1, "b")];
    let open = logins.map(|(host, user)| watching(&connections, far(host), user));
    let admitted = open.each_ref().map(Option::is_some);
    assert_eq!(admitted, [true, true, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn strangers_take_half_of_a_large_port() {
    let connections = connections(10_000, 10_000);
    let _strangers: Vec<_> = (0..5_010).map(|_| connections.admit(far(1))).collect();
    assert_eq!(connections.counts().open, 5_000);
    assert!(watching(&connections, far(2), &agent(0)).is_some());
}
