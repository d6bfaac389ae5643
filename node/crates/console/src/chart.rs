//! The data of a chart, as `assets/charts.js` reads it. Performs no I/O.

use convoy_proto::labels;
use convoy_proto::lookups::{OutcomeGroup, OutcomesReply};
use serde_json::{Value, json};

/// The `strftime` format of the bounds of steps.
pub(crate) const TIME_FORMAT: &str = "%Y-%m-%d %H:%M";

pub(crate) struct Chart {
    /// The start of each step, and the end. Steps without a length are not drawn.
    bounds_ms: Vec<u64>,
    series: Vec<Value>,
    is_percent: bool,
}

impl Chart {
    pub(crate) const fn new(bounds_ms: Vec<u64>) -> Self {
        Self { bounds_ms, series: Vec::new(), is_percent: false }
    }

    /// A chart whose values cannot be added up over time.
    pub(crate) const fn of_percentages(bounds_ms: Vec<u64>) -> Self {
        Self { bounds_ms, series: Vec::new(), is_percent: true }
    }

    /// Adds a series with a count for each step. The style sheet has a colour for `key`.
    pub(crate) fn add<T: Into<Value>>(
        &mut self,
        name: &str,
        key: &str,
        counts: impl IntoIterator<Item = T>,
    ) {
        let steps = self.bounds_ms.windows(2).zip(counts).filter(|(step, _)| step[0] < step[1]);
        let counts: Vec<Value> = steps.map(|(_, count)| count.into()).collect();
        self.series.push(json!({"name": name, "key": key, "counts": counts}));
    }

    /// `time` gives a bound in [`TIME_FORMAT`].
    pub(crate) fn json(mut self, is_stacked: bool, time: impl Fn(u64) -> String) -> String {
        self.bounds_ms.dedup();
        let bounds: Vec<String> = self.bounds_ms.into_iter().map(time).collect();
        let chart = json!({
            "isStacked": is_stacked,
            "isPercent": self.is_percent,
            "bounds": bounds,
            "series": self.series,
        });
        chart.to_string()
    }
}

/// A group's counts in every period of a reply, in the order of [`labels::OUTCOMES`].
pub(crate) fn steps(reply: &OutcomesReply, group: Option<&OutcomeGroup>) -> Vec<[u64; 10]> {
    let mut steps = vec![[0; 10]; reply.bounds_ms.len().saturating_sub(1)];
    for sum in group.into_iter().flat_map(|group| &group.periods) {
        if let Some(step) = steps.get_mut(sum.period as usize) {
            *step = labels::numbers(&sum.counts.unwrap_or_default());
        }
    }
    steps
}
