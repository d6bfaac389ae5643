//! Converts a report from the table of outcomes into the older, simple report on one provider,
//! source address, tenant or job, or on a list of them. Scripts rely on that report's keys.

use convoy_proto::lookups::{Figures, OutcomeGroup, OutcomesReply};

use super::answer::Line;
use super::calendar::Unit;
use super::question::Plan;
use crate::report::{self, utc};

impl Plan {
    /// Arranges the reply to a question that [`super::Question::as_simple`] accepts. `None` if
    /// the node has sent no supplement, or has no figures for the range.
    #[must_use]
    pub fn simple(&self, mut reply: OutcomesReply) -> Option<report::Answer> {
        // Every hour or day has a line, also if there was no mail at all.
        if self.labels.is_empty() && reply.groups.is_empty() {
            reply.groups.push(OutcomeGroup::default());
        }
        let answer = self.answer(&reply, None);
        let causes = reply.supplement?.causes;
        let has_figures = |line: &report::Line| {
            self.unit.is_some() || line.figures != Figures::default() || line.queued > Some(0)
        };
        (answer.total.since_ms < answer.total.until_ms).then_some(report::Answer {
            by: answer.by.first()?,
            lines: answer.lines.iter().map(|it| self.simple_line(it)).filter(has_figures).collect(),
            total: report::Line { name: None, ..self.simple_line(&answer.total) },
            causes,
            notes: answer.notes,
        })
    }

    fn simple_line(&self, line: &Line) -> report::Line {
        let cell = |at: usize| line.values.get(at)?.as_ref().and(line.cells.get(at)).cloned();
        let name = match self.unit {
            Some(Unit::Hour) => Some(utc(line.since_ms, "%Y-%m-%d %H:00")),
            Some(_) => line.cells.first().cloned(),
            None => cell(0),
        };
        let it = line.counts;
        let figures = Figures {
            delivered: it.delivered,
            deferred: it.deferred,
            bounced: it.bounced,
            remote_bounces: it.remote_bounces,
            complaints: it.complaints,
            delays: Vec::new(),
            postponed: it.postponed,
        };
        let Line { since_ms, until_ms, queued, .. } = *line;
        let tenant = cell(1).unwrap_or_default();
        report::Line { name, tenant, since_ms, until_ms, figures, queued }
    }
}
