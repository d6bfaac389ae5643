//! Node control commands: `rotate log`, `clear dnscache`, `reset counters` and `drain`.

use std::time::Duration;

use clap::Subcommand;
use convoy_proto::admin::{
    ClearDnsCacheRequest, DrainReply, DrainRequest, ResetCountersRequest, RotateLogRequest,
};
use serde_json::json;

use super::CommandStatus;
use super::cluster::safe_to_stop;
use super::queues::shaping;
use crate::client::{Client, Connection, admin_client};
use crate::deadline::Deadline;
use crate::output::{CommandOutput, Output};

/// Subcommands of `clear`.
#[derive(Debug, Subcommand)]
pub(crate) enum Clear {
    /// Clear cached DNS responses and reread /etc/hosts and /etc/resolv.conf, on all nodes
    #[command(after_help = "Examples:\n  mtactl clear dnscache yahoo.com\n  mtactl clear dnscache")]
    Dnscache {
        /// Clear only the entries for this domain and its MX hosts
        domain: Option<String>,
    },
}

/// Subcommands of `reset`.
#[derive(Debug, Subcommand)]
pub(crate) enum Reset {
    /// Reset the traffic counters and the recorded peaks of traffic and connections
    // The alias `s` keeps that abbreviation, which would otherwise also match `shaping`.
    #[command(aliases = ["status", "s"], after_help = "Examples:\n  mtactl reset counters")]
    Counters,
    /// Forget what adaptive shaping has learned about a provider, and any fixed limits
    #[command(after_help = shaping::EXAMPLES)]
    Shaping(shaping::ResetShaping),
}

pub(crate) async fn rotate_log(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.rotate_log(RotateLogRequest {}).await?.into_inner();
    output.change(CommandOutput::message("Logging file rotated."), &reply.missing)
}

pub(crate) async fn clear(mut client: Client, output: &Output, what: Clear) -> CommandStatus {
    let Clear::Dnscache { domain } = what;
    let request = ClearDnsCacheRequest { domain: domain.unwrap_or_default() };
    let reply = client.clear_dns_cache(request).await?.into_inner();
    output.change(CommandOutput::message("DNS cache cleared."), &reply.missing)
}

pub(crate) async fn reset(connection: &Connection, output: &Output, what: Reset) -> CommandStatus {
    if let Reset::Shaping(controllers) = what {
        return shaping::reset(connection, output, controllers).await;
    }
    let mut client = admin_client(connection.clone());
    let reply = client.reset_counters(ResetCountersRequest {}).await?.into_inner();
    output.change(CommandOutput::message("Traffic counters reset."), &reply.missing)
}

/// How long `drain` waits for the other nodes to catch up. The wait is needed in a rolling restart:
/// Kubernetes drains the next node as soon as the previous one accepts mail again, and at that
/// point the previous one may still lag.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn drain(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.drain(DrainRequest {}).await?.into_inner();
    safe_to_stop::wait_until_safe(
        &mut client,
        output,
        drained(&reply),
        None,
        Deadline::new(CATCH_UP_TIMEOUT),
    )
    .await
}

fn drained(reply: &DrainReply) -> CommandOutput {
    let kept = match reply.kept {
        0 => String::new(),
        n => format!("; {n} stay here, since no other node can lead them"),
    };
    CommandOutput {
        text: String::new(),
        data: json!({"handedOver": reply.handed_over, "kept": reply.kept}),
        message: format!("Drained: {} partition(s) handed over{kept}.", reply.handed_over),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_counts_partitions_that_were_not_transferred() {
        let message = |handed_over, kept| drained(&DrainReply { handed_over, kept }).message;
        assert_eq!(message(8, 0), "Drained: 8 partition(s) handed over.");
        assert_eq!(
            message(0, 8),
            "Drained: 0 partition(s) handed over; 8 stay here, since no other node can lead them."
        );
    }
}
