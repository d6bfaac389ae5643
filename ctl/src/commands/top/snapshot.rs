//! Prints the overview once, for scripts and for output that is not a terminal.

use convoy_proto::admin::{
    HealthFinding, NodeOverview, OverviewReply, ProviderOverview, SourceOutcomes, TrafficReply,
    TrafficSpan,
};
use convoy_proto::waves::Wave;
use serde_json::{Value, json};

use super::causes::Causes;
use super::link::Link;
use super::tables::{self, SERIES, level_name, span_name};
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::findings;
use crate::format::{ALL_MAIL_NOTE, plain};
use crate::output::{CommandOutput, Output};

/// The traffic of a span, or the reason why there is none.
type Traffic = (TrafficSpan, Result<TrafficReply, String>);

pub(super) async fn print(link: Link, output: &Output) -> CommandStatus {
    let traffic = async |span| (span, link.clone().traffic(span).await);
    // The causes do not wait for the traffic, which is slow while the collector does not answer.
    let health = Box::pin(async {
        let mut link = link.clone();
        let overview = link.overview().await?;
        let causes = link.causes(&tables::troubled_queues(&overview), &Causes::default()).await;
        Ok::<_, Error>((overview, causes))
    });
    let (health, hour, day) =
        tokio::join!(health, traffic(TrafficSpan::Hour), traffic(TrafficSpan::Day));
    let ((overview, causes), traffic) = (health?, [hour, day]);
    let answer = CommandOutput::data(text(&overview, &traffic), data(&overview, &traffic));
    Ok(output.answer(&with_causes(answer, &overview, &causes))?)
}

fn with_causes(
    mut answer: CommandOutput,
    overview: &OverviewReply,
    causes: &Causes,
) -> CommandOutput {
    for lines in [causes.queue_lines(overview), causes.sender_lines()] {
        if !lines.is_empty() {
            answer.text += &format!("\n{}\n", lines.join("\n"));
        }
    }
    answer.data["queue"] = causes.queue_data();
    answer.data["sender"] = causes.sender_data();
    answer
}

fn sums(traffic: &TrafficReply) -> [(&'static str, u64); 4] {
    SERIES.map(|(name, count)| (name, traffic.steps.iter().map(count).sum()))
}

fn text(reply: &OverviewReply, traffic: &[Traffic]) -> String {
    let mut health = vec![tables::headline(reply)];
    health.extend(findings::lines(findings::of(reply), findings::line));
    health.extend(tables::waves(reply));
    let mut nodes = tables::nodes(&reply.nodes, &reply.missing);
    nodes.push(tables::totals(reply));
    let of_span = |(span, result): &Traffic| {
        let counts = match result {
            Ok(reply) => sums(reply).map(|(name, sum)| format!("{sum} {name}")).join(", "),
            Err(reason) => plain(reason),
        };
        format!("Last {}: {counts}", span_name(*span))
    };
    let note = traffic.iter().any(|(_, it)| it.is_ok()).then(|| ALL_MAIL_NOTE.to_owned());
    let spans = traffic.iter().map(of_span).chain(note).collect();
    let parts = [health, nodes, spans, tables::providers(reply, false)];
    parts.map(|lines| lines.join("\n") + "\n").join("\n")
}

fn data(reply: &OverviewReply, traffic: &[Traffic]) -> Value {
    let level = |number| level_name(number).to_lowercase();
    let finding = |one: &HealthFinding| json!({"level": level(one.level), "text": one.text});
    let node = |one: &NodeOverview| {
        json!({
            "node": one.id, "name": one.name, "level": level(one.level), "state": one.state,
            "ledPartitions": one.led_partitions, "queuedRecipients": one.queued_recipients,
            "connections": one.connections,
        })
    };
    let of_span = |(span, result): &Traffic| match result {
        Ok(reply) => (span_name(*span), Value::from_iter(sums(reply))),
        Err(reason) => (span_name(*span), json!({"unavailable": reason})),
    };
    json!({
        "level": level(reply.level),
        "headline": reply.headline,
        "finding": reply.findings.iter().map(finding).collect::<Value>(),
        "allFindings": findings::data(&reply.all_findings),
        "node": reply.nodes.iter().map(node).collect::<Value>(),
        "queuedRecipients": reply.queued_recipients,
        "connections": reply.connections,
        "pauses": reply.pauses,
        "traffic": traffic.iter().map(of_span).collect::<Value>(),
        "windowSeconds": reply.window_ms / 1000,
        "provider": reply.providers.iter().map(provider).collect::<Value>(),
        "wave": reply.waves.iter().map(Wave::data).collect::<Value>(),
        "missing": reply.missing,
    })
}

fn provider(provider: &ProviderOverview) -> Value {
    let source = |one: &SourceOutcomes| {
        json!({
            "address": one.address, "delivered": one.delivered, "deferred": one.deferred,
            "bounced": one.bounced, "disabled": one.is_disabled,
        })
    };
    json!({
        "name": provider.name,
        "queuedRecipients": provider.queued_recipients,
        "delivered": provider.delivered,
        "deferred": provider.deferred,
        "bounced": provider.bounced,
        "trouble": provider.trouble,
        "lastError": provider.last_error,
        "queue": provider.queue,
        "source": provider.sources.iter().map(source).collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::TrafficStep;

    use super::*;

    #[test]
    fn a_snapshot_has_the_traffic_or_the_reason_for_its_absence() {
        let step = TrafficStep { accepted: 3, bounced: 1, ..TrafficStep::default() };
        let hour = TrafficReply { step_ms: 10_000, steps: vec![step; 2] };
        let traffic = [(TrafficSpan::Hour, Ok(hour)), (TrafficSpan::Day, Err("no\u{7}ne".into()))];
        let reply = OverviewReply { level: 7, headline: "New.".into(), ..Default::default() };
        let expected = "\
CRITICAL: New.

node  health  state  partitions  queued  connections  name
0 queued, 0 connection(s), 0 pause(s)

Last hour: 6 accepted, 0 delivered, 0 deferred, 2 bounced
Last day: no?ne
Totals include DSNs and reports, sent or received; bounced includes suppressed.

No provider is in trouble.
";
        assert_eq!(text(&reply, &traffic), expected);
        let expected = json!({
            "hour": {"accepted": 6, "delivered": 0, "deferred": 0, "bounced": 2},
            "day": {"unavailable": "no\u{7}ne"},
        });
        assert_eq!(data(&reply, &traffic)["traffic"], expected);
    }
}
