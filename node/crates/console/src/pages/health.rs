//! The health of the cluster, which every open page polls for its badge and its banner.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_schema::admin::{HealthFinding, HealthLevel, OverviewReply, OverviewRequest};
use convoy_schema::finding::{Area, highest};

use crate::context::Context;
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};

#[derive(Template)]
#[template(path = "health.html")]
struct Health {
    overview: Loaded<OverviewReply>,
}

pub(crate) async fn fragment(context: &Context) -> Response {
    let overview = context.read(Admin::overview, OverviewRequest {}).await.map_err(Notice::from);
    response::html(&Health { overview })
}

/// The level that the console shows, for which the advisory findings count too.
pub(super) fn level(overview: &OverviewReply) -> HealthLevel {
    overview.level().max(highest(&overview.all_findings))
}

/// The CSS class of a level.
pub(super) const fn tone(level: HealthLevel) -> &'static str {
    match level {
        HealthLevel::Ok => "ok",
        HealthLevel::Warning => "warning",
        HealthLevel::Critical => "critical",
    }
}

/// The statement of a finding, and its next step, which may be empty.
pub(super) fn statement_and_step(finding: &HealthFinding) -> (&str, &str) {
    let is_joined = finding.area() == Some(Area::Address);
    if is_joined { (&finding.text, "") } else { (&finding.evidence, &finding.next_step) }
}

/// Splits a step into pairs of a text and the command in backticks after it, which may be empty.
/// If a quoted name has a backtick of its own, the whole step stays text.
pub(super) fn texts_and_commands(step: &str) -> Vec<(&str, &str)> {
    let parts: Vec<_> = step.split('`').collect();
    let pairs = parts.chunks(2).map(|pair| (pair[0], pair.get(1).copied().unwrap_or_default()));
    let is_unpaired = |text: &str, mark: char| text.matches(mark).count() % 2 == 1;
    if is_unpaired(step, '`') || pairs.clone().any(|(_, command)| is_unpaired(command, '\'')) {
        return vec![(step, "")];
    }
    pairs.collect()
}

pub(super) const fn label(level: HealthLevel) -> &'static str {
    match level {
        HealthLevel::Ok => "Healthy",
        HealthLevel::Warning => "Warning",
        HealthLevel::Critical => "Critical",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_commands_are_marked() {
        assert_eq!(texts_and_commands("run `a 'b'`, wait"), [("run ", "a 'b'"), (", wait", "")]);
        for step in ["wait", "run `a 'b`'`", "run `a '`b`'`"] {
            assert_eq!(texts_and_commands(step), [(step, "")]);
        }
    }
}
