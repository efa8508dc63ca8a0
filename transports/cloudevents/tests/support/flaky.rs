//! A bus that loses, duplicates and delays messages, and breaks connections.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_cloudevents::Outgoing;
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Delivery, Loopback, Publish, PublishError, Publisher, Session,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::mpsc;

#[derive(Clone)]
pub(crate) struct Flaky {
    inner: Loopback,
    state: Arc<State>,
}

struct State {
    random: Mutex<StdRng>,
    calm: AtomicBool,
    faults: AtomicUsize,
}

impl State {
    /// Decides whether to inject a fault with this probability.
    fn inject(&self, probability: f64) -> bool {
        let inject = !self.calm.load(Ordering::SeqCst)
            && self.random.lock().unwrap().random_bool(probability);
        if inject {
            self.faults.fetch_add(1, Ordering::SeqCst);
        }
        inject
    }
}

impl Flaky {
    pub(crate) fn new(inner: Loopback, seed: u64) -> Self {
        let state = Arc::new(State {
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            calm: AtomicBool::new(false),
            faults: AtomicUsize::new(0),
        });
        Self { inner, state }
    }

    /// Stops injecting faults and returns how many were injected.
    pub(crate) fn calm(&self) -> usize {
        self.state.calm.store(true, Ordering::SeqCst);
        self.state.faults.load(Ordering::SeqCst)
    }
}

struct FlakyPublisher {
    inner: Publisher,
    state: Arc<State>,
}

impl Publish for FlakyPublisher {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            if self.state.inject(0.05) {
                return Err(PublishError::Lost);
            }
            if retain {
                self.inner.publish_retained(outgoing).await?;
            } else {
                self.inner.publish(outgoing).await?;
            }
            // The message was delivered, but its acknowledgement is lost.
            if self.state.inject(0.05) {
                return Err(PublishError::Lost);
            }
            Ok(())
        }
        .boxed()
    }
}

/// Clients keep one publisher across reconnects.
impl Bus for Flaky {
    fn open(&self, session: Session) -> Connection {
        let (sender, events) = mpsc::channel(100);
        let first = self.inner.open(session.clone());
        let publisher = Publisher::new(FlakyPublisher {
            inner: first.publisher.clone(),
            state: Arc::clone(&self.state),
        });
        tokio::spawn(self.clone().relay(session, first, sender));
        Connection { publisher, events }
    }
}

impl Flaky {
    async fn relay(
        self,
        session: Session,
        mut connection: Connection,
        sender: mpsc::Sender<BusEvent>,
    ) {
        let mut late: VecDeque<Delivery> = VecDeque::new();
        loop {
            let next = tokio::select! {
                event = connection.events.recv() => event,
                () = tokio::time::sleep(Duration::from_millis(50)) => None,
                () = sender.closed() => return,
            };
            let mut out: Vec<BusEvent> = Vec::new();
            match next {
                Some(BusEvent::Message(delivery)) => {
                    let copy =
                        || Delivery::new(delivery.topic.clone(), delivery.message.clone(), None);
                    if self.state.inject(0.05) {
                        // Lose the message together with the connection, as a real broker would.
                        drop(delivery);
                        late.clear();
                        let reason = "broken".to_owned();
                        let retry_in = Duration::from_millis(10);
                        out.push(BusEvent::Lost { reason, retry_in });
                        connection = self.inner.open(session.clone());
                    } else if self.state.inject(0.1) {
                        late.push_back(*delivery);
                    } else {
                        if self.state.inject(0.1) {
                            out.push(copy().into());
                        }
                        out.push(BusEvent::Message(delivery));
                        if late.len() > 2 {
                            out.extend(late.pop_front().map(BusEvent::from));
                        }
                    }
                }
                Some(other) => out.push(other),
                None => out.extend(late.pop_front().map(BusEvent::from)),
            }
            for event in out {
                if sender.send(event).await.is_err() {
                    return;
                }
            }
        }
    }
}
