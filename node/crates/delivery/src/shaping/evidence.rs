//! Decides whether throttling concentrates on a few sender or recipient domains.
//!
//! A limit on the address hits all mail that is sent at the same time equally often, so the domain
//! with the most mail also has the most deferrals. The replies are therefore cut into short
//! stretches, and each domain's deferrals are compared with the number that its part of each
//! stretch would explain. A stretch with only one domain says nothing. The unit is the transaction,
//! because the recipients of one transaction often get the same reply.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::shaping::Flow;

use super::domains::{Domains, Subject};
use super::window::report_period;

/// A stretch ends once it has this many transactions and every node has reported, or after an
/// interval.
const STRETCH_TRANSACTIONS: f64 = 8.0;
/// The highest score of one stretch. A limit that is reached just when another sender's turn begins
/// looks like concentration, but only once.
const MAX_STRETCH_SCORE: f64 = 3.5;
/// The score that proves concentration, as the logarithm of a likelihood ratio. It rises with the
/// number of domains.
const PROOF: f64 = 9.0;
/// A domain stands out if it is throttled this many times as often as the other mail.
const STANDS_OUT: f64 = 5.0;
/// The most domains that can stand out together.
const MAX_STANDING_OUT: usize = 4;
/// A later field is chosen only if its score is this many times that of an earlier one.
const FIELD_MARGIN: f64 = 1.02;
/// The evidence loses half of its weight in this many intervals.
const HALF_LIFE_INTERVALS: f64 = 10.0;
/// The most deferrals that are remembered while no domain stands out, so that a long history of
/// even throttling does not hide a change.
const MAX_EVEN_DEFERRALS: f64 = 30.0;
/// Maximum number of domains of each field. The others count as other mail.
const MAX_DOMAINS: usize = 1000;
/// A smaller number of deferrals counts as none.
const NEGLIGIBLE: f64 = 0.001;

/// The deferrals of some mail, and the number that even throttling would have given it.
#[derive(Clone, Copy, Debug, Default)]
struct Deferrals {
    observed: f64,
    expected: f64,
}

impl Deferrals {
    fn without(self, part: Self) -> Self {
        Self {
            observed: (self.observed - part.observed).max(0.0),
            expected: (self.expected - part.expected).max(0.0),
        }
    }

    fn stands_out_from(self, other: Self) -> bool {
        other.expected > NEGLIGIBLE
            && self.observed * other.expected > STANDS_OUT * other.observed * self.expected
    }

    /// The logarithm of how much likelier the deferrals are if the two kinds of mail are throttled
    /// at different rates than if they are throttled at the same rate.
    fn score_against(self, other: Self) -> f64 {
        let common = (self.observed + other.observed) / (self.expected + other.expected);
        let term = |it: Self| match it.observed > NEGLIGIBLE && it.expected > 0.0 {
            true => it.observed * (it.observed / (it.expected * common)).ln(),
            false => 0.0,
        };
        term(self) + term(other)
    }
}

/// Transactions, and how many of them were throttled.
#[derive(Clone, Copy, Default)]
struct Volume {
    sent: f64,
    throttled: f64,
}

/// The replies since a throttling one.
#[derive(Clone)]
struct Stretch {
    started: Instant,
    all: Volume,
    fields: [HashMap<Subject, Volume>; 3],
}

/// The domains of one field that stand out.
#[derive(Default)]
struct Finding {
    /// All of them, however weak the evidence.
    likely: Vec<Subject>,
    /// Those for which chance is no explanation.
    proven: Vec<Subject>,
    /// How well they explain the deferrals together.
    score: f64,
}

/// What one provider's replies to one source address say about whose mail it throttles.
#[derive(Clone, Default)]
pub(super) struct Evidence {
    stretch: Option<Stretch>,
    total: f64,
    fields: [HashMap<Subject, Deferrals>; 3],
    faded_at: Option<Instant>,
}

impl Evidence {
    /// Adds the flows of a sample.
    pub(super) fn add(&mut self, flows: &[(Domains, Flow)], now: Instant) {
        if self.stretch.is_none() && flows.iter().all(|(_, flow)| flow.unexplained == 0) {
            return;
        }
        let new = || Stretch { started: now, all: Volume::default(), fields: Default::default() };
        let stretch = self.stretch.get_or_insert_with(new);
        for (domains, flow) in flows.iter().filter(|(_, it)| it.passed + it.unexplained > 0) {
            let recipients = flow.passed + flow.unexplained;
            let sent = flow.transactions.min(recipients) as f64;
            let add = |volume: &mut Volume| {
                volume.sent += sent;
                volume.throttled += sent * flow.unexplained as f64 / recipients as f64;
            };
            add(&mut stretch.all);
            for (field, subject) in stretch.fields.iter_mut().zip(&domains.0) {
                if field.len() < MAX_DOMAINS || field.contains_key(subject) {
                    add(field.entry(subject.clone()).or_default());
                }
            }
        }
    }

    /// Ends the open stretch if it is long enough, and then returns the domains on which the
    /// throttling is proven to concentrate.
    pub(super) fn proven(&mut self, now: Instant, interval: Duration) -> Vec<Subject> {
        let is_over = self.stretch.as_ref().is_some_and(|stretch| {
            let is_full = stretch.all.sent >= STRETCH_TRANSACTIONS;
            now >= stretch.started + if is_full { report_period(interval) } else { interval }
        });
        if is_over { self.weigh(now, interval).proven } else { Vec::new() }
    }

    /// The domains on which the throttling seems to concentrate, counting the open stretch too.
    pub(super) fn likely(&self, now: Instant, interval: Duration) -> Vec<Subject> {
        self.clone().weigh(now, interval).likely
    }

    /// Ends the open stretch, and returns what all stretches show.
    fn weigh(&mut self, now: Instant, interval: Duration) -> Finding {
        let age = now.saturating_duration_since(self.faded_at.replace(now).unwrap_or(now));
        let half_life = interval.as_secs_f64().max(0.001) * HALF_LIFE_INTERVALS;
        self.fade(0.5f64.powf(age.as_secs_f64() / half_life));
        if let Some(stretch) = self.stretch.take() {
            self.remember(stretch);
        }
        let better = |best: Finding, next: Finding| {
            if next.score > best.score * FIELD_MARGIN { next } else { best }
        };
        let findings = self.fields.iter().map(|field| find(field, self.total));
        let finding = findings.fold(Finding::default(), better);
        if finding.likely.is_empty() && self.total > MAX_EVEN_DEFERRALS {
            self.fade(MAX_EVEN_DEFERRALS / self.total);
        }
        finding
    }

    fn fade(&mut self, factor: f64) {
        self.total *= factor;
        for field in &mut self.fields {
            field.retain(|_, deferrals| {
                deferrals.observed *= factor;
                deferrals.expected *= factor;
                deferrals.observed + deferrals.expected > NEGLIGIBLE
            });
        }
    }

    fn remember(&mut self, Stretch { all, fields, .. }: Stretch) {
        let deferrals = |volume: Volume| Deferrals {
            observed: volume.throttled,
            expected: all.throttled * volume.sent / all.sent.max(1.0),
        };
        let parts = fields.iter().flat_map(HashMap::values).map(|volume| deferrals(*volume));
        let scores = parts.map(|part| part.score_against(deferrals(all).without(part)));
        let weight = MAX_STRETCH_SCORE / scores.fold(MAX_STRETCH_SCORE, f64::max);
        self.total += all.throttled * weight;
        for (known, field) in self.fields.iter_mut().zip(fields) {
            for (subject, volume) in field {
                // Throttled domains have room of their own, so that other mail cannot hide them.
                let room = if volume.throttled > 0.0 { MAX_DOMAINS * 2 } else { MAX_DOMAINS };
                if known.len() < room || known.contains_key(&subject) {
                    let (sum, part) = (known.entry(subject).or_default(), deferrals(volume));
                    sum.observed += part.observed * weight;
                    sum.expected += part.expected * weight;
                }
            }
        }
    }
}

/// The domains of one field that stand out from the rest of the mail.
fn find(field: &HashMap<Subject, Deferrals>, total: f64) -> Finding {
    let excess = |deferrals: &Deferrals| deferrals.observed - deferrals.expected;
    let is_candidate = |(subject, deferrals): &(&Subject, &Deferrals)| {
        excess(deferrals) > NEGLIGIBLE && !subject.domain.is_empty()
    };
    let mut top: Vec<_> = field.iter().filter(is_candidate).collect();
    top.sort_by(|a, b| excess(b.1).total_cmp(&excess(a.1)).then(a.0.cmp(b.0)));
    let all = Deferrals { observed: total, expected: total };
    let proof = PROOF + (field.len() as f64).ln();
    let mut best = Finding::default();
    for count in 1..=top.len().min(MAX_STANDING_OUT) {
        let group = &top[..count];
        let rest = group.iter().fold(all, |rest, (_, part)| rest.without(**part));
        let score = all.without(rest).score_against(rest);
        if score > best.score && group.iter().all(|(_, part)| part.stands_out_from(rest)) {
            let proven = group.iter().filter(|(_, part)| part.score_against(rest) >= proof);
            best = Finding {
                likely: group.iter().map(|(subject, _)| (*subject).clone()).collect(),
                proven: proven.map(|(subject, _)| (*subject).clone()).collect(),
                score,
            };
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    /// For each sender in a second: its name, its transactions, and the recipients that passed and
    /// were throttled.
    type Second<'a> = &'a [(&'a str, u64, u64, u64)];

    /// The domains that are proven at any time while `seconds` are repeated.
    fn proven(seconds: &[Second<'_>], repeats: usize) -> Vec<String> {
        let (mut evidence, mut now, mut found) = (Evidence::default(), monotonic(), Vec::new());
        let flow = |&(author, transactions, passed, unexplained): &(&str, u64, u64, u64)| {
            let (author, envelope) = (author.to_owned(), "esp".to_owned());
            let flow =
                Flow { author, envelope, transactions, passed, unexplained, ..Flow::default() };
            Domains::split_off(flow)
        };
        for second in seconds.iter().cycle().take(seconds.len() * repeats) {
            evidence.add(&second.iter().map(flow).collect::<Vec<_>>(), now);
            now += Duration::from_secs(1);
            let proven = evidence.proven(now, Duration::from_secs(60));
            found.extend(proven.into_iter().map(|subject| subject.domain));
        }
        found.sort();
        found.dedup();
        found
    }

    #[test]
    fn only_repeated_concentration_among_other_mail_is_proof() {
        let check = |seconds: &[Second<'_>], repeats, expected: &[&str], why: &str| {
            assert_eq!(proven(seconds, repeats), expected, "{why}");
        };
        let (bad, good) = (("a", 4, 0, 4), ("c", 16, 16, 0));
        check(&[&[bad, good]], 4, &["a"], "one sender, and not the shared envelope");
        check(&[&[bad, ("b", 4, 2, 2), good]], 12, &["a", "b"], "two senders");
        check(&[&[("a", 500, 0, 500), ("c", 500, 500, 0)]], 1, &[], "one stretch");
        check(&[&[("a", 1, 0, 500), good]], 2, &[], "two large messages");
        check(&[&[("a", 100, 0, 100)], &[good]], 50, &[], "never at the same time");
        check(&[&[("a", 190, 95, 95), ("c", 10, 5, 5)]], 100, &[], "explained by the volume");
        check(&[&[("", 4, 0, 4), good]], 50, &[], "no domain");
    }
}
