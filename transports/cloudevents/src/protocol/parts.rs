//! Reassembles spec resync requests that an agent has split.

use std::collections::BTreeMap;

use crate::event::ExtensionError;
use crate::event::extension::RESYNC_PART;
use crate::resync::{ResourceVersion, ResourceVersions};

/// Maximum number of parts. No legitimate request comes close.
const MAX_PARTS: usize = 1_000;
/// An agent may ask again while it is still sending a request, so their parts can alternate.
const PER_CLUSTER: Limit = Limit {
    requests: 4,
    bytes: 32 << 20,
};
const IN_ALL: Limit = Limit {
    requests: 1_024,
    bytes: 256 << 20,
};

/// A bound on incomplete requests. Their missing parts may never arrive.
struct Limit {
    requests: usize,
    bytes: usize,
}

/// Incomplete requests, ordered by the arrival of their latest part.
#[derive(Debug, Default)]
pub(super) struct Parts(Vec<Request>);

#[derive(Debug)]
struct Request {
    cluster: String,
    id: String,
    total: usize,
    parts: BTreeMap<usize, Box<[ResourceVersion]>>,
    /// The approximate memory of the other fields.
    bytes: usize,
}

impl Parts {
    /// Adds a part, such as `1/3`. Returns the whole request once it is complete.
    ///
    /// # Errors
    ///
    /// Fails if `part` is malformed or out of range, or if the request is too large.
    pub(super) fn add(
        &mut self,
        cluster: &str,
        id: &str,
        part: &str,
        ResourceVersions { versions }: ResourceVersions,
    ) -> Result<Option<ResourceVersions>, ExtensionError> {
        let error = |expected| ExtensionError::Malformed {
            name: RESYNC_PART,
            value: part.to_owned(),
            expected,
        };
        let (index, total) = parse(part).ok_or_else(|| error("a part such as 1/3"))?;
        let (at, mut request) = self.take(cluster, id, total);
        request.parts.entry(index).or_insert_with(|| {
            let sizes = versions.iter().map(|it| size_of_val(it) + it.id.len());
            request.bytes += sizes.sum::<usize>();
            versions.into()
        });
        if request.bytes > PER_CLUSTER.bytes {
            return Err(error("a part of a request of at most 32 MiB"));
        }
        if request.parts.len() == total {
            // The older ones have probably lost a part, and the answer to this one covers them.
            self.0
                .extract_if(..at, |it| it.cluster == cluster)
                .for_each(drop);
            let versions = request.parts.into_values().flatten().collect();
            return Ok(Some(ResourceVersions { versions }));
        }
        self.0.push(request);
        self.evict(&PER_CLUSTER, |it| it.cluster == cluster);
        self.evict(&IN_ALL, |_| true);
        Ok(None)
    }

    /// Removes a request, or starts it. Also returns the number of older requests.
    fn take(&mut self, cluster: &str, id: &str, total: usize) -> (usize, Request) {
        let is_same = |it: &Request| it.id == id && it.cluster == cluster && it.total == total;
        if let Some(at) = self.0.iter().position(is_same) {
            return (at, self.0.remove(at));
        }
        let request = Request {
            cluster: cluster.to_owned(),
            id: id.to_owned(),
            total,
            parts: BTreeMap::new(),
            bytes: cluster.len() + id.len(),
        };
        (self.0.len(), request)
    }

    /// Drops the oldest of the matching requests until the rest is within `limit`.
    fn evict(&mut self, limit: &Limit, matches: impl Fn(&Request) -> bool) {
        let (mut requests, mut bytes) = (0, 0);
        for at in (0..self.0.len()).rev() {
            if matches(&self.0[at]) {
                requests += 1;
                bytes += self.0[at].bytes;
                if requests > limit.requests || bytes > limit.bytes {
                    self.0.remove(at);
                }
            }
        }
    }
}

/// Returns the number of a part and the number of all parts.
fn parse(part: &str) -> Option<(usize, usize)> {
    let (index, total) = part.split_once('/')?;
    let (index, total) = (index.parse().ok()?, total.parse().ok()?);
    (total <= MAX_PARTS && (1..=total).contains(&index)).then_some((index, total))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resync::{encode_versions, split_versions};

    fn versions(ids: impl IntoIterator<Item = String>) -> ResourceVersions {
        let versions = ids.into_iter().map(|id| ResourceVersion {
            id: id.into(),
            version: i64::MAX,
        });
        ResourceVersions {
            versions: versions.collect(),
        }
    }

    fn of_mib(mib: usize) -> ResourceVersions {
        versions(["x".repeat(mib << 20)])
    }

    fn completes(parts: &mut Parts, cluster: &str, id: &str) -> bool {
        parts.add(cluster, id, "2/2", of_mib(0)).unwrap().is_some()
    }

    #[test]
    fn a_long_request_is_reassembled_from_its_parts() {
        let all = versions((0..5_000).map(|index| format!("{index:036}")));
        let parts = split_versions(&all, 120 * 1024);
        assert_eq!(parts.len(), 4);
        for part in &parts {
            assert!(encode_versions(part).len() < 121 * 1024);
        }
        let mut collected = Parts::default();
        let mut add = |cluster: &str, id: &str, index: usize| {
            let versions = parts[index].to_vec();
            let part = ResourceVersions { versions };
            collected.add(cluster, id, &format!("{}/4", index + 1), part)
        };
        // Parts may be reordered, duplicated, or mixed with those of other clusters and requests.
        assert_eq!(add("a", "old", 3), Ok(None));
        for (cluster, id, index) in [("a", "x", 2), ("b", "x", 3), ("a", "x", 0), ("a", "x", 0)] {
            assert_eq!(add(cluster, id, index), Ok(None));
        }
        assert_eq!(add("a", "x", 3), Ok(None));
        assert_eq!(add("a", "x", 1), Ok(Some(all.clone())));
        assert_eq!(add("a", "x", 1), Ok(None), "the next request");
        for wrong in ["", "1", "0/3", "4/3", "1/x", "1/100000000"] {
            let none = ResourceVersions::default();
            let error = collected.add("a", "x", wrong, none).unwrap_err();
            assert!(error.to_string().ends_with("a part such as 1/3"), "{error}");
        }
        let none = ResourceVersions::default();
        assert_eq!(split_versions(&none, 10), [&none.versions[..]]);
    }

    #[test]
    fn a_complete_request_frees_the_older_ones_of_its_cluster() {
        let mut parts = Parts::default();
        for (cluster, id) in [("a", "older"), ("b", "other"), ("a", "x"), ("a", "newer")] {
            parts.add(cluster, id, "1/2", of_mib(0)).unwrap();
        }
        assert!(completes(&mut parts, "a", "x"));
        let left: Vec<_> = parts.0.iter().map(|it| &it.id).collect();
        assert_eq!(left, ["other", "newer"]);
    }

    #[test]
    fn a_cluster_evicts_only_its_own_incomplete_requests() {
        for (fit, mib) in [(PER_CLUSTER.requests, 0), (2, 15)] {
            let mut parts = Parts::default();
            parts.add("other", "x", "1/2", of_mib(mib)).unwrap();
            for id in 0..=fit {
                parts.add("a", &id.to_string(), "1/2", of_mib(mib)).unwrap();
            }
            assert!(completes(&mut parts, "other", "x"));
            assert_eq!(parts.0.len(), fit);
            assert!(completes(&mut parts, "a", "1"));
            assert!(!completes(&mut parts, "a", "0"));
        }
    }

    #[test]
    fn the_incomplete_requests_of_all_clusters_are_bounded() {
        for (fit, mib) in [(IN_ALL.requests, 0), (8, 31)] {
            let (mut parts, first) = (Parts::default(), of_mib(mib));
            for cluster in 0..=fit {
                parts
                    .add(&cluster.to_string(), "x", "1/2", first.clone())
                    .unwrap();
            }
            assert!(completes(&mut parts, "1", "x"));
            assert!(!completes(&mut parts, "0", "x"));
        }
    }

    #[test]
    fn an_oversized_resync_request_is_rejected() {
        let mut parts = Parts::default();
        // A duplicate does not count.
        for _ in 0..2 {
            assert_eq!(parts.add("a", "x", "1/3", of_mib(20)), Ok(None));
        }
        let error = parts.add("a", "x", "2/3", of_mib(12)).unwrap_err();
        assert!(error.to_string().ends_with("at most 32 MiB"), "{error}");
        assert!(parts.0.is_empty());
    }
}
