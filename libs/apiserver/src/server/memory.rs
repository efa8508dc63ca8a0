//! The server's memory budgets.

/// Bytes of memory by purpose: either limits or current usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Stored objects. At the limit, writes that add to them fail with 413.
    pub objects: usize,
    /// Old versions of objects, which watches and lists in progress need. At the limit, the oldest
    /// are dropped, and the clients that needed them have to list again.
    pub history: usize,
    /// The bodies, decoded objects and unsent responses of HTTPS clients. At the limit, requests
    /// fail with 429, and lists and watches pause. A request that can never fit fails with 413.
    pub requests: usize,
}

impl Memory {
    /// The default limits. The one for objects equals etcd's default quota.
    pub const DEFAULT_LIMITS: Self = Self {
        objects: 2 << 30,
        history: 128 << 20,
        requests: 512 << 20,
    };
}
