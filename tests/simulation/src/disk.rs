//! The disk of an API server or an agent, and the timing of its faults.

use std::time::Duration;

use muster_apiserver::{DiskFault, SimulatedDisk, Storage};
use serde::{Deserialize, Serialize};

/// How long a power loss waits for the operation that it is meant to interrupt.
pub(crate) const POWER_LOSS_DELAY: Duration = Duration::from_secs(2);

/// What goes wrong with a disk.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum DiskOutage {
    Full,
    Stalled,
    /// The machine loses power after this many writes and syncs, and stays off.
    PowerLoss(u32),
}

#[derive(Default)]
pub(crate) struct Disk {
    device: SimulatedDisk,
    /// When the current fault ends, or the power is lost at the latest.
    due: Duration,
    length: Duration,
    copy: Option<SimulatedDisk>,
}

impl Disk {
    pub(crate) fn storage(&self, is_used: bool) -> Storage {
        if is_used {
            Storage::Simulated(self.device.clone())
        } else {
            Storage::Memory
        }
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.device.fault().is_none()
    }

    pub(crate) fn take_copy(&mut self) {
        self.copy = Some(self.device.snapshot());
    }

    /// Replaces the disk of a stopped process with the last copy.
    pub(crate) fn return_to_copy(&mut self) {
        if let Some(copy) = &self.copy {
            self.device = copy.snapshot();
        }
    }

    /// Keeps a killed process from closing its files in good order.
    pub(crate) fn detach(&self) {
        self.device.detach();
    }

    pub(crate) fn fail(&mut self, outage: DiskOutage, now: Duration, length: Duration) {
        let (fault, wait) = match outage {
            DiskOutage::Full => (DiskFault::Full, length),
            DiskOutage::Stalled => (DiskFault::Stalled, length),
            DiskOutage::PowerLoss(after) => (DiskFault::StopAfter(after), POWER_LOSS_DELAY),
        };
        self.device.set_fault(Some(fault));
        (self.due, self.length) = (now + wait, length);
    }

    /// Ends a fault that is due. If that cuts the power, returns when it comes back.
    pub(crate) fn step(&self, now: Duration) -> Option<Duration> {
        let is_due = now >= self.due || self.device.has_stopped();
        let fault = self.device.fault().filter(|_| is_due)?;
        self.device.set_fault(None);
        matches!(fault, DiskFault::StopAfter(_)).then(|| {
            self.device.lose_power(&mut rand::rng());
            now + self.length
        })
    }
}
