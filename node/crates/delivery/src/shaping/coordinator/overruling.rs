//! Overrules replies that name a sender or recipient domain, if only a part of that domain's mail
//! gets them: one sender's mail to a recipient domain, or a sender's mail to one recipient domain.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::shaping::Flow;

use super::context::Arrival;
use crate::shaping::controller::MAX_INTERVALS;
use crate::shaping::domains::{Domains, Subject};
use crate::shaping::evidence::Evidence;
use crate::shaping::shares::Shares;

/// Maximum number of named domains whose mail is examined at a time.
const MAX_EXAMINED: usize = 8;

/// The evidence within the mail of a named domain.
struct Examined {
    evidence: Evidence,
    /// It is forgotten at this time, unless another reply names the domain.
    until: Instant,
}

/// What one provider's replies that name a domain are really about.
#[derive(Default)]
pub(super) struct Overruling {
    examined: BTreeMap<Subject, Examined>,
    /// The domains that are charged for their mail, whichever domain a reply names.
    culprits: BTreeSet<Subject>,
}

impl Overruling {
    /// Adds the flows of a sample, and charges those of known culprits to them.
    pub(super) fn add(&mut self, flows: &mut [(Domains, Flow)], shares: &Shares, arrival: Arrival) {
        let mut others: Vec<(&Domains, &Flow)> = Vec::new();
        for (domains, flow) in flows {
            match domains.0.iter().position(|subject| self.culprits.contains(subject)) {
                Some(field) => charge_to(field, flow),
                None => others.push((&*domains, &*flow)),
            }
        }
        let until = arrival.now + arrival.interval * MAX_INTERVALS;
        for (subject, count) in others.iter().flat_map(|it| shares.named(it.0, it.1)) {
            if count > 0 && !subject.domain.is_empty() {
                self.examine(subject, until);
            }
        }
        for (subject, examined) in &mut self.examined {
            let own = others.iter().filter(|it| it.0.0.contains(subject));
            let own: Vec<_> = own.map(|it| charged_to(subject, it.0, it.1, shares)).collect();
            examined.evidence.add(&own, arrival.now);
        }
    }

    fn examine(&mut self, subject: &Subject, until: Instant) {
        if self.examined.len() < MAX_EXAMINED || self.examined.contains_key(subject) {
            let new = || Examined { evidence: Evidence::default(), until };
            self.examined.entry(subject.clone()).or_insert_with(new).until = until;
        }
    }

    /// Returns each named domain whose throttling is now proven to concentrate, with the culprits.
    pub(super) fn decide(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Vec<(Subject, Vec<Subject>)> {
        let mut found = Vec::new();
        self.examined.retain(|named, examined| {
            let culprits = examined.evidence.proven(now, interval);
            if culprits.is_empty() || culprits.contains(named) {
                return now < examined.until;
            }
            self.culprits.extend(culprits.iter().cloned());
            found.push((named.clone(), culprits));
            false
        });
        found
    }

    /// Forgets the culprits for which `is_kept` does not hold.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Subject) -> bool) {
        self.culprits.retain(is_kept);
    }
}

/// Charges all replies that name a domain to the domain in one field of `Domains`.
fn charge_to(field: usize, flow: &mut Flow) {
    let mut counts = [&mut flow.of_author, &mut flow.of_envelope, &mut flow.of_recipient];
    let named: u64 = counts.iter_mut().map(|count| take(&mut **count)).sum();
    *counts[field] = named + take(&mut flow.of_sender);
}

/// A flow as `Evidence` takes it, with only the throttling that names `subject`.
fn charged_to(
    subject: &Subject,
    domains: &Domains,
    flow: &Flow,
    shares: &Shares,
) -> (Domains, Flow) {
    let own = shares.named(domains, flow).into_iter().filter(|(named, _)| *named == subject);
    let unexplained: u64 = own.map(|(_, count)| count).sum();
    let (transactions, passed) = (flow.transactions, flow.passed);
    (domains.clone(), Flow { transactions, passed, unexplained, ..Flow::default() })
}
