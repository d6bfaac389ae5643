//! Applying changes to the shared TLS state: MTA-STS policies, TLS report counters, and claims to
//! send a report.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{ClaimReport, EndReport, StsPolicies, TlsCounts};
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::tls::{ReportState, StsPolicy, TlsDay, add, day_of};
use crate::meta::model::{BadRow, Cluster};

/// The maximum number of cached policies; beyond it, those that expire first are evicted.
const MAX_POLICIES: usize = 10_000;
/// The maximum total size of the cached policies.
const MAX_POLICY_BYTES: usize = 16 << 20;
/// The maximum number of (day, domain) pairs with counters; further pairs are not counted.
const MAX_DOMAIN_DAYS: usize = 20_000;
/// How many days the TLS report counters of a day are kept after that day ends, whether or not the
/// report was sent.
const KEEP_DAYS: u32 = 4;

/// Loads the MTA-STS policies and TLS report states from the state.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    let policies = Arc::make_mut(&mut cluster.sts_policies);
    for_each_row(view, keys::STS, |_, value| {
        let policy = StsPolicy::from(decode::<proto::StsPolicy>(value)?);
        policies.insert(policy.domain.clone(), policy);
        Ok(())
    })?;
    let days = Arc::make_mut(&mut cluster.tls_days);
    for_each_row(view, keys::TLS_DAYS, |_, value| {
        let day: TlsDay = decode(value)?;
        days.insert((day.day, day.domain.clone()), ReportState::of(&day));
        Ok(())
    })
}

fn is_domain(name: &str) -> bool {
    (1..=253).contains(&name.len())
}

/// Stores or removes cached MTA-STS policies.
pub(super) fn policies(
    cluster: &mut Cluster,
    at: EntryInfo,
    command: StsPolicies,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let known = Arc::make_mut(&mut cluster.sts_policies);
    let before = known.len();
    let all = command.forget == "*";
    let now = Timestamp(at.proposed_at);
    known.retain(|domain, policy| {
        let goes = all || *domain == command.forget || policy.expires_at <= now;
        if goes {
            changes.delete(Table::State, &keys::sts(domain));
        }
        !goes
    });
    if !command.forget.is_empty() {
        return Ok(CommandResult::Changed((before - known.len()) as u64));
    }
    for row in command.policies {
        if !is_domain(&row.domain) || row.expires_at <= at.proposed_at {
            continue;
        }
        changes.put(Table::State, &keys::sts(&row.domain), &row.encode_to_vec());
        let policy = StsPolicy::from(row);
        known.insert(policy.domain.clone(), policy);
    }
    let mut bytes: usize = known.values().map(|policy| policy.text.len()).sum();
    while known.len() > MAX_POLICIES || bytes > MAX_POLICY_BYTES {
        let first = known.values().min_by_key(|policy| (policy.expires_at, &policy.domain));
        let Some(domain) = first.map(|policy| policy.domain.clone()) else { break };
        bytes -= known.remove(&domain).map_or(0, |policy| policy.text.len());
        changes.delete(Table::State, &keys::sts(&domain));
    }
    Ok(CommandResult::Done)
}

/// Adds a node's batch of counts. Also returns whether the published metadata changed; the counts
/// themselves are not published.
pub(super) fn count(
    cluster: &mut Cluster,
    at: EntryInfo,
    command: TlsCounts,
    changes: &mut dyn Changes,
) -> Result<(CommandResult, bool), MachineError> {
    let mark = keys::tls_mark(NodeId(command.node_id));
    if let Some(last) = changes.get(Table::State, &mark)? {
        let last =
            last.as_slice().try_into().map_err(|_| BadRow("the sequence number of TLS counts"))?;
        let last = u64::from_be_bytes(last);
        if command.sequence <= last {
            return Ok((CommandResult::Number(last), false));
        }
    }
    changes.put(Table::State, &mark, &command.sequence.to_be_bytes());
    let today = day_of(Timestamp(at.proposed_at));
    let mut must_publish = expire(cluster, today, changes);
    for more in command.days {
        if !is_kept(more.day, today) || !is_domain(&more.domain) {
            continue;
        }
        let key = (more.day, more.domain.clone());
        let row = keys::tls_day(key.0, &key.1);
        let mut day = match cluster.tls_days.get(&key) {
            // Counts that arrive after the report was sent are dropped.
            Some(ReportState::Ended { .. }) => continue,
            Some(_) => match changes.get(Table::State, &row)? {
                Some(value) => decode(&value)?,
                None => return Err(BadRow("a day of TLS reports").into()),
            },
            None if cluster.tls_days.len() >= MAX_DOMAIN_DAYS => continue,
            None => TlsDay { day: more.day, domain: more.domain, ..TlsDay::default() },
        };
        add(&mut day, more.policies);
        day.dropped = day.dropped.saturating_add(more.dropped);
        changes.put(Table::State, &row, &day.encode_to_vec());
        if !cluster.tls_days.contains_key(&key) {
            Arc::make_mut(&mut cluster.tls_days).insert(key, ReportState::Counting);
            must_publish = true;
        }
    }
    Ok((CommandResult::Done, must_publish))
}

/// Whether counts for `day` are still accepted on `today`.
pub const fn is_kept(day: u32, today: u32) -> bool {
    day <= today.saturating_add(1) && day.saturating_add(KEEP_DAYS) > today
}

/// Restores a day's counters from a backup, unless the cluster already has counters for that day
/// and domain.
pub(super) fn restore(
    cluster: &mut Cluster,
    at: EntryInfo,
    day: &TlsDay,
    changes: &mut dyn Changes,
) {
    let is_new = !cluster.tls_days.contains_key(&(day.day, day.domain.clone()));
    let fits = cluster.tls_days.len() < MAX_DOMAIN_DAYS && is_domain(&day.domain);
    if is_new && fits && is_kept(day.day, day_of(Timestamp(at.proposed_at))) {
        put_day(cluster, day, changes);
    }
}

/// Deletes the counters of days past their retention. Returns whether there were any.
fn expire(cluster: &mut Cluster, today: u32, changes: &mut dyn Changes) -> bool {
    let first = today.saturating_sub(KEEP_DAYS);
    if cluster.tls_days.first_key_value().is_none_or(|((day, _), _)| *day >= first) {
        return false;
    }
    let days = Arc::make_mut(&mut cluster.tls_days);
    let kept = days.split_off(&(first, String::new()));
    for (day, domain) in days.keys() {
        changes.delete(Table::State, &keys::tls_day(*day, domain));
    }
    *days = kept;
    true
}

/// Reads the counters of a day and domain whose report has not been sent yet.
fn open_day(
    cluster: &Cluster,
    (day, domain): (u32, &str),
    changes: &dyn Changes,
) -> Result<Option<TlsDay>, MachineError> {
    match cluster.tls_days.get(&(day, domain.to_owned())) {
        None | Some(ReportState::Ended { .. }) => Ok(None),
        Some(ReportState::Counting | ReportState::Claimed { .. }) => {
            let value = changes.get(Table::State, &keys::tls_day(day, domain))?;
            value.map(|value| decode(&value)).transpose()
        }
    }
}

fn put_day(cluster: &mut Cluster, day: &TlsDay, changes: &mut dyn Changes) {
    let row = keys::tls_day(day.day, &day.domain);
    changes.put(Table::State, &row, &day.encode_to_vec());
    let days = Arc::make_mut(&mut cluster.tls_days);
    days.insert((day.day, day.domain.clone()), ReportState::of(day));
}

/// Assigns the report of a completed day to a node.
pub(super) fn claim(
    cluster: &mut Cluster,
    at: EntryInfo,
    claim: &ClaimReport,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let over = claim.day < day_of(Timestamp(at.proposed_at));
    let found = open_day(cluster, (claim.day, &claim.domain), changes)?;
    let Some(day) = found.filter(|_| over && claim.node_id != 0) else {
        return Ok(CommandResult::Refused);
    };
    let others = day.claimed_by != 0 && day.claimed_by != claim.node_id;
    if others && day.claimed_until > at.proposed_at {
        return Ok(CommandResult::Refused);
    }
    let message_id =
        if day.message_id.is_empty() { claim.message_id.clone() } else { day.message_id.clone() };
    let silent = day.claimed_by != 0 && !day.untaken;
    let claimed = TlsDay {
        claimed_by: claim.node_id,
        claimed_until: claim.until,
        message_id,
        untaken: false,
        silences: day.silences.saturating_add(u32::from(silent)),
        ..day
    };
    put_day(cluster, &claimed, changes);
    Ok(CommandResult::Done)
}

/// Records the outcome of a report.
pub(super) fn end(
    cluster: &mut Cluster,
    at: EntryInfo,
    end: &EndReport,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let found = open_day(cluster, (end.day, &end.domain), changes)?;
    let Some(day) = found.filter(|day| day.claimed_by == end.node_id) else {
        return Ok(CommandResult::Refused);
    };
    if end.again {
        put_day(cluster, &TlsDay { untaken: true, ..day }, changes);
        return Ok(CommandResult::Done);
    }
    let ended_at = at.proposed_at.max(1);
    put_day(cluster, &TlsDay { ended_at, outcome: end.outcome.clone(), ..day }, changes);
    Ok(CommandResult::Done)
}
