//! Each way to install a hub makes a set safe, whether it is hand-written or from `muster apply`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::deploy::overlay;
use crate::support::bed::{Bed, Setup};
use crate::support::docs::{Shell, root, section};
use crate::support::live::Live;
use crate::support::manifests::{
    claim, collection, config_map, deployment, documents, hook, job, service,
};
use crate::support::parts::Part;
use crate::support::{Servers, Story, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![each_way_to_install_makes_both_kinds_of_set_safe,]
}

/// Turns the rendered Deployment of a hub into its environment.
const ENV: &str = "kubectl patch --local -f - --type merge -p '{}' -o go-template='\
    {{if eq .kind \"Deployment\"}}{{range (index .spec.template.spec.containers 0).env}}\
    {{if .value}}{{.name}}={{.value}}{{\"\\n\"}}{{end}}{{end}}{{end}}' | \
    { grep -E '^MUSTER__HUB__(DEFAULTS|PROTECT|MIN|MASS|HEALTH|REQUIRE)' || true; }";
const SAFETY: [&str; 6] = [
    "hub.defaults",
    "hub.health_check",
    "hub.mass_removal_require_approval",
    "hub.min_success_time",
    "hub.protect_data",
    "hub.require_bindings",
];

fn shell(servers: &Servers, kubeconfig: &std::path::Path) -> Result<Shell> {
    let dir = servers.new_dir(&unique_name("defaults"))?;
    let shell = Shell::new(&dir, &servers.kubectl()?, kubeconfig)?;
    std::os::unix::fs::symlink(servers.part(Part::Helm)?, dir.join("bin/helm"))?;
    for folder in ["deploy", "config"] {
        std::os::unix::fs::symlink(root().join(folder), dir.join(folder))?;
    }
    Ok(shell)
}

/// Returns the settings of [`SAFETY`] that `muster config check` prints, as TOML.
async fn safety(shell: &Shell, line: &str) -> Result<String> {
    let (printed, mut settings) = (shell.run(&[line]).await?, String::new());
    for row in printed.lines() {
        match row.split_whitespace().collect::<Vec<_>>()[..] {
            [key, value @ ("true" | "false"), ..] if SAFETY.contains(&key) => {
                writeln!(settings, "{key} = {value}")?;
            }
            [key, value, ..] if SAFETY.contains(&key) => writeln!(settings, "{key} = '{value}'")?,
            _ => {}
        }
    }
    ensure!(
        settings.lines().count() == SAFETY.len(),
        "{line}: {printed}"
    );
    Ok(settings)
}

async fn each_way_to_install_makes_both_kinds_of_set_safe(servers: Arc<Servers>) -> Result<()> {
    let shell = shell(&servers, "/dev/null".as_ref())?;
    let of_pod = |render: String| format!("env=$({render} | {ENV}); env $env muster config check");
    let of_file = |file: &str| format!("muster config check --config {file}");
    let init = |on: &str, flags: &str| {
        format!("cd $(mktemp -d -p .); muster init hub --on {on} --transport kube {flags} >&2")
    };
    let machine = |flags| {
        let flags = format!("--host hub {flags}");
        format!("{}; {}", init("machine", &flags), of_file("hub.toml"))
    };
    let kubernetes = |flags| {
        let init = init("kubernetes", &format!("--image muster {flags}"));
        format!("{init}; {}", of_pod("kubectl kustomize .".to_owned()))
    };
    let chart = |flags| of_pod(format!("helm template muster deploy/charts/muster {flags}"));
    let manifests = |components| -> Result<_> {
        let dir = overlay(&servers, "hub", components, &json!({}))?;
        Ok(of_pod(format!("kubectl kustomize {}", dir.display())))
    };
    let page = section("docs/container.md", "Write the settings")?;
    let container = page.texts("toml").concat().replace("# config/", "# ");
    shell.save(container.split("[[clusters]]").next().unwrap_or_default())?;

    let built_in = safety(&shell, "muster config check").await?;
    let ocm = safety(&shell, "muster config check --set hub.defaults=ocm").await?;
    ensure!(ocm != built_in, "{ocm}");
    for (line, expected) in [
        (machine("--defaults ocm"), &ocm),
        (kubernetes("--defaults ocm"), &ocm),
        (chart("--set hub.defaults=ocm"), &ocm),
        (machine(""), &built_in),
        (kubernetes(""), &built_in),
        (chart(""), &built_in),
        (manifests(&[])?, &built_in),
        (of_file("config/hub.toml"), &built_in),
        (of_file("muster.toml"), &built_in),
    ] {
        ensure!(safety(&shell, &line).await? == *expected, "{line}");
    }
    let demo = safety(&shell, &of_file("config/demo.toml")).await?;
    ensure!(
        demo == built_in.replace("'30s'", "'1s'"),
        "{demo}{built_in}"
    );

    let seed = std::env::var("MUSTER_DEFAULTS_SEED").map_or(Ok(1), |it| it.parse())?;
    let mut steps = Step::ALL;
    steps.shuffle(&mut StdRng::seed_from_u64(seed));
    tokio::try_join!(
        follow(&servers, "", &[Step::BadImage]),
        follow(&servers, &demo, &steps),
    )
    .with_context(|| format!("seed {seed}"))
    .map(drop)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Good,
    BadImage,
    FailingHook,
    NoWorkload,
    NoClaim,
    Overwrite,
    Addition,
    /// A failed release has many more objects than the good one after it.
    BadAndLarge,
    /// A release without the workload is corrected, and that is undone.
    UndoAfterSlip,
    ApprovedSlip,
    SwitchAfterSlip,
    /// The hub runs with the other defaults for a while.
    Switch,
}

impl Step {
    const ALL: [Self; 12] = [
        Self::ApprovedSlip,
        Self::SwitchAfterSlip,
        Self::BadAndLarge,
        Self::UndoAfterSlip,
        Self::Good,
        Self::BadImage,
        Self::FailingHook,
        Self::NoWorkload,
        Self::NoClaim,
        Self::Overwrite,
        Self::Addition,
        Self::Switch,
    ];
}

/// A set with a namespace of its own, after which it is named.
struct Twin {
    name: String,
    is_hand_written: bool,
}

impl Twin {
    fn live(&self, bed: &Bed, manifest: &Value) -> Live {
        let name = manifest["metadata"]["name"].as_str().unwrap_or_default();
        bed.live(&collection(manifest, &self.name), name)
    }

    async fn ship(&self, bed: &Bed, code: i32, mut manifests: Vec<Value>) -> Result<String> {
        let name = &self.name;
        if !self.is_hand_written {
            let flags = format!("--all-clusters --target-namespace {name} --wait --timeout 3m");
            let line = format!("apply {name} -f - {flags}");
            return bed.exits(code, &line, &documents(&manifests)).await;
        }
        for manifest in &mut manifests {
            manifest["metadata"]["namespace"] = json!(name);
        }
        let placement = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
            "kind": "Placement", "metadata": {"name": name}, "spec": {}});
        let set = json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet", "metadata": {"name": name},
            "spec": {"placementRefs": [{"name": name}],
                "manifestWorkTemplate": {"workload": {"manifests": manifests}}}});
        let input = documents(&[placement, set]);
        bed.kubectl("apply --server-side --force-conflicts -f -", &input)
            .await?;
        let line = format!("rollout status {name} --timeout 3m");
        bed.exits(code, &line, "").await
    }

    /// Ships a release, and checks that the cluster then runs the last good one and has lost nothing.
    async fn take(&self, bed: &Bed, step: Step, number: usize) -> Result<()> {
        let (mut web, mut image) = (self.web(bed).await?, format!("web:{number}"));
        let theirs = config_map(&format!("theirs-{number}"), "their value");
        let their_map = self.live(bed, &theirs);
        their_map.create_as("someone", &theirs).await?;
        let mut all = vec![
            service("web"),
            config_map("settings", &image),
            claim("data"),
        ];
        let mut mine = theirs.clone();
        let cause = match step {
            Step::Good | Step::Switch => None,
            Step::BadAndLarge => {
                all.extend((0..10).map(|it| config_map(&format!("more-{it}"), "")));
                image = format!("missing:{number}");
                Some("ImagePullBackOff")
            }
            Step::BadImage => {
                image = format!("missing:{number}");
                Some("ImagePullBackOff")
            }
            Step::FailingHook => {
                all.push(hook(job("migrate", "crash"), "pre-upgrade"));
                Some("migrate")
            }
            Step::NoWorkload | Step::UndoAfterSlip | Step::ApprovedSlip | Step::SwitchAfterSlip => {
                Some("workload")
            }
            Step::NoClaim => all.pop().and(None),
            Step::Overwrite => {
                mine["data"]["text"] = "my value".into();
                all.push(mine);
                Some("--take-over")
            }
            Step::Addition => {
                mine["data"] = json!({"more": "my value"});
                all.push(mine);
                None
            }
        };
        let has_workload = cause != Some("workload");
        all.extend(has_workload.then(|| deployment("web", &image)));
        let printed = self.ship(bed, cause.map_or(0, |_| 3), all).await?;
        ensure!(printed.contains(cause.unwrap_or("rolled out")), "{printed}");
        if cause.is_none() {
            web = image;
        }
        ensure!(self.web(bed).await? == web, "{printed}");
        ensure!(their_map.get().await?["data"]["text"] == "their value");
        let data = self.live(bed, &claim("data")).get().await?;
        ensure!(data["metadata"]["deletionTimestamp"].is_null());
        let rollout = async |code, verb: &str| {
            let line = format!("rollout {verb} {}", self.name);
            bed.exits(code, &line, "").await
        };
        if step == Step::ApprovedSlip {
            rollout(1, "abort").await?;
            rollout(0, "approve --removal").await?;
            rollout(0, "status --timeout 3m").await?;
            self.live(bed, &deployment("web", "")).disappears().await?;
        }
        if matches!(
            step,
            Step::BadAndLarge | Step::UndoAfterSlip | Step::ApprovedSlip
        ) {
            Box::pin(self.take(bed, Step::Good, number + 100)).await?;
        }
        if step == Step::UndoAfterSlip {
            rollout(0, "undo").await?;
            rollout(0, "status --timeout 3m").await?;
            ensure!(self.web(bed).await? == web, "the undo has shipped the slip");
        }
        Ok(())
    }

    /// Returns the image that runs.
    async fn web(&self, bed: &Bed) -> Result<String> {
        let web = self.live(bed, &deployment("web", "")).find().await?;
        let path = "/spec/template/spec/containers/0/image";
        let image = web.as_ref().and_then(|it| it.pointer(path)?.as_str());
        Ok(image.unwrap_or_default().to_owned())
    }
}

async fn follow(servers: &Servers, hub_settings: &str, steps: &[Step]) -> Result<()> {
    let setup = Setup {
        hub_settings,
        agent_settings: "feedback.poll_interval = '1s'",
        ..Setup::default()
    };
    let mut bed = Bed::start(servers, setup).await?;
    let mut twins = Vec::new();
    for is_hand_written in [false, true] {
        let name = bed.cluster().namespace().await?;
        twins.push(Twin {
            name,
            is_hand_written,
        });
    }
    for (number, step) in [Step::Good].iter().chain(steps).enumerate() {
        let all = twins.iter().map(async |it| {
            let taken = it.take(&bed, *step, number).await;
            taken.with_context(|| format!("hand-written: {}", it.is_hand_written))
        });
        let context = || format!("{step:?}, step {number} of {steps:?}");
        try_join_all(all).await.with_context(context)?;
        if matches!(step, Step::Switch | Step::SwitchAfterSlip) {
            let code = if *step == Step::Switch { 0 } else { 3 };
            switch(&mut bed, &twins, code).await.with_context(context)?;
        }
    }
    Ok(())
}

/// `code` is the exit code of `rollout status` under either defaults.
async fn switch(bed: &mut Bed, twins: &[Twin], code: i32) -> Result<()> {
    let generations = async |bed: &Bed| -> Result<BTreeMap<_, _>> {
        let mut all = BTreeMap::new();
        for twin in twins {
            let line = format!("rollout status {} --timeout 2m", twin.name);
            bed.exits(code, &line, "").await?;
            let web = twin.live(bed, &deployment("web", "")).get().await?;
            all.insert(twin.name.clone(), web["metadata"]["generation"].clone());
        }
        let line = "get manifestworks -A -o jsonpath={..metadata.generation}";
        all.insert("works".to_owned(), bed.kubectl(line, "").await?.into());
        Ok(all)
    };
    let (before, safe) = (generations(bed).await?, bed.hub_settings.clone());
    for settings in [safe.replace("'safe'", "'ocm'"), safe] {
        bed.stop_hub().await?;
        bed.hub_settings = settings;
        bed.start_hub().await?;
        let after = generations(bed).await?;
        ensure!(after == before, "{before:?} became {after:?}");
    }
    Ok(())
}
