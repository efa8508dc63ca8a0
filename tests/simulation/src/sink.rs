//! A sink for watch rules that mirrors the objects it is sent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_rules::SinkFactory;
use muster_rules::sinks::{Sink, SinkError};
use muster_watchrules::rule_events::Event;
use serde_json::Value;

use crate::lock::Lock;

#[derive(Debug, Default)]
pub(crate) struct Mirror {
    pub(crate) is_failing: bool,
    pub(crate) objects: BTreeMap<String, Value>,
    /// The latest resource version of each object.
    versions: BTreeMap<String, u64>,
    /// An object whose event was older than the one before.
    pub(crate) out_of_order: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct MirrorSink(pub(crate) Arc<Mutex<Mirror>>);

impl SinkFactory for MirrorSink {
    fn create(&self, _cluster: &str, _has_state: bool) -> Box<dyn Sink> {
        // An agent without a data directory sends everything again, and no deletions.
        self.0.locked().objects.clear();
        Box::new(self.clone())
    }
}

impl Sink for MirrorSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        async move {
            let mut mirror = self.0.locked();
            if mirror.is_failing {
                return Err(SinkError::new("the sink is down"));
            }
            for event in events {
                let name = event.key.name.to_string();
                let Some(object) = &event.object else {
                    mirror.objects.remove(&name);
                    continue;
                };
                if mirror.versions.insert(name.clone(), event.version) > Some(event.version) {
                    mirror.out_of_order = Some(name.clone());
                }
                mirror
                    .objects
                    .insert(name, serde_json::from_str(object).unwrap_or_default());
            }
            Ok(())
        }
        .boxed()
    }
}
