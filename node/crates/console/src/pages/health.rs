//! The health of the cluster, which every open page polls for its badge and its banner.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{HealthFinding, HealthLevel, OverviewReply, OverviewRequest};
use convoy_proto::finding::Area;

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

/// The level that the console shows. Advisory findings count too, unless they are silenced.
pub(super) fn level(overview: &OverviewReply) -> HealthLevel {
    overview.level().max(unsilenced_level(overview))
}

/// The level of the banner.
fn unsilenced_level(overview: &OverviewReply) -> HealthLevel {
    let unsilenced = overview.all_findings.iter().filter(|it| it.silenced_until_ms == 0);
    unsilenced.map(HealthFinding::level).max().unwrap_or_default()
}

/// The CSS class of a finding.
pub(super) fn finding_tone(finding: &HealthFinding) -> &'static str {
    if finding.silenced_until_ms > 0 { "neutral" } else { finding.severity() }
}

pub(super) fn is_of_sending(finding: &HealthFinding) -> bool {
    finding.area() == Some(Area::Sending)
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
    use convoy_proto::finding::Kind;

    use super::*;

    #[test]
    fn a_silence_ends_the_banner_but_hides_no_outage() {
        let silenced = |kind: Kind| HealthFinding { silenced_until_ms: 1, ..kind.of("", "") };
        let [ok, warning, critical] =
            [HealthLevel::Ok, HealthLevel::Warning, HealthLevel::Critical];
        for (health, finding, expected) in [
            (ok, Kind::SourceListed.of("", ""), (warning, warning)),
            (ok, silenced(Kind::SourceListed), (ok, ok)),
            (critical, silenced(Kind::NodeDown), (critical, ok)),
        ] {
            let all_findings = vec![finding];
            let overview =
                OverviewReply { level: health.into(), all_findings, ..Default::default() };
            assert_eq!((level(&overview), unsilenced_level(&overview)), expected);
        }
    }

    #[test]
    fn only_whole_commands_are_marked() {
        assert_eq!(texts_and_commands("run `a 'b'`, wait"), [("run ", "a 'b'"), (", wait", "")]);
        for step in ["wait", "run `a 'b`'`", "run `a '`b`'`"] {
            assert_eq!(texts_and_commands(step), [(step, "")]);
        }
    }
}
