//! Runs stories as concurrent tests, and reports skipped ones as ignored.

use std::future::Future;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, timeout};

use super::bed::{HubKind, Setup};
use super::driver::Driver;
use super::leaks;
use super::own_process::Unsupported;
use super::parts::MissingPart;
use super::selection::short_form;
use super::world::{Backend, Servers, World};

/// How many stories run at a time unless `--test-threads` says otherwise. They wait for
/// servers more than they compute, so more than there are cores.
const STORIES_AT_A_TIME: usize = 8;

/// How long a story may take before it has failed, if it does not say. Each wait inside a story has
/// its own limit and a better message; this one only keeps a hanging story from hanging the run.
const STORY_LIMIT: Duration = Duration::from_secs(900);

type StoryFn = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// A story that has not run yet.
pub(crate) struct Story {
    name: String,
    /// The driver of this test, if the story has a test for each.
    driver: Option<Driver>,
    limit: Duration,
    body: Box<dyn FnOnce(Arc<Servers>) -> StoryFn + Send>,
}

impl Story {
    /// A story about a cluster: one test for each backend, `real::NAME` and so on.
    pub(crate) fn on_each_backend<Fut>(name: &str, body: fn(World) -> Fut) -> Vec<Self>
    where
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        let on = |backend: Backend| Self {
            name: format!("{}::{name}", backend.name()),
            driver: None,
            limit: STORY_LIMIT,
            body: Box::new(move |servers| Box::pin(body(World::new(backend, servers)))),
        };
        Backend::ALL.map(on).into()
    }

    /// A story on the test bed: one test for each driver, `NAME::kube` and so on. Without
    /// `tests/run --all`, only one of them runs.
    pub(crate) fn on_each_driver<Fut>(
        name: &str,
        body: fn(Arc<Servers>, Driver) -> Fut,
    ) -> Vec<Self>
    where
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        let on = |driver: Driver| Self {
            name: format!("{name}::{}", driver.name()),
            driver: Some(driver),
            limit: STORY_LIMIT,
            body: Box::new(move |servers| Box::pin(body(servers, driver))),
        };
        Driver::ALL.map(on).into()
    }

    /// Like [`Self::on_each_driver`]. `tests/run --all` repeats each test with a hub on Kubernetes,
    /// as `NAME::kube_on_kubernetes` and so on.
    pub(crate) fn on_each_bed<Fut>(
        name: &str,
        body: fn(Arc<Servers>, Setup<'static>) -> Fut,
    ) -> Vec<Self>
    where
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        let mut hubs = vec![(HubKind::Embedded, "")];
        hubs.extend(runs_all().then_some((HubKind::Kubernetes, "_on_kubernetes")));
        let on = |(hub, suffix): (HubKind, &str), driver: Driver| {
            let setup = Setup {
                hub,
                ..driver.into()
            };
            Self {
                name: format!("{name}::{}{suffix}", driver.name()),
                driver: Some(driver),
                limit: STORY_LIMIT,
                body: Box::new(move |servers| Box::pin(body(servers, setup))),
            }
        };
        let hubs = hubs.into_iter();
        hubs.flat_map(|hub| Driver::ALL.map(move |driver| on(hub, driver)))
            .collect()
    }

    /// A story about a part itself, or one row of a table.
    pub(crate) fn once<Body, Fut>(name: &str, body: Body) -> Vec<Self>
    where
        Body: FnOnce(Arc<Servers>) -> Fut + Send + 'static,
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        vec![Self {
            name: name.to_owned(),
            driver: None,
            limit: STORY_LIMIT,
            body: Box::new(move |servers| Box::pin(body(servers))),
        }]
    }

    /// Returns whether it is the test of a story for this driver.
    pub(crate) fn runs_with(&self, driver: Driver) -> bool {
        self.driver == Some(driver)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the name of the story, if this is its test for one driver.
    pub(super) fn without_driver(&self) -> Option<&str> {
        let (story, _) = self.name.rsplit_once("::")?;
        self.driver.map(|_| story)
    }

    /// Sets its timeout.
    pub(crate) fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Makes a test of it that runs on `runtime`.
    fn into_trial(self, runtime: Handle, servers: Arc<Servers>) -> Trial {
        let limit = self.limit;
        let name = self.name.clone();
        Trial::ignorable_test(self.name, move || {
            let started = Instant::now();
            // Spawned, not only waited for: a client's pooled connections live on the
            // runtime that first polls them, and stories share clients.
            let reported = async move { timeout(limit, (self.body)(servers)).await };
            let reported = runtime.spawn(reported);
            let reported = runtime.block_on(reported);
            if std::env::var_os("MUSTER_STORY_TIMES").is_some() {
                eprintln!("took {:.1} s: {name}", started.elapsed().as_secs_f64());
                if let Ok(Ok(Err(error))) = &reported {
                    eprintln!("failed: {name}: {error:#}");
                }
            }
            match reported {
                Ok(Ok(reported)) => verdict(reported),
                Ok(Err(_)) => Err(format!("not at its end after {limit:?}").into()),
                Err(ended) => match ended.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(cancelled) => Err(cancelled.into()),
                },
            }
        })
    }
}

/// Returns whether this is a run of `tests/run --all`.
pub(crate) fn runs_all() -> bool {
    std::env::var_os("MUSTER_ALL_STORIES").is_some()
}

/// A missing part skips a story, except in CI, where it is a failure.
fn verdict(reported: Result<()>) -> Result<Completion, Failed> {
    match reported {
        Ok(()) => Ok(Completion::Completed),
        Err(err)
            if (err.is::<MissingPart>() || err.is::<Unsupported>())
                && std::env::var("CI").as_deref() != Ok("true") =>
        {
            Ok(Completion::ignored_with(format!("{err:#}")))
        }
        Err(err) => Err(format!("{err:#}").into()),
    }
}

/// Runs the stories selected on the command line.
pub(crate) fn run(stories: Vec<Story>) -> Result<ExitCode> {
    let mut args = Arguments::from_args();
    args.test_threads.get_or_insert(STORIES_AT_A_TIME);

    // A filter runs every story that it names.
    let is_whole = runs_all() || args.filter.is_some();
    let stories = if is_whole {
        stories
    } else {
        short_form(stories)?
    };

    // One runtime for all: what stories share must outlive each of them.
    let runtime = Builder::new_multi_thread().enable_all().build()?;
    let servers = Arc::new(Servers::new()?);
    let is_quick = std::env::var_os("MUSTER_QUICK_STORIES").is_some();
    let trials = stories
        .into_iter()
        .filter(|story| !is_quick || story.name.starts_with(Backend::Embedded.name()))
        .map(|story| story.into_trial(runtime.handle().clone(), Arc::clone(&servers)))
        .collect();
    let mut conclusion = libtest_mimic::run(&args, trials);
    if leaks::has_searched() {
        let dir = servers.root().to_owned();
        let last = Trial::test("no_output_of_this_run_shows_a_secret", move || {
            leaks::verdict(&dir).map_err(|error| format!("{error:#}").into())
        });
        conclusion.num_failed += libtest_mimic::run(&Arguments::default(), vec![last]).num_failed;
    }

    let servers = Arc::into_inner(servers)
        .ok_or_else(|| anyhow!("a story left something running that holds on to the servers"))?;
    let kept = runtime
        .block_on(servers.stop(conclusion.has_failed()))
        .context("clean-up")?;
    if let Some(dir) = kept {
        eprintln!("the servers' logs are in {}", dir.display());
    }
    Ok(conclusion.exit_code())
}
