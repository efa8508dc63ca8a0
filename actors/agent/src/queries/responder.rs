//! Answers one carrier: once, or after each change.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures::StreamExt;
use jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::{DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use muster_api::work::RawManifestWork;
use muster_contract::query::carrier::{self, HEARTBEAT, MAX_AGE, Request};
use muster_contract::query::kept::Entry;
use muster_contract::query::{Answer, Question, State};
use muster_informers::{Borrow, Loan, WatchSupervisor};
use muster_kubeclient::api_text::text;
use muster_kubeclient::{Events, patient, watcher};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_work::executor::Executor;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::reader::{Reader, Type};
use super::{kept, several};
use crate::env::Env;
use crate::work::{Asked, Work};

/// The limit for writing an answer, and for reading it unless the hub waits longer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// What an answer needs to reach the hub, so that a refusal arrives before the hub gives up.
const MARGIN: Duration = Duration::from_secs(1);
/// The least time between two answers of a watch.
const PACE: Duration = Duration::from_secs(1);
/// The time between two answers of a watch that has no slot.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Responder {
    pub(super) env: Arc<Env>,
    pub(super) hub: Client,
    pub(super) spoke: Client,
    pub(super) supervisor: Addr<WatchSupervisor>,
    pub(super) reads: Arc<Semaphore>,
    pub(super) slots: Arc<Semaphore>,
    pub(super) work: Work,
}

/// A watch that only says when to read again. Its request ends before its slot is returned.
struct Trigger {
    events: Events<PartialObjectMeta<DynamicObject>>,
    loan: Loan,
}

impl Responder {
    pub(super) async fn run(mut self, asked: Asked) {
        if self.work.deleting {
            // The hub removes a finalizer that is left.
            let _ = self.env.hub.remove_finalizer(&self.work).await;
            return;
        }
        let request = match asked {
            Asked::Live(request) => request,
            Asked::Kept(request) => {
                let rights = self.work.rights();
                let answer = match Box::pin(kept::answer(&self.env, &request, &rights)).await {
                    Ok(entries) => Entry::pack(&entries),
                    Err(error) => Answer::empty(State::Failed, error),
                };
                return self.write(&answer).await;
            }
        };
        if let Ok(request) = &request {
            self.hub = patient(self.hub, request.timeout.min(TIMEOUT));
        }
        let answered = async {
            let request = request.map_err(|why| Answer::empty(State::Failed, why))?;
            let busy = |_| Answer::empty(State::Refused, "the agent has too many queries");
            let _slot = self.slots.try_acquire().map_err(busy)?;
            let served = timeout(MAX_AGE, Box::pin(self.serve(&request))).await;
            served.unwrap_or(Ok(()))
        };
        if let Err(answer) = answered.await {
            self.write(&answer).await;
        }
    }

    async fn serve(&self, request: &Request) -> Result<(), Answer> {
        let failed = |error: &dyn std::error::Error| Answer::empty(State::Failed, error);
        let spec = self.work.spec().map_err(|it| failed(&it))?;
        let executor = spec.executor.as_ref().map(Executor::from_spec).transpose();
        let reader = Reader::new(
            patient(self.spoke.clone(), request.timeout.saturating_sub(MARGIN)),
            executor.map_err(|it| failed(&it))?,
            spec.manifest_configs,
        );
        let (question, mut type_, mut trigger) = (&request.question, None, None);
        let mut written: Option<(Instant, Answer)> = None;
        loop {
            let read = timeout(
                TIMEOUT.max(request.timeout),
                Box::pin(self.read(&reader, request, &mut type_, &mut trigger)),
            );
            let late = || Answer::empty(State::Failed, "its API server did not answer in time");
            let answer = read.await.unwrap_or_else(|_| Err(late()));
            let answer = answer.unwrap_or_else(|refusal| refusal);
            if !matches!(
                answer.state,
                State::Answered | State::NotFound | State::CutOff
            ) {
                trigger = None;
            }
            if written
                .as_ref()
                .is_none_or(|(at, old)| *old != answer || at.elapsed() >= HEARTBEAT / 2)
            {
                self.write(&answer).await;
                written = Some((Instant::now(), answer));
            }
            if !question.watch {
                return Ok(());
            }
            Self::changed(&mut trigger).await;
        }
    }

    /// Checks the settings each time, because they can change during a watch.
    async fn read(
        &self,
        reader: &Reader,
        Request {
            question,
            max_bytes,
            ..
        }: &Request,
        type_: &mut Option<Type>,
        trigger: &mut Option<Trigger>,
    ) -> Result<Answer, Answer> {
        let settings = self.env.settings();
        let (is_allowed, needed) = match question.log() {
            Some(_) => (settings.answers_logs, "all"),
            None => (settings.answers_objects, "objects"),
        };
        if !is_allowed {
            let why = format!("its agent needs --queries {needed} (agent.queries = {needed:?})");
            return Err(Answer::empty(State::Refused, why));
        }
        let _turn = self.reads.acquire().await;
        let failure = question.log().and_then(|it| it.failure.as_deref());
        let mut refusal = None;
        let (mut content, cut) = if let Some(template) = failure {
            let log = self.env.spoke.failures.log(&question.name, template);
            reader.kept_log(log).await?
        } else if question.several {
            let (content, gap) = several::read(reader, question).await?;
            refusal = gap
                .clone()
                .filter(|it| it.state == State::Refused)
                .map(|it| it.message);
            (content, gap.map(|it| it.message))
        } else {
            let type_ = match type_ {
                Some(known) => known,
                None => type_.insert(reader.find(&question.resource).await?),
            };
            if question.watch && trigger.is_none() {
                reader
                    .may("watch", type_, &question.namespace, &question.name)
                    .await?;
                *trigger = self.watch(type_, question).await;
            }
            reader.read(type_, question).await?
        };
        content.is_polled = question.watch && trigger.is_none();
        let max_bytes = *max_bytes;
        let packed = tokio::task::spawn_blocking(move || Answer::pack(content, cut, max_bytes));
        let mut answer = packed
            .await
            .map_err(|error| Answer::empty(State::Failed, error))?;
        // Unless it has also become too large, which then is its message.
        if refusal.is_some_and(|it| it == answer.message) {
            answer.state = State::Refused;
        }
        Ok(answer)
    }

    /// Opens a watch of metadata, if the cap leaves a slot.
    async fn watch(&self, type_: &Type, question: &Question) -> Option<Trigger> {
        let loan = self.supervisor.send(Borrow).await.ok()??;
        let (client, namespace) = (self.spoke.clone(), type_.scope(&question.namespace));
        let api = match namespace {
            "" => Api::all_with(client, &type_.resource),
            namespace => Api::namespaced_with(client, namespace, &type_.resource),
        };
        let fields = match &*question.name {
            "" => question.fields.clone(),
            name => format!("metadata.name={name}"),
        };
        let events = watcher(
            api,
            Config::default().labels(&question.labels).fields(&fields),
        );
        Some(Trigger { events, loan })
    }

    /// Waits until the answer may have changed, or a heartbeat is due.
    async fn changed(slot: &mut Option<Trigger>) {
        let began = Instant::now();
        if let Some(Trigger { events, loan }) = slot {
            let changes = async {
                if let Ok(event) = timeout(HEARTBEAT / 2, events.next()).await {
                    event?.ok()?;
                }
                // The next read covers all that arrives until then.
                let mut due = Box::pin(sleep_until(began + PACE));
                while let Some(event) = events.by_ref().take_until(&mut due).next().await {
                    event.ok()?;
                }
                Some(())
            };
            tokio::select! {
                watched = changes => if watched.is_some() { return },
                () = loan.recalled() => {}
            }
        }
        *slot = None;
        sleep_until(began + POLL_INTERVAL).await;
    }

    /// Retries until the hub has the answer, or no longer wants it.
    async fn write(&self, answer: &Answer) {
        let api: Api<RawManifestWork> = Api::namespaced(self.hub.clone(), &self.env.cluster);
        let status = carrier::status(answer, self.work.generation, Timestamp::now());
        let patch = Patch::Merge(json!({"metadata": {"uid": self.work.uid}, "status": status}));
        let (params, mut backoff) = (PatchParams::default(), Backoff::new(BackoffPolicy::REQUEST));
        loop {
            match timeout(TIMEOUT, api.patch_status(&self.work.name, &params, &patch)).await {
                Ok(Ok(_)) => return,
                Ok(Err(error)) => {
                    debug!(
                        error = text(&error),
                        "failed to write the answer to a query"
                    );
                    if matches!(error, kube::Error::Api(status) if status.code < 429) {
                        return;
                    }
                }
                Err(_) => {}
            }
            sleep(backoff.failed()).await;
        }
    }
}
