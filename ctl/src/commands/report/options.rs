//! Options of `report`.

use clap::Args;
use clap::builder::{NonEmptyStringValueParser as NonEmpty, PossibleValuesParser as OneOf};
use convoy_presentation::outcome_report::{Question, check_time, groupings};
use convoy_proto::labels::{NO, OUTCOMES, YES};
use convoy_proto::lookups::LabelFilter;
use convoy_proto::outcomes::Label;

pub(crate) const EXAMPLES: &str = "Examples:
  How did each provider do in the last 24 hours?
    mtactl report
  How many did we deliver to Gmail yesterday?
    mtactl report --provider gmail.com --since yesterday --until yesterday
  Which addresses has Yahoo deferred since Tuesday?
    mtactl report --provider yahoo.com --outcome deferred --since tuesday --by hour,source
  With which replies does Microsoft bounce a customer's mail?
    mtactl report --tenant shop --provider outlook.com --outcome bounced --by reply --maxitems 10
  How does this week compare with last week?
    mtactl report --since this-week --compare --by provider
  How long does transactional mail take to Gmail?
    mtactl report --provider gmail.com --transactional yes --times
  How many recipients did we accept from each tenant last month?
    mtactl report --by tenant --since last-month --until last-month --time-zone local --csv

Mail must match all filters. Repeat a filter to select several values. Minutes are kept for 6 hours,
hours for 15 days, and days as long as report-retention says.

Columns:
  deferred    failed attempts at a receiver; one recipient can have several, and a failed
              connection counts once
  postponed   retries that Convoy deferred without asking a receiver, as for a missing DKIM key
  remote      bounces that came back by mail
  defer%      deferred, of all attempts: delivered, deferred and bounced
  bounce%     bounced, of delivered and bounced
  complaint%  complaints, of delivered
  queued      recipients that are in the queue now
  previous    the count to its left in the previous period
  change      how many percentage points the rate to its left has risen since that period";

const DEFAULT_MAX_ITEMS: u32 = 100;

/// Options of `report`.
#[derive(Args, Debug)]
pub(crate) struct Report {
    /// Start: 12h, 7d, yesterday, tuesday, this-week, last-month, 2026-01, 2026-01-31; by default
    /// 24 hours, by minute one hour, and by day or longer 30 days
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<String>,
    /// End, if not now; a day, week or month is included as a whole
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<String>,
    /// Time zone of dates and periods: Europe/Berlin, +05:45, local; by default UTC
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true, value_parser = NonEmpty::new())]
    time_zone: Option<String>,
    /// What a row stands for; separate several with commas. By default a provider, or in a report
    /// on one provider, address, tenant or job, an hour or a day
    #[arg(long, value_name = "WHAT", value_delimiter = ',', value_parser = OneOf::new(groupings()))]
    by: Vec<String>,
    /// Only this domain or rollup; a domain also selects the rollup that it belongs to
    // The alias `p` keeps that abbreviation, which would otherwise also match `--pool`.
    #[arg(long, alias = "p", value_name = "NAME", value_parser = NonEmpty::new())]
    provider: Vec<String>,
    /// Only this source address
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmpty::new())]
    source: Vec<String>,
    /// Only this virtual MTA
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    vmta: Vec<String>,
    /// Only this pool of virtual MTAs
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    pool: Vec<String>,
    /// Only this tenant
    // The alias `t` keeps that abbreviation, which would otherwise also match `--times`.
    #[arg(long, alias = "t", value_name = "NAME", value_parser = NonEmpty::new())]
    tenant: Vec<String>,
    /// Only the jobs of this name
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    job: Vec<String>,
    /// Only this domain of the From field, or without one, of the envelope sender
    #[arg(long, value_name = "DOMAIN", value_parser = NonEmpty::new())]
    sender: Vec<String>,
    /// Only transactional mail, or only other mail
    #[arg(long, value_name = "WHETHER", value_parser = OneOf::new([YES, NO]))]
    transactional: Vec<String>,
    /// Only these outcomes, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = OneOf::new(OUTCOMES))]
    outcome: Vec<String>,
    /// Only failures with this reply cause
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    cause: Vec<String>,
    /// Only failures of this bounce category
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    category: Vec<String>,
    /// Only failures with this enhanced status code: 5.1.1
    #[arg(long, value_name = "CODE", value_parser = NonEmpty::new())]
    status: Vec<String>,
    /// Only failures with this whole reply, as --by reply shows it
    #[arg(long, value_name = "TEXT", value_parser = NonEmpty::new())]
    reply: Vec<String>,
    /// Compare with the previous period, such as last week up to the same day and time
    #[arg(long)]
    compare: bool,
    /// Add the median and the 95th and 99th percentile of the time from acceptance to delivery
    #[arg(long)]
    times: bool,
    /// Maximum number of groups, the busiest first; 0 shows all. By default 100, or all with --csv
    #[arg(long, value_name = "N")]
    maxitems: Option<u32>,
    /// Print CSV; the notes go to standard error
    #[arg(long)]
    pub(super) csv: bool,
}

fn time(text: &str) -> Result<String, String> {
    check_time(text).map(|()| text.to_owned())
}

impl Report {
    pub(super) fn question(self) -> Question {
        let filters = [
            (Label::Provider, self.provider),
            (Label::Source, self.source),
            (Label::Vmta, self.vmta),
            (Label::Pool, self.pool),
            (Label::Tenant, self.tenant),
            (Label::Job, self.job),
            (Label::Sender, self.sender),
            (Label::Transactional, self.transactional),
            (Label::Outcome, self.outcome),
            (Label::Cause, self.cause),
            (Label::Category, self.category),
            (Label::Status, self.status),
            (Label::Reply, self.reply),
        ];
        let filters = filters.map(|(label, values)| LabelFilter { label: label.into(), values });
        Question {
            since: self.since.unwrap_or_default(),
            until: self.until.unwrap_or_default(),
            time_zone: self.time_zone.unwrap_or_default(),
            by: self.by,
            filters: filters.into_iter().filter(|filter| !filter.values.is_empty()).collect(),
            compare: self.compare,
            times: self.times,
            max_items: self.maxitems.unwrap_or(if self.csv { 0 } else { DEFAULT_MAX_ITEMS }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn the_examples_and_the_released_abbreviations_are_valid() {
        let examples = EXAMPLES.lines().filter_map(|line| line.strip_prefix("    mtactl "));
        let others =
            ["report --p a --t b --si 2h --u 1h --b day --cs", "report --time-zone -05:00"];
        for line in examples.chain(others) {
            let cli = Cli::read(["mtactl"].into_iter().chain(line.split(' '))).unwrap();
            let Command::Report(options) = cli.command else { panic!("{line}") };
            assert!(options.question().plan(1 << 40).is_ok(), "{line}");
        }
    }
}
