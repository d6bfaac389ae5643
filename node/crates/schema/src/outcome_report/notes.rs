//! Sentences that state the range of a report, and how it differs from what was asked for.

use super::calendar::MINUTE_MS;
use super::question::Plan;
use crate::labels;
use crate::lookups::{OutcomesReply, OutcomesRequest};
use crate::report::{OTHERS, name_advice, uncounted_note};

const MINUTE: &str = "%Y-%m-%d %H:%M";
const MINUTE_AND_ZONE: &str = "%Y-%m-%d %H:%M %:Q";

impl Plan {
    /// The bounds that were counted. A table that has never counted an event returns none.
    pub(super) fn bounds(&self, request: &OutcomesRequest, reply: &OutcomesReply) -> Vec<u64> {
        if reply.bounds_ms.len() == request.bounds_ms.len() {
            return reply.bounds_ms.clone();
        }
        request.bounds_ms.iter().map(|at_ms| self.now_ms.min(*at_ms)).collect()
    }

    pub(super) fn notes(
        &self,
        reply: &OutcomesReply,
        previous: Option<&OutcomesReply>,
    ) -> Vec<String> {
        let mut notes = self.coverage(&self.request, reply);
        if !reply.rollups.is_empty() {
            notes.push(format!("Covers all domains of the provider {}.", reply.rollups.join(", ")));
        }
        if reply.total.as_ref().is_none_or(|total| total.periods.is_empty()) {
            notes.push("No mail matches in this range.".to_owned());
        }
        for unmatched in &reply.unmatched {
            let (kind, value) = (labels::name(unmatched.label()), &unmatched.value);
            let advice = name_advice(kind, &unmatched.candidates);
            notes.push(format!("Nothing here is counted under the {kind} {value}. {advice}"));
        }
        if let Some((request, reply)) = self.previous.as_ref().zip(previous) {
            let mut earlier = self.coverage(request, reply);
            earlier.retain(|note| !notes.contains(note));
            notes.extend(earlier.iter().map(|note| format!("Previous period: {note}")));
        }
        if !reply.warning.is_empty() {
            notes.push(format!("Warning: {}.", reply.warning));
        }
        notes
    }

    fn coverage(&self, request: &OutcomesRequest, reply: &OutcomesReply) -> Vec<String> {
        let bounds = self.bounds(request, reply);
        let [since_ms, .., until_ms] = bounds[..] else { return Vec::new() };
        let (since, until) = (self.time(since_ms, MINUTE), self.time(until_ms, MINUTE_AND_ZONE));
        let mut notes = vec![format!("Counted from {since} to {until}.")];
        let is_moved = |(asked, counted): (&u64, &u64)| {
            let is_kept = !reply.starts_late || *asked > since_ms;
            is_kept && *asked < self.now_ms && asked.abs_diff(*counted) >= MINUTE_MS
        };
        if request.bounds_ms.iter().zip(&bounds).any(is_moved) {
            notes.push(
                "Periods were rounded to the steps in which these figures are kept, such as whole \
                 UTC hours or days."
                    .to_owned(),
            );
        }
        if reply.starts_late && reply.kept_days > 0 {
            notes.push(format!(
                "The range asked for begins before the kept data: figures are kept for {} days.",
                reply.kept_days
            ));
        }
        if reply.uncounted_until_ms > 0 {
            notes.push(uncounted_note(&self.time(reply.uncounted_until_ms, MINUTE_AND_ZONE)));
        }
        if reply.carried_until_ms > 0 {
            notes.push(format!(
                "Figures before {} come from an earlier release, and have less detail.",
                self.time(reply.carried_until_ms, MINUTE_AND_ZONE)
            ));
        }
        if reply.groups.iter().flat_map(|group| &group.values).any(|value| value.name.is_none()) {
            notes.push(format!(
                "Rare values are summed as {OTHERS}, which may include events of the other rows."
            ));
        }
        if reply.undecided > 0 {
            notes.push(format!(
                "Up to {} more event(s) may match: a filtered value is summed with others there.",
                reply.undecided
            ));
        }
        notes
    }
}
