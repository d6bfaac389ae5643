//! Options of the `show` commands for queues, and what other queue commands share with them.

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};

/// Help for a queue pattern. It warns that a bare domain does not select all mail for that domain.
pub(crate) const QUEUE_PATTERN_HELP: &str =
    "Queue pattern; a bare domain means DOMAIN/{default}, and 'DOMAIN/*' all queues of the domain";
/// Help for the pattern of a command that stops or restarts queues.
pub(crate) const QUEUES_HELP: &str = "Queue pattern; a bare domain means all queues of the domain";
/// Help for an argument that names a single queue instead of a pattern.
pub(crate) const QUEUE_NAME_HELP: &str = "Queue name; a bare domain means DOMAIN/{default}";

/// Subcommands of `show disabled`.
#[derive(Debug, Subcommand)]
pub(crate) enum Disabled {
    /// Source addresses disabled for queues, by `disable source` or by a server's SMTP reply
    #[command(after_help = "Examples:\n  mtactl show disabled sources yahoo.com/customer1")]
    Sources {
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUE_PATTERN_HELP)]
        pattern: Option<String>,
    },
}

/// Options of `show queues`.
#[derive(Args, Debug)]
pub(crate) struct Queues {
    #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUE_PATTERN_HELP)]
    pub(crate) pattern: Option<String>,
    /// Only queues with open connections; `=no`: only queues without any
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "yes", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    pub(crate) connected: Option<bool>,
    /// Only paused queues; `=no`: only queues that are not paused
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "yes", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    pub(crate) paused: Option<bool>,
    /// Only queues in this mode
    #[arg(long)]
    pub(crate) mode: Option<Mode>,
    /// Only queues with an error
    #[arg(long)]
    pub(crate) failing: bool,
    /// List the queues' events below the table; needed only if the program is run as pmta
    #[arg(long)]
    pub(crate) errors: bool,
    /// Omit events that concern individual recipients
    #[arg(long)]
    pub(crate) no_rcpt_events: bool,
    /// Also show mode changes
    #[arg(long)]
    pub(crate) mode_events: bool,
    #[command(flatten)]
    pub(crate) sorted: Sorted,
}

/// Options of `show rates`.
#[derive(Args, Debug)]
pub(crate) struct Rates {
    /// Queue pattern; without /VMTA it matches all virtual MTAs
    #[arg(value_name = "DOMAIN[/VMTA]")]
    pub(crate) pattern: Option<String>,
    /// How to group the rates
    #[arg(long, value_name = "WHAT", default_value = "domain")]
    pub(crate) by: RatesBy,
    /// Maximum number of lines to show, those with the most recipients first; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) maxitems: u32,
}

/// How `show rates` groups its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RatesBy {
    /// Domain or provider
    Domain,
    /// Virtual MTA
    Vmta,
    /// Queue
    Queue,
}

/// Options of `show limits`.
#[derive(Args, Debug)]
pub(crate) struct Limits {
    /// Queue pattern; */VMTA selects the limits of a virtual MTA
    #[arg(value_name = "DOMAIN[/VMTA]")]
    pub(crate) pattern: Option<String>,
    /// Maximum number of rows to show; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) maxitems: u32,
}

/// Options of `show warmup`.
#[derive(Args, Debug)]
pub(crate) struct Warmup {
    /// Pattern of domains and cold virtual MTAs
    #[arg(value_name = "DOMAIN[/VMTA]")]
    pub(crate) pattern: Option<String>,
    /// Maximum number of rows to show; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) maxitems: u32,
}

/// Options of `show domains`.
#[derive(Args, Debug)]
pub(crate) struct Domains {
    /// Domain pattern
    #[arg(value_name = "DOMAIN")]
    pub(crate) pattern: Option<String>,
    /// Only queues of this virtual MTA
    #[arg(long, value_name = "NAME")]
    pub(crate) vmta: Option<String>,
    /// Only domains with open connections; `=no`: only domains without any
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "yes", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    pub(crate) connected: Option<bool>,
    /// Only domains with an error
    #[arg(long)]
    pub(crate) failing: bool,
    /// Ignored, for compatibility with PowerMTA scripts: errors are always shown
    #[arg(long)]
    #[allow(dead_code, reason = "accepted for compatibility with PowerMTA")]
    errors: bool,
    #[command(flatten)]
    pub(crate) sorted: Sorted,
}

/// Sort order and row limit of a table.
#[derive(Args, Debug)]
pub(crate) struct Sorted {
    /// Maximum number of rows to show; 0 shows all. The default is 20 for queues and domains, and
    /// all for jobs and virtual MTAs, but 100 virtual MTAs on a terminal
    #[arg(long, value_name = "N")]
    pub(crate) maxitems: Option<u32>,
    /// Sort order of the rows
    #[arg(long, value_name = "ORDER")]
    pub(crate) sort: Option<Sort>,
}

/// Sort order of a table's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    /// By name
    Name,
    /// Most recipients first
    Rcpt,
    /// Most kilobytes first
    Size,
}

/// Mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// The normal limits apply
    Normal,
    /// The limits of the backoff-... settings apply
    Backoff,
}

/// Converts the chosen sort order, or else the command's default, to its protobuf value.
pub(super) fn sort(chosen: Option<Sort>, otherwise: Option<Sort>) -> convoy_proto::admin::Sort {
    match chosen.or(otherwise) {
        None | Some(Sort::Name) => convoy_proto::admin::Sort::Name,
        Some(Sort::Rcpt) => convoy_proto::admin::Sort::Recipients,
        Some(Sort::Size) => convoy_proto::admin::Sort::Size,
    }
}
