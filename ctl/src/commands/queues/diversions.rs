//! The `disable diversion` and `enable diversion` commands, and the text that shows a diversion.

use clap::Args;
use convoy_proto::admin::SetDiversionRequest;
use convoy_proto::objects::Diversion;

use super::pause::print_result;
use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::{plain, time};
use crate::output::{CommandOutput, Output};

/// The arguments that name a diversion.
#[derive(Args, Debug)]
pub(crate) struct DiversionName {
    /// Name of the pool
    pub(crate) pool: String,
    /// Recipient domain or rollup; * matches any characters
    pub(crate) domain: String,
}

pub(super) async fn set(
    mut client: Client,
    output: &Output,
    DiversionName { pool, domain }: DiversionName,
    enabled: bool,
) -> CommandStatus {
    let reply = client.set_diversion(SetDiversionRequest { pool, domain, enabled }).await?;
    let said = if enabled { "Diversion enabled." } else { "Diversion disabled." };
    print_result(output, reply.get_ref(), said, "enable diversion")
}

/// Adds each diversion to the output, with its evidence and the command that overrides it.
pub(super) fn append(answer: &mut CommandOutput, diversions: &[Diversion]) {
    let lines = |one: &Diversion| {
        let (summary, (purpose, command)) = (one.summary(), one.override_command());
        let (since, evidence) = (time(one.since), plain(&one.evidence));
        format!("{summary}\n    since {since}: {evidence}\n    {purpose}: {command}\n")
    };
    answer.text.extend(diversions.iter().map(lines));
    if !diversions.is_empty() {
        answer.data["diversion"] = diversions.iter().map(Diversion::data).collect();
    }
}
