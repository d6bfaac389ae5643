//! Sentences that state the range of a report, and how it differs from what was asked for.

use convoy_proto::labels;
use convoy_proto::lookups::{OutcomesReply, OutcomesRequest};

use super::calendar::{MINUTE_MS, Unit};
use super::question::Plan;
use crate::report::{LACKS_QUEUES, OTHERS, former_note, name_advice, uncounted_note};

const MINUTE: &str = "%Y-%m-%d %H:%M";
const MINUTE_AND_ZONE: &str = "%Y-%m-%d %H:%M %:Q";
/// The steps of the table that are longer than a minute, with their lengths in minutes.
const STEPS: [(&str, u64); 3] = [("quarter hour", 15), ("hour", 60), ("UTC day", 1440)];
/// A start that is given as an age can move this far without a note.
const AGE_TOLERANCE_MS: u64 = 30 * MINUTE_MS;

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
            let unknown = || format!("Nothing here is counted under the {kind} {value}. {advice}");
            notes.push(former_note(kind, value).unwrap_or_else(unknown));
        }
        if let Some((request, reply)) = self.previous.as_ref().zip(previous) {
            let mut earlier = self.coverage(request, reply);
            earlier.retain(|note| !notes.contains(note));
            notes.extend(earlier.iter().map(|note| format!("Previous period: {note}")));
        }
        if reply.supplement.as_ref().is_some_and(|it| it.lacks_queues) {
            notes.push(LACKS_QUEUES.to_owned());
        }
        if !reply.warning.is_empty() {
            notes.push(format!("Warning: {}.", reply.warning));
        }
        notes
    }

    /// The step of the table that a period fills, if that is longer than the minute or hour that
    /// was asked for.
    pub(super) fn longer_step(&self, since_ms: u64, until_ms: u64) -> Option<&'static str> {
        let length_ms = until_ms.saturating_sub(since_ms);
        self.unit.filter(|unit| *unit <= Unit::Hour && length_ms >= 2 * unit.length_ms())?;
        STEPS.into_iter().find(|step| length_ms <= step.1 * MINUTE_MS).map(|step| step.0)
    }

    /// Says which parts of the range have longer periods, or other bounds, than were asked for.
    fn rounding(&self, asked: &[u64], counted: &[u64], starts_late: bool) -> Vec<String> {
        let mut parts: Vec<(&str, u64, u64)> = Vec::new();
        for period in counted.windows(2) {
            let Some(step) = self.longer_step(period[0], period[1]) else { continue };
            match parts.last_mut() {
                Some(part) if part.0 == step => part.2 = period[1],
                _ => parts.push((step, period[0], period[1])),
            }
        }
        let mut notes = Vec::from_iter(parts.iter().map(|&(step, since_ms, until_ms)| {
            let (since, until) =
                (self.time(since_ms, MINUTE), self.time(until_ms, MINUTE_AND_ZONE));
            format!("From {since} to {until}, these figures are kept only by {step}.")
        }));
        let is_moved = |at: &usize| {
            let (asked_ms, counted_ms) = (asked[*at], counted[*at]);
            let is_kept = !starts_late || asked_ms > counted[0];
            let is_explained = parts.iter().any(|part| (part.1..=part.2).contains(&counted_ms));
            let is_age = *at == 0 && self.starts_at_age;
            let tolerance_ms = if is_age { AGE_TOLERANCE_MS } else { MINUTE_MS - 1 };
            let differs = asked_ms.abs_diff(counted_ms) > tolerance_ms;
            is_kept && !is_explained && asked_ms < self.now_ms && differs
        };
        if let Some(last) = (0..asked.len().min(counted.len())).rfind(is_moved) {
            let what = match last {
                0 => "The start was".to_owned(),
                _ => format!("Periods up to {} were", self.time(counted[last], MINUTE_AND_ZONE)),
            };
            notes.push(format!(
                "{what} rounded to the steps in which these figures are kept, such as whole UTC \
                 hours or days."
            ));
        }
        notes
    }

    fn coverage(&self, request: &OutcomesRequest, reply: &OutcomesReply) -> Vec<String> {
        let bounds = self.bounds(request, reply);
        let [since_ms, .., until_ms] = bounds[..] else { return Vec::new() };
        let (since, until) = (self.time(since_ms, MINUTE), self.time(until_ms, MINUTE_AND_ZONE));
        let mut notes = vec![format!("Counted from {since} to {until}.")];
        notes.extend(self.rounding(&request.bounds_ms, &bounds, reply.starts_late));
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
