//! TLS state shared by all nodes: cached MTA-STS policies and the counters for TLS reports
//! (TLSRPT).

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, NodeId};
use convoy_proto::storage as proto;
pub use convoy_proto::storage::{TlsDay, TlsFailure, TlsPolicyCounts, TlsPolicyKind};
use proto::cluster_change::Kind;

use crate::meta::change::Change;

/// The maximum number of distinct policies counted per domain and day.
const MAX_POLICIES: usize = 8;
/// The maximum number of distinct failure details counted per domain and day.
const MAX_DETAILS: usize = 32;
/// The length, in characters, to which a failure reason is truncated.
const DETAIL_CHARS: usize = 200;
/// The length of a day in milliseconds.
const DAY: u64 = 86_400_000;

/// A domain's MTA-STS policy as it was fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StsPolicy {
    /// The domain, lower case, A-labels.
    pub domain: String,
    /// The policy id from the domain's TXT record.
    pub id: String,
    /// The policy's text.
    pub text: String,
    /// When the policy was fetched.
    pub fetched_at: Timestamp,
    /// When the cached policy expires.
    pub expires_at: Timestamp,
}

impl From<&StsPolicy> for proto::StsPolicy {
    fn from(policy: &StsPolicy) -> Self {
        Self {
            domain: policy.domain.clone(),
            id: policy.id.clone(),
            text: policy.text.clone(),
            fetched_at: policy.fetched_at.0,
            expires_at: policy.expires_at.0,
        }
    }
}

impl From<proto::StsPolicy> for StsPolicy {
    fn from(row: proto::StsPolicy) -> Self {
        Self {
            domain: row.domain,
            id: row.id,
            text: row.text,
            fetched_at: Timestamp(row.fetched_at),
            expires_at: Timestamp(row.expires_at),
        }
    }
}

/// The state of the TLS report for one domain and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportState {
    /// Not sent yet: the day is not over, or no node has claimed the report.
    Counting,
    /// A node has claimed the report and is about to send it.
    Claimed {
        /// The node that holds the claim.
        by: NodeId,
        /// When the claim expires and another node may take over.
        until: Timestamp,
    },
    /// The report was sent or abandoned.
    Ended {
        /// When the report was sent or abandoned.
        at: Timestamp,
        /// A human-readable description of the outcome.
        outcome: String,
    },
}

impl ReportState {
    /// Derives the state from a stored row.
    #[must_use]
    pub fn of(row: &TlsDay) -> Self {
        match (row.ended_at, row.claimed_by) {
            (0, 0) => Self::Counting,
            (0, by) => Self::Claimed { by: NodeId(by), until: Timestamp(row.claimed_until) },
            (at, _) => Self::Ended { at: Timestamp(at), outcome: row.outcome.clone() },
        }
    }
}

/// The UTC day of a time, counted from 1970.
#[must_use]
pub fn day_of(at: Timestamp) -> u32 {
    u32::try_from(at.0 / DAY).unwrap_or(u32::MAX)
}

/// The beginning of a UTC day.
#[must_use]
pub const fn day_start(day: u32) -> Timestamp {
    Timestamp(day as u64 * DAY)
}

/// Merges further counts for the same domain and day into `day`.
pub fn add(day: &mut TlsDay, more: Vec<TlsPolicyCounts>) {
    for counts in more {
        let same = |known: &TlsPolicyCounts| {
            known.kind == counts.kind && known.strings == counts.strings && known.mx == counts.mx
        };
        let room = day.policies.len() < MAX_POLICIES;
        let mut details: usize = day.policies.iter().map(|policy| policy.details.len()).sum();
        let at = day.policies.iter().position(same);
        let known = match at {
            Some(at) => &mut day.policies[at],
            None if room => {
                day.policies.push(TlsPolicyCounts {
                    details: Vec::new(),
                    successes: 0,
                    failures: 0,
                    ..counts.clone()
                });
                let last = day.policies.len() - 1;
                &mut day.policies[last]
            }
            None => {
                day.dropped = day.dropped.saturating_add(counts.successes + counts.failures);
                continue;
            }
        };
        known.successes = known.successes.saturating_add(counts.successes);
        known.failures = known.failures.saturating_add(counts.failures);
        for detail in counts.details {
            add_detail(&mut known.details, detail, &mut details);
        }
    }
}

/// Adds the failures in `more` to the entry of `known` that has the same details. Once the limit on
/// distinct details is reached, failures with new details are added to a fallback entry that
/// records only the result type.
fn add_detail(known: &mut Vec<TlsFailure>, mut more: TlsFailure, kinds: &mut usize) {
    if more.detail.len() > DETAIL_CHARS {
        more.detail = more.detail.chars().take(DETAIL_CHARS).collect();
    }
    let blank = |count| TlsFailure { count, ..TlsFailure::default() };
    let like = |one: &TlsFailure| TlsFailure { count: 0, ..one.clone() };
    let wanted = like(&more);
    if let Some(same) = known.iter_mut().find(|one| like(one) == wanted) {
        same.count = same.count.saturating_add(more.count);
        return;
    }
    if *kinds < MAX_DETAILS {
        *kinds += 1;
        known.push(more);
        return;
    }
    // There are few result types, so the number of these fallback entries is small too.
    let general = TlsFailure { result: more.result, ..blank(0) };
    match known.iter_mut().find(|one| like(one) == general) {
        Some(same) => same.count = same.count.saturating_add(more.count),
        None => known.push(TlsFailure { count: more.count, ..general }),
    }
}

impl Change {
    /// Stores MTA-STS policies in the shared cache.
    #[must_use]
    pub fn sts_policies(policies: &[StsPolicy]) -> Self {
        Self::of(Kind::StsPolicies(proto::cluster_change::StsPolicies {
            policies: policies.iter().map(Into::into).collect(),
            forget: String::new(),
        }))
    }

    /// Removes the cached policy of a domain (`*` for all) and yields the number removed.
    #[must_use]
    pub fn forget_sts_policies(domain: &str) -> Self {
        Self::of(Kind::StsPolicies(proto::cluster_change::StsPolicies {
            policies: Vec::new(),
            forget: domain.to_owned(),
        }))
    }

    /// Adds a batch of counts from `node`. `sequence` increases with each batch. A batch that was
    /// already added has no effect and yields the sequence number of the last batch added.
    #[must_use]
    pub fn tls_counts(node: NodeId, sequence: u64, days: Vec<TlsDay>) -> Self {
        let node_id = node.0;
        Self::of(Kind::TlsCounts(proto::cluster_change::TlsCounts { node_id, sequence, days }))
    }

    /// Claims the report of a completed day for `node` until `until`. Refused if the report was
    /// already sent or another node has claimed it.
    #[must_use]
    pub fn claim_report(
        (day, domain): (u32, &str),
        node: NodeId,
        until: Timestamp,
        id: MessageId,
    ) -> Self {
        Self::of(Kind::ClaimReport(proto::cluster_change::ClaimReport {
            day,
            domain: domain.to_owned(),
            node_id: node.0,
            until: until.0,
            message_id: id.0.to_be_bytes().to_vec().into(),
        }))
    }

    /// Records the outcome of a report. Refused unless `node` has claimed it.
    #[must_use]
    pub fn end_report((day, domain): (u32, &str), node: NodeId, outcome: &str) -> Self {
        Self::of(Kind::EndReport(proto::cluster_change::EndReport {
            day,
            domain: domain.to_owned(),
            node_id: node.0,
            outcome: outcome.to_owned(),
            again: false,
        }))
    }

    /// Records that no destination accepted a report that `node` has claimed, so that it is retried
    /// when the claim expires. Without this change, the report would be treated as possibly
    /// delivered.
    #[must_use]
    pub fn untaken_report((day, domain): (u32, &str), node: NodeId) -> Self {
        Self::of(Kind::EndReport(proto::cluster_change::EndReport {
            day,
            domain: domain.to_owned(),
            node_id: node.0,
            outcome: String::new(),
            again: true,
        }))
    }
}

/// The counts that a node has collected but not yet proposed, by day and domain.
pub type Days = BTreeMap<(u32, String), TlsDay>;

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(kind: TlsPolicyKind, line: &str, ok: u64, failed: &[(&str, u64)]) -> TlsPolicyCounts {
        let detail = |(mx, count): &(&str, u64)| TlsFailure {
            result: "validation-failure".to_owned(),
            mx: (*mx).to_owned(),
            count: *count,
            ..TlsFailure::default()
        };
        TlsPolicyCounts {
            kind: kind.into(),
            strings: vec![line.to_owned()],
            mx: Vec::new(),
            successes: ok,
            failures: failed.iter().map(|(_, count)| count).sum(),
            details: failed.iter().map(detail).collect(),
        }
    }

    #[test]
    fn the_same_policy_and_failure_are_added_up() {
        let mut day = TlsDay::default();
        add(&mut day, vec![counts(TlsPolicyKind::Sts, "a", 2, &[("mx1", 1)])]);
        add(&mut day, vec![counts(TlsPolicyKind::Sts, "a", 3, &[("mx1", 2), ("mx2", 1)])]);
        add(&mut day, vec![counts(TlsPolicyKind::Tlsa, "a", 1, &[])]);
        let expected = [
            counts(TlsPolicyKind::Sts, "a", 5, &[("mx1", 3), ("mx2", 1)]),
            counts(TlsPolicyKind::Tlsa, "a", 1, &[]),
        ];
        assert_eq!(day.policies, expected);
    }

    #[test]
    fn a_day_does_not_grow_without_bound_and_loses_no_session() {
        let mut day = TlsDay::default();
        for number in 0..200u64 {
            let line = format!("policy {}", number % 20);
            let mx = format!("mx{number}");
            add(&mut day, vec![counts(TlsPolicyKind::Sts, &line, 1, &[(&mx, 1)])]);
        }
        assert_eq!(day.policies.len(), MAX_POLICIES);
        let details: usize = day.policies.iter().map(|policy| policy.details.len()).sum();
        assert!(details <= MAX_DETAILS + MAX_POLICIES, "{details}");
        let counted: u64 = day.policies.iter().map(|p| p.successes + p.failures).sum();
        assert_eq!(counted + day.dropped, 400);
        let detailed: u64 =
            day.policies.iter().flat_map(|p| &p.details).map(|detail| detail.count).sum();
        assert_eq!(detailed, day.policies.iter().map(|p| p.failures).sum::<u64>());
    }

    #[test]
    fn days_begin_at_midnight() {
        assert_eq!(day_of(Timestamp(0)), 0);
        assert_eq!(day_of(Timestamp(DAY - 1)), 0);
        assert_eq!(day_of(day_start(20_000)), 20_000);
    }
}
