//! Reads what the health of a custom resource depends on besides its own status.

use muster_work::health::Health;
use muster_work::health::pods::{explain_operated, operated_selector};
use muster_work::health::sources::{GROUP, Source, VERSIONS};
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::gate::{Collection, Reader, Sight};

/// A HelmRelease follows a HelmChart, which follows a repository.
const MAX_SOURCES: usize = 2;
const MAX_PODS: u32 = 50;

/// Returns what a resource waits for, if it is behind its source. A source that the work may not read
/// has no effect.
pub(super) async fn behind_source(reader: Reader<'_>, object: &Value) -> Option<Health> {
    let mut read: Option<Value> = None;
    for _ in 0..MAX_SOURCES {
        let source = Source::of(read.as_ref().unwrap_or(object))?;
        let live = match read_source(reader, source).await {
            Ok(Sight::Found(live)) => live,
            Err(error) if !error.is_forbidden() => return Some(source.unread(&error)),
            Ok(Sight::Absent | Sight::Hidden) | Err(_) => return None,
        };
        if let Some(wait) = source.wait(&live) {
            return Some(wait);
        }
        read = Some(live);
    }
    None
}

async fn read_source(reader: Reader<'_>, source: Source<'_>) -> Result<Sight, ApiError> {
    for version in VERSIONS {
        let target = Target {
            group: GROUP,
            version,
            resource: source.resource,
            namespace: source.namespace,
            name: source.name,
        };
        match reader.get(target).await {
            Ok(Sight::Absent) => {}
            Err(error) if error.is_missing_route() => {}
            sight => return sight,
        }
    }
    Ok(Sight::Absent)
}

/// Adds the error of a pod to a custom resource that is progressing. Returns `None` if it has no known pods.
pub(super) async fn with_pods(
    all: Collection<'_>,
    object: &Value,
    health: &Health,
) -> Option<Health> {
    let selector =
        operated_selector(object).filter(|_| matches!(health, Health::Progressing(_)))?;
    let pods = all.select(&selector, MAX_PODS).await.ok()?;
    Some(explain_operated(health.clone(), &pods))
}
