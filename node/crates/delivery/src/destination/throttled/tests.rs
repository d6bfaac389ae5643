//! Tests of the order in which throttled batches are admitted, and of the delays of the rest.

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_proto::shaping::Scope;

use super::*;
use crate::store::claims::Claims;

const MINUTE: Duration = Duration::from_secs(60);

fn subject(domain: &str) -> Subject {
    Subject { scope: Scope::SenderDomain, domain: domain.to_owned(), tenant: String::new() }
}

/// Limits of one rate, each of which allows only the recipients that the test has granted.
struct Granted {
    per_hour: u64,
    left: BTreeMap<Subject, usize>,
    now: Instant,
}

impl Rates for Granted {
    fn rate(&self, _: &Subject) -> ShapedRate {
        ShapedRate { per_hour: self.per_hour, interval: MINUTE }
    }

    fn weight(&self, _: &Lane) -> u32 {
        1
    }

    fn spend(&mut self, of: &Subject, _: &Batch, count: usize, _: Backlog) -> Result<(), Instant> {
        let left = self.left.entry(of.clone()).or_default();
        *left = left.checked_sub(count).ok_or(self.now + Duration::from_secs(1))?;
        Ok(())
    }
}

struct Site {
    mail: ThrottledMail,
    rates: Granted,
    claims: Arc<Claims>,
    messages: u64,
}

impl Site {
    fn new(per_hour: u64) -> Self {
        let rates = Granted { per_hour, left: BTreeMap::new(), now: monotonic() };
        Self { mail: ThrottledMail::default(), rates, claims: Arc::default(), messages: 0 }
    }

    /// Offers a message to the subjects `domains`, with the slowest last. Returns its delay in
    /// seconds if it does not fit.
    fn offer(&mut self, lane: &Lane, domains: &[&str], recipients: u16) -> Option<u64> {
        self.messages += 1;
        let mut others: Vec<_> = domains.iter().copied().map(subject).collect();
        let slowest = others.pop().unwrap();
        let limit = (&slowest, self.rates.rate(&slowest));
        let delay = self.mail.delay_for(limit, lane, recipients.into(), self.rates.now);
        if delay.is_none() {
            let locator = Locator { group: GroupId(2), index: self.messages, slot: 0 };
            let claim = self.claims.take(locator, 0..recipients).unwrap();
            let batch = Batch { lane: lane.clone(), ..Batch::new(1, Timestamp(0), claim) };
            self.mail.push(batch, slowest, others);
        }
        delay.map(|delay| delay.as_secs())
    }

    /// Grants recipients to a subject a second later, and returns the batches that are admitted.
    fn grant(&mut self, domain: &str, recipients: usize) -> Vec<Batch> {
        *self.rates.left.entry(subject(domain)).or_default() += recipients;
        self.rates.now += Duration::from_secs(1);
        let now = self.rates.now;
        self.mail.admit(&mut self.rates, now).into_iter().map(|(batch, _)| batch).collect()
    }
}

fn numbers(batches: &[Batch]) -> Vec<u64> {
    batches.iter().map(|batch| batch.claim.locator.index).collect()
}

#[test]
fn the_overflow_comes_due_at_twice_the_rate_and_within_sixty_periods() {
    let (mut site, lane) = (Site::new(180), Lane::default());
    let delays: Vec<_> = (0..6).map(|_| site.offer(&lane, &["a"], 1)).collect();
    assert_eq!(delays, [None, None, None, Some(30), Some(40), Some(50)]);
    site.rates.per_hour = 190;
    assert_eq!(site.offer(&lane, &["a"], 1), Some(56), "a rise shortens the delays");
    assert_eq!((0..100_000).filter_map(|_| site.offer(&lane, &["a"], 1)).max(), Some(3600));
    assert_eq!(site.claims.len(), 3);
    assert_eq!(site.offer(&lane, &["b"], 1), None, "another subject has its own buffer");
}

#[test]
fn another_tenant_or_a_higher_priority_does_not_wait_for_a_backlog() {
    let mut site = Site::new(3600);
    let bulk = Lane::new(50, "bulk", "");
    while site.offer(&bulk, &["a"], 1).is_none() {}
    let last = site.messages;
    assert_eq!(numbers(&site.grant("a", 1)), [1]);
    assert_eq!(site.offer(&Lane::new(50, "shop", ""), &["a"], 1), None);
    assert_eq!(site.offer(&Lane::new(90, "bulk", ""), &["a"], 1), None);
    let order: Vec<_> = (0..3).flat_map(|_| numbers(&site.grant("a", 1))).collect();
    assert_eq!(order, [last + 2, last + 1, 2]);
}

#[test]
fn a_batch_passes_each_of_its_limits_and_none_is_admitted_on_top_of_an_unsent_one() {
    let (mut site, lane) = (Site::new(3600), Lane::default());
    for domains in [&["fast"][..], &["fast", "slow"], &["slow"]] {
        site.offer(&lane, domains, 1);
    }
    assert!(site.grant("slow", 5).is_empty());
    assert!(site.mail.retry_at().is_some());
    let unsent = site.grant("fast", 5);
    assert_eq!(numbers(&unsent), [2]);
    assert!(site.grant("fast", 5).is_empty());
    drop(unsent);
    assert_eq!(numbers(&site.grant("fast", 0)), [1, 3]);
    assert!(site.mail.is_empty() && site.mail.retry_at().is_none());
}

#[test]
fn a_batch_is_split_after_a_cut() {
    let (mut site, lane) = (Site::new(36_000), Lane::default());
    site.offer(&lane, &["a"], 3);
    site.rates.per_hour = 20;
    for number in 0..3 {
        assert!(site.mail.has_lane(&lane));
        assert_eq!(site.grant("a", 1)[0].claim.recipients, [number]);
    }
    assert!(site.mail.is_empty() && site.claims.len() == 0);
}

#[test]
fn memory_is_bounded_with_many_subjects_and_lanes() {
    let mut site = Site::new(3_600_000);
    let domains: Vec<_> = (0..40).map(|n| n.to_string()).collect();
    for lane in (0..1000).map(|n| Lane::new(50, &n.to_string(), "")) {
        domains.iter().for_each(|domain| _ = site.offer(&lane, &[domain], 1));
    }
    assert_eq!(site.claims.len(), RECIPIENTS_MAX);
    assert_eq!(site.offer(&Lane::default(), &["new"], 1), None);
    assert_eq!(site.mail.take_all().count(), RECIPIENTS_MAX + 1);
    assert!(site.mail.is_empty() && site.claims.len() == 0);
}
