//! Moves whole lists to and from the node, in batches and pages, with bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use convoy_proto::objects::suppression_entries_client::SuppressionEntriesClient;
use convoy_proto::objects::suppressions_client::SuppressionsClient;
use convoy_proto::objects::{
    AddSuppressionsReply, AddSuppressionsRequest, EntryFilter, ImportEntriesRequest,
    ListSuppressionsRequest, SelectEntriesRequest, SelectedEntry, Suppression,
};
use prost::Message as _;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::client::Connection;

/// The maximum number of entries in a request or a page.
pub(crate) const MAX_ENTRIES: u32 = 10_000;
/// The size at which a batch is sent.
const BATCH_BYTES: usize = 768 << 10;
/// The number of batches in flight, so that reading, replicating and applying overlap.
const IN_FLIGHT: usize = 3;
/// How often a batch is sent while the cluster has no leader.
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The maximum size of a reply: a page, or the reasons for a whole batch of invalid entries.
const MAX_REPLY_BYTES: usize = 16 << 20;
/// The number of skipped lines whose reasons are kept.
const MAX_REPORTED: usize = 100;

pub(super) type Client = SuppressionsClient<Connection>;
type EntriesClient = SuppressionEntriesClient<Connection>;

fn clients(connection: Connection) -> (Client, EntriesClient) {
    (
        Client::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES),
        EntriesClient::new(connection).max_decoding_message_size(MAX_REPLY_BYTES),
    )
}

/// Entries for one request.
#[derive(Default)]
pub(crate) struct Batch {
    entries: Vec<Suppression>,
    /// The line number of each entry.
    lines: Vec<u64>,
    bytes: usize,
}

impl Batch {
    /// Adds an entry. Returns the batch once it is full, and starts a new one.
    pub(crate) fn push(&mut self, line: u64, entry: Suppression) -> Option<Self> {
        self.bytes += entry.encoded_len();
        self.entries.push(entry);
        self.lines.push(line);
        let is_full = self.entries.len() >= MAX_ENTRIES as usize || self.bytes >= BATCH_BYTES;
        is_full.then(|| std::mem::take(self))
    }
}

/// The lines that were not stored.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    pub(crate) count: u64,
    /// The reasons for the first lines, by line number.
    pub(crate) first: BTreeMap<u64, String>,
}

impl Skipped {
    pub(super) fn note(&mut self, line: u64, reason: String) {
        self.count += 1;
        self.first.insert(line, reason);
        if self.first.len() > MAX_REPORTED {
            self.first.pop_last();
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.count += other.count - other.first.len() as u64;
        other.first.into_iter().for_each(|(line, reason)| self.note(line, reason));
    }
}

/// The line numbers of a batch that was sent, and the task that waits for the reply.
type Sent = (Vec<u64>, JoinHandle<Result<AddSuppressionsReply, Status>>);

/// A series of batches, and the results that the node has confirmed so far.
pub(crate) struct Upload {
    clients: (Client, EntriesClient),
    /// What each request has besides its entries.
    pub(super) options: ImportEntriesRequest,
    sent: VecDeque<Sent>,
    pub(crate) changed: u64,
    pub(crate) unchanged: u64,
    pub(crate) skipped: Skipped,
}

impl Upload {
    /// Starts an upload. Unless it `replaces` entries, it never weakens one.
    pub(crate) fn new(connection: Connection, replaces: bool) -> Self {
        let options = ImportEntriesRequest { replace: replaces, ..Default::default() };
        let (sent, skipped) = Default::default();
        Self { clients: clients(connection), options, sent, changed: 0, unchanged: 0, skipped }
    }

    /// Like [`Self::new`], for an import, which gets an id.
    pub(super) async fn of_import(
        connection: Connection,
        replaces: bool,
        dry_run: bool,
    ) -> Result<Self, Status> {
        let mut upload = Self::new(connection, replaces);
        upload.options.dry_run = dry_run;
        let reply = upload.clients.1.import(upload.options.clone()).await?;
        upload.options.import_id = reply.into_inner().import_id;
        Ok(upload)
    }

    /// Sends a batch, after waiting until fewer than [`IN_FLIGHT`] are unconfirmed.
    pub(crate) async fn send(&mut self, batch: Batch) -> Result<(), Status> {
        if batch.entries.is_empty() {
            return Ok(());
        }
        self.confirm(IN_FLIGHT - 1).await?;
        let request = ImportEntriesRequest { entries: batch.entries, ..self.options.clone() };
        let call = tokio::spawn(store(self.clients.clone(), request));
        self.sent.push_back((batch.lines, call));
        Ok(())
    }

    /// Waits until all batches are confirmed.
    pub(crate) async fn finish(&mut self) -> Result<(), Status> {
        self.confirm(0).await
    }

    async fn confirm(&mut self, unconfirmed: usize) -> Result<(), Status> {
        while self.sent.len() > unconfirmed
            && let Some((lines, call)) = self.sent.pop_front()
        {
            let reply = call.await.map_err(|error| Status::internal(error.to_string()))??;
            self.changed += reply.changed;
            self.unchanged += reply.unchanged;
            for entry in reply.skipped {
                let line = lines.get(entry.position as usize).copied().unwrap_or_default();
                self.skipped.note(line, entry.reason);
            }
        }
        Ok(())
    }
}

/// Stores one batch. Storing it twice does no harm, so it is sent again after a leader change.
async fn store(
    mut clients: (Client, EntriesClient),
    request: ImportEntriesRequest,
) -> Result<AddSuppressionsReply, Status> {
    let mut attempts = 1;
    loop {
        match call(&mut clients, request.clone()).await {
            Err(status) if status.code() == Code::Unavailable && attempts < ATTEMPTS => {
                attempts += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            reply => return reply,
        }
    }
}

/// Sends entries. `SuppressionEntries.Import` would give entries without an id a new one.
async fn call(
    (client, entries_client): &mut (Client, EntriesClient),
    request: ImportEntriesRequest,
) -> Result<AddSuppressionsReply, Status> {
    if request.dry_run || !request.import_id.is_empty() {
        return Ok(entries_client.import(request).await?.into_inner().result.unwrap_or_default());
    }
    let (replaces, request) =
        (request.replace, AddSuppressionsRequest { entries: request.entries });
    let reply = if replaces { client.add(request).await } else { client.import(request).await };
    reply.map(tonic::Response::into_inner)
}

/// A reader of one list, page by page.
pub(crate) struct Download {
    client: EntriesClient,
    pub(super) tenant: String,
    /// The entries that [`Self::next_selected`] returns.
    pub(super) filter: EntryFilter,
    /// The token of the next page; `None` after the last.
    token: Option<String>,
    /// The address after which the next page begins.
    after: String,
}

impl Download {
    /// Starts reading a list after the given address.
    pub(crate) fn new(connection: Connection, tenant: String, after: String) -> Self {
        let (client, filter) = (clients(connection).1, EntryFilter::default());
        Self { client, tenant, filter, token: Some(String::new()), after }
    }

    /// The address after which the list continues; `None` if all of it has been read.
    pub(super) fn continues_after(&self) -> Option<String> {
        self.token.is_some().then(|| self.after.clone())
    }

    /// Up to `page_size` further entries, including covered ones; `None` after the last page.
    pub(crate) async fn next(
        &mut self,
        page_size: u32,
    ) -> Result<Option<Vec<Suppression>>, Status> {
        // Any condition selects the covered entries too.
        self.filter.since_ms.get_or_insert(0);
        let page = self.next_selected(page_size).await?;
        Ok(page.map(|entries| entries.into_iter().filter_map(|it| it.entry).collect()))
    }

    /// Like [`Self::next`], for the entries that match the filter, with their imports.
    pub(super) async fn next_selected(
        &mut self,
        page_size: u32,
    ) -> Result<Option<Vec<SelectedEntry>>, Status> {
        let Some(list) = self.request(page_size) else { return Ok(None) };
        let request = SelectEntriesRequest { list: Some(list), filter: Some(self.filter.clone()) };
        let page = self.client.select(request).await?.into_inner();
        self.advance(page.next_page_token, page.entries.last().and_then(|it| it.entry.as_ref()));
        Ok(Some(page.entries))
    }

    /// The request for the next page, if there is one.
    fn request(&self, page_size: u32) -> Option<ListSuppressionsRequest> {
        let (tenant, start_after) = (self.tenant.clone(), self.after.clone());
        let page_token = self.token.clone()?;
        Some(ListSuppressionsRequest { tenant, page_token, start_after, page_size })
    }

    fn advance(&mut self, token: String, last: Option<&Suppression>) {
        self.token = Some(token).filter(|token| !token.is_empty());
        if let Some(last) = last {
            self.after.clone_from(&last.address);
        }
    }
}
