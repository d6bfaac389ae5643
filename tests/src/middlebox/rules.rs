//! What a cluster must do under a draw, and all exemptions from it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::draw::{Draw, Extent, FAULTY_RECEIVER, NODES, Sources, Way};
use super::fault::{Layer, Misbehaviour, Refusal, Stage};
use super::history::{History, Message};
use crate::history::At;

/// The value of every timeout of delivery that has a directive.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for a lost uplink or a dead resolver, and the time allowed after a timeout.
const FAST_LIMIT: Duration = Duration::from_secs(30);
const LIMIT: Duration = Duration::from_secs(60);
/// The limit for mail that no fault concerns. It allows for a busy machine.
const BYSTANDER_LIMIT: Duration = Duration::from_secs(10);
/// How long a run goes on after a failure, so that a bounce or a duplicate can appear.
const AFTER_FAILURE: Duration = Duration::from_secs(10);
/// The stages whose faults can hit a message's data or its final dot.
pub(crate) const DATA_STAGES: [Stage; 4] =
    [Stage::AnyPacket, Stage::LargePacket, Stage::Body, Stage::Dot];

/// Why mail may wait although only one node has the fault. It must still not bounce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exemption {
    /// Its only source address is static on the faulty node.
    NoOtherNode,
    /// A floating address moves only if nothing leaves from it.
    IntermittentFloating,
    /// After the final dot, the retry interval stands.
    FinalDot,
}

/// The result of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Assessment {
    pub violations: Vec<String>,
    /// Why the run proves less than it should.
    pub inconclusive: Option<String>,
    /// The number of messages that had to leave in time, and the longest delay among them.
    pub checked: usize,
    pub longest_delay: Duration,
    /// The exemptions that messages have needed.
    pub exemptions: BTreeSet<Exemption>,
    /// Whether the health has named the drawn node.
    pub is_named: bool,
    /// See [`History::attempts`].
    pub attempts: usize,
    /// Their limit, with [`Way::Receiver`].
    pub max_attempts: Option<usize>,
}

impl Assessment {
    /// Whether every check was made and has held.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.inconclusive.is_none()
    }
}

/// The rules for one run.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub draw: Draw,
    pub way: Way,
}

/// The timeout that a fault must run into. Those of RFC 5321 4.5.3.2 have no directive.
fn timeout(stage: Stage, misbehaviour: Misbehaviour) -> Duration {
    use Misbehaviour::{Drop, Hang, Truncate};
    use Stage::*;
    match (stage, misbehaviour) {
        (AnyQuery | MxQuery | AddressQuery, Drop | Truncate(_)) => Duration::from_secs(30),
        (Ehlo | EncryptedEhlo | Mail | Rcpt, Hang) => Duration::from_secs(300),
        (StartTls | Handshake | Data, Hang) | (LargePacket, Drop) => Duration::from_secs(120),
        (Connect | AnyPacket, Drop) | (_, Hang) => SHORT_TIMEOUT,
        _ => Duration::ZERO,
    }
}

/// How soon mail must leave although one node has this fault.
pub(crate) fn delivery_time(stage: Stage, misbehaviour: Misbehaviour) -> Duration {
    LIMIT.max(timeout(stage, misbehaviour) + FAST_LIMIT)
}

/// Whether this fault can fail a message after its final dot, which rightly leaves that message
/// waiting for its retry.
pub(crate) fn can_follow_dot(stage: Stage, misbehaviour: Misbehaviour) -> bool {
    DATA_STAGES.contains(&stage) && !matches!(misbehaviour, Misbehaviour::Delay(_))
}

impl Rules {
    fn timeout(&self) -> Duration {
        timeout(self.draw.stage, self.draw.misbehaviour)
    }

    /// How soon mail must leave, and the health must name the node.
    fn limit(&self) -> Duration {
        let Draw { stage, misbehaviour, cycle_s, restarts, extent, .. } = self.draw;
        let is_outage = matches!(
            (stage, misbehaviour),
            (Stage::Connect | Stage::AnyPacket, _)
                | (Stage::AnyQuery, Misbehaviour::Drop | Misbehaviour::ServFail)
        );
        if self.way == Way::Receiver {
            BYSTANDER_LIMIT
        } else if is_outage && cycle_s.is_none() && !restarts && extent == Extent::AllTraffic {
            FAST_LIMIT
        } else {
            delivery_time(stage, misbehaviour)
        }
    }

    /// The further time for the health to name a node that fails at a single receiver. That takes
    /// three failures, and the queue avoids the node for longer after each.
    fn naming_delay(&self) -> Duration {
        if self.draw.has_one_receiver(self.way) { LIMIT } else { Duration::ZERO }
    }

    /// How long a cluster with a faulty receiver is watched. An address moves later than a leader.
    fn watch_time(&self) -> Duration {
        let least = if self.draw.sources == Sources::Floating { LIMIT } else { FAST_LIMIT };
        least.max(self.timeout() + 2 * AFTER_FAILURE)
    }

    /// Whether the same path still delivers: later, in plaintext or without an extension.
    fn is_survivable(&self) -> bool {
        let Draw { stage, misbehaviour, requires_tls, .. } = self.draw;
        match misbehaviour {
            Misbehaviour::Delay(_) => true,
            Misbehaviour::NoExtensions if stage == Stage::EncryptedEhlo => true,
            Misbehaviour::NoStartTls | Misbehaviour::NoExtensions => !requires_tls,
            _ => matches!(stage, Stage::StartTls | Stage::Handshake) && !requires_tls,
        }
    }

    fn exemption(&self, message: &Message) -> Option<Exemption> {
        let Draw { stage, misbehaviour, sources, cycle_s, .. } = self.draw;
        let is_bystander =
            self.draw.has_one_receiver(self.way) && message.receiver != FAULTY_RECEIVER;
        // Any mail may use the resolver of another node.
        if is_bystander || stage.layer() == Layer::Dns {
            return None;
        }
        let is_after_dot = can_follow_dot(stage, misbehaviour) && message.had_faulty_dot;
        match (sources, misbehaviour) {
            (_, Misbehaviour::Delay(_)) => None,
            (Sources::OneStatic, _) => Some(Exemption::NoOtherNode),
            (Sources::Floating, _) if cycle_s.is_some() => Some(Exemption::IntermittentFloating),
            _ => is_after_dot.then_some(Exemption::FinalDot),
        }
    }

    /// The node need not be named if it still delivers, or if no other node may try what it could
    /// not deliver.
    fn must_be_named(&self, history: &History) -> bool {
        let Draw { stage, cycle_s, sources, requires_tls, .. } = self.draw;
        // A query is repeated, and its answer may serve a connection of any node.
        let may_recover = cycle_s.is_some() || (stage.layer() == Layer::Tls && !requires_tls);
        let has_recovered =
            may_recover && (history.has_faulty_path_delivered || stage.layer() == Layer::Dns);
        let had_faulty_dot = sources == Sources::Floating
            && matches!(stage, Stage::LargePacket | Stage::Body | Stage::Dot)
            && history.messages.values().any(|message| message.had_faulty_dot);
        let receiver = FAULTY_RECEIVER;
        let failed = Message { receiver, had_faulty_dot, ..Message::default() };
        let is_exempt = self.is_survivable() || has_recovered || self.exemption(&failed).is_some();
        // One receiver that is unreliable, or blocks an address, concerns that receiver alone.
        let blocks = matches!(
            self.draw.misbehaviour,
            Misbehaviour::Reply(Refusal::Listed | Refusal::NoReverseDns)
        );
        let is_receivers = self.draw.has_one_receiver(self.way) && (blocks || cycle_s.is_some());
        self.way == Way::Node && !is_exempt && !is_receivers
    }

    fn lacks_finding(&self, history: &History) -> bool {
        self.must_be_named(history) && !history.named.contains_key(&history.node)
    }

    /// An upper estimate of the attempts without retries from other nodes. No retry interval ends
    /// during a run, so each message is tried once. If every session fails at once before `MAIL`,
    /// the queue waits, so each sending node tries only once.
    fn estimated_attempts(&self, messages: usize) -> usize {
        use Stage::*;
        let Draw { stage, misbehaviour, cycle_s, sources, is_busy, .. } = self.draw;
        let connections_per_try = match (stage, misbehaviour) {
            // The node's own check, and those of two witnesses.
            (Connect | AnyPacket | LargePacket, _) => 4,
            // Each address is disabled when it is refused.
            (_, Misbehaviour::Reply(Refusal::Listed | Refusal::NoReverseDns))
                if sources == Sources::Static =>
            {
                usize::from(NODES)
            }
            // A fallback to HELO or plaintext, or the check after a reset.
            (Ehlo | StartTls | Handshake | EncryptedEhlo, _) | (_, Misbehaviour::Reset) => 2,
            _ => 1,
        };
        let stops_queue =
            matches!(stage, Connect | AnyPacket | Greeting | Ehlo | StartTls | Handshake)
                && cycle_s.is_none()
                && self.timeout().is_zero()
                && !self.is_survivable();
        let senders = if is_busy { usize::from(NODES) } else { 1 };
        // If a connection from before the fault is closed, its message gets a new one.
        let is_closed = matches!(stage, Mail | Rcpt)
            && misbehaviour == Misbehaviour::Reply(Refusal::Unavailable);
        connections_per_try * if stops_queue { senders } else { messages }
            + usize::from(is_closed) * senders
    }

    /// Twice the attempts of the release, or twice the deliveries if that is more.
    fn max_attempts(&self, history: &History, released: Option<usize>) -> usize {
        let own = || history.messages.values().filter(|it| it.receiver == FAULTY_RECEIVER);
        let delivered = own().filter(|it| !it.copies.is_empty()).count();
        match released {
            Some(attempts) => 2 * attempts.max(delivered),
            // Connections that were open before the fault deliver in addition.
            None if delivered < own().count() => {
                2 * self.estimated_attempts(own().count()) + delivered
            }
            None => 2 * self.estimated_attempts(delivered).max(delivered),
        }
    }

    /// Whether the message may neither bounce nor be suppressed.
    fn protects(&self, message: &Message) -> bool {
        self.way == Way::Node || message.receiver != FAULTY_RECEIVER
    }

    /// Whether further mail is needed for a verdict. With a faulty receiver, this depends only on
    /// the time, so that the attempts of two runs can be compared.
    #[must_use]
    pub fn needs_mail(&self, history: &History, now: At) -> bool {
        let elapsed = now.saturating_sub(history.began);
        match self.way {
            Way::Receiver => elapsed < self.watch_time().min(LIMIT),
            Way::Node if history.first_hit.is_none() => elapsed < LIMIT,
            Way::Node => elapsed < LIMIT + self.naming_delay() && self.lacks_finding(history),
        }
    }

    /// Whether the run can end.
    #[must_use]
    pub fn is_decided(&self, history: &History, now: At) -> bool {
        let waiting = || history.messages.values().filter(|it| it.copies.is_empty());
        let due = waiting().filter(|it| self.protects(it) && self.exemption(it).is_none());
        let oldest = due.filter_map(|it| it.accepted).min();
        let is_late = oldest.is_some_and(|accepted| now > accepted + self.limit());
        if self.way == Way::Receiver {
            return now > history.began + self.watch_time() && (oldest.is_none() || is_late);
        }
        if oldest.is_some() {
            return is_late;
        }
        let Some(hit) = history.first_hit else { return now > history.began + LIMIT };
        let wait = if self.lacks_finding(history) {
            self.limit() + self.naming_delay()
        } else if waiting().next().is_some() || self.draw.stage == Stage::Dot {
            self.timeout().min(FAST_LIMIT) + AFTER_FAILURE
        } else {
            AFTER_FAILURE
        };
        now > hit.max(history.began) + wait
    }

    /// Judges a run that has ended. `released` has the attempts of a release in the same run.
    #[must_use]
    pub fn judge(&self, history: &History, now: At, released: Option<usize>) -> Assessment {
        let mut verdict = self.judge_mail(history, now);
        verdict.attempts = history.attempts;
        verdict.is_named = history.named.contains_key(&history.node);
        for (node, finding) in &history.named {
            if self.way == Way::Receiver || *node != history.node {
                verdict.violations.push(format!("a healthy node is blamed: {finding}"));
            }
        }
        if history.first_hit.is_none() {
            verdict.inconclusive = Some("the fault has hit nothing".to_owned());
        } else if self.lacks_finding(history) {
            verdict.violations.push("the health does not name the node".to_owned());
        }
        if self.way == Way::Node {
            return verdict;
        }
        if history.starvation.is_some() && !history.moves.is_empty() {
            verdict.inconclusive.clone_from(&history.starvation);
        } else {
            verdict.violations.extend(history.moves.iter().cloned());
        }
        let max = self.max_attempts(history, released);
        verdict.max_attempts = Some(max);
        if history.attempts > max {
            verdict.violations.push("too many attempts".to_owned());
        }
        verdict
    }

    fn judge_mail(&self, history: &History, now: At) -> Assessment {
        let mut verdict = Assessment::default();
        let delay = |it: &Message| {
            it.copies.first().unwrap_or(&now).saturating_sub(it.accepted.unwrap_or(now))
        };
        let is_protected = |it: &Message| it.accepted.is_some() && self.protects(it);
        let is_due = |it: &Message| is_protected(it) && self.exemption(it).is_none();
        for message in history.messages.values() {
            if is_due(message) {
                verdict.checked += 1;
                verdict.longest_delay = verdict.longest_delay.max(delay(message));
            } else if is_protected(message) {
                verdict.exemptions.extend(self.exemption(message));
            }
        }
        let mut check = |what: &str, is_wrong: &dyn Fn(&Message) -> bool| {
            let mut wrong = history.messages.iter().filter(|(_, message)| is_wrong(message));
            if let Some((first, _)) = wrong.next() {
                verdict.violations.push(format!("{} {what}, first m{first}", 1 + wrong.count()));
            }
        };
        let limit = self.limit();
        check(&format!("later than {limit:?}"), &|it| is_due(it) && delay(it) > limit);
        check("bounced", &|it| is_protected(it) && it.has_bounced);
        check("suppressed", &|it| is_protected(it) && it.is_suppressed);
        check("duplicated", &|it| it.copies.len() > 1);
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAW: Draw = Draw::new(Stage::Greeting, Misbehaviour::Drop);

    /// The number of violations in a run with one delivered message, after `change`.
    fn violations(draw: Draw, way: Way, change: fn(&mut History, &mut Message)) -> usize {
        let (accepted, copies) = (Some(At::ZERO), vec![At::from_secs(5)]);
        let mut message = Message { receiver: 1, accepted, copies, ..Message::default() };
        let mut history = History { first_hit: Some(At::ZERO), ..History::default() };
        history.named.extend((way == Way::Node).then(|| (0, String::new())));
        change(&mut history, &mut message);
        history.messages.insert(0, message);
        Rules { draw, way }.judge(&history, At::from_secs(61), Some(3)).violations.len()
    }

    #[test]
    fn each_rule_can_be_violated() {
        for way in [Way::Node, Way::Receiver] {
            assert_eq!(violations(DRAW, way, |all, _| all.attempts = 6), 0);
            assert_eq!(violations(DRAW, way, |_, it| it.copies.clear()), 1);
            assert_eq!(violations(DRAW, way, |_, it| it.copies.push(At::ZERO)), 1);
            assert_eq!(violations(DRAW, way, |_, it| it.has_bounced = true), 1);
            assert_eq!(violations(DRAW, way, |_, it| it.is_suppressed = true), 1);
            assert_eq!(violations(DRAW, way, |all, _| all.named.extend([(1, String::new())])), 1);
        }
        assert_eq!(violations(DRAW, Way::Node, |all, _| all.named.clear()), 1);
        assert_eq!(violations(DRAW, Way::Receiver, |all, _| all.attempts = 7), 1);
        assert_eq!(violations(DRAW, Way::Receiver, |all, _| all.moves.extend([String::new()])), 1);
    }

    #[test]
    fn a_local_error_must_be_retried_from_another_node_unless_it_follows_the_final_dot() {
        let at = |stage| Draw::new(stage, Misbehaviour::Reply(Refusal::LocalError));
        for stage in [Stage::Greeting, Stage::Ehlo, Stage::Mail, Stage::Rcpt, Stage::Data] {
            assert_eq!(violations(at(stage), Way::Node, |_, _| {}), 0);
            assert_eq!(violations(at(stage), Way::Node, |_, it| it.copies.clear()), 1);
            assert_eq!(violations(at(stage), Way::Node, |all, _| all.named.clear()), 1);
        }
        let after_dot = |_: &mut History, it: &mut Message| {
            it.had_faulty_dot = true;
            it.copies.clear();
        };
        assert_eq!(violations(at(Stage::Dot), Way::Node, after_dot), 0);
        assert_eq!(violations(at(Stage::Dot), Way::Node, |_, it| it.copies.clear()), 1);
    }

    #[test]
    fn an_exemption_covers_neither_bounces_nor_bystanders() {
        let draw = Draw { sources: Sources::OneStatic, ..DRAW };
        assert_eq!(violations(draw, Way::Node, |_, it| it.copies.clear()), 0);
        assert_eq!(violations(draw, Way::Node, |_, it| it.has_bounced = true), 1);
        let draw = Draw { extent: Extent::OneReceiver, ..draw };
        assert_eq!(violations(draw, Way::Node, |_, it| it.copies.clear()), 1);
    }
}
