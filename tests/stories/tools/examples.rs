//! The examples of the manual work on the fleet of `config/demo.toml`, and print what it shows.
//!
//! The blocks of a section are followed in order:
//!
//! - A fenced block whose first line is `# PATH` is saved as that file.
//! - Commands are run, and must succeed unless their comment says `exits with code N`.
//! - Any other `text` or `yaml` block right after commands is their output. Its lines must appear
//!   in that order, and `…` stands for any text.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::support::docs::{Block, Shell, root, section};
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::parts::Part;
use crate::support::{Servers, Story, eventually, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![
        getting_started_and_the_readme_can_be_followed,
        each_page_opens_with_an_example_that_works,
        the_example_of_a_helm_chart_works,
    ]
}

const LIMIT: Duration = Duration::from_secs(60);

/// Commands that change nothing. They are repeated until their output has caught up.
const READERS: [&str; 5] = [
    "cat ",
    "kubectl get ",
    "muster explain ",
    "muster kept -A",
    "muster status",
];

/// Sections of a page that are followed in order.
pub(super) struct Example {
    pub(super) page: &'static str,
    pub(super) headings: &'static [&'static str],
}

const fn example(page: &'static str, headings: &'static [&'static str]) -> Example {
    Example { page, headings }
}

const GETTING_STARTED: Example = example(
    "docs/getting-started.md",
    &[
        "Start a hub",
        "Ship a Deployment",
        "Watch its feedback",
        "Change it",
        "Break it",
        "Recover",
    ],
);

const README: Example = example("README.md", &["A bad release"]);

const HELM: Example = example("docs/helm.md", &["Helm charts"]);

/// They share one hub, as they do for a reader who tries one after the other.
const PAGES: &[Example] = &[
    example("docs/applications.md", &["Applications"]),
    example("docs/folders.md", &["A folder of applications"]),
    example("docs/sets.md", &["Writing a set by hand"]),
    example("docs/placements.md", &["Placements"]),
    example("docs/rollouts.md", &["Rollouts", "A canary"]),
    example(
        "docs/stages.md",
        &[
            "From staging to production",
            "Promotion",
            "Who shipped what",
        ],
    ),
    example("docs/health.md", &["Health"]),
    example("docs/overrides.md", &["Values per cluster"]),
    example(
        "docs/works.md",
        &["Works", "Condition rules", "Ignoring fields"],
    ),
    example("docs/secrets.md", &["Secrets"]),
    example("docs/deletions.md", &["What deletes what"]),
    example("docs/feedback.md", &["Live feedback"]),
    example("docs/inspecting.md", &["Inspecting a fleet"]),
    example("docs/queries.md", &["Asking the fleet"]),
    example("docs/watch-rules.md", &["Watch rules"]),
    example("docs/simulator.md", &["Simulated clusters"]),
];

/// Returns all that the stories of this file follow.
pub(super) fn all() -> impl Iterator<Item = &'static Example> {
    PAGES.iter().chain([&GETTING_STARTED, &README, &HELM])
}

/// The hub of `config/demo.toml`, and a shell that talks to it.
struct Demo {
    muster: Muster,
    shell: Shell,
}

impl Demo {
    async fn start(servers: &Servers, more_settings: &str) -> Result<Self> {
        let dir = servers.new_dir(&unique_name("examples"))?;
        let data = dir.join("data");
        let listen = format!("listen = \"HUB\"\ndata_dir = \"{}\"", data.display());
        let settings = std::fs::read_to_string(root().join("config/demo.toml"))?
            .replace("listen = \"127.0.0.1:6443\"", &listen);
        let log = dir.join("muster-events.log").display().to_string();
        let more_settings = more_settings.replace("/tmp/muster-events.log", &log);
        let settings = format!("{settings}\n[simulator]\npace = \"50ms\"\n{more_settings}");
        let muster = Muster::start(&dir, "run", &settings).await?;
        let file = dir.join("muster.toml").display().to_string();
        let shell = Shell::new(&dir, &servers.kubectl()?, &hub_kubeconfig(&data))?
            .with("config/demo.toml", &file)
            .with("/tmp/muster-events.log", &log);
        Ok(Self { muster, shell })
    }

    async fn follow(&self, example: &Example) -> Result<()> {
        for heading in example.headings {
            let blocks = section(example.page, heading)?.blocks;
            self.follow_blocks(&blocks)
                .await
                .with_context(|| format!("{}, {heading:?}", example.page))?;
        }
        Ok(())
    }

    async fn follow_blocks(&self, blocks: &[Block]) -> Result<()> {
        let mut outputs = 0;
        for (index, block) in blocks.iter().enumerate() {
            match block {
                Block::Text { text, .. } if text.starts_with("# ") => {
                    self.shell.save(text)?;
                }
                Block::Text { .. } => {}
                Block::Commands(commands) => {
                    let shown = blocks.get(index + 1).and_then(as_output);
                    outputs += usize::from(shown.is_some());
                    self.run(commands, shown.unwrap_or_default()).await?;
                }
            }
        }
        ensure!(outputs > 0, "the example shows no output");
        Ok(())
    }

    async fn run(&self, commands: &str, shown: &str) -> Result<()> {
        let commands = commands.replace("\\\n", "");
        let mut script = vec!["exec 2>&1".to_owned()];
        script.extend(commands.lines().map(with_exit_code));
        let check = || async {
            let printed = self.shell.run(&script).await?;
            let mut lines = printed.lines();
            for line in shown
                .lines()
                .filter(|line| !["", "…"].contains(&line.trim()))
            {
                let is_there = lines.any(|printed| is_like(printed, line));
                ensure!(is_there, "{commands}did not print {line:?}:\n{printed}");
            }
            Ok(())
        };
        let only_reads = |line: &str| READERS.iter().any(|start| line.starts_with(start));
        if commands.lines().all(only_reads) {
            eventually(LIMIT, "the output that the page shows", check).await
        } else {
            check().await
        }
    }
}

fn as_output(block: &Block) -> Option<&str> {
    match block {
        Block::Text { language, text } if language != "toml" && !text.starts_with("# ") => {
            Some(text)
        }
        _ => None,
    }
}

/// Makes a command succeed only with the exit code that its comment names.
fn with_exit_code(line: &str) -> String {
    match line.split_once("# exits with code ") {
        Some((command, code)) => format!("code=0; {command} || code=$?; [ $code = {code} ]"),
        None => line.to_owned(),
    }
}

/// Compares a printed line with one of the page, apart from the width of spaces.
fn is_like(printed: &str, shown: &str) -> bool {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (printed, shown) = (words(printed), words(shown));
    let mut pieces = shown.split('…');
    let start = pieces.next().and_then(|first| printed.strip_prefix(first));
    let skip = |rest| pieces.try_fold(rest, |rest: &str, piece| Some(rest.split_once(piece)?.1));
    let rest = start.and_then(skip);
    rest.is_some_and(|rest| rest.is_empty() || shown.contains('…'))
}

async fn getting_started_and_the_readme_can_be_followed(servers: Arc<Servers>) -> Result<()> {
    let mut demo = Demo::start(&servers, "").await?;
    demo.follow(&GETTING_STARTED).await?;

    let build = "cargo run --profile quick --no-default-features --features demo -- demo";
    // Without `--once` and with `--watch`, they would never exit.
    demo.shell = demo
        .shell
        .with(build, "muster demo --once")
        .with(" --watch", "");
    let lines = |heading| section("README.md", heading).map(|section| section.lines());
    demo.shell.run(&lines("See it")?).await?;
    let mut why = lines("Why is it stuck?")?;
    // Live queries need pods with logs, which `queries::asking` has.
    why.retain(|line| !line.contains(" --cluster"));
    demo.shell.run(&why).await?;
    demo.follow(&README).await?;
    demo.muster.kill().await
}

async fn each_page_opens_with_an_example_that_works(servers: Arc<Servers>) -> Result<()> {
    let rules = section("docs/watch-rules.md", "Watch rules")?;
    let queries = section("docs/queries.md", "Asking the fleet")?;
    let settings = [rules.texts("toml"), queries.texts("toml")].concat();
    let demo = Demo::start(&servers, &settings.concat()).await?;
    let mut failures = Vec::new();
    for example in PAGES {
        let failure = demo.follow(example).await.err();
        failures.extend(failure.map(|error| format!("{error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    demo.muster.kill().await
}

async fn the_example_of_a_helm_chart_works(servers: Arc<Servers>) -> Result<()> {
    let helm = servers.part(Part::Helm)?.display().to_string();
    let mut demo = Demo::start(&servers, "").await?;
    for command in ["create", "template"] {
        let typed = format!("helm {command}");
        demo.shell = demo.shell.with(&typed, &format!("{helm} {command}"));
    }
    demo.follow(&HELM).await?;
    demo.muster.kill().await
}
