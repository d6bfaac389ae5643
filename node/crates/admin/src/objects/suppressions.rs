//! The `Suppressions` service, behind `mtactl suppress` and the REST API.

pub mod entries;
mod provider;
pub(crate) mod withdrawal;

use std::collections::BTreeSet;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_proto::machine::MachineReport;
use convoy_proto::objects::suppressions_server::SuppressionsServer;
use convoy_proto::objects::{
    AddSuppressionsReply, AddSuppressionsRequest, CheckSuppressionReply, CheckSuppressionRequest,
    ListSuppressionsRequest, RemoveSuppressionsReply, RemoveSuppressionsRequest, SkippedEntry,
    Suppression, SuppressionChange, SuppressionEdit, SuppressionKey, SuppressionPage,
};
use convoy_state::api::{ListsUnreadable, Meta};
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::suppression::{
    self, MAX_REASON_BYTES, MAX_SOURCE_BYTES, TenantOutcome, domain,
};
use prost::Message as _;
use tokio::sync::Semaphore;
use tonic::{Request, Status};

use super::commit::{check_tenant, commit, confirm, directory};
use super::page::PageTokens;
use crate::actions::{Action, access_log};
use crate::ports::Ports;
use crate::rpc::caller::FromTenant;
use crate::rpc::gate::is_suspended;
use crate::rpc::reply::{Reply, off_thread, refused, reply};

/// The maximum number of entries in a request or a page.
pub const MAX_ENTRIES: usize = 10_000;
/// The tenant for which an operator's check searches the global list and that of every tenant.
pub const ALL_LISTS: &str = "*";
const DEFAULT_PAGE_SIZE: usize = 100;
/// The size of a request that holds [`MAX_ENTRIES`] entries of the maximum size.
const MAX_REQUEST_BYTES: usize = 10 << 20;
/// The size at which a request is split into several commands.
const COMMAND_BYTES: usize = 1 << 20;
/// A command with more entries than this is a bulk command.
const BULK_ENTRIES: usize = 100;
/// The maximum number of bulk commands in flight. A pause or another change waits behind them.
const BULK_IN_FLIGHT: usize = 3;
/// The last millisecond of the year 9998. Clients cannot show much later times.
const LAST_TIME: u64 = 253_370_764_799_999;
/// The number of characters of an invalid address that an error message quotes.
const QUOTED_CHARS: usize = 80;
/// A longer text is refused unread, because converting a domain of megabytes delays other calls.
const MAX_TEXT_BYTES: usize = 4096;

/// The service for suppression lists.
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    bulk: Semaphore,
}

/// Creates the tonic server for the service, with a size limit that admits its largest request.
#[must_use]
pub fn server(service: Arc<Service>) -> SuppressionsServer<Service> {
    SuppressionsServer::from_arc(service).max_decoding_message_size(MAX_REQUEST_BYTES)
}

/// The call that stores entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Add,
    Import,
}

/// What becomes of the valid entries of a request.
#[derive(Clone, Copy)]
enum Effect<'a> {
    /// They are stored, with the id of their import unless that is empty.
    Store { import_id: &'a str },
    /// They are only compared with the list.
    Count,
}

impl Effect<'_> {
    const STORE: Self = Self::Store { import_id: "" };
}

/// Who changes a list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Author {
    Operator,
    /// The tenant of the list, whose options apply.
    Tenant,
}

impl Author {
    fn of<Q>(request: &Request<Q>) -> Self {
        request.extensions().get::<FromTenant>().map_or(Self::Operator, |_| Self::Tenant)
    }

    fn edit(self, change: SuppressionChange) -> SuppressionEdit {
        let by_tenant = self == Self::Tenant;
        SuppressionEdit { change: Some(change), by_tenant, ..SuppressionEdit::default() }
    }
}

impl Service {
    pub(crate) async fn add(
        &self,
        request: Request<AddSuppressionsRequest>,
    ) -> Reply<AddSuppressionsReply> {
        let action = Action::begin(&self.ports, "suppress add", &request).await;
        let author = Author::of(&request);
        action.run(self.store(request.into_inner().entries, Call::Add, author, Effect::STORE)).await
    }

    pub(crate) async fn import(
        &self,
        request: Request<AddSuppressionsRequest>,
    ) -> Reply<AddSuppressionsReply> {
        let action = Action::begin(&self.ports, "suppress import", &request).await;
        let author = Author::of(&request);
        action
            .run(self.store(request.into_inner().entries, Call::Import, author, Effect::STORE))
            .await
    }

    /// Adds entries as they were stored elsewhere.
    pub(crate) async fn merge(&self, mut entries: Vec<Suppression>) -> Result<(), Status> {
        // An import takes a whole domain only as `*@example.com`.
        for entry in entries.iter_mut().filter(|entry| entry.address.starts_with('@')) {
            entry.address.insert(0, '*');
        }
        self.store(entries, Call::Import, Author::Operator, Effect::STORE).await.map(drop)
    }

    pub(crate) async fn remove(
        &self,
        request: Request<RemoveSuppressionsRequest>,
    ) -> Reply<RemoveSuppressionsReply> {
        let action = Action::begin(&self.ports, "suppress remove", &request).await;
        let author = Author::of(&request);
        action.run(self.delete(request.into_inner(), author)).await
    }

    pub(crate) async fn check(
        &self,
        request: Request<CheckSuppressionRequest>,
    ) -> Reply<CheckSuppressionReply> {
        // A tenant's application may check every address before it sends.
        let is_operator = Author::of(&request) == Author::Operator;
        if is_operator {
            access_log::search(&self.ports, "suppress check", &request).await;
        }
        let CheckSuppressionRequest { tenant, address } = request.into_inner();
        if is_operator && tenant == ALL_LISTS {
            return reply(self.check_all(normalise(&address).map_err(refused)?)).await;
        }
        check_tenant(&self.ports, &tenant)?;
        let found = self.ports.meta.suppressions_of(tenant, normalise(&address).map_err(refused)?);
        reply(async { Ok(CheckSuppressionReply { entries: found.await.map_err(unreadable)? }) })
            .await
    }

    async fn check_all(&self, address: String) -> Result<CheckSuppressionReply, Status> {
        let mut entries = Vec::new();
        for list in directory(&self.ports).suppression_lists() {
            let found = self.ports.meta.suppressions_of(list.clone(), address.clone()).await;
            entries.extend(found.map_err(unreadable)?.into_iter().filter(|it| it.tenant == list));
        }
        Ok(CheckSuppressionReply { entries })
    }

    pub(crate) async fn list(
        &self,
        request: Request<ListSuppressionsRequest>,
    ) -> Reply<SuppressionPage> {
        let (tenant, after, size) = self.page_of(request.into_inner())?;
        let tokens = page_tokens(&tenant);
        let page = self.ports.meta.suppression_page(tenant, after, size);
        let mut page = page.await.map_err(unreadable)?;
        page.next_page_token = tokens.encode(&page.next_page_token);
        Ok(page.into())
    }

    /// Creates the service.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports, bulk: Semaphore::const_new(BULK_IN_FLIGHT) }
    }

    /// Checks a request for a page, and returns its tenant, preceding address and size.
    fn page_of(&self, request: ListSuppressionsRequest) -> Result<(String, String, usize), Status> {
        let ListSuppressionsRequest { tenant, page_token, start_after, page_size } = request;
        let size = match usize::try_from(page_size) {
            Ok(0) => DEFAULT_PAGE_SIZE,
            Ok(size @ ..=MAX_ENTRIES) => size,
            _ => return Err(refused(format_args!("a page has at most {MAX_ENTRIES} entries"))),
        };
        check_tenant(&self.ports, &tenant)?;
        let after = page_tokens(&tenant).decode(&page_token)?.max(start_after);
        Ok((tenant, after, size))
    }

    async fn store(
        &self,
        entries: Vec<Suppression>,
        call: Call,
        author: Author,
        effect: Effect<'_>,
    ) -> Result<AddSuppressionsReply, Status> {
        check_count(entries.len())?;
        let tenants = tenants_of(&entries);
        let check_tenants = || tenants.iter().try_for_each(|name| check_tenant(&self.ports, name));
        check_tenants()?;
        let (total, now) = (entries.len(), self.ports.meta.now());
        // The quota refuses a command as a whole. A tenant's request has at most 4 MiB.
        let has_quota =
            |it: &String| directory(&self.ports).tenant_options(it).max_suppressions.is_some();
        let is_whole = author == Author::Tenant && tenants.iter().any(has_quota);
        let max_bytes = if is_whole { MAX_REQUEST_BYTES } else { COMMAND_BYTES };
        // Checking thousands of entries takes milliseconds, and Raft runs on this runtime.
        let (commands, skipped) =
            off_thread(move || sort_out(entries, call, now, max_bytes)).await?;
        let mut changed = 0;
        // A suspended tenant must not remove an entry by replacing it with one that expires.
        let keep_stronger = call == Call::Import
            || (author == Author::Tenant && tenants.iter().any(|it| is_suspended(&self.ports, it)));
        for add in commands {
            let change = SuppressionChange { add, keep_stronger, ..SuppressionChange::default() };
            let edit = author.edit(change);
            changed += match effect {
                Effect::Store { import_id } => {
                    let edit = SuppressionEdit { import_id: import_id.to_owned(), ..edit };
                    self.propose(edit).await.map_err(|it| in_part(it, changed))?
                }
                Effect::Count => {
                    self.ports.meta.preview_suppressions(edit).await.map_err(unreadable)?
                }
            };
        }
        // The state machine skips the entries of a tenant that was deleted in the meantime.
        check_tenants()?;
        let unchanged = ((total - skipped.len()) as u64).saturating_sub(changed);
        Ok(AddSuppressionsReply { changed, unchanged, skipped })
    }

    async fn delete(
        &self,
        request: RemoveSuppressionsRequest,
        author: Author,
    ) -> Result<RemoveSuppressionsReply, Status> {
        let RemoveSuppressionsRequest { tenant, addresses } = request;
        check_count(addresses.len())?;
        check_tenant(&self.ports, &tenant)?;
        let mut remove = Vec::new();
        for address in &addresses {
            let name = normalise(address).map_err(refused)?;
            // A list can also have learned `*@example.com` as an ordinary address.
            let whole = name.starts_with("*@").then(|| domain::of(&name).to_owned());
            let key = |address| SuppressionKey { tenant: tenant.clone(), address };
            remove.extend(whole.into_iter().chain([name]).map(key));
        }
        let change = SuppressionChange { remove, ..SuppressionChange::default() };
        Ok(RemoveSuppressionsReply { removed: self.propose(author.edit(change)).await? })
    }

    /// Commits an edit, and returns the number of entries that it changed.
    async fn propose(&self, mut edit: SuppressionEdit) -> Result<u64, Status> {
        let change = edit.change.take().unwrap_or_default();
        let is_bulk = change.add.len() + change.remove.len() > BULK_ENTRIES;
        let _permit = if is_bulk { self.bulk.acquire().await.ok() } else { None };
        if change.add.len() > BULK_ENTRIES {
            check_room(&*self.ports.meta)?;
        }
        let options = directory(&self.ports).tenant_options(tenant_of(&change));
        let is_limited = edit.by_tenant
            && (options.protect_learned_entries || options.max_suppressions.is_some());
        let is_plain = edit.import_id.is_empty() && edit.remove_only.is_none();
        if is_plain && !is_limited {
            return self.propose_plain(change).await;
        }
        loop {
            let proposed = if is_plain {
                self.ports.meta.suppress_as_tenant(change.clone())
            } else {
                let edit = SuppressionEdit { change: Some(change.clone()), ..edit.clone() };
                self.ports.meta.edit_suppressions(edit)
            };
            match confirm(&self.ports, proposed.await).await? {
                TenantOutcome::Changed(changed) => return Ok(changed),
                TenantOutcome::Counting => {}
                TenantOutcome::OverQuota => return Err(over_quota(options.max_suppressions)),
                TenantOutcome::Protected(position) => return Err(protected(&change, position)),
            }
        }
    }

    async fn propose_plain(&self, change: SuppressionChange) -> Result<u64, Status> {
        match commit(&self.ports, Change::suppress(change)).await? {
            ChangeOutcome::Number(changed) => Ok(changed),
            ChangeOutcome::Done | ChangeOutcome::Refused => {
                Err(Status::internal("the cluster refused the change of the suppression list"))
            }
        }
    }
}

fn page_tokens(tenant: &str) -> PageTokens {
    PageTokens::of("suppression", Some(tenant))
}

/// The tenant of a change that concerns one list.
fn tenant_of(change: &SuppressionChange) -> &str {
    let added = change.add.first().map(|entry| entry.tenant.as_str());
    added.or_else(|| change.remove.first().map(|key| key.tenant.as_str())).unwrap_or_default()
}

fn over_quota(quota: Option<u64>) -> Status {
    let size = quota.map(|quota| format!(" of {quota} address(es)")).unwrap_or_default();
    Status::resource_exhausted(format!("the new addresses would exceed the list's quota{size}"))
}

fn protected(change: &SuppressionChange, position: u64) -> Status {
    let key = usize::try_from(position).ok().and_then(|at| change.remove.get(at));
    Status::permission_denied(format!(
        "nothing was removed: {} is listed because of a bounce, complaint or unsubscribe, and \
         only the operator can remove such an entry",
        key.map_or("an address", |key| key.address.as_str())
    ))
}

/// Adds to an error that earlier commands of the request have changed entries.
fn in_part(status: Status, changed: u64) -> Status {
    if changed == 0 {
        return status;
    }
    let text = format!("{}; {changed} of the entries were stored before that", status.message());
    Status::new(status.code(), text)
}

fn check_count(count: usize) -> Result<(), Status> {
    if count > MAX_ENTRIES {
        return Err(refused(format_args!("a request has at most {MAX_ENTRIES} addresses")));
    }
    Ok(())
}

/// Fails if a node has no room for new mail. Every node stores the lists, and would have to
/// stop following `meta` if they did not fit.
fn check_room(meta: &dyn Meta) -> Result<(), Status> {
    let (health, cluster) = (meta.health(), Arc::clone(&meta.cluster().borrow()));
    let is_full = |report: &MachineReport| report.disk.is_some_and(|disk| disk.usable_bytes == 0);
    let others = health.answers().into_iter().filter(|(node, answer)| {
        // Older versions send no report, and say only whether their disk is full.
        let has_said = || cluster.members.get(node).is_some_and(|member| member.disk_full);
        answer.report.as_ref().map_or_else(has_said, is_full)
    });
    let own = is_full(&health.own()).then(|| meta.me());
    let full: Vec<_> =
        own.into_iter().chain(others.map(|(node, _)| node)).map(|node| node.to_string()).collect();
    if full.is_empty() {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!(
        "the disk is full on {}, so a request can add at most {BULK_ENTRIES} addresses: free some \
         space and try again",
        full.join(", ")
    )))
}

fn tenants_of(entries: &[Suppression]) -> BTreeSet<String> {
    entries.chunk_by(|a, b| a.tenant == b.tenant).map(|run| run[0].tenant.clone()).collect()
}

/// Separates the valid entries, in groups that each fit into one command, from the invalid ones.
fn sort_out(
    entries: Vec<Suppression>,
    call: Call,
    now: Timestamp,
    max_bytes: usize,
) -> (Vec<Vec<Suppression>>, Vec<SkippedEntry>) {
    let (mut commands, mut skipped) = (Vec::new(), Vec::new());
    let (mut command, mut bytes) = (Vec::with_capacity(entries.len()), 0);
    for (position, mut entry) in (0..).zip(entries) {
        if let Err(reason) = prepare(&mut entry, call, now) {
            skipped.push(SkippedEntry { position, reason });
            continue;
        }
        if bytes >= max_bytes {
            commands.push(std::mem::take(&mut command));
            bytes = 0;
        }
        bytes += entry.encoded_len();
        command.push(entry);
    }
    commands.extend(Some(command).filter(|last| !last.is_empty()));
    (commands, skipped)
}

/// The address or whole domain under which an entry is stored.
fn stored_name(entry: &Suppression, call: Call) -> Result<String, String> {
    let name = normalise(&entry.address)?;
    let whole = domain::of(&name);
    if name != whole && !name.starts_with("*@") {
        return Ok(name);
    }
    // In a file, `@example.com` may be an address that has lost its local part.
    let is_explicit = entry.address.trim_start().starts_with("*@");
    if !is_explicit && (call == Call::Import || name != whole) {
        return Err(format!(
            "{name:?} is not a mail address: for the whole domain, write *{whole}"
        ));
    }
    if suppression::is_learned(entry) {
        return Err(format!(
            "{name:?} is a whole domain, which cannot have the source {}",
            entry.source
        ));
    }
    Ok(whole.to_owned())
}

/// Checks an entry, and brings it into the form in which it is stored.
fn prepare(entry: &mut Suppression, call: Call, now: Timestamp) -> Result<(), String> {
    entry.address = stored_name(entry, call)?;
    if call == Call::Import {
        suppression::shorten(entry);
    }
    if entry.reason.len() > MAX_REASON_BYTES {
        return Err(format!("the reason is longer than {MAX_REASON_BYTES} bytes"));
    }
    if entry.source.len() > MAX_SOURCE_BYTES {
        return Err(format!("the source is longer than {MAX_SOURCE_BYTES} bytes"));
    }
    if entry.created_at.max(entry.expires_at.unwrap_or_default()) > LAST_TIME {
        return Err("a time is after the year 9998".to_owned());
    }
    if suppression::has_expired(entry, now) {
        return Err("the expiry time is in the past".to_owned());
    }
    if entry.source.is_empty() {
        entry.source.push_str(if call == Call::Import { "import" } else { "api" });
    }
    Ok(())
}

fn normalise(address: &str) -> Result<String, String> {
    let start = || address.chars().take(QUOTED_CHARS).collect::<String>();
    if address.trim().len() > MAX_TEXT_BYTES {
        return Err(format!("{:?} is not a mail address: it is too long", start()));
    }
    domain::row_name(address).map_err(|error| {
        let whole = domain::name(address).ok().filter(|name| name.contains('.'));
        let hint = whole.map(|name| format!("; for the whole domain, write *{name}"));
        format!("{:?} is not a mail address: {error}{}", start(), hint.unwrap_or_default())
    })
}

fn unreadable(error: ListsUnreadable) -> Status {
    Status::unavailable(format!("{error}: see the log of the node"))
}

#[cfg(test)]
mod tests;
