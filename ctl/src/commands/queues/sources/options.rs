//! Options of `disable` and `enable`.

use std::net::IpAddr;
use std::time::Duration;

use clap::Subcommand;

use crate::commands::queues::diversions::DiversionName;
use crate::commands::queues::options::QUEUES_HELP;
use crate::format::parse_duration;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl disable source --for 1h 192.0.2.7 yahoo.com/customer1
  mtactl show disabled sources
  mtactl enable source 192.0.2.7 yahoo.com/customer1

While an address is disabled, the queue uses the other addresses of its virtual MTA. If there are
none, its mail stays queued.";

const DIVERSION_EXAMPLES: &str = "Examples:
  mtactl why gmail.com
  mtactl disable diversion newsletters gmail.com
  mtactl enable diversion newsletters gmail.com

A pool with route-around-blocks diverts the mail of members that a provider blocks. A disabled
diversion stays off until it is enabled or no member is blocked. Mail that has moved stays where it
is. Enabling a diversion that has stopped exposes one more member to the mail.";

/// Subcommands of `disable`.
#[derive(Debug, Subcommand)]
pub(crate) enum Disable {
    /// Disable a source address for queues, on all nodes
    #[command(after_help = EXAMPLES)]
    Source {
        /// Re-enable the address after this time: 30m, 12h, 4d; by default it stays disabled until
        /// `enable source`
        #[arg(long = "for", alias = "reenable-after")]
        #[arg(value_name = "TIME", value_parser = parse_duration)]
        reenable_after: Option<Duration>,
        /// Source address
        ip: IpAddr,
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
        pattern: String,
    },
    /// Stop a pool from diverting a domain's mail away from its blocked members
    #[command(after_help = DIVERSION_EXAMPLES)]
    Diversion(DiversionName),
}

/// Subcommands of `enable`.
#[derive(Debug, Subcommand)]
pub(crate) enum Enable {
    /// Re-enable a source address for queues, on all nodes
    #[command(after_help = EXAMPLES)]
    Source {
        /// Source address
        ip: IpAddr,
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
        pattern: String,
    },
    /// Restart a pool's diversion that was disabled or has stopped
    #[command(after_help = DIVERSION_EXAMPLES)]
    Diversion(DiversionName),
}
