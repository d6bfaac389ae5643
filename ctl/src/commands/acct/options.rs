//! Options of `acct …`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::moment::{Moment, moment};

const FIND_EXAMPLES: &str = "Examples:
  mtactl acct find --rcpt ann@yahoo.com /var/log/convoy/acct-*.csv
  mtactl acct find --type b --reply spam --since 1h acct-*.csv
  mtactl acct find --sender '*@news.example' --since 2026-01-31 --until 2026-02-01 acct-*.csv
  mtactl acct find --vmta customer1 --csv acct-*.csv > customer1.csv
  zcat old/*.csv.gz | mtactl acct find --job spring -

A record must match all the given conditions; * matches any sequence of characters. The files are
read locally, without contacting a node. `mtactl acct status` shows where they are. Damaged records
and unreadable files are skipped and counted at the end; the exit code is then 1.";

const STATS_EXAMPLES: &str = "Examples:
  mtactl acct stats /var/log/convoy/acct-*.csv
  mtactl acct stats --by category --type b --rcpt '*@yahoo.com' acct-*.csv
  mtactl acct stats --by hour --vmta customer1 --maxitems 0 acct-2026-01-31-*.csv
  mtactl acct stats --by reply --type b,t acct-*.csv
  mtactl acct stats --by domain,source --since 12h acct-*.csv

Columns:
  bounced %     bounces as a share of deliveries plus bounces
  remote        remote bounces, which came back by mail
  complaints %  complaints as a share of deliveries
  secs          average seconds from receipt to delivery
  deleted       recipients that an operator deleted; without the field dsnDiag, they are bounces
  suppressed    recipients that a suppression list stopped; this needs dsnDiag too

Only records that the files contain are counted: add t, rb and f to `records` to get failed
attempts, remote bounces and complaints. If several files hold the same records, pass only
one of them.

--by reply is the same as --by answer. SMTP replies that differ only in addresses and ids are
counted together, with * for those parts.";

const REPLAY_EXAMPLES: &str = "Examples:
  mtactl acct replay /var/log/pmta/acct-*.csv
  mtactl acct replay --vmta customer1 --since 7d --maxitems 20 acct-*.csv

The node judges the reply of each bounce and deferral with its running configuration, as delivery
would. Nothing is sent or changed. The output shows what would differ from the files, and the
replies that Convoy does not know. It names no recipient. The files are read as by `acct stats`.";

/// Subcommands of `acct`.
#[derive(Debug, Subcommand)]
pub(crate) enum Acct {
    /// Show the files being written and the records waiting for the collector
    #[command(after_help = "Examples:\n  mtactl acct status")]
    Status,
    /// Find records in accounting files
    #[command(after_help = FIND_EXAMPLES)]
    Find(Find),
    /// Count deliveries, bounces and complaints in accounting files, by domain or another column
    #[command(after_help = STATS_EXAMPLES)]
    Stats(Stats),
    /// Show what Convoy would do differently with the bounces and deferrals in accounting files
    #[command(after_help = REPLAY_EXAMPLES)]
    Replay(Replay),
}

/// Options of `acct replay`.
#[derive(Args, Debug)]
pub(crate) struct Replay {
    #[command(flatten)]
    pub(crate) which: RowFilter,
    /// Maximum number of replies to show for each difference, and of unknown replies; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub(crate) maxitems: usize,
}

/// Options of `acct find`.
#[derive(Args, Debug)]
pub(crate) struct Find {
    #[command(flatten)]
    pub(crate) which: RowFilter,
    /// Maximum number of records to show; 0 shows all. The default is 100, or all with --csv
    #[arg(long, value_name = "N")]
    pub(crate) maxitems: Option<u64>,
    /// Print whole records as they are in the files, with their header line
    #[arg(long)]
    pub(crate) csv: bool,
}

/// Options of `acct stats`.
#[derive(Args, Debug)]
pub(crate) struct Stats {
    #[command(flatten)]
    pub(crate) which: RowFilter,
    /// Column to group by; separate several with commas to group by their combination
    #[arg(long, value_name = "WHAT", value_delimiter = ',', default_value = "domain")]
    pub(crate) by: Vec<GroupBy>,
    /// Maximum number of lines to show, those with the most records or the newest; 0 shows all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) maxitems: usize,
}

/// Selects accounting files and filters their rows.
#[derive(Args, Debug, Default)]
pub(crate) struct RowFilter {
    /// Accounting files; - for standard input
    #[arg(value_name = "FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Only these record types, separated by commas
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',')]
    pub(crate) kinds: Vec<AcctRecordType>,
    /// Only this recipient; a value without @ matches any part of the address: yahoo
    // The alias `r` keeps that abbreviation, which would otherwise also match `--reply`.
    #[arg(long, aliases = ["to", "r"], value_name = "ADDRESS", value_parser = address)]
    pub(crate) rcpt: Option<String>,
    /// Only this sender; a value without @ matches any part of the address
    #[arg(long = "sender", aliases = ["orig", "from"])]
    #[arg(value_name = "ADDRESS", value_parser = address)]
    pub(crate) orig: Option<String>,
    /// Only this job
    #[arg(long = "job", aliases = ["jobid", "jobId"], value_name = "ID")]
    pub(crate) jobid: Option<String>,
    /// Only this virtual MTA
    #[arg(long, value_name = "NAME")]
    pub(crate) vmta: Option<String>,
    /// Only this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Only this bounce category
    #[arg(long, value_name = "NAME")]
    pub(crate) category: Option<String>,
    /// Only records whose SMTP reply contains this text: spam
    #[arg(long = "reply", alias = "match", value_name = "TEXT", value_parser = substring_pattern)]
    pub(crate) answer: Option<String>,
    /// Only records logged at or after this time: 1h (an hour ago), 2026-01-31, '2026-01-31 14:30'
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) since: Option<Moment>,
    /// Only records logged at or before this time; a date or an hour includes that whole day or
    /// hour
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) until: Option<Moment>,
    /// How to read dates such as 3/4/2026 in the files; by default, inferred from other dates
    #[arg(long, value_name = "ORDER")]
    pub(crate) date_order: Option<DateOrder>,
}

impl RowFilter {
    /// A sentence that names the time zone, if the result depends on it.
    pub(crate) fn zone_note(&self, groups_by_date: bool) -> Option<String> {
        let has_date = self.since.iter().chain(&self.until).any(|it| matches!(it, Moment::Date(_)));
        let note = "Dates are in the time zone of each row's timeLogged, which is the node's local \
                    time, or UTC for a Unix timestamp.";
        (has_date || groups_by_date).then(|| note.to_owned())
    }
}

/// The order of day and month in a date that a spreadsheet wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum DateOrder {
    /// Month, day, year
    Mdy,
    /// Day, month, year
    Dmy,
}

/// Accounting record types, named as in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AcctRecordType {
    /// Delivered
    #[value(name = "d", aliases = ["delivery", "delivered"])]
    Delivery,
    /// Bounced, suppressed or deleted
    #[value(name = "b", aliases = ["bounce", "bounced"])]
    Bounce,
    /// Attempt that failed temporarily
    #[value(name = "t", aliases = ["transient", "deferred"])]
    Transient,
    /// Temporary failure of a whole queue
    #[value(name = "tq", alias = "transient-queue")]
    TransientQueue,
    /// Received
    #[value(name = "r", alias = "receipt")]
    Receipt,
    /// Remote bounce, which came back by mail
    #[value(name = "rb", alias = "remote-bounce")]
    RemoteBounce,
    /// Other DSN that came back by mail
    #[value(name = "rs", alias = "remote-status")]
    RemoteStatus,
    /// FBL complaint
    #[value(name = "f", aliases = ["feedback-loop", "complaint"])]
    FeedbackLoop,
}

impl AcctRecordType {
    /// The value of the `type` column for this record type.
    pub(crate) const fn short(self) -> &'static str {
        match self {
            Self::Delivery => "d",
            Self::Bounce => "b",
            Self::Transient => "t",
            Self::TransientQueue => "tq",
            Self::Receipt => "r",
            Self::RemoteBounce => "rb",
            Self::RemoteStatus => "rs",
            Self::FeedbackLoop => "f",
        }
    }
}

/// A column by which `acct stats` groups rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum GroupBy {
    /// Domain of the recipient
    Domain,
    /// Domain of the queue, which may be a rollup
    Provider,
    /// Tenant
    Tenant,
    /// Domain of the envelope sender
    EnvelopeSender,
    /// Pool of the virtual MTA
    Pool,
    /// Virtual MTA
    Vmta,
    /// Job
    Job,
    /// Queue
    Queue,
    /// Bounce category
    Category,
    /// Status code
    Status,
    /// SMTP reply
    #[value(name = "reply", alias = "answer")]
    Answer,
    /// Source address
    Source,
    /// TLS version
    Tls,
    /// Day
    Day,
    /// Hour
    Hour,
}

/// Turns an address option into a pattern. A value without `@` or `*` matches any part of the
/// address.
fn address(text: &str) -> Result<String, String> {
    if text.contains(['@', '*']) { Ok(text.to_owned()) } else { substring_pattern(text) }
}

/// Returns a pattern that matches any value containing `text`.
fn substring_pattern(text: &str) -> Result<String, String> {
    Ok(format!("*{text}*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_without_at_sign_matches_part_of_the_address() {
        for (text, expected) in [
            ("yahoo", "*yahoo*"),
            ("ann@yahoo.com", "ann@yahoo.com"),
            ("*@yahoo.com", "*@yahoo.com"),
        ] {
            assert_eq!(address(text).unwrap(), expected);
        }
    }

    #[test]
    fn record_type_options_match_the_names_in_files() {
        for kind in AcctRecordType::value_variants() {
            let name = kind.to_possible_value().unwrap().get_name().to_owned();
            assert_eq!(name, kind.short());
        }
    }
}
