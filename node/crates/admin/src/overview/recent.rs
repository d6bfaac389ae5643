//! The providers' recent results and replies, from the table of outcomes.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::admin::ProviderOverview;
use convoy_proto::backlog::Trouble;
use convoy_proto::labels;
use convoy_proto::lookups::Counts;
use convoy_proto::outcomes::Label;

use super::trouble;
use crate::accounting::outcomes::{Attempts, collected_attempts};
use crate::ports::Ports;

/// How long the overview waits for the table before it uses the nodes' own counts.
pub(super) const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Recent {
    /// Each provider's results by reply. The reply is empty for deliveries and for rare replies.
    replies: HashMap<String, Vec<(String, Counts)>>,
    /// Each provider's failed attempts that gave no recipient a result.
    inconclusive: HashMap<String, u64>,
    /// The latest results may be missing, so the nodes' own counts are better.
    is_behind: bool,
}

impl Recent {
    pub(super) async fn read(ports: &Ports) -> Self {
        let by = [Label::Provider, Label::Reply, Label::Attempted];
        let read = collected_attempts(ports, RECENT_WINDOW, by, None);
        let found = tokio::time::timeout(TIMEOUT, read).await.ok().flatten();
        let (groups, is_behind) = found.unwrap_or_default();
        let mut recent = Self { is_behind, ..Self::default() };
        for Attempts { values: [provider, reply, attempted], counts } in groups {
            let Some(provider) = provider else { continue };
            let replies = recent.replies.entry(provider.clone()).or_default();
            if attempted.as_deref() == Some(labels::INCONCLUSIVE) {
                *recent.inconclusive.entry(provider).or_default() += counts.deferred;
            } else {
                replies.push((reply.unwrap_or_default(), counts));
            }
        }
        recent
    }

    /// Replaces the counts of a provider that the table names, unless the table is behind. If too
    /// much of its mail fails, its error becomes the commonest reply of those failures.
    pub(super) fn apply(&self, provider: &mut ProviderOverview, conditions: &BTreeSet<Trouble>) {
        let name = provider.name.to_ascii_lowercase();
        let Some(replies) = self.replies.get(&name) else { return };
        let total = |of: fn(&Counts) -> u64| replies.iter().map(|(_, it)| of(it)).sum::<u64>();
        if !self.is_behind {
            provider.delivered = total(|it| it.delivered);
            provider.inconclusive = self.inconclusive.get(&name).copied().unwrap_or(0);
            provider.deferred = total(|it| it.deferred) + provider.inconclusive;
            // The bounces that follow from a refused connection are no attempts of their own.
            let of_connections = if provider.inconclusive > 0 { provider.bounced } else { 0 };
            provider.bounced = total(|it| it.bounced).max(of_connections);
        }
        // A failed connection is no recipient's outcome, so only the nodes know its error.
        if conditions.contains(&Trouble::Unreachable) {
            return;
        }
        let failures = trouble::high_shares_of(provider).flat_map(|(_, outcome)| {
            replies.iter().map(move |(reply, it)| {
                (if outcome == labels::DEFERRED { it.deferred } else { it.bounced }, reply)
            })
        });
        let commonest = failures.filter(|(count, reply)| *count > 0 && !reply.is_empty()).max();
        if let Some((_, reply)) = commonest {
            provider.last_error.clone_from(reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quoted_reply_is_the_commonest_of_the_outcome_whose_share_is_too_high() {
        for (name, delivered, condition, expected) in [
            ("A.test", 0, None, (25, "421 later")),
            ("a.test", 0, Some(Trouble::Backoff), (25, "421 later")),
            ("a.test", 100, None, (25, "550 spam")),
            ("a.test", 1000, None, (25, "latest")),
            ("a.test", 0, Some(Trouble::Unreachable), (25, "latest")),
            ("b.test", 0, None, (7, "latest")),
        ] {
            let replies = [
                ("", delivered, 0, 0),
                ("421 later", 0, 30, 0),
                ("550 spam", 0, 0, 24),
                ("552 full", 0, 0, 1),
            ];
            let replies = replies.map(|(reply, delivered, deferred, bounced)| {
                (reply.to_owned(), Counts { delivered, deferred, bounced, ..Counts::default() })
            });
            let replies = HashMap::from([("a.test".to_owned(), replies.to_vec())]);
            let recent = Recent { replies, is_behind: false, ..Recent::default() };
            let (name, last_error) = (name.to_owned(), "latest".to_owned());
            let mut one = ProviderOverview { name, last_error, bounced: 7, ..Default::default() };
            recent.apply(&mut one, &condition.into_iter().collect());
            assert_eq!((one.bounced, one.last_error.as_str()), expected);
        }
    }

    #[test]
    fn the_bounces_after_a_refused_greeting_stay_in_the_counts() {
        let replies = HashMap::from([("a.test".to_owned(), Vec::new())]);
        let inconclusive = HashMap::from([("a.test".to_owned(), 1)]);
        let mut one = ProviderOverview { name: "a.test".into(), bounced: 90, ..Default::default() };
        Recent { replies, inconclusive, is_behind: false }.apply(&mut one, &BTreeSet::new());
        assert_eq!((one.deferred, one.bounced), (1, 90));
    }

    #[test]
    fn a_table_that_is_behind_gives_the_reply_but_not_the_counts() {
        let replies = [("550 spam", 24), ("552 full", 1)]
            .map(|(reply, bounced)| (reply.to_owned(), Counts { bounced, ..Counts::default() }));
        let replies = HashMap::from([("a.test".to_owned(), replies.to_vec())]);
        let recent = Recent { replies, is_behind: true, ..Recent::default() };
        let (name, last_error) = ("a.test".to_owned(), "552 full".to_owned());
        let mut one = ProviderOverview { name, last_error, bounced: 90, ..Default::default() };
        recent.apply(&mut one, &BTreeSet::new());
        assert_eq!((one.bounced, one.last_error.as_str()), (90, "550 spam"));
    }
}
