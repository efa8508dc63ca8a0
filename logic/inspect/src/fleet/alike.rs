//! Takes the works of a large set that is ready from its status, instead of reading them.
//!
//! The status counts the clusters that are healthy with the current release. If all others are among
//! the few clusters whose works were read, the rest is alike.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::replicaset::ReleaseCount;
use muster_fleet::replicaset::{Progress, owner_label};

use super::{ClusterRow, Fleet, Id, SetLine, WorkLine};

/// The works of a set with fewer clusters are read.
const MIN_CLUSTERS: i64 = 100;
/// The most offline or paused clusters whose works are read one by one.
const MAX_ABSENT: usize = 500;
/// The most sets that are summed up. A label selector names them all.
const MAX_SETS: usize = 100;

/// The clusters of a set that are healthy with its current release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alike {
    release: u32,
    /// The number of works in each.
    works: usize,
    pub(super) clusters: Vec<String>,
}

impl SetLine {
    /// Returns the counts of the current release, if the status may stand for the works.
    pub(super) fn summed_release(&self) -> Option<&ReleaseCount> {
        let is_quiet = self.desired >= MIN_CLUSTERS
            && self.progress == Progress::Ready
            && !self.is_removal_pending
            && !self.has_unwritten;
        let current = self.own_record().filter(|_| is_quiet)?.current.number;
        self.releases.iter().find(|it| it.release == current)
    }
}

impl Fleet {
    /// Returns the clusters whose works [`Self::sum_up`] needs: one of each large set, and those that
    /// may have missed a release.
    pub fn samples(&self) -> BTreeSet<String> {
        let is_absent = |name: &str| {
            let cluster = self.clusters.get(name);
            cluster.is_some_and(|it| it.is_paused || !it.agent.is_ok())
        };
        let (mut present, mut absent) = (BTreeSet::new(), BTreeSet::new());
        for (id, set) in &self.sets {
            let Some(count) = set.summed_release() else {
                continue;
            };
            let (away, here): (Vec<&str>, Vec<&str>) =
                self.selected(id).into_iter().partition(|it| {
                    is_absent(it)
                        || set.offline.iter().any(|away| away.names(it))
                        || set.pause.affects(it, false)
                });
            present.extend(here.first().copied());
            if i64::from(count.healthy) < set.desired {
                absent.extend(away);
            }
        }
        let all = absent.into_iter().take(MAX_ABSENT).chain(present);
        all.map(str::to_owned).collect()
    }

    /// Finds the sets whose other works need not be read, once it has those of the `samples`.
    pub fn sum_up(&mut self, samples: &BTreeSet<String>) {
        let sets = self.sets.keys();
        let all = sets.filter_map(|id| Some((id.clone(), self.alike_in(id, samples)?)));
        self.alike = all.take(MAX_SETS).collect();
    }

    fn alike_in(&self, id: &Id, samples: &BTreeSet<String>) -> Option<Alike> {
        let (set, owner) = (&self.sets[id], owner_label(&id.0, &id.1));
        let (count, selected) = (set.summed_release()?, self.selected(id));
        let mut read = BTreeMap::<&str, Vec<&WorkLine>>::new();
        for ((cluster, _), work) in self.works.iter().filter(|it| it.1.owner == owner) {
            // The status does not say where else objects are left behind.
            if work.surplus.is_some() {
                return None;
            }
            read.entry(cluster.as_str()).or_default().push(work);
        }
        read.retain(|cluster, works| {
            selected.contains(*cluster)
                && works.iter().all(|it| it.verdict.is_ok())
                && (works.iter()).any(|it| set.shown(it.release) == count.release)
        });
        let others = selected.iter().filter(|it| !samples.contains(**it));
        let clusters: Vec<String> = others.map(|it| (*it).to_owned()).collect();
        let adds_up = usize::try_from(set.desired) == Ok(selected.len())
            && usize::try_from(count.healthy) == Ok(read.len() + clusters.len());
        let works = read.values().next().filter(|_| adds_up)?.len();
        Some(Alike {
            release: count.release,
            works,
            clusters,
        })
    }

    /// Adds the works that were not read to the rows of their clusters.
    pub(super) fn add_alike<'a>(&'a self, rows: &mut BTreeMap<&'a str, ClusterRow>) {
        for (id, alike) in &self.alike {
            let set = &self.sets[id];
            for cluster in &alike.clusters {
                let row = rows
                    .entry(cluster.as_str())
                    .or_insert_with(|| ClusterRow::new(cluster, self.clusters.get(cluster)));
                set.compare(id, Some(alike.release), row);
                row.works += alike.works;
                row.applied += alike.works;
                row.available += alike.works;
            }
        }
    }
}
