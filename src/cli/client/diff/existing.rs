//! Reads what the clusters have. An embedded hub sends each distinct spec once.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use muster_api::constants::WORK_APPLIED;
use muster_api::set_options::Hooks;
use muster_api::work::{DeleteOption, ManifestWorkStatus, RawManifestWork};
use muster_api::{Condition, conditions};
use muster_contract::annotations::{HOOKS_LABEL, PART_LABEL};
use muster_contract::outline::shared_name;
use muster_contract::safeguard::{self, Safeguard};
use muster_ctl::error::CommandError;
use muster_ctl::fetch::{CONCURRENT_READS, unread_works, works_selector};
use muster_ctl::progress::Line;
use muster_ctl::target::Target;
use muster_ctl::works::{self, Detail, FEW_CLUSTERS};
use muster_query::relay::View;
use muster_work::protection::Policy;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::sides::{Reported, Sides, Work, parse};
use super::spec::Reader;

/// The UID and the generation of a work.
type Version = (Option<String>, Option<i64>);

fn version(work: &RawManifestWork) -> Version {
    (work.uid(), work.metadata.generation)
}

/// A work that has yet to get its spec.
struct Listed {
    cluster: String,
    version: Version,
    work: Work,
}

/// Reads the works of the set, in at least the clusters in `only`, or in all if that is empty.
pub(super) async fn read(
    target: &Target,
    view: Option<&View>,
    only: &[String],
    reader: &mut Reader,
) -> Result<BTreeMap<String, Sides>, CommandError> {
    let mut clusters = BTreeMap::<_, Sides>::new();
    let mut outlined = BTreeMap::<String, Vec<Listed>>::new();
    let mut each = |mut raw: RawManifestWork| {
        let cluster = raw.namespace().unwrap_or_default();
        if raw.spec.is_none() {
            return;
        }
        let sides = clusters.entry(cluster.clone()).or_default();
        let mut work = note(&raw, sides);
        if let Some(name) = raw.spec.as_ref().and_then(|it| shared_name(it.get())) {
            let version = version(&raw);
            let listed = Listed {
                cluster,
                version,
                work,
            };
            outlined.entry(name.to_owned()).or_default().push(listed);
        } else if let Some(spec) = raw.spec.take() {
            work.spec = reader.read(spec.into());
            sides.old.push(work);
        }
    };
    if let Some(view) = view {
        view.works.iter().map(|it| view.whole(it)).for_each(each);
        return Ok(clusters);
    }
    let (client, namespace) = (&target.access.client, &target.access.namespace);
    let failed = || unread_works(namespace, &target.name);
    let params = ListParams::default().labels(&works_selector(namespace, &target.name));
    let mut scopes: Vec<_> = only.iter().map(|it| Some(it.as_str())).collect();
    scopes.sort_unstable();
    scopes.dedup();
    if !(1..=FEW_CLUSTERS).contains(&scopes.len()) {
        scopes = vec![None];
    }
    for cluster in scopes {
        let listed = works::list(client, cluster, &params, Detail::Outline, &mut each).await;
        listed.map_err(failed())?;
    }
    let (total, mut progress) = (outlined.len(), Line::default());
    let reads = stream::iter(outlined.into_values()).map(|all| with_specs(client, &params, all));
    let (mut reads, mut done) = (pin!(reads.buffer_unordered(CONCURRENT_READS)), 0);
    while let Some(found) = reads.try_next().await.map_err(failed())? {
        for (
            Listed {
                cluster, mut work, ..
            },
            spec,
        ) in found
        {
            work.spec = reader.read(spec);
            clusters.entry(cluster).or_default().old.push(work);
        }
        done += 1;
        progress.count("reading the specs", done, total);
    }
    clusters.retain(|_, it| !it.old.is_empty());
    Ok(clusters)
}

/// Takes works that were listed with the same spec, and returns those that still exist, each with its
/// spec. One of them is enough to read, unless that has changed since.
async fn with_specs(
    client: &Client,
    params: &ListParams,
    mut all: Vec<Listed>,
) -> kube::Result<Vec<(Listed, Arc<RawValue>)>> {
    let mut found = Vec::new();
    while let Some(listed) = all.pop() {
        let named = (params.clone()).fields(&format!("metadata.name={}", listed.work.name));
        let mut whole = None;
        let each = |it: RawManifestWork| whole = Some((version(&it), it.spec));
        works::list(client, Some(&listed.cluster), &named, Detail::Whole, each).await?;
        let Some((version, Some(spec))) = whole else {
            continue;
        };
        let spec: Arc<RawValue> = spec.into();
        if version == listed.version {
            found.extend(all.drain(..).map(|it| (it, Arc::clone(&spec))));
        }
        found.push((listed, spec));
    }
    Ok(found)
}

/// Notes what a work says about its cluster, and returns it without its spec.
fn note(work: &RawManifestWork, sides: &mut Sides) -> Work {
    let hooks = work.labels().get(HOOKS_LABEL);
    sides.runs_hooks |= hooks.is_some_and(|it| it == Hooks::Helm.as_str());
    note_orphaned(work, sides);
    let is_first = !work.labels().contains_key(PART_LABEL);
    Work {
        name: work.name_any(),
        spec: Arc::default(),
        reported: Reported::read(work.status.as_deref().filter(|_| is_first)),
        is_protected: Policy::of(work.labels()).is_on(),
    }
}

/// Notes the objects that outlive a work if its agent ignores the protection.
fn note_orphaned(work: &RawManifestWork, sides: &mut Sides) {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Excerpt {
        conditions: Vec<Condition>,
        delete_option: Option<DeleteOption>,
    }
    let Excerpt { conditions, .. } = parse(work.status.as_deref());
    let orphaned = || {
        let Excerpt { delete_option, .. } = parse(work.spec.as_deref());
        let status: ManifestWorkStatus = parse(work.status.as_deref());
        safeguard::orphaned(delete_option.as_ref(), &status)
    };
    let (labels, written) = (work.labels(), Safeguard::read(work.annotations()));
    // The agent may have yet to see the newest generation.
    let applied = conditions::find(&conditions, WORK_APPLIED);
    match applied.and_then(|it| it.observed_generation) {
        None if written.is_some() => sides.unreported.extend(orphaned()),
        Some(generation) if safeguard::is_ignored(labels, &conditions, generation) => {
            sides.orphaned.get_or_insert_default().extend(orphaned());
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use http::{Request, Response};
    use kube::client::Body;
    use muster_ctl::access::Access;
    use serde_json::{Value, json};

    use super::*;

    fn work(cluster: &str, generation: i64, spec: &Value) -> Value {
        json!({"metadata": {"namespace": cluster, "name": "web", "uid": cluster,
            "generation": generation}, "spec": spec})
    }

    /// The works of a to d are listed with one spec. Then that of d is deleted, and that of c changes.
    #[tokio::test]
    async fn a_shared_spec_is_read_from_one_work_that_still_has_it() {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&asked);
        let hub = tower::service_fn(move |request: Request<Body>| {
            let cluster = request.uri().path().split('/').nth(5).map(str::to_owned);
            let items = match cluster.as_deref() {
                None => {
                    let outlined =
                        ["a", "b", "c", "d"].map(|it| work(it, 1, &json!({"$shared": "1"})));
                    [&outlined[..], &[work("e", 1, &json!({"is": "small"}))]].concat()
                }
                Some("d") => Vec::new(),
                Some("c") => vec![work("c", 2, &json!({"is": "changed"}))],
                Some(other) => vec![work(other, 1, &json!({"is": "shared"}))],
            };
            seen.lock().unwrap().extend(cluster);
            let body = json!({"metadata": {}, "items": items})
                .to_string()
                .into_bytes();
            std::future::ready(Ok::<_, tower::BoxError>(Response::new(Body::from(body))))
        });
        let target = Target {
            access: Access {
                client: Client::new(hub, "default"),
                namespace: "default".to_owned(),
            },
            name: "web".to_owned(),
        };

        let found = read(&target, None, &[], &mut Reader::default())
            .await
            .unwrap();

        let specs = found
            .into_iter()
            .map(|(name, it)| (name, it.old[0].spec.whole()["is"].take()));
        let expected = json!({"a": "shared", "b": "shared", "c": "changed", "e": "small"});
        assert_eq!(specs.collect::<Value>(), expected);
        assert_eq!(*asked.lock().unwrap(), ["d", "c", "b"]);
    }
}
