//! The rates of deferrals, bounces and complaints, and when one is too high. Performs no I/O.

use convoy_presentation::outcome_report;
use convoy_proto::labels::{BOUNCED, COMPLAINT, DEFERRED};
use convoy_proto::lookups::Counts;

use crate::chart::Chart;

/// Below this many events of an outcome, or this many in all, a rate says too little to be marked.
const MIN_PART: u64 = 3;
const MIN_WHOLE: u64 = 20;

/// The share that one outcome has of some mail.
pub(super) struct Rate {
    pub(super) kind: outcome_report::Rate,
    pub(super) outcome: &'static str,
    pub(super) title: &'static str,
    /// The share from which it is too high.
    per_mille: u64,
}

pub(super) const RATES: [Rate; 3] = [
    Rate {
        kind: outcome_report::Rate::Deferrals,
        outcome: DEFERRED,
        title: "Deferral rate",
        per_mille: 250,
    },
    Rate {
        kind: outcome_report::Rate::Bounces,
        outcome: BOUNCED,
        title: "Bounce rate",
        per_mille: 50,
    },
    Rate {
        kind: outcome_report::Rate::Complaints,
        outcome: COMPLAINT,
        title: "Complaint rate",
        per_mille: 3,
    },
];

/// A rate over time, and for the whole range.
pub(super) struct RateChart {
    pub(super) title: &'static str,
    pub(super) overall: String,
    pub(super) is_high: bool,
    pub(super) json: String,
}

impl Rate {
    /// The rate with its sign, unless there is no such mail.
    pub(super) fn text(&self, counts: &Counts) -> Option<String> {
        self.kind.percent(counts).map(|_| self.kind.text(counts))
    }

    pub(super) fn is_high(&self, counts: &Counts) -> bool {
        let (part, whole) = self.kind.terms(counts);
        part >= MIN_PART && whole >= MIN_WHOLE && part * 1000 >= whole * self.per_mille
    }

    /// The steps in which the rate is too high are a series of their own.
    pub(super) fn chart(&self, bounds_ms: &[u64], steps: &[Counts]) -> Chart {
        let series = |is_high: bool| {
            steps
                .iter()
                .map(move |it| self.kind.percent(it).filter(|_| self.is_high(it) == is_high))
        };
        let mut chart = Chart::of_percentages(bounds_ms.to_vec());
        chart.add("Rate", "0", series(false));
        let limit = self.per_mille as f64 / 10.0;
        chart.add(&format!("High: {limit}% or more"), BOUNCED, series(true));
        chart
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn counts([delivered, deferred, bounced, complaints]: [u64; 4]) -> Counts {
        Counts { delivered, deferred, bounced, complaints, ..Counts::default() }
    }

    #[test]
    fn a_rate_is_high_from_its_limit_and_only_with_enough_mail() {
        for (numbers, expected) in [
            ([33_337, 62_861, 542, 3], "65.0%! 1.6% 0.01%"),
            ([1000, 0, 53, 3], "0.0% 5.0%! 0.30%!"),
            ([1001, 0, 52, 3], "0.0% 4.9% 0.30%"),
            ([1, 9, 9, 1], "47.4% 90.0% 100.00%"),
            ([0, 30, 0, 5], "100.0%! - -"),
        ] {
            let shown = RATES.map(|rate| {
                let text = rate.text(&counts(numbers)).unwrap_or_else(|| "-".to_owned());
                text + if rate.is_high(&counts(numbers)) { "!" } else { "" }
            });
            assert_eq!(shown.join(" "), expected);
        }
    }

    #[test]
    fn a_chart_sets_the_high_steps_apart_and_has_no_rate_without_mail() {
        let steps = [[90, 10, 0, 0], [0; 4], [50, 50, 0, 0]].map(counts);
        let chart = RATES[0].chart(&[1, 2, 3, 4], &steps).json(true, |ms| ms.to_string());
        let series = &serde_json::from_str::<Value>(&chart).unwrap()["series"];
        assert_eq!(series[0]["counts"], json!([10.0, null, null]));
        assert_eq!(series[1]["counts"], json!([null, null, 50.0]));
    }
}
