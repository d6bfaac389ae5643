//! `cluster status --check`, which follows the conventions of Nagios plugins.

use std::time::Duration;

use convoy_proto::admin::{HealthFinding, HealthLevel, OverviewReply, OverviewRequest};
use convoy_proto::finding::Kind;
use serde_json::json;

use crate::client::{Connection, admin_client};
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::findings;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

const UNKNOWN: u8 = 3;
/// Nagios ends a plugin after ten seconds by default.
const TIMEOUT: Duration = Duration::from_secs(9);

/// Prints the health of the cluster. A failure to ask is a result too.
pub(crate) async fn run(
    connecting: impl Future<Output = Result<Connection, Error>>,
    output: &Output,
    all_findings: bool,
) -> CommandStatus {
    let asking = async {
        let mut client = admin_client(connecting.await?);
        let mut reply = client.overview(OverviewRequest {}).await?.into_inner();
        name_cause(&mut reply, all_findings);
        Ok::<_, Error>(reply)
    };
    let late = |_| Err(Error::Local(format!("mtad did not answer in {} s", TIMEOUT.as_secs())));
    let reply = tokio::time::timeout(TIMEOUT, Box::pin(asking)).await.unwrap_or_else(late);
    let (code, answer) = render(reply);
    let printed = output.answer(&answer);
    // A closed pipe must not hide the result.
    if code == 0 { Ok(printed?) } else { Err(Error::Unhealthy(code)) }
}

/// Puts the finding that sets the level first in the headline, which is all that a pager shows.
fn name_cause(reply: &mut OverviewReply, counts_advisory: bool) {
    let all = &reply.all_findings;
    if counts_advisory {
        reply.level = all.iter().map(|one| one.level).fold(reply.level, i32::max);
    }
    let level = reply.level;
    let is_cause = |it: &HealthFinding| it.level == level && (counts_advisory || !it.is_advisory);
    // The node's headline is about the nodes that are down, or else about the first finding.
    if all.iter().any(|one| one.is(Kind::NodeDown) && is_cause(one)) {
        return;
    }
    if let Some(at @ 1..) = all.iter().position(is_cause) {
        let [cause, first] = [at, 0].map(|n| all[n].summary());
        reply.headline = format!("Needs attention: {cause}. Also, {first}.");
    }
}

/// The exit code and the name of a level. One that this version does not know counts as critical.
fn grade(level: i32) -> (u8, &'static str) {
    match HealthLevel::try_from(level) {
        Ok(HealthLevel::Ok) => (0, "ok"),
        Ok(HealthLevel::Warning) => (1, "warning"),
        Ok(HealthLevel::Critical) | Err(_) => (2, "critical"),
    }
}

fn render(reply: Result<OverviewReply, Error>) -> (u8, CommandOutput) {
    let ((code, level), reply) = match reply {
        Ok(reply) => (grade(reply.level), reply),
        Err(error) => (
            (UNKNOWN, "unknown"),
            OverviewReply { headline: error.to_string(), ..Default::default() },
        ),
    };
    let finding = |one: &HealthFinding| json!({"level": one.severity(), "text": one.text});
    let all = findings::of(&reply);
    let text =
        format!("{}: {}\n{}", level.to_uppercase(), plain(&reply.headline), findings::text(all));
    let data = json!({
        "level": level,
        "headline": reply.headline,
        "finding": reply.findings.iter().map(finding).collect::<Vec<_>>(),
        "allFindings": findings::data(&reply.all_findings),
    });
    (code, CommandOutput::data(text, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_and_the_first_line_give_the_level() {
        let reply = |level| {
            let findings =
                vec![HealthFinding { level: 1, text: "a\nb".into(), ..Default::default() }];
            Ok(OverviewReply { level, headline: "Hm.".into(), findings, ..Default::default() })
        };
        for (reply, expected) in [
            (reply(0), (0, "OK: Hm.\nwarning: a?b\n")),
            (reply(1), (1, "WARNING: Hm.\nwarning: a?b\n")),
            (reply(2), (2, "CRITICAL: Hm.\nwarning: a?b\n")),
            (reply(9), (2, "CRITICAL: Hm.\nwarning: a?b\n")),
            (Err(Error::Local("no socket".into())), (3, "UNKNOWN: no socket\n")),
        ] {
            let (code, answer) = render(reply);
            assert_eq!((code, answer.text.as_str()), expected);
        }
    }

    #[test]
    fn the_headline_names_the_cause_of_the_level() {
        let both = "Needs attention: b. Also, a.";
        for (first, second, level, counts_advisory, expected) in [
            (Kind::BreakerTripped, Kind::CertificateExpired, 0, true, (2, both)),
            (Kind::NodeDown, Kind::CertificateExpired, 2, true, (2, "A.")),
            (Kind::SourceListed, Kind::WebhookFailing, 1, false, (1, both)),
            (Kind::SourceListed, Kind::BreakerTripped, 0, false, (0, "A.")),
            (Kind::SourceListed, Kind::NodeDown, 2, false, (2, "A.")),
        ] {
            let (headline, all_findings) =
                ("A.".into(), vec![first.of("", "a"), second.of("", "b").with_details("details")]);
            let mut reply = OverviewReply { level, headline, all_findings, ..Default::default() };
            name_cause(&mut reply, counts_advisory);
            assert_eq!((reply.level, reply.headline.as_str()), expected);
        }
    }
}
