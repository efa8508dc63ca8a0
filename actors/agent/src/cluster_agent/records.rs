//! Watches the records on the spoke, and starts and stops their evictions.
//!
//! Changes to a record go to the actor of its work. A record without a work, or from another hub,
//! gets an [`Eviction`], but not before the hub's works have been listed.

use std::collections::HashSet;
use std::sync::Arc;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, Addr, AsyncContext, Context, Message, StreamHandler};
use kube::Api;
use kube::runtime::watcher;
use muster_api::WorkName;
use muster_api::work::AppliedManifestWork;
use muster_contract::parts::split_name;
use muster_runtime::supervision::{stop, tell, tell_past_limit};
use muster_runtime::watching::{WatchEvent, watch};
use muster_work::ownership::GUARD_NAME;
use muster_work::removed_works;
use muster_workclient::events::RECEIVED_LABEL;
use tracing::warn;

use super::record_book::EvictionChild;
use super::state::{Child, ClusterAgent, STOP_LIMIT};
use crate::cache::{preload, records};
use crate::client::applied_work::{name_of, other_name};
use crate::eviction::{Eviction, Recheck};
use crate::manifest_work::{PartChanged, RecordSeen};
use crate::metrics;

/// The relevant fields of a record.
#[derive(Debug)]
struct Record {
    name: Arc<str>,
    work: WorkName,
    /// Whether this agent made it.
    own: bool,
    /// The name of the cluster for which this hub has sent it, if that is not the agent's.
    other_name: Option<String>,
    version: u64,
    received: Option<String>,
    /// The UID, if it is the guard.
    guard: Option<String>,
}

impl ClusterAgent {
    pub(super) fn watch_records(&mut self, ctx: &mut Context<Self>) {
        metrics::evicting(&self.deps.cluster, self.book.evictions.len());
        // A restart cancels the futures that wait for stopping evictions.
        let stopping = self
            .book
            .evictions
            .iter()
            .filter_map(|(name, end)| match end {
                EvictionChild::Stopping(addr) => Some((name.clone(), addr.clone())),
                EvictionChild::Running(_) => None,
            });
        for (name, addr) in stopping.collect::<Vec<_>>() {
            Self::await_end(name, addr, ctx);
        }
        let health = format!("{} records", self.deps.cluster);
        let health = self.deps.health.stream(health);
        let api: Api<AppliedManifestWork> = Api::all(self.deps.spoke.clone());
        let env = Arc::clone(&self.env);
        let reduce = move |record: AppliedManifestWork| {
            let own = record.spec.agent_id == env.identity.agent_id;
            if own {
                env.preload.add(&record);
            } else if record.metadata.name.as_deref() == Some(removed_works::RECORD_NAME) {
                env.records.set_removed(removed_works::read(&record));
            }
            let is_guard = record.metadata.name.as_deref() == Some(GUARD_NAME);
            Record {
                guard: is_guard.then(|| record.metadata.uid.clone()).flatten(),
                other_name: other_name(&record, &env.cluster)
                    .filter(|_| record.spec.hub_hash == env.identity.hub_hash),
                version: records::version_of(&record),
                received: (record.metadata.labels).and_then(|mut it| it.remove(RECEIVED_LABEL)),
                own,
                work: record.spec.manifest_work_name.into(),
                name: record.metadata.name.unwrap_or_default().into(),
            }
        };
        let config = watcher::Config::default();
        let records = watch(&self.deps.io, api, config, health, reduce);
        self.book.stream = Some(ctx.add_stream(records));
    }

    fn record_seen(&mut self, record: Record, ctx: &mut Context<Self>) {
        let Record {
            name,
            work,
            own,
            other_name,
            version,
            received,
            guard,
        } = record;
        if guard.is_some() {
            self.env.records.set_guard(guard);
        }
        if let Some(listed) = &mut self.book.listing {
            listed.insert(name.clone());
        }
        self.env.records.set_other_name(&name, other_name);
        if !own {
            // Another agent has taken it over, or it never was ours.
            self.record_gone(&name, ctx);
            return;
        }
        self.env.records.seen(&name, version);
        self.book
            .received
            .extend(received.map(|it| (name.clone(), it)));
        self.book.works.insert(name.clone(), work.clone());
        if self.is_wanted(&name, &work) {
            // The record from an earlier address of the hub may have become needless.
            for (record, eviction) in &self.book.evictions {
                if let EvictionChild::Running(addr) = eviction
                    && self.book.works.get(record) == Some(&work)
                {
                    let _ = tell(addr, Recheck);
                }
            }
            self.notify_work(work, Some(version), ctx);
        } else if let Some(EvictionChild::Running(addr)) = self.book.evictions.get(&name) {
            // If its mailbox is full, a pending check will pick this up.
            let _ = tell(addr, Recheck);
        }
        self.sync_eviction(&name, ctx);
    }

    fn record_gone(&mut self, name: &Arc<str>, ctx: &mut Context<Self>) {
        self.env.records.gone(name);
        self.book.received.remove(name);
        if let Some(work) = self.book.works.remove(name)
            && self.is_wanted(name, &work)
        {
            self.notify_work(work, None, ctx);
        }
        self.stop_eviction(name, ctx);
    }

    /// Notifies a work of its record's version.
    fn notify_work(&mut self, work: WorkName, version: Option<u64>, ctx: &mut Context<Self>) {
        self.notify_first(&work, version.is_none());
        if let Some(Child::Running(addr)) = self.children.get(&work) {
            self.record_outbox.tell(work, addr, RecordSeen(version));
            self.flush_later(ctx);
        }
    }

    /// Notifies the first work of a large set that the record of a further part has changed.
    pub(super) fn notify_first(&self, further: &str, needs_pass: bool) {
        let first = split_name(further).and_then(|(first, _)| self.children.get(first));
        if let Some(Child::Running(addr)) = first {
            // There is one for each event of a watch, and the actor only takes note of it.
            tell_past_limit(addr, PartChanged { needs_pass });
        }
    }

    /// Whether there is a work that the record is for.
    fn is_wanted(&self, record: &str, work: &str) -> bool {
        self.has_work(work) && name_of(&self.env.identity, work) == record
    }

    /// Starts or stops the eviction of a record.
    fn sync_eviction(&mut self, record: &Arc<str>, ctx: &mut Context<Self>) {
        if self.stopping || !self.synced || self.stored.is_some() {
            return;
        }
        let Some(work) = self.book.works.get(record) else {
            return;
        };
        if self.is_wanted(record, work) {
            self.stop_eviction(record, ctx);
        } else if !self.book.evictions.contains_key(record) {
            let (env, io) = (Arc::clone(&self.env), self.deps.io.clone());
            let actor = Eviction::new(env, io, Arc::clone(record));
            let label = format!("{}/{record}", self.deps.cluster);
            let addr = self.deps.registry.start("Eviction", label, actor);
            let record = Arc::clone(record);
            self.book
                .evictions
                .insert(record, EvictionChild::Running(addr));
            metrics::evicting(&self.deps.cluster, self.book.evictions.len());
        }
    }

    /// Updates the eviction of one work's record.
    pub(super) fn sync_eviction_of(&mut self, work: &str, ctx: &mut Context<Self>) {
        let record = name_of(&self.env.identity, work).into();
        self.sync_eviction(&record, ctx);
    }

    /// Updates the evictions of all records.
    pub(super) fn sync_evictions(&mut self, ctx: &mut Context<Self>) {
        for record in self.book.works.keys().cloned().collect::<Vec<_>>() {
            self.sync_eviction(&record, ctx);
        }
    }

    fn stop_eviction(&mut self, record: &Arc<str>, ctx: &mut Context<Self>) {
        if let Some(EvictionChild::Running(addr)) = self.book.evictions.get(record) {
            let addr = addr.clone();
            let stopping = EvictionChild::Stopping(addr.clone());
            self.book.evictions.insert(Arc::clone(record), stopping);
            Self::await_end(Arc::clone(record), addr, ctx);
        }
    }

    fn await_end(record: Arc<str>, addr: Addr<Eviction>, ctx: &mut Context<Self>) {
        let stopped = async move { stop(&addr, STOP_LIMIT).await };
        ctx.spawn(
            wrap_future::<_, Self>(stopped).map(move |in_time, actor, ctx| {
                if !in_time {
                    let cluster = &actor.deps.cluster;
                    warn!(cluster = cluster.as_str(), %record, "eviction did not stop in time");
                }
                actor.book.evictions.remove(&record);
                metrics::evicting(&actor.deps.cluster, actor.book.evictions.len());
                actor.sync_eviction(&record, ctx);
                actor.probe_spoke(ctx);
            }),
        );
    }

    pub(super) fn wake_evictions(&self) {
        for addr in self.book.evictions() {
            // If its mailbox is full, a pending check will pick this up.
            let _ = tell(&addr, Recheck);
        }
    }

    /// Finishes a list and drops the records that it did not contain.
    fn records_listed(&mut self, ctx: &mut Context<Self>) {
        let listed = self.book.listing.take().unwrap_or_default();
        let known = self.book.works.keys();
        let gone: Vec<_> = known
            .filter(|name| !listed.contains(*name))
            .cloned()
            .collect();
        for name in gone {
            self.record_gone(&name, ctx);
        }
        (self.env.records).retain_other_names(|it| listed.contains(it));
        self.book.synced = true;
        if self.env.preload.finish_records() {
            ctx.run_later(preload::LIFETIME, |actor, _| actor.env.preload.clear());
        }
    }
}

/// The records on the spoke have been listed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct RecordsListed;

impl StreamHandler<WatchEvent<Record>> for ClusterAgent {
    fn handle(&mut self, seen: WatchEvent<Record>, ctx: &mut Self::Context) {
        if self.stopping {
            return;
        }
        match seen {
            WatchEvent::Listing => {
                // Anything may have changed before this list.
                self.env.records.forget();
                self.book.listing = Some(HashSet::new());
            }
            WatchEvent::Item(record) | WatchEvent::Changed(record) => self.record_seen(record, ctx),
            WatchEvent::Listed => {
                self.records_listed(ctx);
                ctx.notify(RecordsListed);
            }
            WatchEvent::Gone(record) => {
                if record.guard.is_some() {
                    self.env.records.set_guard(None);
                }
                self.env.records.set_other_name(&record.name, None);
                self.record_gone(&record.name, ctx);
            }
        }
    }

    /// The stream ends only with the runtime; the default would stop this actor.
    fn finished(&mut self, _: &mut Self::Context) {}
}
