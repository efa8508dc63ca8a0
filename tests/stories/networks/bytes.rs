//! What a large application costs on the link between a hub and an agent, and how large it can be.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::manifests::{config_map, deployment, documents};
use crate::support::proxy::Proxy;
use crate::support::{Driver, Servers, Story, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let stories = once![
        over_kube_a_change_costs_its_difference,
        over_grpc_a_change_costs_its_difference,
        on_kubernetes_a_status_brings_no_spec_back,
        an_object_as_large_as_a_config_map_arrives_over_kube,
        an_object_as_large_as_a_config_map_arrives_over_grpc,
        an_object_as_large_as_a_config_map_arrives_from_kubernetes,
        over_mqtt_the_set_says_that_an_object_is_too_large,
    ];
    let limit = Duration::from_secs(300);
    stories.into_iter().map(|it| it.within(limit)).collect()
}

/// Returns hexadecimal digits, which compress to half their size and no further.
fn noise(rng: &mut StdRng, bytes: usize) -> String {
    (0..bytes / 16).fold(String::new(), |mut text, _| {
        let _ = write!(text, "{:016x}", rng.random::<u64>());
        text
    })
}

#[derive(Debug, Clone, Copy)]
enum Step {
    NewImage,
    NewLine,
    Cut,
    RestartAgent,
    RestartHub,
}

/// The most that steps may cost, in percent of the application.
struct Bounds {
    change: u64,
    /// The first change after a step that has ended the connection.
    later_change: u64,
    cut: u64,
    restart: u64,
}

/// The application can travel once, and compressed.
const ONCE: u64 = 95;
const DIFFERENCE: u64 = 25;

/// An application on the far side of a link.
struct Far {
    bed: Bed,
    proxy: Proxy,
    namespace: String,
    texts: Vec<String>,
    image: usize,
}

impl Far {
    async fn start(servers: &Servers, driver: Driver, hub: HubKind) -> Result<Self> {
        let setup = Setup {
            driver,
            hub,
            ..Setup::default()
        };
        let mut bed = Bed::start(servers, setup).await?;
        let proxy = bed.put_proxy_before(EDGE).await?;
        let (namespace, texts, image) = (unique_name("far"), Vec::new(), 0);
        Ok(Self {
            bed,
            proxy,
            namespace,
            texts,
            image,
        })
    }

    async fn apply(&self, code: i32, set: &str, objects: &[Value]) -> Result<String> {
        let flags = "-f - --all-clusters --wait --timeout 2m --target-namespace";
        let line = format!("apply {set} {flags} {}", self.namespace);
        self.bed.exits(code, &line, &documents(objects)).await
    }

    fn objects(&self) -> Vec<Value> {
        let texts = self.texts.iter().enumerate();
        let maps = texts.map(|(at, text)| config_map(&format!("map-{at}"), text));
        let web = deployment("web", &format!("web:{}", self.image));
        maps.chain([web]).collect()
    }

    /// Rolls the application out, and checks that the cluster has every byte of it.
    async fn ship(&self) -> Result<()> {
        self.apply(0, "app", &self.objects()).await?;
        let maps = format!("/api/v1/namespaces/{}/configmaps", self.namespace);
        for (at, text) in self.texts.iter().enumerate() {
            let live = self.bed.live(&maps, &format!("map-{at}")).get().await?;
            ensure!(live["data"]["text"] == **text, "map-{at} differs");
        }
        Ok(())
    }

    /// Waits for a small set, which shows that the agent has caught up.
    async fn catch_up(&self) -> Result<()> {
        let mark = config_map("mark", &unique_name("mark"));
        self.apply(0, "mark", &[mark]).await.map(drop)
    }

    async fn take(&mut self, step: Step, rng: &mut StdRng) -> Result<()> {
        match step {
            Step::NewImage => self.image += 1,
            Step::NewLine => {
                let at = rng.random_range(0..self.texts.len());
                let offset = rng.random_range(0..1000);
                self.texts[at].insert_str(offset, "größe && <new>\n");
            }
            Step::Cut => self.proxy.cut(),
            Step::RestartAgent => {
                self.bed.stop_agent(EDGE).await?;
                self.bed.start_agent(EDGE).await?;
            }
            Step::RestartHub => {
                self.bed.stop_hub().await?;
                self.bed.start_hub().await?;
            }
        }
        if matches!(step, Step::NewImage | Step::NewLine) {
            self.ship().await?;
        }
        self.catch_up().await
    }
}

/// Takes an application through all steps in a seeded order. `MUSTER_SEED` chooses another.
async fn steps_stay_within(mut far: Far, bounds: Bounds) -> Result<()> {
    use Step::{Cut, NewImage, NewLine, RestartAgent, RestartHub};

    let seed = std::env::var("MUSTER_SEED").map_or(Ok(1), |it| it.parse())?;
    let rng = &mut StdRng::seed_from_u64(seed);
    far.texts = (0..4).map(|_| noise(rng, 100_000)).collect();
    far.ship().await?;
    far.catch_up().await?;
    let size = json!(far.objects()).to_string().len() as u64;
    let mut steps = [NewImage, NewLine, Cut, RestartAgent, RestartHub];
    steps.shuffle(rng);
    let mut change = bounds.change;
    for step in [NewImage].into_iter().chain(steps).chain([NewLine]) {
        let before = far.proxy.bytes();
        let taken = far.take(step, rng).await;
        taken.with_context(|| format!("{step:?} of {steps:?}"))?;
        let cost = (far.proxy.bytes() - before) * 100 / size;
        let (bound, next) = match step {
            NewImage | NewLine => (change, bounds.change),
            Cut => (bounds.cut, bounds.later_change),
            RestartAgent | RestartHub => (bounds.restart, bounds.later_change),
        };
        ensure!(cost <= bound, "{step:?} of {steps:?} costs {cost}%");
        change = next;
    }
    Ok(())
}

async fn over_kube_a_change_costs_its_difference(servers: Arc<Servers>) -> Result<()> {
    let bounds = Bounds {
        change: DIFFERENCE,
        later_change: DIFFERENCE,
        cut: DIFFERENCE,
        restart: ONCE,
    };
    let far = Far::start(&servers, Driver::Kube, HubKind::Embedded).await?;
    steps_stay_within(far, bounds).await
}

async fn over_grpc_a_change_costs_its_difference(servers: Arc<Servers>) -> Result<()> {
    let bounds = Bounds {
        change: DIFFERENCE,
        later_change: ONCE,
        cut: DIFFERENCE,
        restart: ONCE,
    };
    let far = Far::start(&servers, Driver::Grpc, HubKind::Embedded).await?;
    steps_stay_within(far, bounds).await
}

async fn on_kubernetes_a_status_brings_no_spec_back(servers: Arc<Servers>) -> Result<()> {
    // The hub's own write to a work's metadata makes the agent read it once more.
    let bounds = Bounds {
        change: 2 * ONCE,
        later_change: 2 * ONCE,
        cut: DIFFERENCE,
        restart: ONCE,
    };
    let far = Far::start(&servers, Driver::Kube, HubKind::Kubernetes).await?;
    steps_stay_within(far, bounds).await
}

/// Installs a large object between two small ones, changes it, and lets it go.
async fn large_object_arrives(mut far: Far) -> Result<()> {
    let rng = &mut StdRng::seed_from_u64(1);
    far.texts = [100, 1_040_000, 100].map(|bytes| noise(rng, bytes)).into();
    far.ship().await?;
    // As JSON, the object now has more than 1 MiB.
    far.texts[1] = far.texts[1].replace('0', "\"");
    let (file, patch) = (
        far.bed.dir().join("overrides.json"),
        json!([{"op": "add", "path": "/data/a", "value": "b"}]),
    );
    let target = json!({"kind": "ConfigMap", "name": "map-1"});
    let overrides = json!([{"target": target, "jsonPatch": patch}]);
    std::fs::write(&file, overrides.to_string())?;
    let with_file = format!("app --overrides {}", file.display());
    far.apply(0, &with_file, &far.objects()).await?;
    far.apply(0, "app --overrides=", &far.objects()).await?;
    far.ship().await?;
    far.texts = vec![noise(rng, 100)];
    far.ship().await?;
    let maps = format!("/api/v1/namespaces/{}/configmaps", far.namespace);
    far.bed.live(&maps, "map-1").disappears().await
}

async fn an_object_as_large_as_a_config_map_arrives_over_kube(servers: Arc<Servers>) -> Result<()> {
    large_object_arrives(Far::start(&servers, Driver::Kube, HubKind::Embedded).await?).await
}

async fn an_object_as_large_as_a_config_map_arrives_over_grpc(servers: Arc<Servers>) -> Result<()> {
    large_object_arrives(Far::start(&servers, Driver::Grpc, HubKind::Embedded).await?).await
}

async fn an_object_as_large_as_a_config_map_arrives_from_kubernetes(
    servers: Arc<Servers>,
) -> Result<()> {
    large_object_arrives(Far::start(&servers, Driver::Kube, HubKind::Kubernetes).await?).await
}

async fn over_mqtt_the_set_says_that_an_object_is_too_large(servers: Arc<Servers>) -> Result<()> {
    let (bed, namespace) = (
        Bed::start(&servers, Driver::Mqtt).await?,
        unique_name("far"),
    );
    let objects = [
        config_map("a", "small"),
        config_map("b", &"x".repeat(600_000)),
    ];
    let flags = "-f - --all-clusters --wait --timeout 2m --target-namespace";
    let line = format!("apply app {flags} {namespace}");
    let ended = bed.run(&line, &documents(&objects)).await?;
    let said = format!("{ended:?}");
    ensure!(said.contains("needs the driver kube, or gRPC"), "{said}");
    bed.exits(0, &line, &documents(&objects[..1])).await?;
    bed.exits(0, "delete app --yes --wait", "").await.map(drop)
}
