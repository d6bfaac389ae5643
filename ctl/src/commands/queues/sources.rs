//! The `disable source`, `enable source` and `show disabled sources` commands.

pub(crate) mod options;

use std::net::IpAddr;
use std::time::Duration;

use convoy_proto::admin::{
    DisableSourceRequest, DisabledSource, DisabledSourcesRequest, EnableSourceRequest,
    QueuesRequest,
};
use convoy_proto::powermta::tables;
use convoy_proto::tree;

use self::options::{Disable, Enable};
use super::diversions;
use super::options::Disabled;
use super::pause::{confirmation, print_result, suggest_other_vmtas};
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{duration, millis, time};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn disable(mut client: Client, output: &Output, what: Disable) -> CommandStatus {
    let (reenable_after, ip, pattern) = match what {
        Disable::Source { reenable_after, ip, pattern } => (reenable_after, ip, pattern),
        Disable::Diversion(name) => return diversions::set(client, output, name, false).await,
    };
    let ms = reenable_after.map_or(0, millis);
    let request = DisableSourceRequest {
        source: ip.to_string(),
        pattern: pattern.clone(),
        reenable_after_ms: ms,
    };
    let reply = client.disable_source(request).await?.into_inner();
    output.check_names_if(true);
    print_result(output, &reply, &confirmation("Source disabled.", &pattern), &enable_command(ip))?;
    suggest_other_queues((&mut client, output), &pattern, &disable_command(ip, reenable_after))
        .await;
    Ok(())
}

pub(crate) async fn enable(mut client: Client, output: &Output, what: Enable) -> CommandStatus {
    let (ip, pattern) = match what {
        Enable::Source { ip, pattern } => (ip, pattern),
        Enable::Diversion(name) => return diversions::set(client, output, name, true).await,
    };
    let request = EnableSourceRequest { source: ip.to_string(), pattern: pattern.clone() };
    let reply = client.enable_source(request).await?.into_inner();
    print_result(output, &reply, &confirmation("Source enabled.", &pattern), &enable_command(ip))?;
    suggest_other_queues((&mut client, output), &pattern, &enable_command(ip)).await;
    Ok(())
}

/// Suggests commands for the domain's queues that `pattern` did not cover.
async fn suggest_other_queues(to: (&mut Client, &Output), pattern: &str, command: &str) {
    suggest_other_vmtas(to, pattern, command, "were not affected", QueuesRequest::default()).await;
}

/// Rebuilds the `disable source` command with its options, for use in a hint about other queues.
fn disable_command(ip: IpAddr, reenable_after: Option<Duration>) -> String {
    match reenable_after {
        None => format!("disable source {ip}"),
        Some(time) => format!("disable source --for={} {ip}", duration(time)),
    }
}

fn enable_command(ip: IpAddr) -> String {
    format!("enable source {ip}")
}

pub(crate) async fn show(mut client: Client, output: &Output, what: Disabled) -> CommandStatus {
    let Disabled::Sources { pattern } = what;
    let request = DisabledSourcesRequest { pattern: pattern.unwrap_or_default() };
    let reply = client.disabled_sources(request).await?.into_inner();
    let mut answer = render(&reply.sources);
    diversions::append(&mut answer, &reply.diversions);
    Ok(output.table(&answer, &[], || tables::disabled_sources(&reply.sources))?)
}

fn render(sources: &[DisabledSource]) -> CommandOutput {
    let table = Columns::of(sources)
        .left("source", |one| &one.source)
        .left("queue", |one| &one.queues)
        .left("since", |one| time(one.since_ms))
        .left("until", |one| if one.until_ms == 0 { "enabled".into() } else { time(one.until_ms) })
        .left("reason", |one| &one.reason);
    let text = format!("{}{} disabled source(s).\n", table.text(), sources.len());
    CommandOutput::data(text, tree::disabled_sources(sources))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{to_json, to_text};

    #[test]
    fn each_source_is_shown_with_its_queue_and_reason() {
        let source = DisabledSource {
            source: "192.0.2.7".into(),
            queues: "a.com/v".into(),
            reason: "by administrator".into(),
            ..DisabledSource::default()
        };
        let expected = "\
source     queue    since  until    reason
192.0.2.7  a.com/v         enabled  by administrator
1 disabled source(s).
";
        assert_eq!(to_text(&render(std::slice::from_ref(&source))), expected);
        assert!(to_text(&render(&[])).ends_with("0 disabled source(s).\n"));
        assert!(to_json(&render(&[source])).contains("192.0.2.7"));
    }

    #[test]
    fn hints_keep_the_options_of_the_command() {
        let ip = IpAddr::from([192, 0, 2, 7]);
        for (after, expected) in
            [(None, "disable source 192.0.2.7"), (Some(5400), "disable source --for=90m 192.0.2.7")]
        {
            assert_eq!(disable_command(ip, after.map(Duration::from_secs)), expected);
        }
    }
}
