//! An agent behind a proxy and a balancer meets black holes and new tokens while works change.
//!
//! `tests/chaos` runs this for longer and with a random seed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep};

use super::site::Site;
use crate::support::knobs::number;
use crate::support::live::LIMIT;
use crate::support::middleboxes::{Middlebox, REMOTE};
use crate::support::proxy::Proxy;
use crate::support::{Servers, Story};

const WORKS: usize = 20;
const FAULTS: [&str; 4] = ["new token", "cut", "outage", "black hole"];

fn length() -> Duration {
    Duration::from_secs(number("MUSTER_CHAOS_SECONDS", 0))
}

pub(super) fn stories() -> Vec<Story> {
    let stories = once![nothing_is_lost_behind_a_proxy_and_a_balancer].into_iter();
    stories.map(|it| it.within(length() + 8 * LIMIT)).collect()
}

async fn nothing_is_lost_behind_a_proxy_and_a_balancer(servers: Arc<Servers>) -> Result<()> {
    let mut random = StdRng::seed_from_u64(number("MUSTER_CHAOS_SEED", 1));
    let site = Site::start(&servers, &[], "GRPC").await?;
    let balancer = site.balancer(&servers, "").await?;
    let link = Proxy::to(([127, 0, 0, 1], balancer.port).into()).await?;
    let proxy = Middlebox::proxy(&servers, &site.dir).await?;
    let mut account = "agent".to_owned();
    site.write("token", &site.token(&account).await?)?;
    let settings = site.over_grpc(&link.address().replace("127.0.0.1", REMOTE), "nginx-ca.pem");
    let env = format!("HTTPS_PROXY={}", proxy.proxy_url());
    let _agent = site.agent(&[&env], &settings).await?;
    for number in 0..WORKS {
        site.put(number, "first").await?;
    }
    site.applied(WORKS, LIMIT).await?;

    let (end, mut slowest) = (Instant::now() + length(), [Duration::ZERO; FAULTS.len()]);
    let mut round = 0;
    while round < FAULTS.len() || Instant::now() < end {
        let fault = if round < FAULTS.len() {
            round
        } else {
            random.random_range(..FAULTS.len())
        };
        round += 1;
        match FAULTS[fault] {
            "new token" => {
                let old = std::mem::replace(&mut account, format!("agent-{round}"));
                site.write("token", &site.token(&account).await?)?;
                site.revoke(&old).await?;
            }
            "cut" => link.cut(),
            "outage" => link.close(),
            _ => link.stall(),
        }
        for _ in 0..10 {
            let text = random.random::<u32>().to_string();
            site.put(random.random_range(..WORKS), &text).await?;
            sleep(Duration::from_millis(random.random_range(..400))).await;
        }
        link.reopen();
        let ended = Instant::now();
        site.applied(WORKS, 2 * LIMIT).await?;
        slowest[fault] = slowest[fault].max(ended.elapsed());
    }
    let slowest: Vec<_> = FAULTS.iter().zip(slowest).collect();
    println!("behind a proxy and a balancer: {round} faults, slowest recoveries {slowest:.1?}");
    anyhow::ensure!(!proxy.lines("CONNECT ")?.is_empty());
    Ok(())
}
