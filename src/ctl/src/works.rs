//! Lists works without the parts that a command does not show.

use std::collections::BTreeMap;

use kube::api::{ListParams, Request};
use kube::core::ObjectList;
use kube::{Client, Resource};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_contract::annotations::TEMPLATE_ANNOTATION;
use muster_fleet::release::Mark;
use muster_inspect::explain::FetchedWork;
use muster_kubeclient::{PAGE_SIZE, ask_for_outlines};

use crate::progress::Line;

/// Up to this number of clusters, a command does not choose among them.
pub const FEW_CLUSTERS: usize = 100;

/// What a caller needs of a work, beside its metadata. Only the embedded server leaves the rest out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Conditions,
    /// The status of each object too, if one of them has this text. It must need no escape in a URL.
    Mentions(&'static str),
    /// The status of each object too.
    Status,
    /// The spec too, or else its [outline](muster_contract::outline).
    Outline,
    /// The manifests too.
    Whole,
}

impl Detail {
    /// Returns what to read of all works for a tree that shows only some clusters.
    pub fn for_tree(set: &ManifestWorkReplicaSet) -> Self {
        let total = set.status.as_ref().map_or(0, |it| it.summary.total);
        if usize::try_from(total).unwrap_or_default() > FEW_CLUSTERS {
            Self::Conditions
        } else {
            Self::Status
        }
    }
}

/// Calls `each` with the works that `params` select, in one cluster or in all.
pub async fn list(
    client: &Client,
    cluster: Option<&str>,
    params: &ListParams,
    detail: Detail,
    mut each: impl FnMut(RawManifestWork),
) -> kube::Result<()> {
    let excerpt = match detail {
        Detail::Conditions => "&excerpt=conditions".to_owned(),
        Detail::Mentions(text) => format!("&excerpt=mentions&text={text}"),
        Detail::Status => "&excerpt=status".to_owned(),
        Detail::Outline | Detail::Whole => String::new(),
    };
    let (mut progress, mut count) = (Line::default(), 0);
    let requests = Request::new(RawManifestWork::url_path(&(), cluster));
    let mut params = params.clone().limit(PAGE_SIZE);
    loop {
        let first = requests.list(&params).map_err(kube::Error::BuildRequest)?;
        let request = http::Request::get(format!("{}{excerpt}", first.uri()));
        let mut request = request.body(Vec::new()).map_err(kube::Error::HttpError)?;
        if detail == Detail::Outline {
            ask_for_outlines(&mut request);
        }
        let page: ObjectList<RawManifestWork> = Box::pin(client.request(request)).await?;
        count += page.items.len();
        page.items.into_iter().for_each(&mut each);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(()),
        }
        progress.show(|| format!("reading the works: {count}"));
    }
}

/// Reads the works with these labels, each with the hash of its revision.
///
/// A work that is not rendered has the template itself, so one of each release is read whole.
pub async fn read(client: &Client, labels: &str, detail: Detail) -> kube::Result<Vec<FetchedWork>> {
    let params = ListParams::default().labels(labels);
    let mut all = fetched(client, None, &params, detail).await?;
    let mut hashes = BTreeMap::new();
    let mut is_complete = true;
    for work in &mut all {
        if work.spec_hash != [0; 32] {
            continue;
        }
        let meta = &work.metadata;
        let (name, annotations) = (meta.name.clone(), meta.annotations.as_ref());
        let release = annotations.map_or(0, |it| Mark::read(it).release);
        let template = annotations.and_then(|it| it.get(TEMPLATE_ANNOTATION));
        let key = (name.clone(), release, template.cloned());
        let mut hash = hashes.get(&key).copied();
        // Nothing tells which works of another hub are equal.
        if hash.is_none() && release > 0 {
            let named = format!("metadata.name={}", name.unwrap_or_default());
            let params = params.clone().fields(&named);
            let mut whole = fetched(client, Some(work.cluster()), &params, Detail::Whole).await?;
            let is_same = |it: &FetchedWork| {
                it.metadata.uid == meta.uid && it.metadata.generation == meta.generation
            };
            hash = whole.pop().filter(is_same).map(|it| it.spec_hash);
        }
        let Some(hash) = hash else {
            is_complete = false;
            break;
        };
        hashes.insert(key, hash);
        work.spec_hash = hash;
    }
    if is_complete {
        return Ok(all);
    }
    fetched(client, None, &params, Detail::Whole).await
}

/// Lists works. One that comes without its spec has a hash only if it is rendered.
pub(crate) async fn fetched(
    client: &Client,
    cluster: Option<&str>,
    params: &ListParams,
    detail: Detail,
) -> kube::Result<Vec<FetchedWork>> {
    let mut all = Vec::new();
    let each = |work| all.push(FetchedWork::read(work));
    list(client, cluster, params, detail, each).await?;
    Ok(all)
}
