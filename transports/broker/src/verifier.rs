//! Verifies passwords, off the threads that serve clients.
//!
//! A verification takes 19 MiB and about 20 ms of CPU, and any client can request one. So logins
//! wait in a bounded queue. Peers take turns, and each peer's newest login goes first, because
//! older ones have probably timed out. Results are cached.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use argon2::Block;
use muster_net::network;
use ring::digest::{Context, SHA256};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::metrics;
use crate::password::Hash;

/// Maximum number of queued logins per peer: about a third of a second.
const MAX_QUEUED_PER_PEER: usize = 16;
/// Maximum number of queued logins: about five seconds, half of the login timeout.
const MAX_QUEUED: usize = 256;
/// Maximum number of cached failures.
const MAX_CACHED_FAILURES: usize = 4_096;
const FAILURE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of peers whose failures are counted. A count expires after a minute.
const PEERS: usize = 4_096;
/// The delay that each failure adds to a peer's responses.
const DELAY_STEP: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// The result of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginResult {
    Right,
    Wrong,
    /// The queue is full.
    Busy,
}

/// A keyed hash of user and password.
type Fingerprint = [u8; 32];

/// The verification queue and its cache.
pub(crate) struct Verifier {
    key: [u8; 32],
    at_once: usize,
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Shared(Mutex<State>);

#[derive(Default)]
struct State {
    queue: Queue<Job>,
    /// The number of running verifications.
    running: usize,
    memory: Vec<Vec<Block>>,
    /// The last successful login of each user.
    right: HashMap<String, Fingerprint>,
    wrong: HashMap<Fingerprint, Instant>,
    failures: HashMap<IpAddr, (u32, Instant)>,
}

struct Job {
    hash: Hash,
    password: Vec<u8>,
    answer: oneshot::Sender<bool>,
}

impl Default for Verifier {
    fn default() -> Self {
        // Leave the other cores to connected clients.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            key: rand::random(),
            at_once: (cores / 2).max(1),
            shared: Arc::default(),
        }
    }
}

impl Verifier {
    /// Verifies a user's password against its hash.
    pub(crate) async fn verify(
        &self,
        from: IpAddr,
        user: &str,
        hash: &Hash,
        password: &[u8],
    ) -> LoginResult {
        let fingerprint = self.fingerprint(user, password);
        let (answer, answered) = oneshot::channel();
        {
            let mut state = self.shared.state();
            if let Some(known) = state.known(user, &fingerprint) {
                return known;
            }
            let job = Job {
                hash: hash.clone(),
                password: password.to_vec(),
                answer,
            };
            // Dropping the evicted job notifies its waiter.
            drop(state.queue.push(network(from), job));
            metrics::logins_waiting(state.queue.len());
            if state.running < self.at_once {
                state.running += 1;
                let shared = Arc::clone(&self.shared);
                tokio::task::spawn_blocking(move || shared.work());
            }
        }
        let Ok(right) = answered.await else {
            return LoginResult::Busy;
        };
        let mut state = self.shared.state();
        if right {
            state.right.insert(user.to_owned(), fingerprint);
            return LoginResult::Right;
        }
        state.remember_wrong(fingerprint);
        LoginResult::Wrong
    }

    /// Waits longer for each failure of this peer in the last minute.
    pub(crate) async fn slow_down(&self, from: IpAddr) {
        let pause = self.shared.state().failed(network(from));
        sleep(pause).await;
    }

    fn fingerprint(&self, user: &str, password: &[u8]) -> Fingerprint {
        let mut hasher = Context::new(&SHA256);
        hasher.update(&self.key);
        hasher.update(&user.len().to_le_bytes());
        hasher.update(user.as_bytes());
        hasher.update(password);
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(hasher.finish().as_ref());
        fingerprint
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs verifications until the queue is empty.
    fn work(&self) {
        let mut memory = self.state().memory.pop().unwrap_or_default();
        loop {
            let job = {
                let mut state = self.state();
                let Some(job) = state.queue.pop() else {
                    state.running -= 1;
                    // Reuse the block, or the allocator would keep one for each thread.
                    state.memory.push(memory);
                    return;
                };
                metrics::logins_waiting(state.queue.len());
                job
            };
            // Skip clients that have disconnected.
            if !job.answer.is_closed() {
                let right = job.hash.matches(&job.password, &mut memory);
                let _ = job.answer.send(right);
            }
        }
    }
}

impl State {
    fn known(&self, user: &str, fingerprint: &Fingerprint) -> Option<LoginResult> {
        if self.right.get(user) == Some(fingerprint) {
            return Some(LoginResult::Right);
        }
        let at = self.wrong.get(fingerprint)?;
        (at.elapsed() < FAILURE_TTL).then_some(LoginResult::Wrong)
    }

    fn remember_wrong(&mut self, fingerprint: Fingerprint) {
        if self.wrong.len() >= MAX_CACHED_FAILURES {
            self.wrong.retain(|_, at| at.elapsed() < FAILURE_TTL);
        }
        if self.wrong.len() < MAX_CACHED_FAILURES {
            self.wrong.insert(fingerprint, Instant::now());
        }
    }

    /// Counts a failure of this peer and returns the delay for its response.
    fn failed(&mut self, peer: IpAddr) -> Duration {
        if self.failures.len() >= PEERS && !self.failures.contains_key(&peer) {
            self.failures
                .retain(|_, (_, at)| at.elapsed() < FAILURE_TTL);
            if self.failures.len() >= PEERS {
                return MAX_DELAY;
            }
        }
        let now = Instant::now();
        let (count, last) = self.failures.entry(peer).or_insert((0, now));
        if last.elapsed() >= FAILURE_TTL {
            *count = 0;
        }
        *count = count.saturating_add(1);
        *last = now;
        (DELAY_STEP * *count).min(MAX_DELAY)
    }
}

/// A queue that is round-robin across peers and newest-first within each.
#[derive(Debug)]
struct Queue<T> {
    of: HashMap<IpAddr, VecDeque<T>>,
    turns: VecDeque<IpAddr>,
    len: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            of: HashMap::new(),
            turns: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T> Queue<T> {
    fn len(&self) -> usize {
        self.len
    }

    /// Adds an item. If a limit is reached, evicts and returns the oldest item of this peer or of
    /// the busiest one.
    fn push(&mut self, peer: IpAddr, job: T) -> Option<T> {
        let waiting = self.of.entry(peer).or_default();
        if waiting.is_empty() {
            self.turns.push_back(peer);
        }
        waiting.push_back(job);
        self.len += 1;
        if waiting.len() > MAX_QUEUED_PER_PEER {
            self.len -= 1;
            return waiting.pop_front();
        }
        if self.len <= MAX_QUEUED {
            return None;
        }
        let (&busiest, most) = self.of.iter_mut().max_by_key(|(_, of)| of.len())?;
        self.len -= 1;
        let dropped = most.pop_front();
        if most.is_empty() {
            self.of.remove(&busiest);
            self.turns.retain(|turn| *turn != busiest);
        }
        dropped
    }

    fn pop(&mut self) -> Option<T> {
        let peer = self.turns.pop_front()?;
        let waiting = self.of.get_mut(&peer)?;
        let newest = waiting.pop_back();
        if waiting.is_empty() {
            self.of.remove(&peer);
        } else {
            self.turns.push_back(peer);
        }
        self.len -= 1;
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash_password;

    fn peer(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    #[test]
    fn each_peer_has_its_turn_and_the_newest_goes_first() {
        let mut queue = Queue::default();
        for job in 1..=3 {
            assert_eq!(queue.push(peer(1), job), None);
        }
        queue.push(peer(2), 20);
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [3, 20, 2, 1]);
        assert_eq!((queue.len(), queue.of.len(), queue.turns.len()), (0, 0, 0));
    }

    #[test]
    fn a_full_queue_evicts_from_the_busiest_peer() {
        let mut queue = Queue::default();
        let mut gone = 0;
        for job in 0..100 {
            gone += usize::from(queue.push(peer(1), job).is_some());
        }
        assert_eq!(
            (queue.len(), gone),
            (MAX_QUEUED_PER_PEER, 100 - MAX_QUEUED_PER_PEER)
        );
        assert_eq!(queue.pop(), Some(99));
        let mut other = 0_u8;
        while queue.len() < MAX_QUEUED {
            other += 1;
            assert_eq!(queue.push(peer(100 + other % 100), 0), None);
        }
        assert!(queue.push(peer(2), 7).is_some());
        assert_eq!(queue.len(), MAX_QUEUED);
        while let Some(job) = queue.pop() {
            if job == 7 {
                return;
            }
        }
        panic!("the new one should be there");
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_logins_slow_their_peer_down() {
        let verifier = Verifier::default();
        for (wrong, millis) in [(1, 100), (2, 200), (3, 300)] {
            let begun = Instant::now();
            verifier.slow_down(peer(1)).await;
            assert_eq!(begun.elapsed().as_millis(), millis, "{wrong}");
        }
        for _ in 0..30 {
            verifier.slow_down(peer(1)).await;
        }
        let begun = Instant::now();
        verifier.slow_down(peer(1)).await;
        assert_eq!(begun.elapsed(), MAX_DELAY);
        let begun = Instant::now();
        verifier.slow_down(peer(2)).await;
        assert_eq!(begun.elapsed(), DELAY_STEP, "another peer");
        tokio::time::advance(FAILURE_TTL).await;
        let begun = Instant::now();
        verifier.slow_down(peer(1)).await;
        assert_eq!(begun.elapsed(), DELAY_STEP, "a minute later");
    }

    #[tokio::test]
    async fn login_results_are_cached() {
        let verifier = Verifier::default();
        let hash = Hash::parse(&hash_password("secret")).unwrap();
        let verify = async |password: &str| {
            verifier
                .verify(peer(1), "one", &hash, password.as_bytes())
                .await
        };
        for _ in 0..2 {
            assert_eq!(verify("secret").await, LoginResult::Right);
            assert_eq!(verify("wrong").await, LoginResult::Wrong);
        }
        let (right, wrong) = ("secret".as_bytes(), "wrong".as_bytes());
        let state = verifier.shared.state();
        let known = |user, password| state.known(user, &verifier.fingerprint(user, password));
        assert_eq!(known("one", right), Some(LoginResult::Right));
        assert_eq!(known("one", wrong), Some(LoginResult::Wrong));
        // The cache is per user.
        assert_eq!(known("two", right), None);
        assert_eq!(known("on", b"esecret"), None);
    }

    /// Two hundred at a time, each with another password, and a right one after them.
    #[tokio::test]
    async fn a_flood_of_wrong_logins_is_bounded() {
        let verifier = Arc::new(Verifier::default());
        let hash = Hash::parse(&hash_password("secret")).unwrap();
        let login = |from: IpAddr, password: String| {
            let (verifier, hash) = (Arc::clone(&verifier), hash.clone());
            async move {
                verifier
                    .verify(from, "one", &hash, password.as_bytes())
                    .await
            }
        };
        let flood: Vec<_> = (0..200)
            .map(|guess| tokio::spawn(login(peer(1), guess.to_string())))
            .collect();
        let first = || flood.iter().any(tokio::task::JoinHandle::is_finished);
        while !first() {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            login(peer(1), "secret".to_owned()).await,
            LoginResult::Right,
            "of the same peer"
        );
        let mut verdicts = Vec::new();
        for guess in flood {
            verdicts.push(guess.await.unwrap());
        }
        assert!(!verdicts.contains(&LoginResult::Right));
        let busy = verdicts
            .iter()
            .filter(|verdict| **verdict == LoginResult::Busy);
        assert!(busy.count() >= 200 - MAX_QUEUED_PER_PEER - verifier.at_once - 1);
        let state = verifier.shared.state();
        assert!(state.memory.len() <= verifier.at_once);
        assert_eq!(state.queue.len(), 0);
    }

    #[test]
    fn a_peer_whose_only_login_is_dropped_leaves_the_queue() {
        let mut queue = Queue::default();
        for job in 0..1_000_u32 {
            queue.push(IpAddr::from(job.to_be_bytes()), job);
        }
        assert_eq!(
            (queue.of.len(), queue.turns.len()),
            (MAX_QUEUED, MAX_QUEUED)
        );
        assert_eq!(std::iter::from_fn(|| queue.pop()).count(), MAX_QUEUED);
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_is_counted_as_soon_as_it_waits() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let verifier = Verifier {
            at_once: 0,
            ..Verifier::default()
        };
        let hash = Hash::parse(&hash_password("secret")).unwrap();
        let login = verifier.verify(peer(1), "one", &hash, b"secret");
        assert!(tokio::time::timeout(MAX_DELAY, login).await.is_err());
        let page = recorder.handle().render();
        assert!(page.contains("muster_broker_logins_waiting 1\n"), "{page}");
    }
}
