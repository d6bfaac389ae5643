//! Manual bounce: removes queued recipients at an operator's request and sends their DSNs.
//!
//! The recipients are finished by ordinary delivery results. A recipient's removal, accounting row
//! and DSN are therefore one log entry, and a repeated entry changes nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use convoy_base::id::{Locator, QueueName};
use convoy_config::Config;
use convoy_message::Outcome;
use convoy_state::api::ReportError;
use convoy_state::codec::encode_record;
use convoy_state::model::{BatchDelay, BounceResult, Excerpt, RecipientResult, Target};
use futures_util::{StreamExt as _, stream};

use crate::content::rewrite;
use crate::outcome::attempt::{Attempt, DeliveryPath};
use crate::outcome::dsns::dsn_kind;
use crate::outcome::results::{AttemptResults, Pending};
use crate::store::QueueStore;
use crate::store::commit::commit_results;

/// How many messages are bounced concurrently. Each may have its body in memory.
const CONCURRENCY: usize = 16;

/// Bounces the targets with `outcome` and with the accounting rows that they carry.
pub(crate) async fn bounce(
    store: &QueueStore,
    config: &Config,
    targets: Vec<Target>,
    outcome: &Outcome,
) -> Result<BounceResult, ReportError> {
    let mut messages: BTreeMap<Locator, Vec<Target>> = BTreeMap::new();
    for target in targets {
        messages.entry(target.locator).or_default().push(target);
    }
    let bouncer = Bouncer { store, config, outcome };
    let work = messages.into_iter().map(|(at, targets)| bouncer.message(at, targets));
    // Every commit runs to its end even if another fails, because its claim must outlast it.
    let results: Vec<_> = stream::iter(work).buffer_unordered(CONCURRENCY).collect().await;
    let mut total = BounceResult::default();
    for result in results {
        let BounceResult { recipients, notified, in_flight } = result?;
        total.recipients += recipients;
        total.notified += notified;
        total.in_flight.extend(in_flight);
    }
    Ok(total)
}

struct Bouncer<'a> {
    store: &'a QueueStore,
    config: &'a Config,
    outcome: &'a Outcome,
}

impl Bouncer<'_> {
    async fn message(
        &self,
        at: Locator,
        targets: Vec<Target>,
    ) -> Result<BounceResult, ReportError> {
        let led = self.store.source.led().into_iter().find(|(group, _)| *group == at.group);
        let (_, term) = led.ok_or(ReportError::LostLeadership)?;
        let claim = self.store.claims.take(at, targets.iter().map(|target| target.recipient));
        let mut claimed = claim.as_ref().map(|claim| claim.recipients.clone()).unwrap_or_default();
        claimed.sort_unstable();
        let (free, in_flight): (Vec<_>, _) =
            targets.into_iter().partition(|one| claimed.binary_search(&one.recipient).is_ok());
        let mut done = BounceResult { in_flight, ..BounceResult::default() };
        let Some(mut stored) = self.store.source.load_excerpt(at, &claimed).await else {
            return Ok(BounceResult::default());
        };
        let sender = stored.envelope.sender.clone();
        for (queue, targets) in open_by_queue(&stored, free) {
            stored.envelope.sender = sender.clone();
            rewrite::rewrite_sender(self.config, &queue.vmta, &mut stored.envelope);
            done.recipients += targets.len() as u64;
            done.notified += self.commit(term, &stored, &queue, targets).await?;
        }
        Ok(done)
    }

    /// Bounces a message's recipients in one queue, and returns how many of them a DSN reports.
    async fn commit(
        &self,
        term: u64,
        stored: &Excerpt,
        queue: &QueueName,
        targets: Vec<Target>,
    ) -> Result<u64, ReportError> {
        let (settings, path) =
            (self.config.queue(&queue.domain, &queue.vmta), DeliveryPath::default());
        let no_body = Bytes::new();
        let attempt = self.store.attempt((self.config, &settings), (stored, &no_body), &path);
        let pending = |target: Target| {
            let result = RecipientResult::new(target.recipient, self.outcome.clone(), attempt.now);
            let result = RecipientResult { record: target.record.map(encode_record), ..result };
            Pending { dsn: dsn_kind(&attempt, &result), result, row_for: None }
        };
        let pending: Vec<_> = targets.into_iter().map(pending).collect();
        let notified = pending.iter().filter(|one| one.dsn.is_some()).count() as u64;
        // If the body is damaged, the DSN is sent without the original message's content.
        let body = match notified {
            0 => Bytes::new(),
            _ => self.store.source.body(stored.locator).await.unwrap_or_default(),
        };
        let results = AttemptResults::new(&Attempt { body: &body, ..attempt }, pending);
        match commit_results(self.store, term, None, results, BatchDelay::No).await {
            true => Ok(notified),
            false if self.store.is_stopping() => Err(ReportError::Stopping),
            false => Err(ReportError::LostLeadership),
        }
    }
}

/// Groups the targets that are still queued by their queue, whose settings apply to the DSN.
fn open_by_queue(stored: &Excerpt, targets: Vec<Target>) -> BTreeMap<QueueName, Vec<Target>> {
    let mut targets: BTreeMap<_, _> = targets.into_iter().map(|one| (one.recipient, one)).collect();
    let mut queues: BTreeMap<QueueName, Vec<Target>> = BTreeMap::new();
    for target in stored.waiting.iter().filter_map(|waiting| targets.remove(&waiting.recipient)) {
        let queue = &stored.recipient(target.recipient).queue;
        queues.entry(queue.clone()).or_default().push(target);
    }
    queues
}

#[cfg(test)]
mod tests {
    use convoy_message::{Class, Notify, Record, RecordType, Status};
    use convoy_state::model::PauseRules;

    use super::*;
    use crate::outcome::classify::local_outcome;
    use crate::testing::Message;
    use crate::tests::{Harness, to};
    use convoy_base::clock::Timestamp;

    fn paused() -> Harness {
        let site = Harness::start("");
        let paused_queues = vec!["*/*".to_owned()];
        site.queue.pause_rules.send_replace(PauseRules::of_patterns(paused_queues, Vec::new()));
        site
    }

    /// Returns the numbers of bounced, notified and skipped recipients.
    async fn bounce(site: &Harness, locator: Locator, recipients: &[u16]) -> (u64, u64, usize) {
        let record = Some(Record::new(RecordType::Bounce, Timestamp::now()));
        let target = |&recipient: &u16| Target { locator, recipient, record: record.clone() };
        let outcome = local_outcome(Class::Bounced, Status(5, 0, 0), "deleted by administrator");
        let targets = recipients.iter().map(target).collect();
        let done = site.delivery.bounce_targets(targets, &outcome).await.unwrap();
        (done.recipients, done.notified, done.in_flight.len())
    }

    fn dsns(site: &Harness) -> Vec<String> {
        site.queue.inspect(|state| {
            let dsns = state.reports.iter().filter_map(|report| report.notice.as_ref());
            dsns.map(|dsn| String::from_utf8_lossy(&dsn.body).into_owned()).collect()
        })
    }

    #[actix_rt::test]
    async fn each_recipient_is_reported_once_and_not_while_it_is_in_flight() {
        let site = paused();
        let message = site.queue.submit(to(&["a@x.example", "b@x.example", "c@y.example"]));
        site.queue.change(message, |waiting| waiting.held = true);
        let being_sent = site.delivery.shared.store.claims.take(message, [1]).unwrap();
        assert_eq!(bounce(&site, message, &[0, 1, 2]).await, (2, 2, 1));
        drop(being_sent);
        assert_eq!(bounce(&site, message, &[0, 1, 2]).await, (1, 1, 0));
        assert_eq!(bounce(&site, message, &[0, 1, 2]).await, (0, 0, 0));
        let dsns = dsns(&site);
        for rcpt in ["a@x.example", "b@x.example", "c@y.example"] {
            assert_eq!(dsns.iter().filter(|dsn| dsn.contains(rcpt)).count(), 1, "{dsns:?}");
        }
        for text in ["Action: failed", "Status: 5.0.0", "deleted by admin", "Subject: test"] {
            assert!(dsns[0].contains(text), "{text} in {}", dsns[0]);
        }
        assert_eq!(site.queue.inspect(|state| (state.rows().len(), state.messages.len())), (3, 0));
    }

    #[actix_rt::test]
    async fn notify_and_the_null_sender_suppress_the_dsn() {
        let site = paused();
        for message in [
            Message { notify: Notify::Never, ..Message::default() },
            Message { from: "", ..Message::default() },
        ] {
            assert_eq!(bounce(&site, site.queue.submit(message), &[0]).await, (1, 0, 0));
        }
        assert!(dsns(&site).is_empty());
    }
}
