//! The `audit` call, a consistency check. Every replica of a partition is scanned at the same log
//! index, and the result is compared with the partition's counters, the other replicas and the
//! accounting group.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::api::{AuditError, AuditPoint};
use convoy_state::model::{OutboxPosition, RaftGroupStatus};
use convoy_state::partition::audit::{AuditTotals, PartitionAudit, TenantAudit};
use data_encoding::HEXLOWER;
use tonic::{Code, Status};

use super::reports::{self, NodeReports};
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// Default timeout for the audit of one partition.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Additional time for a replica to reach the audit's log index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// All replicas are audited at one future log index. These are its distances from the end of the
/// log, in entries, on successive attempts. If a replica of a busy partition has already passed the
/// index, the next attempt uses a larger distance.
const INDEX_LEADS: [u64; 4] = [16, 128, 1024, 16_384];
/// The time for an election to finish before a partition is audited again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Audits all partitions. If the request names a partition and log index in `point`, audits only
/// this node's replica of that partition.
pub(crate) async fn audit(
    ports: &Ports,
    scope: Scope,
    request: proto::AuditRequest,
) -> Result<proto::AuditReply, Status> {
    if let Some(point) = request.point {
        let group = GroupId(point.group);
        let index = (point.index > 0).then_some(point.index);
        let one = audit_local(ports, &request, group, index).await?;
        return Ok(with_marks(ports, one));
    }
    let NodeReports { views, missing, .. } = reports::collect_reports(ports, scope).await;
    let mut reply =
        proto::AuditReply { missing, counts_duplicates: true, ..proto::AuditReply::default() };
    let mut marks = read_marks(marks(ports));
    let mut tenants = BTreeMap::new();
    for (group, replicas) in partitions(&views) {
        let (mut leader, mut results) = ask(ports, &request, group, &replicas, &mut marks).await;
        if may_have_changed_leader(leader, &results, reply.missing.is_empty()) {
            tokio::time::sleep(RETRY_PAUSE).await;
            let views = reports::collect_reports(ports, scope).await.views;
            let replicas = partitions(&views).remove(&group).unwrap_or(replicas);
            (leader, results) = ask(ports, &request, group, &replicas, &mut marks).await;
        }
        let mut results = merge_results(group, leader, results);
        add_tenants(&mut tenants, std::mem::take(&mut results.tenants));
        reply.partitions.push(results);
    }
    reply.tenants = tenants.into_values().collect();
    for partition in &mut reply.partitions {
        check_marks(partition, &marks);
    }
    Ok(reply)
}

/// Whether a change of leader can explain a partition's results. While nodes are missing, the lack
/// of a leader may last, and repeating the audit of every partition would only delay the reply.
fn may_have_changed_leader(
    leader: Option<NodeId>,
    results: &ReplicaResults,
    all_responded: bool,
) -> bool {
    // A failure of the connection has the same code, and a source.
    let is_not_reached = |it: &Status| it.code() == Code::Unavailable && it.source().is_none();
    results.iter().any(|(_, one)| match one {
        Ok(_) => leader.is_none() && all_responded,
        Err(status) => is_not_reached(status),
    })
}

/// Adds the tenants' figures of one partition to their sums.
fn add_tenants(
    sums: &mut BTreeMap<String, proto::AuditedTenant>,
    parts: Vec<proto::AuditedTenant>,
) {
    for part in parts {
        let sum = sums.entry(part.name.clone()).or_default();
        sum.name = part.name;
        sum.accepted += part.accepted;
        sum.delivered += part.delivered;
        sum.bounced += part.bounced;
        sum.deleted += part.deleted;
        sum.queued_recipients += part.queued_recipients;
        sum.queued_bytes += part.queued_bytes;
    }
}

/// Maps each partition to its replicas on the nodes that responded. The map of a partition may be
/// empty.
fn partitions(views: &reports::Views) -> BTreeMap<GroupId, BTreeMap<NodeId, RaftGroupStatus>> {
    let mut partitions: BTreeMap<GroupId, BTreeMap<NodeId, RaftGroupStatus>> = BTreeMap::new();
    for (node, seen) in views {
        for one in seen.iter().filter(|one| one.group.is_partition()) {
            let replicas = partitions.entry(one.group).or_default();
            if one.voters.contains(node) || one.learners.contains(node) {
                replicas.insert(*node, one.clone());
            }
        }
    }
    partitions
}

/// Audits one partition on all its replicas. Also returns its leader.
async fn ask(
    ports: &Ports,
    request: &proto::AuditRequest,
    group: GroupId,
    replicas: &BTreeMap<NodeId, RaftGroupStatus>,
    marks: &mut BTreeMap<GroupId, OutboxPosition>,
) -> (Option<NodeId>, ReplicaResults) {
    let leads = replicas.iter().filter(|(node, one)| one.leader == Some(**node));
    let leader = leads.max_by_key(|(_, one)| one.term);
    let leader = leader.map(|(node, _)| *node);
    let known = || last_index(&ports.cluster.groups(), group, replicas);
    let mut last = known();
    let alone = replicas.len() == 1;
    let mut results = Vec::new();
    for ahead in INDEX_LEADS {
        // Without a leader the log does not advance, so each replica is read at its current index.
        let index = (!alone && leader.is_some()).then_some(last + ahead);
        results = ask_replicas(ports, request, group, index, replicas).await;
        if !results.iter().any(|(_, one)| matches!(one, Err(it) if it.code() == Code::Aborted)) {
            break;
        }
        last = results
            .iter()
            .filter_map(|(_, one)| Some(one.as_ref().ok()?.partitions.first()?.applied))
            .fold(known().max(last + ahead), u64::max);
    }
    for (_, one) in &results {
        for (group, at) in one.iter().flat_map(|reply| read_marks(reply.marks.clone())) {
            let known = marks.entry(group).or_default();
            *known = at.max(*known);
        }
    }
    (leader, results)
}

/// The highest log index of a partition that this node knows of. `replicas` was collected before
/// the earlier partitions were audited and may be stale, so this node's current view, `own`, is
/// considered too.
fn last_index(
    own: &[RaftGroupStatus],
    group: GroupId,
    replicas: &BTreeMap<NodeId, RaftGroupStatus>,
) -> u64 {
    let own = own.iter().filter(|one| one.group == group).map(|one| one.last);
    replicas.values().map(|one| one.last).chain(own).max().unwrap_or(0)
}

type ReplicaResults = Vec<(NodeId, Result<proto::AuditReply, Status>)>;

async fn ask_replicas(
    ports: &Ports,
    request: &proto::AuditRequest,
    group: GroupId,
    index: Option<u64>,
    replicas: &BTreeMap<NodeId, RaftGroupStatus>,
) -> ReplicaResults {
    let point = proto::AuditPoint { group: group.0, index: index.unwrap_or(0) };
    let passed = proto::AuditRequest { point: Some(point), ..*request };
    let deadline = partition_timeout(request) + CATCH_UP_TIMEOUT;
    let others = fan_out::call_some(
        ports,
        deadline,
        |node| replicas.contains_key(&node),
        |mut peer| async move { Ok(peer.audit(passed).await.map(|it| it.into_inner())) },
    );
    let own = async {
        if !replicas.contains_key(&ports.cluster.me()) {
            return None;
        }
        Some(audit_local(ports, request, group, index).await)
    };
    let (own, (mut results, missing)) = tokio::join!(own, others);
    results
        .extend(missing.into_iter().map(|it| (NodeId(it.node), Err(Status::unknown(it.reason)))));
    results.extend(own.map(|own| (ports.cluster.me(), own.map(|one| with_marks(ports, one)))));
    results.sort_by_key(|(node, _)| *node);
    results
}

/// Merges the results of a partition's replicas. The leader's result is authoritative, and the
/// others must have the same state.
fn merge_results(
    group: GroupId,
    leader: Option<NodeId>,
    results: ReplicaResults,
) -> proto::AuditedPartition {
    let mut audited: Vec<(NodeId, proto::AuditedPartition)> = Vec::new();
    let mut failed = Vec::new();
    for (node, one) in results {
        match one.map(|reply| reply.partitions.into_iter().next()) {
            Ok(Some(one)) => audited.push((node, one)),
            Ok(None) => failed.push(format!("{node} returned no result")),
            Err(it) => {
                failed.push(format!("{node} could not be audited: {}", fan_out::reason(&it)))
            }
        }
    }
    let best = audited.iter().position(|(node, _)| Some(*node) == leader);
    let best = best.or_else(|| {
        let newest = audited.iter().enumerate().max_by_key(|(_, (_, one))| one.applied);
        newest.map(|(at, _)| at)
    });
    let Some(best) = best else {
        if failed.is_empty() {
            failed.push("no reachable node has a replica".to_owned());
        }
        return proto::AuditedPartition {
            name: group.to_string(),
            group: group.0,
            findings: failed,
            unfinished: true,
            ..proto::AuditedPartition::default()
        };
    };
    let (node, mut sum) = audited.swap_remove(best);
    sum.led = leader == Some(node);
    if leader.is_none() {
        sum.findings.push("it has no leader: the result may be out of date".to_owned());
    }
    sum.findings.append(&mut failed);
    for (other, one) in audited {
        if one.unfinished || sum.unfinished {
            continue;
        }
        if one.applied == sum.applied && one.checksum == sum.checksum {
            sum.agreeing.push(other.0);
        } else if one.applied == sum.applied {
            sum.findings.push(format!(
                "the state of {other} differs from that of {node} at entry {}: {} and {}",
                sum.applied, one.checksum, sum.checksum
            ));
        }
        let at = |finding: &String| format!("on {other}: {finding}");
        let own: Vec<String> = one.findings.iter().map(at).collect();
        sum.findings.extend(own);
        sum.more_findings += one.more_findings;
    }
    sum
}

/// Audits this node's replica of one partition.
async fn audit_local(
    ports: &Ports,
    request: &proto::AuditRequest,
    group: GroupId,
    index: Option<u64>,
) -> Result<proto::AuditedPartition, Status> {
    let point =
        AuditPoint { group, index, bodies: !request.no_bodies, most: partition_timeout(request) };
    let node = ports.cluster.me().0;
    match ports.examine.audit(point).await {
        Ok(audited) => Ok(partition(node, audited)),
        Err(AuditError::Expired) => Ok(proto::AuditedPartition {
            name: group.to_string(),
            group: group.0,
            node,
            unfinished: true,
            findings: vec![format!(
                "the scan did not finish within {} s: see --timeout",
                partition_timeout(request).as_secs()
            )],
            ..proto::AuditedPartition::default()
        }),
        Err(AuditError::TooLate) => {
            Err(Status::aborted("the replica has already applied later entries"))
        }
        Err(error @ AuditError::NotReached) => Err(Status::unavailable(error.to_string())),
        Err(AuditError::Failed(text)) => Err(Status::internal(text)),
    }
}

fn partition_timeout(request: &proto::AuditRequest) -> Duration {
    match request.most_ms {
        0 => DEFAULT_TIMEOUT,
        ms => Duration::from_millis(ms),
    }
}

/// Checks that the accounting group has every row that the partition considers acknowledged.
fn check_marks(partition: &mut proto::AuditedPartition, marks: &BTreeMap<GroupId, OutboxPosition>) {
    let Some(acknowledged) = partition.acknowledged else { return };
    let at = read_mark(&acknowledged);
    let mark = marks.get(&GroupId(partition.group)).copied().unwrap_or_default();
    if at > mark {
        partition.findings.push(format!(
            "accounting rows up to {}.{} are acknowledged, but the accounting group has them \
             only up to {}.{}",
            at.index, at.n, mark.index, mark.n
        ));
    }
}

/// Builds this node's reply for a partition, including how far the accounting group has received
/// each partition's rows. These marks must be read after the scan: rows are acknowledged
/// continuously, so earlier marks could be behind what the scan saw.
fn with_marks(ports: &Ports, one: proto::AuditedPartition) -> proto::AuditReply {
    proto::AuditReply { partitions: vec![one], marks: marks(ports), ..Default::default() }
}

fn marks(ports: &Ports) -> Vec<proto::AuditMark> {
    let mark = |(group, at): (GroupId, OutboxPosition)| mark(group, at);
    ports.accounting.marks().into_iter().map(mark).collect()
}

fn mark(group: GroupId, at: OutboxPosition) -> proto::AuditMark {
    proto::AuditMark { group: group.0, index: at.index, n: at.n.into() }
}

fn read_mark(mark: &proto::AuditMark) -> OutboxPosition {
    OutboxPosition { index: mark.index, n: u16::try_from(mark.n).unwrap_or(u16::MAX) }
}

fn read_marks(marks: Vec<proto::AuditMark>) -> BTreeMap<GroupId, OutboxPosition> {
    marks.iter().map(|mark| (GroupId(mark.group), read_mark(mark))).collect()
}

fn partition(node: u64, audited: PartitionAudit) -> proto::AuditedPartition {
    proto::AuditedPartition {
        name: audited.group.to_string(),
        group: audited.group.0,
        node,
        led: false,
        applied: audited.applied,
        counted: Some(figures(audited.counted)),
        found: Some(figures(audited.found)),
        findings: audited.findings,
        more_findings: audited.more_findings,
        checksum: HEXLOWER.encode(&audited.checksum),
        agreeing: Vec::new(),
        acknowledged: Some(mark(audited.group, audited.acknowledged)),
        unfinished: false,
        tenants: audited.tenants.into_iter().map(tenant).collect(),
    }
}

fn tenant((name, f): (String, TenantAudit)) -> proto::AuditedTenant {
    proto::AuditedTenant {
        name,
        accepted: f.accepted,
        delivered: f.delivered,
        bounced: f.bounced,
        deleted: f.deleted,
        queued_recipients: f.queued_recipients,
        queued_bytes: f.queued_bytes,
    }
}

const fn figures(f: AuditTotals) -> proto::AuditFigures {
    proto::AuditFigures {
        accepted: f.accepted,
        delivered: f.delivered,
        bounced: f.bounced,
        deleted: f.deleted,
        queued_recipients: f.queued_recipients,
        queued_messages: f.queued_messages,
        held: f.held,
        due: f.due,
        unknown: f.unknown,
        possible_duplicates: f.possible_duplicates,
        rows_made: f.rows_made,
        rows_acknowledged: f.rows_acknowledged,
        rows_waiting: f.rows_waiting,
        bodies: f.bodies,
    }
}

#[cfg(test)]
mod tests;
