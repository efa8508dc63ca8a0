//! Finds the images in works, and reads equal specs only once.

use std::collections::{BTreeSet, HashMap};

use kube::api::ListParams;
use kube::{Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::constants::RENDERED_ANNOTATION;
use muster_api::work::RawManifestWork;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_ctl::error::failed_to;
use muster_ctl::works::{self, Detail, FEW_CLUSTERS};
use muster_fleet::release::Mark;
use muster_inspect::explain::FetchedWork;
use muster_inspect::images::images;

use super::api::Refusal;

/// The works that the hub has written with the same key have the same spec.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    name: String,
    release: u32,
    stamp: Option<String>,
    /// Set for a work that has no release.
    cluster: Option<String>,
}

impl Key {
    fn of(work: &RawManifestWork) -> Self {
        let release = Mark::read(work.annotations()).release;
        Self {
            name: work.name_any(),
            release,
            stamp: work.annotations().get(RENDERED_ANNOTATION).cloned(),
            cluster: work.namespace().filter(|_| release == 0),
        }
    }
}

/// The images of a spec, and the hash of its revision.
type Content = (BTreeSet<String>, [u8; 32]);

fn images_of(work: &RawManifestWork) -> BTreeSet<String> {
    let spec = work.spec.as_ref().and_then(|spec| spec.get().parse().ok());
    images(&spec.unwrap_or_default())
}

/// The specs that one request has read.
pub(super) struct Contents<'a> {
    hub: &'a Client,
    with_images: bool,
    known: HashMap<Key, Content>,
}

impl<'a> Contents<'a> {
    pub(super) fn new(hub: &'a Client, with_images: bool) -> Self {
        Self {
            hub,
            with_images,
            known: HashMap::new(),
        }
    }

    /// Reads the work with this key in a cluster, unless one in another cluster has been read.
    async fn get(&mut self, key: Key, cluster: &str) -> Result<Content, Refusal> {
        if let Some(known) = self.known.get(&key) {
            return Ok(known.clone());
        }
        let named = ListParams::default().fields(&format!("metadata.name={}", key.name));
        let (hub, mut found) = (self.hub, None);
        let each = |work: RawManifestWork| found = Some(work);
        let listed = works::list(hub, Some(cluster), &named, Detail::Whole, each).await;
        listed.map_err(failed_to(format!("list the works of {cluster}")))?;
        let Some(work) = found else {
            return Ok(Content::default());
        };
        // It may have changed since the list.
        let own = Key::of(&work);
        let content = (images_of(&work), FetchedWork::read(work).spec_hash);
        self.known.insert(own, content.clone());
        Ok(content)
    }

    /// Returns the works of a cluster, each with its images if the page shows those.
    pub(super) async fn works_in(
        &mut self,
        cluster: &str,
    ) -> Result<Vec<(BTreeSet<String>, FetchedWork)>, Refusal> {
        let (params, mut read) = (ListParams::default().labels(OTHER_WORKS), Vec::new());
        let each = |work: RawManifestWork| {
            let key = work.spec.is_none().then(|| Key::of(&work));
            read.push((key, images_of(&work), FetchedWork::read(work)));
        };
        let listed = works::list(self.hub, Some(cluster), &params, Detail::Conditions, each).await;
        listed.map_err(failed_to(format!("list the works of {cluster}")))?;
        let mut all = Vec::new();
        for (key, mut found, mut work) in read {
            let lacks_revision = work.spec_hash == [0; 32] && !work.label(OWNER_LABEL).is_empty();
            if let Some(key) = key.filter(|_| self.with_images || lacks_revision) {
                (found, work.spec_hash) = self.get(key, cluster).await?;
            }
            all.push((found, work));
        }
        Ok(all)
    }
}

/// Returns the clusters in which a set with one of these owner labels has an image whose name contains
/// `part`. If that is empty, any work counts.
pub(super) async fn with_image<'a>(
    hub: &Client,
    owners: impl Iterator<Item = &'a String>,
    part: &str,
) -> Result<BTreeSet<String>, Refusal> {
    let has = |text: &str| text.to_lowercase().contains(part);
    let matches = |work: &RawManifestWork| {
        part.is_empty()
            || work.spec.as_ref().is_some_and(|it| has(it.get()))
                && images_of(work).iter().any(|it| has(it))
    };
    let (mut found, mut contents) = (BTreeSet::new(), Contents::new(hub, true));
    for owner in owners {
        let params = ListParams::default().labels(&format!("{OWNER_LABEL}={owner}"));
        let mut unread = HashMap::<Key, Vec<String>>::new();
        let each = |work: RawManifestWork| {
            if matches(&work) {
                found.extend(work.metadata.namespace);
            } else if work.spec.is_none() {
                let clusters = unread.entry(Key::of(&work)).or_default();
                clusters.push(work.metadata.namespace.unwrap_or_default());
            }
        };
        let listed = works::list(hub, None, &params, Detail::Conditions, each).await;
        listed.map_err(failed_to("list the works"))?;
        if unread.len() > FEW_CLUSTERS {
            let each = |work: RawManifestWork| {
                if matches(&work) {
                    found.extend(work.metadata.namespace);
                }
            };
            let listed = works::list(hub, None, &params, Detail::Whole, each).await;
            listed.map_err(failed_to("list the works"))?;
            continue;
        }
        for (key, clusters) in unread {
            let (own, _) = contents.get(key, &clusters[0]).await?;
            if own.iter().any(|it| has(it)) {
                found.extend(clusters);
            }
        }
    }
    Ok(found)
}
