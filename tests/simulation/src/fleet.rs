//! Runs a plan.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result};
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::broker::Broker;
use crate::disk::POWER_LOSS_DELAY;
use crate::host::Host;
use crate::invariants::{self, History, State, Writes};
use crate::ledger::{Intent, Ledger};
use crate::link::{Link, Outage};
use crate::lock::Lock;
use crate::objects::{Fields, SETS, cluster_name};
use crate::observer::Change;
use crate::plan::{
    Action, CLUSTERS, Event, Fault, Mishap, Plan, Reference, Role, Settings, Side, Step,
};
use crate::process::{EVICTION_GRACE, POLL_INTERVAL, Process};
use crate::servers::Servers;
use crate::user::User;

/// The wall clock at the start: 2030-01-01.
const EPOCH: Duration = Duration::from_secs(1_893_456_000);
/// Processes take turns, each for one tick. Ticks grow while no packet is under way.
const SHORTEST_TICK: Duration = Duration::from_millis(4);
const LONGEST_TICK: Duration = Duration::from_millis(1_024);
/// The time to recover after the last fault. It is shorter than the periodic resync, which would
/// hide a lost event.
const RECOVERY: Duration = EVICTION_GRACE.saturating_add(Duration::from_secs(300));

/// The result of a run that kept all invariants.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Covers every write and its time.
    pub(crate) hash: u64,
    pub(crate) writes: u64,
    pub(crate) faults: u64,
    pub(crate) seconds: u64,
    pub(crate) recovery_seconds: u64,
    pub(crate) has_rolled_back: bool,
}

pub(crate) struct Fleet {
    state: State,
    servers: Servers,
    broker: Broker,
    /// Runs the servers, the broker and the network.
    host: Host,
    now: Duration,
    tick: Duration,
    traffic: Arc<AtomicU64>,
    trace: DefaultHasher,
    summary: Summary,
    /// The last backup of the hub.
    backup: Option<(String, Intent)>,
}

impl Fleet {
    pub(crate) fn start(settings: Settings) -> Result<Self> {
        let (host, traffic) = (Host::new()?, Arc::<AtomicU64>::default());
        let link = || Link::new(host.handle(), traffic.clone());
        Ok(Self {
            state: State {
                settings,
                processes: Role::all()
                    .map(|role| Process::new(role, link(), link()))
                    .collect(),
                ledger: Ledger::default(),
                history: History::default(),
            },
            servers: host.run(EPOCH, Servers::start(settings))?,
            broker: Broker::default(),
            host,
            now: Duration::ZERO,
            tick: SHORTEST_TICK,
            traffic,
            trace: DefaultHasher::new(),
            summary: Summary::default(),
            backup: None,
        })
    }

    /// Takes the steps, waits for the fleet to recover, and then for it to stay quiet.
    pub(crate) fn run(&mut self, plan: &Plan) -> Result<Summary> {
        let mut calm = Duration::ZERO;
        for Step { at, event } in &plan.steps {
            self.run_until(Duration::from_millis(*at))?;
            tracing::info!("{event:?}");
            match event {
                Event::Action(action) => self.act(action, *at)?,
                Event::Fault(fault) => calm = calm.max(self.inject(fault)),
                Event::Mishap(mishap) => self.suffer(*mishap)?,
            }
            self.tick = SHORTEST_TICK;
        }
        // A server may stay down permanently, which the invariants then report.
        while !self.servers.local_to(Role::Hub).is_writable() && self.now < calm + RECOVERY {
            self.run_until(self.now + LONGEST_TICK)?;
        }
        self.act(&Action::Pause(false), 0)?;
        self.act(&Action::Placements(true), 0)?;
        if let Reference::Mistyped = self.state.ledger.intent.reference {
            self.act(&Action::Refer(Reference::Original), 0)?;
        }
        for process in &mut self.state.processes {
            process.kill_after = None;
            calm = calm.max(process.stopped_until);
        }
        self.run_until(calm)?;
        let calm = self.now;
        // A state can be right by accident while older events are still on their way.
        let (mut settled_at, mut writes) = (self.now, self.write_requests());
        while self.now < settled_at + POLL_INTERVAL * 3 {
            // The user notices the announcement long before the removal stops waiting.
            if self.state.history.is_removal_pending() {
                (0..CLUSTERS).try_for_each(|it| self.act(&Action::Select(it, true), 0))?;
            }
            self.send_back()?;
            self.run_until(self.now + Duration::from_secs(5))?;
            let before = std::mem::replace(&mut writes, self.write_requests());
            match invariants::check_settled(&self.state, &before, &writes) {
                Ok(()) => {}
                Err(violation) if self.now > calm + RECOVERY => return Err(violation.into()),
                Err(_) => settled_at = self.now,
            }
        }
        Ok(Summary {
            hash: self.trace.finish(),
            seconds: self.now.as_secs(),
            recovery_seconds: settled_at.saturating_sub(calm).as_secs(),
            ..self.summary
        })
    }

    fn write_requests(&self) -> Vec<Writes> {
        let of_process = |process: &Process| {
            let all = [&process.local_usage, &process.remote_usage];
            [0, 1].map(|it| {
                all.iter()
                    .map(|usage| usage.answered_writes[it].load(Relaxed))
                    .sum()
            })
        };
        self.state.processes.iter().map(of_process).collect()
    }

    fn act(&mut self, action: &Action, version: u64) -> Result<()> {
        let server = self.servers.local_to(action.place());
        // The ledger has no room for a write whose outcome is unknown.
        if !server.is_writable() {
            return Ok(());
        }
        let mut user = User {
            client: &server.endpoint.connect()?,
            settings: self.state.settings,
            is_braked: self.state.history.is_set_everywhere(),
            ledger: &mut self.state.ledger,
        };
        let done = self.host.run(EPOCH + self.now, user.act(action, version));
        done.with_context(|| format!("failed to do {action:?}"))
    }

    /// The user decides for the backup wherever a cluster differs from it.
    fn send_back(&mut self) -> Result<()> {
        let server = self.servers.local_to(Role::Hub);
        for work in self.state.history.held_works() {
            if server.is_writable() {
                let mut user = User {
                    client: &server.endpoint.connect()?,
                    settings: self.state.settings,
                    is_braked: false,
                    ledger: &mut self.state.ledger,
                };
                let sent = user.send_back(&work, self.now.as_secs());
                self.host.run(EPOCH + self.now, sent)?;
            }
        }
        Ok(())
    }

    fn suffer(&mut self, mishap: Mishap) -> Result<()> {
        self.summary.faults += 1;
        let (now, hub) = (self.now, self.servers.local_to(Role::Hub));
        let save = || -> Result<_> {
            let backup = self.host.run(EPOCH + now, hub.back_up())?;
            Ok((backup, self.state.ledger.intent.clone()))
        };
        match mishap {
            Mishap::CopyAgentDisk(cluster) => self.process(Role::Agent(cluster)).disk.take_copy(),
            Mishap::OldAgentDisk(cluster) => {
                let agent = self.process(Role::Agent(cluster));
                agent.kill(now);
                agent.disk.return_to_copy();
                self.state
                    .history
                    .old_disks
                    .insert(cluster_name(cluster), now);
            }
            _ if !hub.is_writable() => {}
            Mishap::BackUpHub => self.backup = Some(save()?),
            Mishap::RestoreHub(millis) => {
                if let Some((backup, intent)) = self.backup.clone() {
                    self.replace_store(&backup, true, now + Duration::from_millis(millis))?;
                    self.state.ledger.intent.restore(intent);
                    self.state.history.record_restore(now);
                }
            }
            Mishap::EmptyHub(millis) => {
                self.process(Role::Hub).kill(now);
                let hub = self.servers.local_to(Role::Hub);
                let backup = self.host.run(EPOCH + now, hub.back_up())?;
                self.replace_store(&backup, false, now)?;
                self.run_until(now + Duration::from_millis(millis))?;
                self.replace_store(&backup, true, self.now)?;
            }
        }
        Ok(())
    }

    /// Gives the hub another store, and keeps it stopped until `until`.
    fn replace_store(&mut self, backup: &str, has_objects: bool, until: Duration) -> Result<()> {
        self.process(Role::Hub).kill(until);
        let (clock, hub) = (EPOCH + self.now, Role::Hub.index());
        self.host.run(clock, self.servers.all[hub].stop());
        self.check()?;
        self.state.history.forget_hub();
        let restored = self.servers.all[hub].restore(backup, has_objects);
        self.host.run(clock, restored)?;
        // These are no writes of the hub.
        for change in self.changes() {
            if change.place == Role::Hub {
                self.state.history.record(change);
            } else {
                self.check_change(change)?;
            }
        }
        Ok(())
    }

    fn process(&mut self, role: Role) -> &mut Process {
        &mut self.state.processes[role.index()]
    }

    /// Returns when the fault ends.
    fn inject(&mut self, fault: &Fault) -> Duration {
        self.summary.faults += 1;
        let (now, length) = (self.now, Duration::from_millis(fault.millis()));
        let until = now + length;
        match *fault {
            Fault::Kill(role, _) => self.process(role).kill(until),
            Fault::KillAtWrite(role, more, millis) => {
                let process = self.process(role);
                let writes = process.local_usage.writes.load(Relaxed);
                process.kill_after = Some((writes + more, Duration::from_millis(millis)));
            }
            Fault::Freeze(role, _) => self.process(role).stopped_until = until,
            Fault::Link(role, Side::Local, outage, _) => {
                self.process(role).local.fail(outage, until);
            }
            Fault::Link(role, Side::Remote, outage, _) => {
                self.process(role).remote.fail(outage, until);
            }
            Fault::ServerDisk(role, outage, _) => {
                self.servers.all[role.index()]
                    .disk
                    .fail(outage, now, length);
                return until + POWER_LOSS_DELAY;
            }
            Fault::AgentDisk(cluster, outage, _) => {
                self.process(Role::Agent(cluster))
                    .disk
                    .fail(outage, now, length);
                return until + POWER_LOSS_DELAY;
            }
            Fault::RestartBroker(_) => {
                self.broker.restart();
                for process in &self.state.processes {
                    process.remote.fail(Outage::Down, until);
                }
            }
            Fault::FailSink(cluster, _) => {
                self.process(Role::Agent(cluster)).sink_fails_until = until;
            }
            Fault::Skew(role, millis) => self.process(role).skew_millis = millis,
        }
        until
    }

    fn run_until(&mut self, end: Duration) -> Result<()> {
        while self.now < end {
            let tick = self.tick.min(end.saturating_sub(self.now));
            self.step_processes(tick)?;
            self.host.step(EPOCH + self.now, tick);
            self.now += tick;
            self.host
                .run(EPOCH + self.now, self.servers.step(self.now))?;
            self.tick = match self.traffic.swap(0, Relaxed) {
                0 => (self.tick * 2).min(LONGEST_TICK),
                _ => SHORTEST_TICK,
            };
            self.check()?;
        }
        Ok(())
    }

    fn step_processes(&mut self, tick: Duration) -> Result<()> {
        let mut order: Vec<_> = self.state.processes.iter_mut().collect();
        order.shuffle(&mut rand::rng());
        for process in order {
            let _span = tracing::error_span!("", role = ?process.role).entered();
            process.local.repair(self.now);
            process.remote.repair(self.now);
            process.sink.0.locked().is_failing = self.now < process.sink_fails_until;
            let skew = Duration::from_millis(process.skew_millis.unsigned_abs());
            let wall_clock = match process.skew_millis {
                ..0 => (EPOCH + self.now).saturating_sub(skew),
                _ => EPOCH + self.now + skew,
            };
            if let Some(until) = process.disk.step(self.now) {
                process.kill(until);
            }
            let is_stopped = self.now < process.stopped_until;
            if !is_stopped && process.running.is_none() && process.disk.is_healthy() {
                process.start(self.state.settings, &self.servers, &self.broker, wall_clock)?;
            }
            match &mut process.running {
                Some(running) if is_stopped => running.host.skip(tick),
                Some(running) => running.host.step(wall_clock, tick),
                None => {}
            }
            let writes = process.local_usage.writes.load(Relaxed);
            if let Some((_, length)) = process.kill_after.take_if(|it| writes > it.0) {
                process.kill(self.now + length);
            }
        }
        Ok(())
    }

    fn changes(&self) -> Vec<Change> {
        let servers = self.host.handle();
        let _context = servers.enter();
        self.servers.changes.take(Instant::now())
    }

    fn check(&mut self) -> Result<()> {
        for change in self.changes() {
            self.check_change(change)?;
        }
        Ok(invariants::check_processes(&self.state)?)
    }

    fn check_change(&mut self, change: Change) -> Result<()> {
        let line = change.to_string();
        tracing::debug!("{line}");
        (self.now, line).hash(&mut self.trace);
        self.summary.writes += 1;
        self.summary.has_rolled_back |= change.resource == SETS
            && change.object.condition("Progressing")["reason"] == "RolledBack";
        invariants::check_change(&self.state, &change)?;
        invariants::check_cause(&mut self.state, &change, self.now)?;
        self.state.history.record(change);
        Ok(())
    }
}
