//! The figures of a run through the model, and the bounds that Convoy's must keep.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::best;
use super::model::{Kind, Message, Model};
use super::servers::{Counts, Log};
use crate::bench::statistics::quantile;

/// The p90 delay of a kind may be the best possible one times this ratio, plus this many seconds.
const fn bound(kind: Kind) -> (f64, f64) {
    match kind {
        // A throttled message is tried again after 30 to 120 seconds.
        Kind::SlidingRate | Kind::FixedRate => (1.5, 60.0),
        Kind::ConnectionsAtMail | Kind::ConnectionsAtGreeting => (2.0, 10.0),
        Kind::Hoster | Kind::NamePerCustomer => (2.0, 10.0),
        Kind::ShortGreylisting | Kind::LongGreylisting => (1.25, 15.0),
        Kind::Postscreen => (2.0, 10.0),
        Kind::Tarpit => (1.5, 10.0),
        // The backup MX is tried after ten seconds.
        Kind::SilentPrimary => (1.25, 15.0),
        Kind::MessagesPerConnection | Kind::Microsoft365 | Kind::BrokenTls => (2.0, 3.0),
        Kind::ClosedPrimary | Kind::Healthy | Kind::Home => (2.0, 1.0),
    }
}

/// The bounds per delivered message.
const MAX_ATTEMPTS: f64 = 1.25;
/// Adaptive shaping does not learn a rate limit that is stated in unknown words.
const MAX_THROTTLED: f64 = 0.08;

/// What a sender has achieved. A message that has not arrived counts as arriving at the end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The times by which 50, 90 and 99 % of the campaign had arrived.
    pub(in crate::bench) campaign_s: [f64; 3],
    best_campaign_s: [f64; 3],
    pub(in crate::bench) transactional_p90_s: f64,
    /// These three are per delivered message.
    pub(in crate::bench) attempts: f64,
    pub(in crate::bench) connections: f64,
    pub(in crate::bench) throttled: f64,
    /// The deliverable messages that have not arrived.
    pub(in crate::bench) missing: usize,
    /// How many of them are not queued either.
    lost: usize,
    duplicates: usize,
    wrong_bounces: usize,
    kinds: Vec<KindFigures>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct KindFigures {
    kind: Kind,
    messages: usize,
    p90_s: f64,
    best_p90_s: f64,
    attempts: u32,
    connections: u32,
    throttled: u32,
}

impl KindFigures {
    fn bound_s(&self) -> f64 {
        let (ratio, allowance_s) = bound(self.kind);
        ratio * self.best_p90_s + allowance_s
    }
}

/// A quantile of what `value` selects from the deliverable messages and their arrival times.
fn quantile_of(
    model: &Model,
    arrivals: &[f64],
    part: f64,
    value: impl Fn(&Message, f64) -> Option<f64>,
) -> f64 {
    let deliverable = model.mail.iter().zip(arrivals).filter(|it| it.0.is_deliverable);
    let values = deliverable.filter_map(|(message, at)| value(message, *at));
    let mut sorted_ms: Vec<u32> = values.map(|seconds| (seconds * 1e3) as u32).collect();
    sorted_ms.sort_unstable();
    f64::from(quantile(&sorted_ms, part)) / 1e3
}

impl Figures {
    /// Evaluates a run that ends now, with this many recipients still queued.
    pub(super) fn of(model: &Model, log: &Log, began: Instant, queued: usize) -> Self {
        let (best, end) = (best::arrivals(model), Instant::now());
        let first = log.fates.iter().map(|it| it.arrivals.first().copied().unwrap_or(end));
        let real: Vec<f64> = first.map(|at| (at - began).as_secs_f64()).collect();
        let p90_delay = |times: &[f64], selects: &dyn Fn(&Message) -> bool| {
            quantile_of(model, times, 0.9, |it, at| selects(it).then_some(at - it.due_s))
        };
        let campaign = |times: &[f64]| {
            let arrival = |it: &Message, at| it.is_campaign.then_some(at);
            [0.5, 0.9, 0.99].map(|part| quantile_of(model, times, part, arrival))
        };
        let of_kind = |kind| {
            let is_its = |it: &Message| model.receivers[it.receiver].kind == kind;
            let counts = log.counts.iter().zip(&model.receivers).filter(|it| it.1.kind == kind);
            let sum = |field: fn(&Counts) -> u32| counts.clone().map(|it| field(it.0)).sum();
            KindFigures {
                kind,
                messages: model.mail.iter().filter(|it| it.is_deliverable && is_its(it)).count(),
                p90_s: p90_delay(&real, &is_its),
                best_p90_s: p90_delay(&best, &is_its),
                attempts: sum(|it| it.attempts),
                connections: sum(|it| it.connections),
                throttled: sum(|it| it.throttled),
            }
        };
        let kinds: BTreeSet<Kind> =
            model.mail.iter().map(|it| model.receivers[it.receiver].kind).collect();
        let kinds: Vec<KindFigures> = kinds.into_iter().map(of_kind).collect();
        let fates = log.fates.iter().zip(&model.mail).filter(|it| it.1.is_deliverable);
        let fates = fates.map(|it| it.0);
        let delivered = fates.clone().filter(|it| !it.arrivals.is_empty()).count();
        let missing = fates.clone().count() - delivered;
        let per_delivered = |field: fn(&KindFigures) -> u32| {
            f64::from(kinds.iter().map(field).sum::<u32>()) / delivered.max(1) as f64
        };
        Self {
            campaign_s: campaign(&real),
            best_campaign_s: campaign(&best),
            transactional_p90_s: p90_delay(&real, &|it| !it.is_campaign),
            attempts: per_delivered(|it| it.attempts),
            connections: per_delivered(|it| it.connections),
            throttled: per_delivered(|it| it.throttled),
            missing,
            lost: missing.saturating_sub(queued),
            duplicates: fates.clone().map(|it| it.arrivals.len().saturating_sub(1)).sum(),
            wrong_bounces: fates.filter(|it| it.has_bounced).count(),
            kinds,
        }
    }

    /// What makes the run of any sender invalid.
    pub(in crate::bench) fn fault(&self) -> Option<String> {
        let Self { lost, duplicates, wrong_bounces, .. } = self;
        (lost + duplicates + wrong_bounces > 0)
            .then(|| format!("lost {lost}, duplicated {duplicates}, bounced {wrong_bounces}"))
    }

    /// The faults of the run, and the bounds that it exceeds.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        let totals = [
            ("messages that have not arrived", self.missing as f64, 0.0),
            ("attempts per message", self.attempts, MAX_ATTEMPTS),
            ("throttling replies per message", self.throttled, MAX_THROTTLED),
        ];
        let delay = |it: &KindFigures| (format!("p90 of {:?}", it.kind), it.p90_s, it.bound_s());
        let all = totals.map(|(name, value, most)| (name.to_owned(), value, most)).into_iter();
        let exceeded = all.chain(self.kinds.iter().map(delay)).filter(|it| it.1 > it.2);
        let texts = exceeded.map(|(name, value, most)| format!("{name}: {value:.3} > {most:.3}"));
        self.fault().into_iter().chain(texts).collect()
    }

    /// The table of the kinds and of the campaign's arrival, starting with its header row.
    #[must_use]
    pub fn rows(&self) -> Vec<Vec<String>> {
        let head = ",seconds,best,x best,bound,messages,attempts,connections,throttled";
        let times = |name, real: f64, best: f64| {
            vec![name, format!("{real:.1}"), format!("{best:.1}"), format!("{:.2}", real / best)]
        };
        let mut rows: Vec<Vec<String>> = vec![head.split(',').map(str::to_owned).collect()];
        for it in self.kinds.iter().filter(|it| it.messages > 0) {
            let mut row = times(format!("p90 delay, {:?}", it.kind), it.p90_s, it.best_p90_s);
            row.extend([format!("{:.1}", it.bound_s()), it.messages.to_string()]);
            row.extend([it.attempts, it.connections, it.throttled].map(|count| count.to_string()));
            rows.push(row);
        }
        for (at, percent) in [50, 90, 99].into_iter().enumerate() {
            let name = format!("{percent} % of the campaign");
            let mut row = times(name, self.campaign_s[at], self.best_campaign_s[at]);
            row.resize(rows[0].len(), String::new());
            rows.push(row);
        }
        let mut row = vec!["per delivered message".to_owned()];
        row.resize(rows[0].len() - 3, String::new());
        row.extend([self.attempts, self.connections, self.throttled].map(|it| format!("{it:.3}")));
        rows.push(row);
        rows
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::bench::internet::servers::Fate;

    /// The failures of a sender that achieves the best possible times, apart from a change to the
    /// fate of each message to a healthy receiver.
    fn failures(change: fn(&mut Fate), queued: usize) -> String {
        let (model, began, mut log) = (Model::draw(1, 600), Instant::now(), Log::default());
        for (message, at) in model.mail.iter().zip(best::arrivals(&model)) {
            let mut fate =
                Fate { arrivals: vec![began + Duration::from_secs_f64(at)], has_bounced: false };
            if model.receivers[message.receiver].kind == Kind::Healthy {
                change(&mut fate);
            }
            log.fates.push(fate);
        }
        Figures::of(&model, &log, began, queued).failures().join("; ")
    }

    #[test]
    fn late_missing_repeated_and_bounced_mail_fails() {
        assert_eq!(failures(|_| {}, 0), "");
        let late = failures(|it| it.arrivals[0] += Duration::from_secs(30), 0);
        assert!(late.starts_with("p90 of Healthy") && !late.contains(';'), "{late}");
        assert!(failures(|it| it.arrivals.clear(), 600).starts_with("messages that have not"));
        assert!(failures(|it| it.arrivals.clear(), 0).contains(", duplicated 0, bounced 0"));
        assert!(failures(|it| it.arrivals.push(Instant::now()), 0).starts_with("lost 0, dupl"));
        assert!(failures(|it| it.has_bounced = true, 0).starts_with("lost 0, duplicated 0, b"));
    }
}
