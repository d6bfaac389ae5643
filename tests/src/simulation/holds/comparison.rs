//! The goals of an incident that is run with holds and without.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::goals::Observations;
use super::incident::{Comparison, Group, Incident};
use super::mail::{Mail, RELAY, SECOND, SENDERS, SERVER, SHARED};
use super::receivers::{Log, address};
use crate::middlebox::fault::Stage;

/// How much later than without holds mail may arrive whose path has never failed.
pub(super) const ALLOWED_DELAY: Duration = Duration::from_secs(30);
const MAX_BOUNCES: usize = 50;

/// What has become of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It was refused, or its receiver or sender has failed.
    Failed,
    /// It has arrived this long after its submission.
    Arrived(Duration),
    /// It has not arrived, although no receiver has refused it.
    Waits,
}

pub(super) fn fates(
    incident: &Incident,
    mail: &[Mail],
    log: &Log,
    seen: &Observations,
) -> Vec<Fate> {
    // Mail can wait behind other mail that its receiver has refused from the same node.
    let has_failing_path = |it: &Mail| {
        let (accepted, arrival) = (seen.accepted[it.number], log.arrivals.get(&it.number));
        let refused = log.refused_origins.get(&it.receiver).filter(|_| it.is_in_group);
        refused.is_some_and(|since| {
            arrival.is_none_or(|at| *at > accepted.max(*since) + ALLOWED_DELAY)
        })
    };
    let fate = |it: &Mail| match log.arrivals.get(&it.number) {
        _ if it.is_refused || log.refusals.contains_key(&it.number) => Fate::Failed,
        _ if is_second(incident, it) || has_failing_path(it) => Fate::Failed,
        Some(at) => Fate::Arrived(*at - seen.accepted[it.number]),
        None => Fate::Waits,
    };
    mail.iter().map(fate).collect()
}

fn is_second(incident: &Incident, mail: &Mail) -> bool {
    mail.receiver == SECOND && incident.comparison.is_some_and(|it| it.second.is_some())
}

/// Whether any mail is so late that only a run without holds can show that they did no harm.
#[must_use]
pub fn may_be_harmed(with: &[Fate]) -> bool {
    harm(with, &vec![Fate::Arrived(Duration::ZERO); with.len()]).is_some()
}

/// The missed goal, if holds have delayed mail whose path has never failed.
#[must_use]
pub fn harm(with: &[Fate], without: &[Fate]) -> Option<String> {
    let is_harmed = |number: &usize| match (with.get(*number), without[*number]) {
        (Some(Fate::Arrived(own)), Fate::Arrived(other)) => *own > other + ALLOWED_DELAY,
        (Some(Fate::Waits) | None, Fate::Arrived(_)) => true,
        _ => false,
    };
    let harmed: Vec<_> = (0..without.len()).filter(is_harmed).collect();
    (!harmed.is_empty()).then(|| format!("Harm: these messages are late or missing: {harmed:?}"))
}

/// The missed goals of the run with holds. `origins` has the names of the failing nodes and addresses.
pub(super) fn check(
    (incident, comparison): (&Incident, Comparison),
    origins: &[String],
    mail: &[Mail],
    seen: &Observations,
) -> Vec<String> {
    let of_receiver =
        |it: u8| [format!("at{it}.example"), format!("host{it}."), address(it).to_string()];
    let mut own = match incident.group {
        Group::Server => of_receiver(SERVER).to_vec(),
        Group::Domain => of_receiver(SHARED).to_vec(),
        Group::Route => of_receiver(RELAY).to_vec(),
        Group::Sender => vec![SENDERS[0].to_owned(), "MailFailing".to_owned()],
        _ => origins.to_vec(),
    };
    if incident.group == Group::TwoNodes {
        own.push("NoRedundancy".to_owned());
    }
    if incident.reply.is_verdict(incident.stage) {
        own.push("MailFailing".to_owned());
    }
    let mut faults = vec![(false, incident.reply, incident.stage, own)];
    faults
        .extend(comparison.second.map(|it| (true, it, Stage::Rcpt, of_receiver(SECOND).to_vec())));
    let mut missed = Vec::new();
    for (second, reply, stage, names) in &faults {
        let own = mail.iter().filter(|it| is_second(incident, it) == *second);
        let bounced = own.filter(|it| seen.bounces.contains(&it.number)).count();
        eprintln!("{bounced} have bounced for the fault of {names:?}");
        if bounced > MAX_BOUNCES && !reply.is_verdict(*stage) {
            missed.push(format!("Bounces: {bounced} for the fault of {names:?}"));
        }
        let is_named = seen.subjects.iter().any(|it| names.iter().any(|name| it.contains(name)));
        // A fault that bounces next to nothing needs no operator.
        if bounced >= MAX_BOUNCES / 5 && !is_named {
            missed.push(format!("Unnamed: no finding names one of {names:?}"));
        }
    }
    eprintln!("holds: {:#?}\nfindings: {:?}", seen.holds, seen.subjects);
    let is_cause = |it: &&String| faults.iter().flat_map(|it| &it.3).any(|name| it.contains(name));
    let others = seen.subjects.iter().filter(|it| !is_cause(it));
    missed.extend(others.map(|it| format!("Misnamed: the finding {it}")));
    missed
}

#[cfg(test)]
mod tests {
    use super::Fate::{Failed, Waits};
    use super::*;

    #[test]
    fn only_mail_that_arrives_without_holds_and_has_never_failed_can_be_harmed() {
        let after = |seconds| Fate::Arrived(Duration::from_secs(seconds));
        let with = [after(31), after(32), Waits, Failed, Waits, Waits];
        let without = [after(1), after(1), after(1), after(1), Failed, Waits];
        assert!(harm(&with, &without).unwrap().ends_with("[1, 2]"));
    }
}
