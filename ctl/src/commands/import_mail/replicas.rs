//! Decides which of the exported replicas of a partition an import believes. Performs no I/O.
//!
//! A replica that lags has mail that a more recent one knows to be finished. Its messages are left
//! out only where the other replica has certainly seen them, and has exported all that it had.

use std::collections::{BTreeMap, BTreeSet};

use convoy_proto::backup::{ExportedReplica, MailSummary};

/// How an import uses a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Use {
    /// No exported replica of the partition is more recent.
    pub(super) is_best: bool,
    /// The messages up to this log index are left out.
    pub(super) superseded: u64,
}

/// For each file, the use of each of its replicas.
pub(super) fn plan(files: &[MailSummary]) -> Vec<Vec<Use>> {
    let mut all: Vec<(usize, usize, &ExportedReplica)> = Vec::new();
    for (file, summary) in files.iter().enumerate() {
        all.extend(summary.replicas.iter().enumerate().map(|(place, it)| (file, place, it)));
    }
    all.sort_by_key(|(.., it)| std::cmp::Reverse((it.last_term, it.last_index, it.complete)));
    let alone = Use { is_best: true, superseded: 0 };
    let mut plan: Vec<_> = files.iter().map(|file| vec![alone; file.replicas.len()]).collect();
    for (rank, &(file, place, replica)) in all.iter().enumerate() {
        let cluster = &files[file].cluster_id;
        for &(other, _, newer) in &all[..rank] {
            if !cluster.is_empty()
                && *cluster == files[other].cluster_id
                && replica.partition == newer.partition
            {
                let superseded = plan[file][place].superseded.max(seen_by(newer, replica));
                plan[file][place] = Use { is_best: false, superseded };
            }
        }
    }
    plan
}

/// The index up to which `newer` has every message of `older` that is not finished.
fn seen_by(newer: &ExportedReplica, older: &ExportedReplica) -> u64 {
    // A node that was salvaged or forced to continue alone has another log in the same cluster.
    let are_peers = newer.node_id != older.node_id
        && newer.members.contains(&older.node_id)
        && older.members.contains(&newer.node_id);
    if !newer.complete || !are_peers {
        0
    } else if newer.last_term == older.last_term {
        // One leader has written the ends of both logs, so the longer one contains the other.
        older.last_index
    } else {
        newer.applied
    }
}

/// One sentence for each partition of which mail may be missing.
pub(super) fn gaps(files: &[MailSummary]) -> Vec<String> {
    let mut partitions: BTreeMap<(&str, u32), BTreeSet<bool>> = BTreeMap::new();
    for file in files {
        for number in 0..file.partitions {
            let replicas = file.replicas.iter().filter(|it| it.partition == number);
            let known = partitions.entry((file.cluster_id.as_str(), number)).or_default();
            known.extend(replicas.map(|it| it.complete));
        }
    }
    let mut gaps = Vec::new();
    for ((_, number), complete) in partitions {
        match complete.last().copied() {
            None => gaps.push(format!("no file has the mail of partition p{number}")),
            Some(false) => gaps.push(format!("no file has all the mail of partition p{number}")),
            Some(true) => {}
        }
    }
    gaps
}

/// A sentence about the partitions in which a majority of the replicas has no file. That majority
/// may have accepted and finished mail of which no file knows.
pub(super) fn minorities(files: &[MailSummary]) -> Option<String> {
    let mut partitions: BTreeMap<(&str, u32), Vec<&ExportedReplica>> = BTreeMap::new();
    for file in files {
        for replica in &file.replicas {
            partitions.entry((&file.cluster_id, replica.partition)).or_default().push(replica);
        }
    }
    let is_minority = |replicas: &&Vec<&ExportedReplica>| {
        replicas.iter().max_by_key(|it| (it.last_term, it.last_index)).is_some_and(|newest| {
            let is_absent = |id: &&u64| replicas.iter().all(|it| it.node_id != **id);
            newest.members.iter().filter(is_absent).count() > newest.members.len() / 2
        })
    };
    let count = partitions.values().filter(is_minority).count();
    (count > 0).then(|| {
        format!(
            "most replicas of {count} partition(s) have no file in this command; if the exported \
             nodes lagged, delivered mail is sent again and the newest mail is missing"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node_id: u64, last_term: u64, last_index: u64) -> ExportedReplica {
        let (members, applied) = (vec![1, 2], last_index - 5);
        ExportedReplica {
            partition: 0,
            node_id,
            members,
            last_term,
            last_index,
            applied,
            complete: true,
        }
    }

    fn file(cluster: &str, replica: ExportedReplica) -> MailSummary {
        let (cluster_id, replicas) = (cluster.to_owned(), vec![replica]);
        MailSummary { cluster_id, partitions: 2, replicas, ..MailSummary::default() }
    }

    #[test]
    fn a_replica_is_superseded_only_as_far_as_a_complete_peer_has_seen_its_log() {
        for (cluster, newer, is_best, superseded) in [
            ("c", replica(2, 1, 30), false, 20),
            ("c", replica(2, 2, 18), false, 13),
            ("c", ExportedReplica { complete: false, ..replica(2, 1, 30) }, false, 0),
            ("c", ExportedReplica { members: vec![2], ..replica(2, 2, 10_030) }, false, 0),
            ("c", ExportedReplica { partition: 1, ..replica(2, 1, 30) }, true, 0),
            ("c", replica(1, 2, 1_000_030), false, 0),
            ("other", replica(2, 1, 30), true, 0),
        ] {
            let plan = plan(&[file("c", replica(1, 1, 20)), file(cluster, newer)]);
            assert_eq!(plan[0], [Use { is_best, superseded }]);
            assert_eq!(plan[1], [Use { is_best: true, superseded: 0 }]);
        }
    }

    #[test]
    fn files_that_a_majority_may_have_outrun_get_a_warning() {
        let of_three =
            |node| file("c", ExportedReplica { members: vec![1, 2, 3], ..replica(node, 1, 20) });
        assert!(minorities(&[of_three(1)]).unwrap().starts_with("most replicas of 1 partition"));
        assert!(minorities(&[of_three(1), of_three(1)]).is_some());
        assert_eq!(minorities(&[of_three(1), of_three(3)]), None);
        assert_eq!(minorities(&[file("c", replica(1, 1, 20))]), None);
    }

    #[test]
    fn partitions_without_a_complete_replica_are_named() {
        let damaged = file("c", ExportedReplica { complete: false, ..replica(1, 1, 20) });
        let absent = "no file has the mail of partition p1";
        let partial = "no file has all the mail of partition p0";
        assert_eq!(gaps(std::slice::from_ref(&damaged)), [partial, absent]);
        assert_eq!(gaps(&[damaged, file("c", replica(2, 1, 20))]), [absent]);
    }
}
