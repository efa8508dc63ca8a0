//! Finds the leading hub. The address of its gRPC port, or else of its dashboard, is part of the holder's name in the lease.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};
use muster_runtime::lease::LeaseSettings;
use tokio::time::{sleep, timeout};

use crate::daemon::context::Context;

/// Documentation addresses, which only select the default route.
const ELSEWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

pub(super) fn identity(holder: &str, address: SocketAddr) -> String {
    format!("{holder}@{address}")
}

fn address_of(holder: &str) -> Option<SocketAddr> {
    holder.rsplit_once('@')?.1.parse().ok()
}

/// Replaces an unspecified IP address with that of the default route, which in a pod is the pod's.
pub(super) fn reachable(listen: SocketAddr) -> SocketAddr {
    if !listen.ip().is_unspecified() {
        return listen;
    }
    // Connecting a UDP socket sends nothing.
    let source = |target: IpAddr| {
        let socket = UdpSocket::bind((listen.ip(), 0)).ok()?;
        socket.connect((target, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical())
    };
    let ip = ELSEWHERE.into_iter().find_map(source);
    SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), listen.port())
}

/// Tells `found` where another hub leads. If the lease cannot be read, the last
/// answer stays.
pub(super) async fn follow(
    client: Client,
    lease: LeaseSettings,
    found: impl Fn(Option<SocketAddr>),
    is_leading: impl Fn() -> bool,
) {
    let leases: Api<Lease> = Api::namespaced(client, &lease.namespace);
    let own = address_of(&lease.identity);
    loop {
        if !is_leading()
            && let Ok(Ok(read)) = timeout(lease.duration, leases.get_opt(&lease.name)).await
        {
            let holder = read.and_then(|it| it.spec?.holder_identity);
            found(
                holder
                    .and_then(|it| address_of(&it))
                    .filter(|it| Some(*it) != own),
            );
        }
        sleep(lease.retry_period).await;
    }
}

/// Makes a hub on standby relay the port of its dashboard, since only the leader knows the sets and
/// the sessions. Replicas have the same port.
pub(super) fn relay_dashboard(
    listen: SocketAddr,
    client: Client,
    lease: &mut LeaseSettings,
    context: &Context,
) {
    let own = address_of(&lease.identity).unwrap_or_else(|| {
        lease.identity = identity(&lease.identity, reachable(listen));
        reachable(listen)
    });
    let relay = context.dashboard_relay.clone();
    let found = move |leader: Option<SocketAddr>| {
        let ip = leader.map(|it| it.ip()).filter(|it| *it != own.ip());
        relay.send_replace(ip.map(|ip| SocketAddr::new(ip, listen.port())));
    };
    context.spawn(follow(client, lease.clone(), found, || false));
}
