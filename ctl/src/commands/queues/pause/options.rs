//! Options of `pause`, `resume`, `set` and `schedule`.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::commands::queues::options::{Mode, QUEUES_HELP};
use crate::commands::queues::recipients::options::Filter;
use crate::commands::queues::{shaping, warm_up};
use crate::format::parse_duration;

const PRIORITY_EXAMPLES: &str = "Examples:
  mtactl set priority 10 --job spring
  mtactl set priority 90 --queue 'yahoo.com/*' --rcpt ann@yahoo.com

Without a filter, all queued recipients are changed. Mail that arrives later is not affected, and a
deferred recipient keeps its retry time. `mtactl list --priority` shows the priorities.";

const PAUSE_EXAMPLES: &str = "Examples:
  mtactl pause queue 'yahoo.com/*'
  mtactl pause queue '*/customer1' --for 2h --reason 'listed at a blocklist'

Mail is still accepted and queued. Matching queues that are created later are paused too. If a
domain's mail waits in a queue of another name, only that mail is paused. To end the pause, run
`mtactl resume queue` with the same pattern or a wider one.";

const PAUSE_JOB_EXAMPLES: &str = "Examples:
  mtactl pause job spring
  mtactl pause job 'spammer-*' --reason 'ticket 4711'
  mtactl pause job welcome --tenant acme
  mtactl show pauses";

const JOB_PATTERN_HELP: &str = "Job id; * matches any characters, and case is ignored";

const RESUME_EXAMPLES: &str = "Examples:
  mtactl show pauses
  mtactl resume queue 'yahoo.com/*'
  mtactl resume queue '*/customer1'

A bare domain, as in `resume queue yahoo.com`, stands for all of that domain's queues. If the
queues were paused by a wider pattern, the command prints that pattern and changes nothing.";

const MODE_EXAMPLES: &str = "Examples:
  mtactl set queue --mode=backoff yahoo.com/customer1
  mtactl show queues --mode=backoff
  mtactl set queue --mode=normal yahoo.com/customer1

In back-off mode, the queue's backoff-... settings apply on all nodes. The mode lasts until you set
it to normal, or until backoff-to-normal-after or backoff-to-normal-after-delivery ends it.";

pub(crate) const SCHEDULE_EXAMPLES: &str = "Examples:
  mtactl schedule 'yahoo.com/*'
  mtactl schedule '*/customer1' --retry-recipients";

/// Subcommands of `pause`.
#[derive(Debug, Subcommand)]
pub(crate) enum Pause {
    /// Pause delivery for queues
    #[command(after_help = PAUSE_EXAMPLES)]
    Queue {
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
        pattern: String,
        #[command(flatten)]
        note: PauseOptions,
    },
    /// Pause delivery for jobs
    #[command(after_help = PAUSE_JOB_EXAMPLES)]
    Job {
        #[arg(help = JOB_PATTERN_HELP)]
        id: String,
        /// Pause only this tenant's jobs; '' stands for mail without a tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        #[command(flatten)]
        note: PauseOptions,
    },
    /// Pause delivery for a tenant, which can still submit mail
    #[command(after_help = "Examples:\n  mtactl pause tenant acme --for 30m")]
    Tenant {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        note: PauseOptions,
    },
    /// Pause delivery for an SMTP user, who can still submit mail
    #[command(after_help = "Examples:\n  mtactl pause user app --reason 'stolen password'")]
    User {
        /// The user's exact name
        name: String,
        #[command(flatten)]
        note: PauseOptions,
    },
}

/// Options of every `pause` command.
#[derive(Args, Debug)]
pub(crate) struct PauseOptions {
    /// Why the mail is paused, for `show pauses` and `why`
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Resume after this time: 30m, 12h, 4d; by default the pause lasts until `resume`
    #[arg(long = "for", value_name = "TIME", value_parser = parse_pause_duration)]
    pub(crate) duration: Option<Duration>,
}

/// A pause of length zero would be sent as one without an end.
fn parse_pause_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(parse_duration(text)?).filter(|time| time.as_secs() > 0);
    duration.ok_or_else(|| "a pause lasts at least 1s".to_owned())
}

/// Subcommands of `resume`.
#[derive(Debug, Subcommand)]
pub(crate) enum Resume {
    /// Resume delivery for paused queues
    #[command(after_help = RESUME_EXAMPLES)]
    Queue {
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
        pattern: String,
    },
    /// Resume delivery for paused jobs
    #[command(
        after_help = "Examples:\n  mtactl resume job spring\n  mtactl resume job 'spammer-*'\n  \
                      mtactl resume job --tenant acme spring"
    )]
    Job {
        #[arg(help = JOB_PATTERN_HELP)]
        id: String,
        /// End only the pauses of this tenant's jobs, such as those set by circuit breakers; ''
        /// stands for mail without a tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Resume delivery for a paused tenant; prefer `tenant resume`, which also ends a suspension
    #[command(after_help = "Examples:\n  mtactl tenant resume acme")]
    Tenant {
        /// The tenant's name
        name: String,
    },
    /// Resume delivery for a paused SMTP user
    #[command(after_help = "Examples:\n  mtactl resume user app")]
    User {
        /// The user's exact name
        name: String,
    },
}

/// Subcommands of `set`.
#[derive(Debug, Subcommand)]
pub(crate) enum Set {
    /// Set fixed sending limits for a provider, in place of those that adaptive shaping learns
    #[command(after_help = shaping::EXAMPLES)]
    Shaping(shaping::SetShaping),
    /// Switch queues to back-off mode or to normal mode
    #[command(after_help = MODE_EXAMPLES)]
    Queue {
        /// New mode
        #[arg(long)]
        mode: Mode,
        #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
        pattern: String,
    },
    /// Change the priority of queued recipients within their queues
    #[command(after_help = PRIORITY_EXAMPLES)]
    Priority {
        /// New priority, from 0 to 100; mail has 50 by default, and a higher number is sent first
        #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100))]
        priority: u32,
        #[command(flatten)]
        filter: Filter,
    },
    /// Continue an IP warm-up from another day of its schedule
    #[command(after_help = warm_up::SET_DAY_EXAMPLES)]
    WarmUpDay {
        /// Today's position in the max-cold-virtual-mta-msg schedule, from 1
        #[arg(value_name = "DAY", value_parser = clap::value_parser!(u32).range(1..))]
        day: u32,
        /// Domain and cold virtual MTA, as in `show warmup`, without wildcards
        #[arg(value_name = "DOMAIN/VMTA")]
        queue: String,
    },
}

/// Options of `schedule`.
#[derive(Args, Debug)]
pub(crate) struct Schedule {
    #[arg(value_name = "DOMAIN[/VMTA]", help = QUEUES_HELP)]
    pub(crate) pattern: String,
    /// Also retry recipients that were deferred individually, for example for a full mailbox
    #[arg(long)]
    pub(crate) retry_recipients: bool,
}
