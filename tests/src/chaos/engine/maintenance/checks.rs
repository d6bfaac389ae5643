//! What the ordinary clients and receivers have noticed of the maintenance: pauses, errors and
//! duplicates.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Task;
use super::clients::{ENTRANCES, Submission};
use super::slow::{SlowRecord, is_slow};
use crate::history::{At, History, Recipient};
use crate::invariants::{Invariant, Violation};
use crate::load::Load;

/// The longest that an ordinary submission or delivery may wait.
const PAUSE: Duration = Duration::from_secs(2);
/// The same, in a step in which a slow session is cut.
const PAUSE_WITH_CUT: Duration = Duration::from_secs(5);
/// The domains whose mail also waits for their limits, so that its delay shows no pause.
const LIMITED_DOMAINS: [&str; 2] = ["limited.example", "rate.example"];

/// The longest waits that began during one step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pauses {
    /// The operator's task.
    pub step: String,
    /// How long the step took.
    pub took: Duration,
    /// From connecting to the floating listener until the reply to the final dot.
    pub listener: Duration,
    /// The same through HAProxy.
    pub balancer: Duration,
    /// From that reply until the message arrived at a receiver.
    pub delivery: Duration,
    /// How many slow sessions were cut.
    pub cuts: usize,
    /// The longest wait that is allowed.
    pub limit: Duration,
}

impl Pauses {
    pub(super) fn check(&self) -> Option<Violation> {
        let longest = self.listener.max(self.balancer).max(self.delivery);
        (longest > self.limit).then(|| Violation::new(Invariant::ShortPauses, self.to_string()))
    }

    /// The entry for the JSON report.
    #[must_use]
    pub fn json(&self) -> Value {
        let ms = |time: Duration| time.as_millis() as u64;
        json!({
            "step": self.step,
            "took_ms": ms(self.took),
            "listener_ms": ms(self.listener),
            "balancer_ms": ms(self.balancer),
            "delivery_ms": ms(self.delivery),
            "cuts": self.cuts,
            "limit_ms": ms(self.limit),
        })
    }
}

impl fmt::Display for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step, took, listener, balancer, delivery, cuts, limit } = self;
        write!(
            f,
            "{step} took {took:.0?} and cut {cuts} slow sessions; longest pauses: listener \
             {listener:.1?}, HAProxy {balancer:.1?}, delivery {delivery:.1?} (limit {limit:?})"
        )
    }
}

/// Everything that a run has shown.
pub(super) struct Observed<'a> {
    pub(super) history: &'a History,
    pub(super) load: &'a Load,
    pub(super) submissions: &'a [Submission],
    pub(super) slow: &'a SlowRecord,
    /// When the observation ended.
    pub(super) end: At,
}

impl Observed<'_> {
    /// The pauses of each step, which is given with its beginning and its end.
    pub(super) fn pauses(&self, steps: &[(Task, At, At)]) -> Vec<Pauses> {
        let (cuts, deliveries) = (self.cuts(), self.deliveries());
        let [listener, balancer] = [0, 1].map(|entrance| {
            let own = self.submissions.iter().filter(|one| one.entrance == entrance);
            own.map(|one| (one.began, one.ended())).collect::<Vec<_>>()
        });
        let of_step = |&(task, from, until): &(Task, At, At)| Pauses {
            step: format!("{task:?}"),
            took: until - from,
            listener: longest(&listener, from, until),
            balancer: longest(&balancer, from, until),
            delivery: longest(&deliveries, from, until),
            cuts: cuts.iter().filter(|at| (from..until).contains(*at)).count(),
            limit: limit(&cuts, from, until),
        };
        steps.iter().map(of_step).collect()
    }

    /// Checks everything but the pauses. `source` is the floating source address.
    pub(super) fn check(&self, source: IpAddr) -> Vec<Violation> {
        let mut twice = Vec::new();
        for (to, copies) in self.arrivals(false) {
            twice.extend((copies.len() > 1).then_some(to));
        }
        let strays = self.history.transactions.iter().filter(|t| t.source != source);
        let strays: Vec<_> = strays.flat_map(|t| t.recipients.iter().copied()).collect();
        let mut codes = self.slow.cuts.iter().filter_map(|(_, code)| *code);
        let cut_with = |code| format!("a slow client was cut with {code}");
        let wrong_code = codes.find(|code| *code != 421).map(cut_with);
        let found = [
            self.errors(0),
            self.errors(1),
            Violation::about(Invariant::PlannedMove, "twice at an ordinary receiver", &twice),
            Violation::about(Invariant::SameAddress, "from another address", &strays),
            wrong_code.map(|what| Violation::new(Invariant::Drain, what)),
        ];
        found.into_iter().flatten().collect()
    }

    /// The submissions to one entrance that did not end with `250`.
    fn errors(&self, entrance: usize) -> Option<Violation> {
        let describe = |one: &Submission| {
            let results: Vec<_> = one.sent.attempts.iter().map(|attempt| attempt.result).collect();
            format!("{results:?} from {:.1?} to {:.1?}", one.began, one.ended())
        };
        let own = self.submissions.iter().filter(|one| one.entrance == entrance);
        let failed: Vec<_> = own.filter(|one| !one.sent.is_accepted()).map(describe).collect();
        let first = failed[..failed.len().min(10)].join(", ");
        let what = format!("{} errors at {}: {first}", failed.len(), ENTRANCES[entrance]);
        (!failed.is_empty()).then(|| Violation::new(Invariant::NoErrors, what))
    }

    /// When each copy of a recipient's message arrived, at the slow receivers or at the others.
    fn arrivals(&self, at_slow: bool) -> BTreeMap<Recipient, Vec<At>> {
        let mut arrivals: BTreeMap<Recipient, Vec<At>> = BTreeMap::new();
        let accepted = self.history.transactions.iter().filter(|t| t.accepted);
        for transaction in accepted.filter(|t| is_slow(t) == at_slow) {
            for to in &transaction.recipients {
                arrivals.entry(*to).or_default().push(transaction.dot);
            }
        }
        arrivals
    }

    /// When slow sessions were cut. A slow receiver's cut shows when its message arrives again.
    fn cuts(&self) -> Vec<At> {
        let again = self.arrivals(true).into_values().flat_map(|copies| copies.into_iter().skip(1));
        again.chain(self.slow.cuts.iter().map(|(at, _)| *at)).collect()
    }

    /// When each ordinary recipient was accepted, and until when it waited.
    fn deliveries(&self) -> Vec<(At, At)> {
        let (arrivals, mut waits) = (self.arrivals(false), Vec::new());
        for one in self.submissions.iter().filter(|one| one.sent.is_accepted()) {
            for to in one.sent.recipients().filter(|to| !one.sent.refused.contains(&to.n)) {
                let domain = self.load.domains[self.load.domain_of(to)].as_str();
                if !LIMITED_DOMAINS.contains(&domain) {
                    let arrived = arrivals.get(&to).map_or(self.end, |copies| copies[0]);
                    waits.push((one.ended(), arrived));
                }
            }
        }
        waits
    }
}

/// The longest of the waits that began in a step. Each is given by its beginning and its end.
fn longest(waits: &[(At, At)], from: At, until: At) -> Duration {
    let own = waits.iter().filter(|(began, _)| (from..until).contains(began));
    own.map(|(began, ended)| ended.saturating_sub(*began)).max().unwrap_or_default()
}

/// The limit for the waits that began in a step. One of its last waits may end with a later cut.
fn limit(cuts: &[At], from: At, until: At) -> Duration {
    let is_near = |at: &At| (from..until + PAUSE_WITH_CUT).contains(at);
    if cuts.iter().any(is_near) { PAUSE_WITH_CUT } else { PAUSE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_counts_for_the_step_in_which_it_began() {
        let at = At::from_secs;
        let waits = [(at(1), at(2)), (at(9), at(13)), (at(10), at(12)), (at(21), at(20))];
        assert_eq!(longest(&waits, at(0), at(10)), at(4));
        assert_eq!(longest(&waits, at(10), at(20)), at(2));
        assert_eq!(longest(&waits, at(20), at(30)), at(0));
    }

    #[test]
    fn only_a_cut_allows_the_longer_pause() {
        let at = At::from_secs;
        for (cut, expected) in [(9, PAUSE), (10, PAUSE_WITH_CUT), (24, PAUSE_WITH_CUT), (25, PAUSE)]
        {
            assert_eq!(limit(&[at(cut)], at(10), at(20)), expected, "{cut}");
        }
    }
}
