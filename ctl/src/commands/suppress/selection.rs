//! The selection of entries by import, source, time, domain and reply.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::objects::EntryFilter;

use super::entry;

/// The conditions that an entry must meet.
#[derive(Args, Debug)]
#[group(id = "selection", multiple = true)]
pub(crate) struct Selection {
    /// Only the entries of this import
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    import: Option<String>,
    /// Only the entries with this source, such as bounce, complaint, unsubscribe or manual
    #[arg(long, value_name = "WORD", value_parser = NonEmptyStringValueParser::new())]
    source: Option<String>,
    /// Only the entries created at or after this time: 1h, 2026-01-31, '2026-01-31 14:30'
    #[arg(long, value_name = "TIME", value_parser = entry::creation)]
    since: Option<u64>,
    /// Only the entries created before this time
    #[arg(long, value_name = "TIME", value_parser = entry::creation)]
    until: Option<u64>,
    /// Only the addresses of this domain
    #[arg(long, value_name = "DOMAIN", value_parser = NonEmptyStringValueParser::new())]
    domain: Option<String>,
    /// Only the entries whose reply or other reason has these words, such as '550 5.1.1'
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reply: Option<String>,
}

impl Selection {
    pub(super) fn filter(self) -> EntryFilter {
        EntryFilter {
            import_id: self.import.unwrap_or_default(),
            source: self.source.unwrap_or_default(),
            since_ms: self.since,
            until_ms: self.until,
            domain: self.domain.unwrap_or_default(),
            reply: self.reply.unwrap_or_default(),
        }
    }
}
