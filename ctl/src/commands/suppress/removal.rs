//! The removal of selected entries from one list or from all.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::objects::suppression_entries_client::SuppressionEntriesClient;
use convoy_proto::objects::tenants_client::TenantsClient;
use convoy_proto::objects::{EntryFilter, ListRequest, RemoveEntriesRequest};
use serde_json::json;
use tonic::{Code, Status};

use super::entry::list_name;
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::output::{CommandOutput, Output};
use crate::progress::Progress;

/// The options of a removal, besides those that it shares with `list`.
#[derive(Args, Debug)]
pub(crate) struct Removal {
    /// Only the addresses whose mail shares the queue of this domain or rollup
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    provider: Option<String>,
    /// Remove the selected entries from the global list and from every tenant's
    #[arg(long, conflicts_with = "tenant")]
    all_lists: bool,
    /// Count the selected entries, but remove nothing
    #[arg(long)]
    dry_run: bool,
}

impl Removal {
    pub(super) async fn run(
        self,
        connection: Connection,
        output: &Output,
        tenant: String,
        mut filter: EntryFilter,
    ) -> CommandStatus {
        let Self { provider, all_lists, dry_run } = self;
        crate::client::check_release(&connection).await?;
        let (by_provider, provider) = (provider.is_some(), provider.unwrap_or_default());
        let by_receiver =
            !(provider.is_empty() && filter.domain.is_empty() && filter.reply.is_empty());
        let mut notes = String::new();
        if (by_receiver || all_lists) && filter.source.is_empty() && filter.import_id.is_empty() {
            filter.source.push_str("bounce");
            notes += " Only bounces were selected; --source selects other entries.";
        } else if filter.source.is_empty() && filter.import_id.is_empty() {
            notes += " Unsubscribes, complaints and imports stay, unless --source names them.";
        }
        if by_receiver && !all_lists && tenant.is_empty() {
            notes += " For the tenants' lists too, add --all-lists.";
        }
        let list = (!all_lists).then(|| list_name(&tenant));
        let (filter, page_token) = (Some(filter), String::new());
        let request = RemoveEntriesRequest { tenant, filter, page_token, dry_run, provider };
        let mut counts = Counts::default();
        let result = if all_lists {
            counts.remove_everywhere(&connection, request).await
        } else {
            counts.remove(&connection, request).await
        };
        if by_provider && counts.removed == 0 {
            notes += " --provider takes the full name of a domain or rollup, such as yahoo.com; \
                      `mtactl report` lists them.";
            output.check_names_if(true);
        }
        match result {
            Ok(()) => counts.report(output, list.as_deref(), dry_run, &notes),
            Err(status) if counts.removed == 0 || dry_run => Err(status.into()),
            Err(status) => Err(Error::Local(format!(
                "the removal is incomplete: {}. Repeat the command",
                Error::from(status)
            ))),
        }
    }
}

/// What a removal has found so far.
#[derive(Default)]
struct Counts {
    removed: u64,
    unresolved: u64,
    /// The tenant and the number of removed entries of each list that had any.
    lists: Vec<(String, u64)>,
}

impl Counts {
    async fn remove(
        &mut self,
        connection: &Connection,
        mut request: RemoveEntriesRequest,
    ) -> Result<(), Status> {
        let mut client = SuppressionEntriesClient::new(connection.clone());
        let (before, mut progress) = (self.removed, Progress::new());
        loop {
            let reply = client.remove(request.clone()).await?.into_inner();
            self.removed += reply.removed;
            self.unresolved += reply.unresolved;
            request.page_token = reply.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
            progress.update(|| format!("{} entries found", self.removed));
        }
        if self.removed > before {
            self.lists.push((request.tenant, self.removed - before));
        }
        Ok(())
    }

    async fn remove_everywhere(
        &mut self,
        connection: &Connection,
        request: RemoveEntriesRequest,
    ) -> Result<(), Status> {
        for tenant in lists(connection).await? {
            let request = RemoveEntriesRequest { tenant, ..request.clone() };
            if !request.dry_run && selects_nothing(connection, &request).await {
                continue;
            }
            match self.remove(connection, request).await {
                // The tenant has just been deleted, and its list with it.
                Err(status) if status.code() == Code::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Prints the result for one list, or for all if `list` is `None`.
    fn report(
        &self,
        output: &Output,
        list: Option<&str>,
        dry_run: bool,
        notes: &str,
    ) -> CommandStatus {
        let Self { removed, unresolved, ref lists } = *self;
        let from = list.map_or_else(|| format!("{} list(s)", lists.len()), str::to_owned);
        let amount = entries(removed);
        let mut message = match (removed, list) {
            (0, None) => "Nothing was changed: no list has such an entry.".to_owned(),
            (0, Some(list)) => format!("Nothing was changed: {list} has no such entry."),
            _ if dry_run => format!("Dry run: would remove {amount} from {from}."),
            _ => {
                format!("Removed {amount} from {from}. An address with other entries stays on it.")
            }
        };
        message += notes;
        let line = |it: &(String, u64)| format!("{} on {}\n", entries(it.1), list_name(&it.0));
        let text = if list.is_none() { lists.iter().map(line).collect() } else { String::new() };
        let each = Vec::from_iter(lists.iter().map(|it| json!({"tenant": it.0, "removed": it.1})));
        let data =
            json!({"removed": removed, "dryRun": dry_run, "unresolved": unresolved, "list": each});
        if unresolved == 0 {
            return Ok(output.answer(&CommandOutput { text, data, message })?);
        }
        let fault = format!(
            "{message} The provider of {} is unknown, because MX lookups failed: repeat the \
             command, or use --domain.",
            entries(unresolved)
        );
        Err(output.fail_with(&CommandOutput::data(text, data), &fault))
    }
}

/// The tenants of all lists, beginning with the empty name of the global list.
pub(super) async fn lists(connection: &Connection) -> Result<Vec<String>, Status> {
    let mut client = TenantsClient::new(connection.clone());
    let (mut names, mut request) = (vec![String::new()], ListRequest::default());
    loop {
        let page = client.list(request.clone()).await?.into_inner();
        names.extend(page.tenants.into_iter().map(|tenant| tenant.name));
        if page.next_page_token.is_empty() {
            return Ok(names);
        }
        request.page_token = page.next_page_token;
    }
}

/// Whether a dry run finds nothing. Skipping such lists keeps them out of the action log.
async fn selects_nothing(connection: &Connection, request: &RemoveEntriesRequest) -> bool {
    let mut client = SuppressionEntriesClient::new(connection.clone());
    let reply = client.remove(RemoveEntriesRequest { dry_run: true, ..request.clone() }).await;
    let reply = reply.map(tonic::Response::into_inner);
    reply.is_ok_and(|it| it.removed + it.unresolved == 0 && it.next_page_token.is_empty())
}

fn entries(count: u64) -> String {
    if count == 1 { "1 entry".to_owned() } else { format!("{count} entries") }
}
