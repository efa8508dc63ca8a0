//! An in-process bus that delivers messages directly to subscribers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use mqtt5_protocol::topic_matching;
use tokio::sync::mpsc;

use super::{
    Bus, BusEvent, Connection, Delivery, Publish, PublishError, Publisher, RECEIVE_WINDOW, Session,
};
use crate::{Message, Outgoing};

/// An in-process bus. Clones share the same bus.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use muster_cloudevents::bus::{Bus, BusEvent, Loopback, Session};
/// let bus = Loopback::new();
/// let mut connection = bus.open(Session::default());
/// assert!(matches!(connection.events.recv().await, Some(BusEvent::Subscribed)));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Loopback {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    subscribers: BTreeMap<u64, Subscriber>,
    next: u64,
    retained: BTreeMap<String, Message>,
}

#[derive(Debug)]
struct Subscriber {
    filters: Vec<String>,
    events: mpsc::Sender<BusEvent>,
    will: Option<Outgoing>,
}

/// Strips the shared subscription prefix. Each subscriber is treated as its group's only member.
fn strip_share_prefix(filter: &str) -> &str {
    let shared = filter.strip_prefix("$share/");
    shared
        .and_then(|rest| rest.split_once('/'))
        .map_or(filter, |(_, filter)| filter)
}

impl Subscriber {
    fn is_subscribed(&self, topic: &str) -> bool {
        let mut filters = self.filters.iter();
        filters.any(|filter| topic_matching::matches(topic, strip_share_prefix(filter)))
    }
}

fn event(topic: &str, message: &Message) -> BusEvent {
    Delivery::new(topic.to_owned(), message.clone(), None).into()
}

impl Loopback {
    /// Creates a bus without subscribers.
    pub fn new() -> Self {
        Self::default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn deliver(&self, outgoing: Outgoing, retain: bool) {
        let subscribers: Vec<_> = {
            let mut state = self.state();
            if retain {
                let Outgoing { topic, message } = outgoing.clone();
                state.retained.insert(topic, message);
            }
            let all = state.subscribers.values();
            all.filter(|subscriber| subscriber.is_subscribed(&outgoing.topic))
                .map(|subscriber| subscriber.events.clone())
                .collect()
        };
        for events in subscribers {
            // Fails only if the subscriber has disconnected.
            let _ = events.send(event(&outgoing.topic, &outgoing.message)).await;
        }
    }

    /// Waits for a subscriber to disconnect and publishes its will.
    async fn publish_will_on_close(self, id: u64, events: mpsc::Sender<BusEvent>) {
        events.closed().await;
        let subscriber = self.state().subscribers.remove(&id);
        if let Some(will) = subscriber.and_then(|subscriber| subscriber.will) {
            self.deliver(will, true).await;
        }
    }
}

impl Publish for Loopback {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        self.deliver(outgoing, retain).map(Ok).boxed()
    }
}

impl Bus for Loopback {
    fn open(&self, session: Session) -> Connection {
        let mut state = self.state();
        let (sender, events) = mpsc::channel(RECEIVE_WINDOW + 1 + state.retained.len());
        let id = state.next;
        state.next += 1;
        let subscriber = Subscriber {
            filters: session.filters,
            events: sender.clone(),
            will: session.will,
        };
        // The channel has capacity for these events, and they must come first.
        let _ = sender.try_send(BusEvent::Subscribed);
        for (topic, message) in &state.retained {
            if subscriber.is_subscribed(topic) {
                let _ = sender.try_send(event(topic, message));
            }
        }
        state.subscribers.insert(id, subscriber);
        drop(state);
        tokio::spawn(self.clone().publish_will_on_close(id, sender));
        Connection {
            publisher: Publisher::new(self.clone()),
            events,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outgoing(topic: &str, payload: &'static str) -> Outgoing {
        Outgoing {
            topic: topic.to_owned(),
            message: Message {
                payload: payload.into(),
                ..Message::default()
            },
        }
    }

    fn session(filter: &str) -> Session {
        Session {
            filters: vec![filter.to_owned()],
            will: None,
        }
    }

    async fn next(connection: &mut Connection) -> (String, String) {
        match connection.events.recv().await.unwrap() {
            BusEvent::Message(delivery) => (
                delivery.topic.clone(),
                String::from_utf8(delivery.message.payload.to_vec()).unwrap(),
            ),
            other => panic!("{other:?}"),
        }
    }

    async fn open(bus: &Loopback, session: Session) -> Connection {
        let mut connection = bus.open(session);
        let first = connection.events.recv().await;
        assert!(matches!(first, Some(BusEvent::Subscribed)));
        connection
    }

    #[tokio::test]
    async fn subscribers_receive_matching_messages() {
        let bus = Loopback::new();
        let mut one = open(&bus, session("a/+/c")).await;
        let mut shared = open(&bus, session("$share/g/a/b/c")).await;
        let publisher = one.publisher.clone();
        publisher.publish(outgoing("a/b/d", "no")).await.unwrap();
        publisher.publish(outgoing("a/b/c", "yes")).await.unwrap();
        let yes = ("a/b/c".to_owned(), "yes".to_owned());
        assert_eq!(next(&mut one).await, yes);
        assert_eq!(next(&mut shared).await, yes);
    }

    #[tokio::test]
    async fn retained_messages_and_wills_are_delivered() {
        let bus = Loopback::new();
        let mut watcher = open(&bus, session("will")).await;
        let will = Some(outgoing("will", "gone"));
        let dying = open(
            &bus,
            Session {
                will,
                ..session("x")
            },
        )
        .await;
        let publisher = dying.publisher.clone();
        let online = outgoing("will", "there");
        publisher.publish_retained(online).await.unwrap();
        assert_eq!(next(&mut watcher).await.1, "there");
        assert_eq!(
            next(&mut open(&bus, session("will")).await).await.1,
            "there"
        );
        drop(dying);
        assert_eq!(next(&mut watcher).await.1, "gone");
        assert_eq!(next(&mut open(&bus, session("will")).await).await.1, "gone");
    }
}
