//! The `disable source`, `enable source` and `show disabled sources` commands.

pub(crate) mod options;

use std::net::IpAddr;

use convoy_proto::admin::{
    DisableSourceRequest, DisabledSource, DisabledSourcesRequest, EnableSourceRequest,
};
use convoy_proto::powermta::tables;
use convoy_proto::tree;

use self::options::{Disable, Enable};
use super::diversions;
use super::options::Disabled;
use super::pause::print_result;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{millis, time};
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) async fn disable(mut client: Client, output: &Output, what: Disable) -> CommandStatus {
    let (reenable_after, ip, pattern) = match what {
        Disable::Source { reenable_after, ip, pattern } => (reenable_after, ip, pattern),
        Disable::Diversion(name) => return diversions::set(client, output, name, false).await,
    };
    let ms = reenable_after.map_or(0, millis);
    let request = DisableSourceRequest { source: ip.to_string(), pattern, reenable_after_ms: ms };
    let reply = client.disable_source(request).await?.into_inner();
    output.check_names_if(true);
    print_result(output, &reply, "Source disabled.", &enable_command(ip))
}

pub(crate) async fn enable(mut client: Client, output: &Output, what: Enable) -> CommandStatus {
    let (ip, pattern) = match what {
        Enable::Source { ip, pattern } => (ip, pattern),
        Enable::Diversion(name) => return diversions::set(client, output, name, true).await,
    };
    let request = EnableSourceRequest { source: ip.to_string(), pattern };
    let reply = client.enable_source(request).await?.into_inner();
    print_result(output, &reply, "Source enabled.", &enable_command(ip))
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
}
