//! The recent share of throttled recipients of each domain that a provider has throttled. It
//! decides which domain of a message is charged when several could be.

use std::collections::HashMap;

use convoy_proto::shaping::Flow;

use super::domains::{self, Domains, Subject};

/// Maximum number of domains. All are forgotten when it is exceeded.
const MAX_DOMAINS: usize = 2000;
/// A domain's counts are halved when it has more attempts than this.
const MAX_ATTEMPTS: u64 = 200;

struct Share {
    attempts: u64,
    throttled: u64,
    /// The envelope's domain in the mail that was first throttled, until another has been seen.
    only_envelope: Option<Subject>,
}

/// The shares of one provider.
#[derive(Default)]
pub(super) struct Shares(HashMap<Subject, Share>);

impl Shares {
    /// Adds the flows of a sample.
    pub(super) fn add(&mut self, flows: &[(Domains, Flow)]) {
        if self.0.len() > MAX_DOMAINS {
            self.0.clear();
        }
        for (domains, _) in flows.iter().filter(|(_, flow)| domains::throttled(flow) > 0) {
            let [_, envelope, _] = &domains.0;
            let new = || Share { attempts: 0, throttled: 0, only_envelope: Some(envelope.clone()) };
            for subject in domains.subjects() {
                self.0.entry(subject.clone()).or_insert_with(new);
            }
        }
        for (domains, flow) in flows {
            let ([_, envelope, _], throttled) = (&domains.0, domains::throttled(flow));
            for subject in domains.subjects() {
                let Some(share) = self.0.get_mut(subject) else { continue };
                if share.attempts > MAX_ATTEMPTS {
                    (share.attempts, share.throttled) = (share.attempts / 2, share.throttled / 2);
                }
                share.attempts += flow.passed + throttled;
                share.throttled += throttled;
                share.only_envelope.take_if(|only| only != envelope);
            }
        }
    }

    fn of(&self, subject: &Subject) -> f64 {
        self.0.get(subject).map_or(0.0, |it| it.throttled as f64 / it.attempts.max(1) as f64)
    }

    /// The first of the subjects with the highest share.
    pub(super) fn most_throttled<'a>(
        &self,
        subjects: impl Iterator<Item = &'a Subject>,
    ) -> Option<&'a Subject> {
        subjects.reduce(|best, next| if self.of(next) > self.of(best) { next } else { best })
    }

    /// The domains that the replies to a flow name, each with its throttled recipients.
    pub(super) fn named<'a>(&self, domains: &'a Domains, flow: &Flow) -> [(&'a Subject, u64); 4] {
        let [author, envelope, recipient] = &domains.0;
        [
            (author, flow.of_author),
            (envelope, flow.of_envelope),
            (self.sender(domains), flow.of_sender),
            (recipient, flow.of_recipient),
        ]
    }

    /// The sender domain that a reply means if it names neither. Many customers may share the
    /// envelope's, so that is chosen only if the author fares better with other envelopes.
    fn sender<'a>(&self, domains: &'a Domains) -> &'a Subject {
        let [author, envelope, _] = &domains.0;
        let has_others = self.0.get(author).is_some_and(|share| share.only_envelope.is_none());
        let is_envelope = has_others && self.of(envelope) > self.of(author);
        if is_envelope || author.domain.is_empty() { envelope } else { author }
    }
}
