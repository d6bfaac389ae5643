//! The `suppress` commands, which change and read the replicated suppression lists.

mod entry;
mod export;
pub(super) mod import;
mod reader;
mod removal;
mod selection;
mod sorter;
pub(super) mod transfer;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use convoy_proto::objects::{
    AddSuppressionsRequest, CheckSuppressionRequest, RemoveSuppressionsRequest, Suppression,
};
use serde_json::json;

use self::entry::{counted, list_name, stored};
use self::reader::rows::{self, Wanted};
use self::removal::Removal;
use self::selection::Selection;
use self::transfer::Client;
use super::CommandStatus;
use crate::client::Connection;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl suppress add ann@example.com --reason 'asked by phone'
  mtactl suppress import unsubscribed.csv --tenant acme
  mtactl suppress check ann@example.com --tenant acme

The global list applies to all mail, and a tenant's list to that tenant's mail.";

const IMPORT_EXAMPLES: &str = "Examples:
  mtactl suppress import contacts.csv --dry-run
  mtactl suppress import contacts.csv --where state=cancelled --where state=bounced
  mtactl suppress import bounces.csv --reason 'hard bounce' --expires 90d
  zcat unsubscribed.txt.gz | mtactl suppress import - --tenant acme
  aws sesv2 list-suppressed-destinations | mtactl suppress import -

The file has one address on each line, or is a table with commas, semicolons, tabs or pipes. The
columns reason, source, created, expires and allowsTransactional of a header line are used too; the
options fill in for missing values. Lines without a valid address are skipped and reported. If a
column such as status or unsubscribed says who has left, only those contacts are suppressed. If
another column could be a status, nothing is stored until an option settles it. An import can be
repeated, and `suppress remove --import ID` undoes it. The JSON of Amazon SES is read too.";

const REMOVE_EXAMPLES: &str = "Examples:
  mtactl suppress remove ann@example.com --tenant acme
  mtactl suppress remove --import 5f0c81d2a9e4
  mtactl suppress remove --source bounce --since '2026-01-31 14:30' --until 1h --dry-run
  mtactl suppress remove --all-lists --provider gmail.com --reply '550 5.1.1' --since 8h

With a selection, an address keeps its other entries. With --provider, --domain, --reply or
--all-lists, only bounces are removed, unless you add --source or --import.";

/// The `suppress` commands.
#[derive(Debug, Subcommand)]
// The aliases keep these abbreviations, which would otherwise also match `support-bundle`.
#[command(aliases = ["su", "sup", "supp"])]
pub(crate) enum Suppress {
    /// Suppress addresses or whole domains, or replace their entries
    #[command(after_help = "Examples:\n  mtactl suppress add ann@example.com bob@example.com\n  \
                            mtactl suppress add ann@example.com --tenant acme --expires 30d")]
    Add {
        /// The addresses, in any letter case; @example.com is a whole domain
        #[arg(required = true, value_name = "ADDRESS")]
        addresses: Vec<String>,
        #[command(flatten)]
        details: Details,
    },
    /// Remove addresses from a list, or the entries of an import, source, period, provider or reply
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// The addresses, in any letter case; @example.com is a whole domain
        #[arg(
            value_name = "ADDRESS",
            required_unless_present_any = ["selection", "provider"],
            conflicts_with_all = ["selection", "provider", "all_lists", "dry_run"]
        )]
        addresses: Vec<String>,
        #[command(flatten)]
        list: ListName,
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        removal: Removal,
    },
    /// Show whether an address is suppressed, on the tenant's list or on the global one
    #[command(after_help = "Examples:\n  mtactl suppress check ann@example.com --tenant acme")]
    Check {
        /// The address, in any letter case
        address: String,
        #[command(flatten)]
        list: ListName,
    },
    /// Show the entries of a list, in order of address
    #[command(after_help = "Examples:\n  mtactl suppress list --tenant acme\n  \
                            mtactl suppress list --source bounce --since 1d\n  \
                            mtactl suppress list --after m --maxitems 20")]
    List {
        #[command(flatten)]
        list: ListName,
        #[command(flatten)]
        selection: Selection,
        /// Start after this address
        #[arg(long, value_name = "ADDRESS")]
        after: Option<String>,
        /// Maximum number of entries to show; 0 means all
        #[arg(long, value_name = "N", default_value_t = 100)]
        maxitems: u64,
    },
    /// Add the addresses in a text, CSV or Amazon SES file to a list
    #[command(after_help = IMPORT_EXAMPLES)]
    Import {
        /// The file; - for standard input
        file: PathBuf,
        #[command(flatten)]
        details: Details,
        /// Replace existing entries; by default an entry changes only to suppress more or longer
        #[arg(long)]
        replace: bool,
        /// Report what the import would do, but store nothing
        #[arg(long)]
        dry_run: bool,
        /// Import only the lines with this value in a column, given by title or number; repeatable
        #[arg(long = "where", value_name = "COLUMN=VALUE", value_parser = rows::condition)]
        conditions: Vec<(String, String)>,
        /// Import every line, whatever its status columns say
        #[arg(long, conflicts_with = "conditions")]
        ignore_status: bool,
        /// Do not take this column, given by title or number, for a status; repeatable
        #[arg(long, value_name = "COLUMN", conflicts_with_all = ["conditions", "ignore_status"])]
        ignore_column: Vec<String>,
        /// Read @example.com and example.com as whole domains, like *@example.com
        #[arg(long)]
        domains: bool,
    },
    /// Write a list as CSV, which `import` reads
    #[command(after_help = "Examples:\n  mtactl suppress export global.csv\n  \
                            mtactl suppress export --tenant acme | gzip > acme.csv.gz\n  \
                            mtactl suppress export --all-lists lists")]
    Export {
        /// The file to write, with mode 0600; by default, or with -, standard output
        file: Option<PathBuf>,
        #[command(flatten)]
        list: ListName,
        /// Write every list into the directory FILE: global.csv, and tenant-NAME.csv for each tenant
        #[arg(long, requires = "file", conflicts_with = "tenant")]
        all_lists: bool,
    },
}

/// The choice of a list.
#[derive(Args, Debug)]
pub(crate) struct ListName {
    /// Use this tenant's list instead of the global one
    // An unset shell variable must not select the global list.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
}

impl ListName {
    fn tenant(&self) -> String {
        self.tenant.clone().unwrap_or_default()
    }
}

/// What new entries record besides the address.
#[derive(Args, Debug)]
pub(crate) struct Details {
    #[command(flatten)]
    list: ListName,
    /// Why the addresses are suppressed
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Where the entries come from; by default `manual` or `import`
    #[arg(long, value_name = "WORD")]
    source: Option<String>,
    /// When the entries end: after a duration such as 30d, or at a date such as 2031-01-31
    #[arg(long, value_name = "WHEN", value_parser = entry::expiry)]
    expires: Option<u64>,
    /// Still send transactional mail to the addresses
    #[arg(long)]
    allow_transactional: bool,
}

impl Details {
    /// An entry without an address.
    fn template(self, default_source: &str) -> Suppression {
        Suppression {
            tenant: self.list.tenant(),
            reason: self.reason.unwrap_or_default(),
            source: self.source.unwrap_or_else(|| default_source.to_owned()),
            expires_at: self.expires,
            allows_transactional: self.allow_transactional,
            ..Suppression::default()
        }
    }
}

pub(crate) async fn run(connection: Connection, output: &Output, what: Suppress) -> CommandStatus {
    let client = Client::new(connection.clone());
    match what {
        Suppress::Add { addresses, details } => {
            add(client, output, addresses, details.template("manual")).await
        }
        Suppress::Remove { addresses, list, selection, removal } if addresses.is_empty() => {
            let filter = selection.filter();
            removal.run(connection, output, list.tenant(), filter).await
        }
        Suppress::Remove { addresses, list, .. } => {
            remove(client, output, addresses, list.tenant()).await
        }
        Suppress::Check { address, list } => check(client, output, address, list.tenant()).await,
        Suppress::List { list, selection, after, maxitems } => {
            let after = after.unwrap_or_default().to_lowercase();
            let filter = selection.filter();
            let mut download = transfer::Download::new(connection, list.tenant(), after);
            download.filter = filter;
            export::list(download, output, maxitems).await
        }
        Suppress::Import {
            file,
            details,
            replace,
            dry_run,
            conditions,
            ignore_status,
            ignore_column,
            domains,
        } => {
            // Find out about an unknown tenant before reading a long file.
            let tenant = details.list.tenant();
            transfer::Download::new(connection.clone(), tenant, String::new()).next(1).await?;
            let upload = transfer::Upload::of_import(connection.clone(), replace, dry_run).await?;
            let wanted = Wanted::new(conditions, ignore_status, ignore_column);
            import::import(
                (connection, upload),
                output,
                file,
                details.template("import"),
                wanted,
                domains,
            )
            .await
        }
        Suppress::Export { file: Some(directory), all_lists: true, .. } => {
            export::export_all(connection, output, &directory).await
        }
        Suppress::Export { file, list, .. } => {
            let download = transfer::Download::new(connection, list.tenant(), String::new());
            export::export(download, output, file).await
        }
    }
}

async fn add(
    mut client: Client,
    output: &Output,
    addresses: Vec<String>,
    template: Suppression,
) -> CommandStatus {
    let entries = addresses.into_iter().map(|address| Suppression { address, ..template.clone() });
    let reply =
        client.add(AddSuppressionsRequest { entries: entries.collect() }).await?.into_inner();
    let reasons: Vec<&str> = reply.skipped.iter().map(|skipped| &*skipped.reason).collect();
    let data = json!({"changed": reply.changed, "unchanged": reply.unchanged, "skipped": reasons});
    let message = stored(reply.changed, reply.unchanged, &template.tenant);
    if reasons.is_empty() {
        return Ok(output.answer(&CommandOutput { text: String::new(), data, message })?);
    }
    let fault = format!("{message} Skipped: {}", plain(&reasons.join("; ")));
    Err(output.fail_with(&CommandOutput::data(String::new(), data), &fault))
}

async fn remove(
    mut client: Client,
    output: &Output,
    addresses: Vec<String>,
    tenant: String,
) -> CommandStatus {
    let (list, given) = (list_name(&tenant), addresses.len() as u64);
    let removed = client.remove(RemoveSuppressionsRequest { tenant, addresses }).await?;
    let removed = removed.into_inner().removed;
    let message = match given.saturating_sub(removed) {
        _ if removed == 0 => format!("Nothing was changed: {list} has no such address."),
        0 => format!("Removed {} from {list}.", counted(removed)),
        absent => format!("Removed {} from {list}; {absent} not found.", counted(removed)),
    };
    let data = json!({"removed": removed});
    Ok(output.answer(&CommandOutput { text: String::new(), data, message })?)
}

async fn check(
    mut client: Client,
    output: &Output,
    address: String,
    tenant: String,
) -> CommandStatus {
    let request = CheckSuppressionRequest { tenant: tenant.clone(), address: address.clone() };
    let entries = client.check(request).await?.into_inner().entries;
    let verdict = match &entries[..] {
        [] if tenant.is_empty() => "is not suppressed on the global list".to_owned(),
        [] => format!("is not suppressed for tenant {tenant}"),
        _ if entries.iter().all(|entry| entry.allows_transactional) => {
            "is suppressed, except for transactional mail".to_owned()
        }
        _ => "is suppressed".to_owned(),
    };
    let found: Vec<_> = entries.iter().map(entry::data).collect();
    let data = json!({"address": address, "suppressed": !found.is_empty(), "entry": found});
    let entries = Vec::from_iter(entries.into_iter().map(|entry| {
        convoy_proto::objects::SelectedEntry { entry: Some(entry), ..Default::default() }
    }));
    let (text, message) = (entry::table(&entries), plain(&format!("{address} {verdict}.")));
    Ok(output.answer(&CommandOutput { text, data, message })?)
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn valid_command_lines_parse_and_invalid_ones_fail() {
        for (line, good) in [
            ("su add a@b c@d --tenant t --reason r --source s --expires 30d", true),
            ("suppress add a@b --expires 2999-01-31 --allow-transactional", true),
            ("suppress add a@b --expires 2001-01-31", false),
            ("suppress add a@b --expires 30", false),
            ("suppress add a@b --tenant=", false),
            ("suppress add", false),
            ("suppress import - --replace", true),
            ("suppress import - --dry-run --where a=b --where 2=", true),
            ("suppress import - --ignore-column a --ignore-column 2", true),
            ("suppress import - --ignore-column a --where a=b", false),
            ("suppress import - --where a", false),
            ("suppress import - --where a=b --ignore-status", false),
            ("suppress list --import i --source s --since 1h --until 2026-01-31T14:30:00Z", true),
            ("suppress remove a@b", true),
            ("suppress remove --import i --dry-run", true),
            ("suppress remove --source s --since 2026-01-31", true),
            ("suppress remove --provider p --all-lists", true),
            ("suppress remove --domain d --reply r --tenant t", true),
            ("suppress remove --all-lists", false),
            ("suppress remove --all-lists --domain d --tenant t", false),
            ("suppress remove a@b --provider p", false),
            ("suppress remove --provider= --since 1h", false),
            ("suppress remove", false),
            ("suppress remove --dry-run", false),
            ("suppress remove --import=", false),
            ("suppress remove --since 30", false),
            ("suppress remove a@b --source s", false),
            ("suppress remove a@b --dry-run", false),
            ("suppress export", true),
            ("sh ver", true),
        ] {
            let arguments = ["mtactl"].into_iter().chain(line.split(' '));
            assert_eq!(Cli::read(arguments).is_ok(), good, "{line}");
        }
    }
}
