//! Options of `disable source` and `enable source`.

use std::net::IpAddr;
use std::time::Duration;

use clap::Subcommand;

use super::queues::QUEUE_PATTERN_HELP;
use crate::format::parse_duration;

pub(super) const EXAMPLES: &str = "Examples:
  mtactl disable source --reenable-after=1h 192.0.2.7 yahoo.com/customer1
  mtactl show disabled sources
  mtactl enable source 192.0.2.7 yahoo.com/customer1

While an address is disabled, the queue uses the other addresses of its virtual MTA. If there are
none, its mail stays queued.";

/// Subcommands of `disable`.
#[derive(Debug, Subcommand)]
pub(crate) enum Disable {
    /// Disable a source address for queues, on all nodes
    #[command(after_help = EXAMPLES)]
    Source {
        /// Re-enable the address after this time: 30m, 12h, 4d; by default it stays disabled until
        /// `enable source`
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        reenable_after: Option<Duration>,
        /// Source address
        ip: IpAddr,
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUE_PATTERN_HELP)]
        pattern: String,
    },
}

/// Subcommands of `enable`.
#[derive(Debug, Subcommand)]
pub(crate) enum Enable {
    /// Re-enable a source address for queues, on all nodes
    #[command(after_help = EXAMPLES)]
    Source {
        /// Source address
        ip: IpAddr,
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUE_PATTERN_HELP)]
        pattern: String,
    },
}
