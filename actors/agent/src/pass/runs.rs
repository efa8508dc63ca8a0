//! Runs a Job or a hook Pod once for each version of its manifest.

use muster_work::apply::Digest;
use muster_work::apply::runs::{Ended, Next, Run, has_finished, without_finalizer};
use serde_json::Value;

use crate::client::spoke::{Target, metadata_patch};
use crate::pass::apply::{Completion, Wanted};
use crate::pass::apply_error::ApplyError;
use crate::pass::removal::make_room;
use crate::pass::state::Pass;
use crate::pass::write::Subject;

impl Pass<'_> {
    /// Advances a run. Returns its object, if there is one, and its result, if it has finished.
    /// Nothing is `wanted` if a rule says that the object or its work is complete.
    pub(super) async fn advance(
        &mut self,
        subject: Subject<'_>,
        run: &Run,
        wanted: Option<&Wanted>,
    ) -> Result<(Option<Value>, Option<Ended>), ApplyError> {
        let (target, id) = (Target::from(subject.meta), Digest::of(&subject.key));
        let generation = self.work.generation;
        let live = self.env.spoke.get::<Value>(target).await;
        let mut live = live.inspect_err(|error| self.failed(error))?;
        let next = run.next(self.memory.ledger.runs.get(&id), live.as_ref(), generation);
        let ended = match (next, wanted) {
            (Next::Done(ended), _) => Some(ended),
            (_, None) => live.as_ref().and_then(|live| run.ended(live, generation)),
            (next, Some(wanted)) => {
                if self.memory.ledger.runs.contains_key(&id) {
                    // Another try is not the repair of drift.
                    self.memory.applied.remove(subject.key);
                }
                if let Some(earlier) = &mut live {
                    self.clear_away(subject, earlier, &next).await?;
                }
                let written = self.write(subject, wanted, &Completion::default()).await?;
                run.ended(live.insert(written), generation)
            }
        };
        if let Some(ended) = &ended {
            self.memory.ledger.runs.insert(id, ended.clone());
            let saved = self.save_ledger(subject.owner).await;
            saved.inspect_err(|error| self.failed(error))?;
        } else {
            self.memory.ledger.runs.remove(&id);
            self.memory.is_waiting |= live.is_some();
        }
        // The Job may be another work's later run, which needs its finalizer until that has its result.
        let is_later_run = |live: &Value| {
            ended.is_some()
                && wanted.is_some()
                && !matches!(run.next(None, Some(live), generation), Next::Done(_))
        };
        if let Some(live) = live.as_mut().filter(|it| !is_later_run(it)) {
            if ended.is_some() || wanted.is_none() {
                self.keep_owner(subject, live).await;
            }
            if ended.is_some() || live["metadata"]["deletionTimestamp"].is_string() {
                self.let_go(target, live).await;
            }
        }
        Ok((live, ended))
    }

    /// Lets an earlier run go, and fails while it is in the way.
    async fn clear_away(
        &mut self,
        subject: Subject<'_>,
        earlier: &mut Value,
        next: &Next,
    ) -> Result<(), ApplyError> {
        let target = Target::from(subject.meta);
        if *next != Next::Apply || has_finished(earlier) {
            self.let_go(target, earlier).await;
        }
        let is_gone = match next {
            Next::Apply | Next::Done(_) => return Ok(()),
            // If it has to stay, the write reports whatever cannot be changed.
            Next::Restart => make_room(self.env, target, earlier, self.replacer(subject.owner))
                .await
                .map(|made| made.unwrap_or(true)),
            Next::Wait => (self.env.spoke.get::<Value>(target).await).map(|it| it.is_none()),
        };
        if is_gone.inspect_err(|error| self.failed(error))? {
            return Ok(());
        }
        self.wait();
        Err(ApplyError::Terminating(target.to_string()))
    }

    /// Removes the finalizer that holds a Job for its result. A failure is retried.
    pub(super) async fn let_go(&mut self, target: Target<'_>, live: &mut Value) {
        let Some(others) = without_finalizer(live) else {
            return;
        };
        let patch = metadata_patch(live, "finalizers", &others);
        match self.env.spoke.merge(target, &patch).await {
            Ok(patched) => *live = patched,
            Err(error) if error.is_not_found() => {}
            Err(error) => self.failed(&error),
        }
    }
}
