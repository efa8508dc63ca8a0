//! What a work does with each message.

use std::time::Duration;

use actix::{
    ActorContext, ActorFutureExt, Handler, MessageResult, ResponseActFuture, fut::wrap_future,
};
use muster_informers::{CoverageChanged, Judged, Observed, Staleness};
use muster_runtime::supervision::{Snapshot, Stop};
use tokio::sync::oneshot;

use super::messages::{PartChanged, RecordSeen, SettingsChanged, WorkChanged};
use super::repairs::Change;
use super::state::{Event, State};
use super::timers::TimerKind;
use super::{ManifestWork, ManifestWorkState};
use crate::access_watch::AccessChanged;
use crate::metrics::ReconcileResult;

/// How long a stopping work waits for its final report.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

impl Handler<WorkChanged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, WorkChanged(work): WorkChanged, ctx: &mut Self::Context) {
        let before = self.work.clone();
        if self.update_work(work) {
            self.hurry = None;
            self.dispatch(Event::PassRequested, ctx);
        } else if !self.work.has_status_of(&before)
            // A running pass may have written it, so it compares when it finishes.
            && !matches!(self.state, State::Reconciling { .. })
        {
            self.require_poll(ctx);
        }
    }
}

impl Handler<PartChanged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, PartChanged { needs_pass }: PartChanged, ctx: &mut Self::Context) {
        if needs_pass {
            self.dispatch(Event::PassRequested, ctx);
        } else {
            self.require_poll(ctx);
        }
    }
}

impl Handler<Judged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, judged: Judged, ctx: &mut Self::Context) {
        match judged.verdict {
            _ if judged.serial != self.polling.serial() => {}
            Staleness::Unknown => {}
            Staleness::Unchanged if self.polling.is_needed() => {}
            Staleness::Unchanged => self.timers.cancel(TimerKind::Poll, ctx),
            Staleness::Changed => self.require_poll(ctx),
            Staleness::Moved => self.poll_early(ctx),
            Staleness::Drifted if !judged.edited.is_empty() => {
                self.observations.receive_edits(&judged.edited);
                self.poll_early(ctx);
                self.schedule_report(ctx);
            }
            Staleness::Drifted => {
                self.change = self.change.max(Some(Change::Edit));
                self.arm(TimerKind::Drift, self.repairs.delay(Change::Edit), ctx);
                self.poll_early(ctx);
            }
            Staleness::Due => self.poll(Event::PassRequested, ctx),
        }
    }
}

impl Handler<Observed> for ManifestWork {
    type Result = ();

    fn handle(&mut self, observed: Observed, ctx: &mut Self::Context) {
        self.observations.receive(observed);
        self.schedule_report(ctx);
    }
}

impl Handler<CoverageChanged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, changed: CoverageChanged, ctx: &mut Self::Context) {
        self.observations.receive_coverage(changed);
        self.schedule_report(ctx);
    }
}

impl Handler<SettingsChanged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, _: SettingsChanged, ctx: &mut Self::Context) {
        self.polling.reset(&self.env.settings());
        self.timers.cancel(TimerKind::Poll, ctx);
        self.resume_polling(ctx);
    }
}

impl Handler<RecordSeen> for ManifestWork {
    type Result = ();

    fn handle(&mut self, seen: RecordSeen, ctx: &mut Self::Context) {
        self.record = seen;
        let RecordSeen(version) = seen;
        // During a deletion, the agent usually removed the record itself.
        let lost = version.is_none() && !(self.work.deleting && self.state.is_busy());
        let changed = lost && (self.state.is_busy() || self.memory.record().is_some());
        // A running pass may have caused the change, so it compares when it finishes.
        if changed || !self.state.is_busy() && self.record_has_moved() {
            self.dispatch(Event::PassRequested, ctx);
        }
    }
}

impl Handler<AccessChanged> for ManifestWork {
    type Result = ();

    fn handle(&mut self, _: AccessChanged, ctx: &mut Self::Context) {
        if self.has_executor {
            self.dispatch(Event::PassRequested, ctx);
        }
    }
}

impl Handler<Snapshot> for ManifestWork {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&ManifestWorkState {
            generation: self.work.generation,
            deleting: self.work.deleting,
            running: self.state.is_busy(),
            passes: self.passes,
            polling: self.timers.is_set(TimerKind::Poll),
            last_result: self.last_result.map(ReconcileResult::as_str),
            last_error: self.last_error.clone(),
        })
    }
}

/// Cancels a running pass, as a crash would. Otherwise reports pending observations first, because
/// the next agent may not start for a long time.
impl Handler<Stop> for ManifestWork {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) -> Self::Result {
        let (sender, flushed) = oneshot::channel();
        self.flushed = Some(sender);
        self.dispatch(Event::StopRequested, ctx);
        let flushed = tokio::time::timeout(FLUSH_TIMEOUT, flushed);
        Box::pin(wrap_future::<_, Self>(flushed).map(|_, _, ctx| ctx.stop()))
    }
}
