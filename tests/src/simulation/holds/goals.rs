//! Compares what has happened during an incident with the goals of holds.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::incident::{Group, Incident};
use super::mail::Mail;
use super::receivers::Log;

const MAX_NODE_BOUNCES: usize = 25;
const MAX_OTHER_BOUNCES: usize = 50;
const MAX_OFFERED_AGAIN: usize = 6;
/// How long a failing node's mail may wait once the node has had [`MAX_NODE_BOUNCES`] messages.
const NODE_DELAY: Duration = Duration::from_secs(65);
const BYSTANDER_DELAY: Duration = Duration::from_secs(15);
/// How long held mail may take after the repair. The intervals between probes double.
const RELEASE_TIME: Duration = Duration::from_mins(5);

/// How long deferred mail may take after the repair, by the schedule of `mtad init`.
const RETRY_TIME: Duration = Duration::from_mins(21);
/// A finding appears within this time of the 20th deferred recipient.
const FINDING_DELAY: Duration = Duration::from_secs(30);
const GREYLISTING_TIME: Duration = Duration::from_secs(400);

/// What the client and the operator have seen.
#[derive(Default)]
pub(super) struct Observations {
    /// When each message was accepted.
    pub(super) accepted: Vec<Instant>,
    /// The messages with a bounce in the accounting files.
    pub(super) bounces: HashSet<usize>,
    /// The number of suppressions without an expiry.
    pub(super) permanent: usize,
    /// The last state of each hold, by its id.
    pub(super) holds: BTreeMap<String, Value>,
    /// The nodes that a hold has blamed.
    pub(super) held_nodes: BTreeSet<String>,
    /// The nodes that a finding has blamed.
    pub(super) named_nodes: BTreeSet<String>,
    /// The names and subjects of all findings, after each change.
    pub(super) findings: Vec<(Instant, String)>,
    /// The name and subject of each finding that has been listed.
    pub(super) subjects: BTreeSet<String>,
}

impl Incident {
    /// How long after the last submission the goals are decided.
    pub(super) fn drain_time(&self) -> Duration {
        match self.group {
            _ if self.comparison.is_some() => 2 * super::comparison::ALLOWED_DELAY,
            group if group.is_node() => NODE_DELAY,
            group if group.is_harmless() => BYSTANDER_DELAY,
            group if group.is_deferred() => RETRY_TIME,
            _ => RELEASE_TIME,
        }
    }
}

/// Logs the figures, and returns the missed goals. `id` is that of the incident's node.
pub(super) fn check(
    incident: &Incident,
    id: &str,
    mail: &[Mail],
    log: &Log,
    seen: &Observations,
) -> Vec<String> {
    // A failing node can also get some mail for the receivers of other nodes.
    let (hit, bystanders): (Vec<_>, Vec<_>) =
        mail.iter().partition(|it| it.is_in_group || log.refusals.contains_key(&it.number));
    let has_bounced = |it: &Mail| seen.bounces.contains(&it.number);
    let is_late = |it: &Mail, since: Instant, allowed: Duration| {
        let due = seen.accepted[it.number].max(since) + allowed;
        log.arrivals.get(&it.number).is_none_or(|at| *at > due)
    };
    let (group, began) = (incident.group, seen.accepted[0]);
    let bounced = hit.iter().filter(|it| has_bounced(it)).count();
    let rest = hit.iter().filter(|it| !has_bounced(it));
    let delayed = bystanders.iter().filter(|it| is_late(it, began, BYSTANDER_DELAY)).count();

    // Each goal is a figure with its upper bound.
    let mut goals = vec![("Bystanders: delayed or bounced", delayed, 0)];
    if group.is_node() {
        let evident = seen.accepted[hit[MAX_NODE_BOUNCES - 1].number];
        let late = rest.filter(|it| is_late(it, evident, NODE_DELAY)).count();
        let is_named = seen.named_nodes.contains(id);
        goals.push(("Bounces: messages of the node", bounced, MAX_NODE_BOUNCES));
        goals.push(("Late: other messages of the node", late, 0));
        goals.push(("Unnamed: failing nodes without a finding", (!is_named).into(), 0));
    } else if group.is_harmless() {
        goals.push(("Blamed: healthy nodes", seen.held_nodes.union(&seen.named_nodes).count(), 0));
        if group == Group::RejectedCampaign {
            goals.push(("Hidden: rejected messages without a bounce", rest.count(), 0));
        }
    } else {
        let missing = rest.filter(|it| !log.arrivals.contains_key(&it.number)).count();
        goals.push(("Bounces: messages of the group", bounced, MAX_OTHER_BOUNCES));
        goals.push(("Missing: other messages of the group after the repair", missing, 0));
    }
    if group.is_deferred() {
        goals.extend(of_findings(incident, &hit, seen));
    } else if !group.is_harmless() {
        goals.push(("Suppressed: recipients without an expiry", seen.permanent, 0));
        if incident.reply.is_final() && !incident.reply.is_block() {
            let most = log.offered_again.values().map(HashSet::len).max().unwrap_or(0);
            goals.push((
                "SecondAddress: refused recipients at one receiver",
                most,
                MAX_OFFERED_AGAIN,
            ));
        }
    }

    for hold in seen.holds.values() {
        eprintln!("hold: {hold}");
    }
    eprintln!("nodes with a hold: {:?}, with a finding: {:?}", seen.held_nodes, seen.named_nodes);
    let (all, refused, others) = (hit.len(), log.refusals.len(), bystanders.len());
    eprintln!("{all} in the group, {refused} refused, {bounced} bounced; {others} bystanders");
    let judge = |(what, figure, bound)| {
        let line = format!("{what}: {figure} (at most {bound})");
        eprintln!("{line}");
        (figure > bound).then_some(line)
    };
    goals.into_iter().filter_map(judge).collect()
}

/// One finding names the deferred mail, from soon after it begins to wait until the repair or later.
fn of_findings(
    incident: &Incident,
    hit: &[&Mail],
    seen: &Observations,
) -> Vec<(&'static str, usize, usize)> {
    let began = seen.accepted[0];
    for (at, all) in &seen.findings {
        eprintln!("findings after {:?}: {all}", *at - began);
    }
    if incident.group == Group::SlowDomain {
        return vec![("Findings: changes of the list", seen.findings.len(), 0)];
    }
    let domain = hit[0].to.rsplit('@').next().unwrap_or_default();
    // Such a reply may be greylisting.
    let admits_fault =
        ["4.3.", "4.4.", "4.5."].iter().any(|it| incident.reply.text[4..].starts_with(it));
    let is_vague = incident.reply.reading == "unknown" && !admits_fault;
    let grace = if is_vague { GREYLISTING_TIME } else { Duration::ZERO };
    let is_right = matches!(&seen.findings[..], [(start, named), (end, none)]
        if *named == format!("ProviderInTrouble {domain}")
            && none.is_empty()
            && *start <= seen.accepted[hit[19].number] + FINDING_DELAY + grace
            && *end >= began + incident.duration + incident.aftermath);
    vec![("Findings: other than one that lasts", (!is_right).into(), 0)]
}
