//! Counts the recipients in this node's part of a queue by what they wait for (a *census*), and
//! adds up the counts of several nodes.
//!
//! Reading every recipient of a long queue would take too long. The total and the number on hold
//! are exact, and the others are divided among the causes in the proportions of a sample. For a
//! short queue, the sample has all recipients.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_message::{Envelope, Outcomes, Status};
use convoy_proto::admin::QueueRow;
use convoy_proto::backlog::{Cause, CensusRequest, LimitInUse, QueueCensus, Stuck, Waiting};
use convoy_proto::waves::Wave;
use convoy_state::blocker::{Mail, QueueFacts, blocker};
use convoy_state::meta::queue_pattern::{PauseMatcher, matches};
use convoy_state::model::{OpenRecipient, PauseRules};
use convoy_state::sample::{SampleSize, Sampled};
use tokio::time::{Instant, timeout_at};

use super::cause::{self, earlier, group, merge};
use super::limit::{MEMORY_LIMIT, NODE_CONNECTION_LIMIT};
use super::stuck;
use crate::ports::{LimitUsage, Ports, samples};
use crate::queues::{limits, waves};

/// Maximum number of queues in one census. The protocol documents this number.
pub(crate) const MAX_QUEUES: usize = 200;
/// The size of each sample, and the time for all of them. Both times are below
/// [`crate::rpc::fan_out::DEADLINE`].
const THOROUGH: (SampleSize, Duration) =
    (SampleSize { keys: 100_000, rows: 1000 }, Duration::from_millis(1500));
const QUICK: (SampleSize, Duration) =
    (SampleSize { keys: 10_000, rows: 100 }, Duration::from_millis(500));

/// The census of each requested queue in the partitions that this node leads.
pub(crate) async fn here(ports: &Ports, request: &CensusRequest) -> Vec<QueueCensus> {
    let (size, time) = if request.is_thorough { THOROUGH } else { QUICK };
    let deadline = Instant::now() + time;
    let mut has_time = timeout_at(deadline, ports.queue.counted()).await.is_ok();
    let rules = ports.queue.pause_rules();
    let (node, mut all) = (Node::new(ports, &rules), Vec::new());
    let known = &ports.monitor.samples;
    known.lock().expire(&rules, monotonic());
    for name in request.queues.iter().take(MAX_QUEUES) {
        let Ok(queue) = name.parse::<QueueName>();
        let fresh = known.lock().get(&queue, samples::FRESH, monotonic());
        let (now, mut sampled) = (Timestamp::now(), fresh.filter(|_| !request.is_thorough));
        if sampled.is_none() && has_time {
            match timeout_at(deadline, ports.queue.sample(&queue, now, size)).await {
                Ok(sample) => {
                    sampled = node.tally(&queue, &sample, now);
                    known.lock().put(&queue, sampled.as_ref(), monotonic());
                }
                Err(_) => has_time = false,
            }
        }
        let sampled = sampled.or_else(|| known.lock().get(&queue, samples::KEPT, monotonic()));
        all.push(node.census(&queue, sampled, now));
    }
    all
}

/// What this node knows about all its queues.
struct Node<'a> {
    ports: &'a Ports,
    config: Arc<Config>,
    pauses: PauseMatcher,
    waves: Vec<Wave>,
    recent: HashMap<QueueName, Outcomes>,
    limits: HashMap<QueueName, Vec<LimitUsage>>,
    /// `total-max-smtp-out`, if it has been reached.
    full_at: Option<u64>,
}

impl<'a> Node<'a> {
    fn new(ports: &'a Ports, rules: &PauseRules) -> Self {
        let mut limits: HashMap<_, Vec<_>> = HashMap::new();
        for limit in limits::in_force(ports) {
            limits.entry(limit.queue.clone()).or_default().push(limit);
        }
        let most = u64::from(ports.runtime.figures().most_outbound);
        Self {
            ports,
            config: ports.runtime.config(),
            pauses: PauseMatcher::new(rules),
            waves: waves::active(ports),
            recent: ports.delivery.lately().into_iter().collect(),
            limits,
            full_at: (ports.delivery.connections().current >= most).then_some(most),
        }
    }

    /// What a sample says about the recipients that are not held; `None` if it has none of them.
    fn tally(&self, queue: &QueueName, sample: &[Sampled], now: Timestamp) -> Option<QueueCensus> {
        let settings = self.config.queue(&queue.domain, &queue.vmta);
        let mut tally = Tally::new(&self.pauses, &self.waves, settings.bounce_after, now);
        tally.without_vmta = self.config.strands(queue).then_some(&*self.config);
        sample.iter().for_each(|sampled| tally.add(queue, sampled));
        let stuck = stuck::among(&tally.deferred, &self.config, &settings);
        let mut census = QueueCensus { stuck: Some(stuck), ..tally.census()? };
        if census.is_estimate {
            limit_pauses(&mut census.waiting, |group| self.most_paused(group));
        }
        Some(census)
    }

    /// The recipients that the pause of a group can cover in all queues of this node, if known.
    fn most_paused(&self, group: &Waiting) -> Option<u64> {
        let store = &self.ports.queue;
        match group.cause() {
            Cause::TenantPaused => {
                let mut tenants = store.queued_by_tenant().into_iter();
                tenants.find(|(name, _)| **name == *group.subject).map(|(_, count)| count)
            }
            // Mail without a job is not counted by job, and no mail is counted by transmission.
            Cause::JobPaused if !matches(&group.subject, "") && !self.pauses.has_transmission() => {
                let jobs = store.tenant_jobs().into_iter();
                let paused =
                    jobs.filter(|(job, _)| self.pauses.is_tenant_job_paused(&job.tenant, &job.id));
                Some(paused.map(|(_, figures)| figures.recipients).sum())
            }
            _ => None,
        }
    }

    fn census(
        &self,
        queue: &QueueName,
        sampled: Option<QueueCensus>,
        now: Timestamp,
    ) -> QueueCensus {
        let (totals, delivery) = (self.ports.queue.totals(queue), &self.ports.delivery);
        let (activity, not_held) =
            (delivery.activity_of(queue), totals.recipients.saturating_sub(totals.held));
        let mut census = match sampled {
            _ if not_held == 0 => QueueCensus::default(),
            Some(sampled) => resized(sampled, not_held),
            None => {
                let next_due = activity.next_due.or_else(|| delivery.next_due(queue));
                let next_due_ms = next_due.filter(|due| *due > now).map_or(0, Timestamp::as_millis);
                unread(not_held, delivery.is_on_hold(queue), next_due_ms)
            }
        };
        merge(&mut census.waiting, group(Cause::Held, totals.held));
        let has_mail = totals.recipients > 0;
        let Outcomes { delivered, deferred, bounced } =
            self.recent.get(queue).copied().unwrap_or_default();
        census.limits = self.limits(queue, has_mail);
        if let Some((at, text)) = activity.last_error {
            (census.last_error_ms, census.last_error) = (at.as_millis(), text);
        }
        QueueCensus {
            bytes: totals.bytes,
            connections: activity.connections.into(),
            // A retry time without mail is left over from mail that is gone or has another leader.
            retry_ms: activity.retry_at.filter(|_| has_mail).map_or(0, Timestamp::as_millis),
            recently_attempted: delivered + deferred + bounced,
            recently_delivered: delivered,
            ..census
        }
    }

    /// The limits that apply to a queue. If this node has none of its mail, its limits delay
    /// nothing, and only its connections count.
    fn limits(&self, queue: &QueueName, has_mail: bool) -> Vec<LimitInUse> {
        let of_vmta = QueueName { domain: "*".to_owned(), vmta: queue.vmta.clone() };
        let of_provider = QueueName { domain: queue.domain.clone(), vmta: "*".to_owned() };
        let named = [queue, &of_vmta, &of_provider].map(|name| self.limits.get(name));
        let in_use = |limit: &LimitUsage| LimitInUse {
            name: limit.name.clone(),
            queue: limit.queue.to_string(),
            source: limit.source.clone(),
            limit: limit.limit,
            period_ms: u64::try_from(limit.period.as_millis()).unwrap_or(u64::MAX),
            used: limit.used,
            is_exhausted: has_mail && (!limit.wait.is_zero() || limit.granted == 0),
        };
        let mut all: Vec<_> = named.into_iter().flatten().flatten().map(in_use).collect();
        let reached = |name: &str, limit| LimitInUse {
            name: name.to_owned(),
            limit,
            used: limit,
            ..LimitInUse::default()
        };
        if has_mail {
            all.extend(self.full_at.map(|most| reached(NODE_CONNECTION_LIMIT, most)));
            let of_server = self.ports.delivery.server_limit(queue);
            all.extend(of_server.map(|most| reached("the server's own limit of", most)));
            all.extend(self.ports.delivery.lacks_memory(queue).then(|| reached(MEMORY_LIMIT, 0)));
        }
        all
    }
}

/// Sums the weights of the sampled recipients of a queue.
struct Tally<'a> {
    pauses: &'a PauseMatcher,
    waves: &'a [Wave],
    bounce_after: Duration,
    now: Timestamp,
    /// The configuration, if it lacks the queue's virtual MTA.
    without_vmta: Option<&'a Config>,
    groups: Vec<(Waiting, f64)>,
    deferred: Vec<stuck::Deferred>,
    untried: f64,
    expiries: BTreeMap<u64, f64>,
    /// The figures that are not sums.
    rest: QueueCensus,
}

impl<'a> Tally<'a> {
    fn new(
        pauses: &'a PauseMatcher,
        waves: &'a [Wave],
        bounce_after: Duration,
        now: Timestamp,
    ) -> Self {
        let (groups, deferred, untried, expiries, rest) = Default::default();
        Self {
            pauses,
            waves,
            bounce_after,
            now,
            without_vmta: None,
            groups,
            deferred,
            untried,
            expiries,
            rest,
        }
    }

    fn add(&mut self, queue: &QueueName, Sampled { message, weight }: &Sampled) {
        for open in &message.waiting {
            let recipient = message.recipient(open.recipient);
            // The recipient may have been held or moved since its key was read.
            if open.held || recipient.queue != *queue {
                continue;
            }
            let Self { pauses, waves, now, .. } = *self;
            let mail = Mail { envelope: &message.envelope, recipient, open, pauses, waves, now };
            let mut waiting = cause::of(blocker(Some(&mail), &QueueFacts::default()), Some(&mail));
            if matches!(waiting.cause(), Cause::Sending | Cause::Retry)
                && self
                    .without_vmta
                    .is_some_and(|it| !it.pool_members(&message.envelope).is_empty())
            {
                let subject = message.envelope.vmta_pool.clone().unwrap_or_default();
                waiting = Waiting { subject, ..group(Cause::Sending, 1) };
            }
            self.note(&message.envelope, open, waiting.cause(), *weight);
            match self.groups.iter_mut().find(|(known, _)| cause::is_same(known, &waiting)) {
                Some((known, sum)) => {
                    known.until_ms = earlier(known.until_ms, waiting.until_ms);
                    *sum += weight;
                }
                None => self.groups.push((waiting, *weight)),
            }
        }
    }

    fn note(&mut self, envelope: &Envelope, open: &OpenRecipient, cause: Cause, weight: f64) {
        let (now, rest) = (self.now, &mut self.rest);
        rest.is_estimate |= weight > 1.0;
        rest.oldest_s = rest.oldest_s.max(Some(now.since(envelope.received_at).as_secs()));
        if open.attempts == 0 {
            self.untried += weight;
        } else if let Some(last) = open.last.clone() {
            rest.last_error = if last.reply.is_empty() { last.reason } else { last.reply };
        }
        match cause {
            Cause::Sending => rest.overdue_s = rest.overdue_s.max(now.since(open.due).as_secs()),
            Cause::Retry => {
                rest.last_retry_s = rest.last_retry_s.max(open.due.since(now).as_secs())
            }
            _ => return,
        }
        let received = envelope.received_at;
        // Mail that was only moved to this queue has a last outcome, but no failure.
        if let Some(last) =
            open.last.as_ref().filter(|it| open.attempts > 0 || it.status != Status(4, 0, 0))
        {
            let waited_s = now.since(open.first_attempt_at.unwrap_or(received)).as_secs();
            let (reply, status) = (last.reply.clone(), last.status);
            self.deferred.push(stuck::Deferred { reply, status, waited_s, weight });
        }
        let end = match &envelope.schedule {
            Some(schedule) => schedule.end(),
            None => received + self.bounce_after + clock::skipped_since(received),
        };
        *self.expiries.entry(rounded_up(end.since(now).as_secs())).or_default() += weight;
    }

    fn census(self) -> Option<QueueCensus> {
        let whole = |weight: f64| weight.round() as u64;
        let group = |(group, weight)| Waiting { recipients: whole(weight), ..group };
        let waiting: Vec<_> = self.groups.into_iter().map(group).collect();
        let expiries =
            self.expiries.into_iter().map(|(left_s, sum)| (left_s, whole(sum))).collect();
        let untried = Some(whole(self.untried));
        (!waiting.is_empty()).then_some(QueueCensus { waiting, untried, expiries, ..self.rest })
    }
}

/// Takes the recipients that a pause cannot cover to be due. Paused mail collects at the start of
/// the due index, so the sample of a long queue has too much of it.
fn limit_pauses(groups: &mut Vec<Waiting>, most: impl Fn(&Waiting) -> Option<u64>) {
    let mut excess = 0;
    for one in &mut *groups {
        let kept = most(one).map_or(one.recipients, |most| most.min(one.recipients));
        excess += std::mem::replace(&mut one.recipients, kept) - kept;
    }
    merge(groups, group(Cause::Sending, excess));
}

/// Scales the counts of a sample so that its groups add up to `recipients`.
fn resized(sampled: QueueCensus, recipients: u64) -> QueueCensus {
    let all: u64 = sampled.waiting.iter().map(|group| group.recipients).sum();
    let scaled = |count: u64| (count * recipients + all / 2) / all.max(1);
    // Rounding the running sum loses no recipient.
    let (mut waiting, mut sum) = (Vec::new(), 0);
    for group in sampled.waiting {
        let before = scaled(sum);
        sum += group.recipients;
        merge(&mut waiting, Waiting { recipients: scaled(sum) - before, ..group });
    }
    let expiries = sampled.expiries.into_iter().map(|(left_s, count)| (left_s, scaled(count)));
    let untried = sampled.untried.map(|count| scaled(count).min(recipients));
    let stuck = sampled.stuck.map(|it| Stuck { recipients: scaled(it.recipients), ..it });
    QueueCensus { waiting, untried, expiries: expiries.collect(), stuck, ..sampled }
}

/// Rounds up by at most an eighth, so that few distinct values remain.
const fn rounded_up(seconds: u64) -> u64 {
    seconds.next_multiple_of(1 << (seconds | 1).ilog2().saturating_sub(3))
}

/// The census of recipients of which none was read. `next_due_ms` is set if none is due yet.
fn unread(recipients: u64, is_on_hold: bool, next_due_ms: u64) -> QueueCensus {
    let all = match next_due_ms {
        _ if is_on_hold => group(Cause::Unspecified, recipients),
        0 => group(Cause::Sending, recipients),
        until_ms => Waiting { until_ms, ..group(Cause::Retry, recipients) },
    };
    QueueCensus { waiting: vec![all], is_estimate: true, ..QueueCensus::default() }
}

/// Adds the recipients of `row` that `sum` does not cover.
pub(super) fn completed(mut sum: QueueCensus, row: &QueueRow) -> QueueCensus {
    let known: u64 = sum.waiting.iter().map(|group| group.recipients).sum();
    if row.recipients > known {
        // Without a retry time of the queue, the row has the time of its first recipient there.
        let retry_ms = if row.next_due_ms == 0 { row.retry_ms } else { 0 };
        let (last_error, last_error_ms) = (row.last_error.clone(), row.last_error_ms);
        let rest = unread(row.recipients - known, row.on_hold, row.next_due_ms);
        add(&mut sum, QueueCensus { retry_ms, last_error, last_error_ms, ..rest });
    }
    QueueCensus { bytes: row.bytes, connections: row.connections.into(), ..sum }
}

/// Adds another node's part of the same queue.
pub(super) fn add(sum: &mut QueueCensus, part: QueueCensus) {
    part.waiting.into_iter().for_each(|group| merge(&mut sum.waiting, group));
    for (left_s, recipients) in part.expiries {
        *sum.expiries.entry(left_s).or_default() += recipients;
    }
    part.limits.into_iter().for_each(|limit| add_limit(&mut sum.limits, limit));
    sum.is_estimate |= part.is_estimate;
    sum.untried = sum.untried.into_iter().chain(part.untried).reduce(|one, other| one + other);
    sum.oldest_s = sum.oldest_s.max(part.oldest_s);
    sum.stuck = sum.stuck.take().into_iter().chain(part.stuck).reduce(stuck::sum);
    sum.overdue_s = sum.overdue_s.max(part.overdue_s);
    sum.last_retry_s = sum.last_retry_s.max(part.last_retry_s);
    sum.retry_ms = earlier(sum.retry_ms, part.retry_ms);
    sum.bytes += part.bytes;
    sum.connections += part.connections;
    sum.recently_attempted += part.recently_attempted;
    sum.recently_delivered += part.recently_delivered;
    if sum.last_error.is_empty() || part.last_error_ms > sum.last_error_ms {
        (sum.last_error, sum.last_error_ms) = (part.last_error, part.last_error_ms);
    }
}

fn add_limit(all: &mut Vec<LimitInUse>, more: LimitInUse) {
    let is_same = |known: &&mut LimitInUse| {
        known.name == more.name && known.queue == more.queue && known.source == more.source
    };
    match all.iter_mut().find(is_same) {
        Some(known) => {
            known.used += more.used;
            known.is_exhausted |= more.is_exhausted;
        }
        None => all.push(more),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored;

    #[test]
    fn the_groups_of_a_partial_sample_add_up_to_the_queue() {
        let (pauses, queue) =
            (PauseMatcher::new(&PauseRules::default()), "gmail.com".parse().unwrap());
        let mut tally = Tally::new(&pauses, &[], Duration::from_secs(100), Timestamp(5000));
        for (due_ms, weight) in [(1000, 1.5), (2000, 1.5), (9000, 6.0)] {
            let mut message = stored(1, 1000);
            message.waiting[1].due = Timestamp(due_ms);
            tally.add(&queue, &Sampled { message: message.into(), weight });
        }
        let census = resized(tally.census().unwrap(), 1000);
        let retry = Waiting { until_ms: 9000, ..group(Cause::Retry, 667) };
        assert_eq!(census.waiting, [group(Cause::Sending, 333), retry]);
        assert_eq!((census.is_estimate, census.untried, census.overdue_s), (true, Some(1000), 4));
        assert_eq!(census.expiries, HashMap::from([(96, 1000)]));
    }

    #[test]
    fn a_pause_covers_no_more_than_its_mail() {
        let mut groups = vec![group(Cause::JobPaused, 512_000), group(Cause::Retry, 9)];
        limit_pauses(&mut groups, |one| (one.cause() == Cause::JobPaused).then_some(12_000));
        let counts: Vec<_> = groups.iter().map(|one| (one.cause(), one.recipients)).collect();
        assert_eq!(
            counts,
            [(Cause::JobPaused, 12_000), (Cause::Retry, 9), (Cause::Sending, 500_000)]
        );
    }

    #[test]
    fn mail_without_a_census_is_judged_by_its_row() {
        let counted =
            QueueCensus { waiting: vec![group(Cause::Held, 2)], ..QueueCensus::default() };
        for (on_hold, next_due_ms, retry_ms, expected) in [
            (true, 0, 0, (Cause::Unspecified, 0)),
            (false, 0, 0, (Cause::Sending, 0)),
            (false, 0, 9000, (Cause::Sending, 9000)),
            (false, 9000, 9000, (Cause::Retry, 0)),
        ] {
            let row =
                QueueRow { recipients: 5, on_hold, next_due_ms, retry_ms, ..QueueRow::default() };
            let sum = completed(counted.clone(), &row);
            assert_eq!((sum.waiting[1].cause(), sum.retry_ms), expected);
            assert_eq!((sum.waiting[1].recipients, sum.is_estimate), (3, true));
        }
    }
}
