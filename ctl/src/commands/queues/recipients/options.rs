//! Options of `list`, `delete` and `reroute`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::commands::queues::options::QUEUE_PATTERN_HELP;
use crate::moment;

pub(crate) const LIST_EXAMPLES: &str = "Examples:
  mtactl list --queue 'yahoo.com/*'
  mtactl list --job spring --older-than 1d --maxitems 0
  mtactl list --sender '<>' --hold
  mtactl list --unknown

With --hold, --release or --retry-now, the matching recipients are changed instead of listed.
All of them are changed, unless you give --maxitems.";

pub(crate) const DELETE_EXAMPLES: &str = "Examples:
  mtactl delete --queue yahoo.com/customer1
  mtactl delete --job spring --rcpt '*@example.com'
  mtactl delete --queue '*/*' --older-than 3d --dry-run
  mtactl delete --job spring --dsn
  mtactl delete --user app --dry-run

There is no confirmation prompt: use --dry-run to see what would be deleted. --queue, --job,
--tenant or --user is required. Without --dsn, no DSN is sent to the senders.

Mail in flight is counted separately and may still arrive. If its attempt fails temporarily, it is
deleted then.

With --dsn, the recipients bounce with status 5.0.0, and NOTIFY and the null sender are obeyed. DSNs
and other mail that Convoy has generated stay in the queue.";

pub(crate) const REROUTE_EXAMPLES: &str = "Examples:
  mtactl reroute --queue yahoo.com/customer1 --to customer2
  mtactl reroute --queue '*/customer1' --job spring --to newsletters

The mail moves immediately to the other virtual MTA, or round-robin to the members of a pool, and
keeps its age. Mail in flight is not moved; after `pause queue`, none is in flight. New mail still
uses the old virtual MTA: set reroute-to-virtual-mta in its <domain> to move that too.";

/// Options that select queued recipients.
#[derive(Args, Clone, Debug)]
pub(crate) struct Filter {
    #[arg(long, value_name = "DOMAIN[/VMTA]", help = QUEUE_PATTERN_HELP, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) queue: Option<String>,
    /// Only this sender; '<>' for the null sender
    #[arg(long = "sender", alias = "orig", value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) orig: Option<String>,
    /// Only this recipient
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) rcpt: Option<String>,
    /// Only this tenant
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) tenant: Option<String>,
    /// Only mail that the SMTP user with exactly this name has submitted
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,
    /// Only this job
    #[arg(long = "job", aliases = ["jobid", "jobId"], value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) jobid: Option<String>,
    /// Only this envelope id (the ENVID that the sender gave)
    #[arg(long, alias = "envId", value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) envid: Option<String>,
    /// Only mail queued for at least this long, or since before a local date: 30m, 4d, 2026-01-31
    #[arg(long, value_name = "TIME", value_parser = moment::age)]
    pub(crate) older_than: Option<Duration>,
}

/// Options of `list`.
#[derive(Args, Debug)]
pub(crate) struct List {
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Only recipients whose last attempt has an unknown result because the sending node stopped
    // Without the alias, `--u` would be an ambiguous prefix of `--unknown` and `--user`.
    #[arg(long, alias = "u")]
    pub(crate) unknown: bool,
    /// Add a column with each recipient's priority
    #[arg(long)]
    pub(crate) priority: bool,
    /// Maximum number of recipients; 0 means all [default: 100 to list, all to change]
    #[arg(long, value_name = "N")]
    pub(crate) maxitems: Option<u64>,
    /// Hold the recipients until they are released
    #[arg(long, group = "action")]
    pub(crate) hold: bool,
    /// Release held recipients
    #[arg(long, alias = "resume", group = "action")]
    pub(crate) release: bool,
    /// Retry the recipients now instead of at their next retry time
    #[arg(long, group = "action")]
    pub(crate) retry_now: bool,
    /// Ignored, for compatibility with PowerMTA scripts: recipients in flight are always shown
    // Without the alias, `--p` would be an ambiguous prefix of `--pause` and `--priority`.
    #[arg(long, alias = "p")]
    #[allow(dead_code, reason = "accepted for compatibility with PowerMTA")]
    pause: bool,
    /// Ignored, for compatibility with PowerMTA scripts: the next attempt is always shown
    #[arg(long)]
    #[allow(dead_code, reason = "accepted for compatibility with PowerMTA")]
    schedule: bool,
}

/// Options of `reroute`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true)
    .args(["queue", "jobid", "tenant", "user"]))]
pub(crate) struct Reroute {
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Virtual MTA or pool to move the mail to
    #[arg(long, value_name = "VMTA")]
    pub(crate) to: String,
}

/// Options of `delete`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true)
    .args(["queue", "jobid", "tenant", "user"]))]
pub(crate) struct Delete {
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Send the sender a failure DSN for each deleted message and queue
    #[arg(long)]
    pub(crate) dsn: bool,
    /// Do not write accounting records
    #[arg(long)]
    pub(crate) no_accounting: bool,
    /// Only count what would be deleted, by queue
    // Without the alias, `--d` would be an ambiguous prefix of `--dry-run` and `--dsn`.
    #[arg(long, alias = "d")]
    pub(crate) dry_run: bool,
}
