//! The `SuppressionEntries` service: imports with an id, and the selection of entries.

use convoy_state::meta::suppression::is_opt_out;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::objects::suppression_entries_server::SuppressionEntriesServer;
use convoy_proto::objects::{
    EntryFilter, ImportEntriesReply, ImportEntriesRequest, RemoveEntriesReply,
    RemoveEntriesRequest, SelectEntriesRequest, SelectedEntries, SuppressionChange,
    SuppressionEdit, SuppressionKey,
};
use convoy_state::meta::suppression::{domain, has_condition, is_learned, reply};
use tonic::{Request, Status};

use super::provider::{PAGE_ENTRIES, Provider};
use super::{
    Author, Call, Effect, MAX_ENTRIES, MAX_REQUEST_BYTES, Service, page_tokens, unreadable,
};
use crate::actions::Action;
use crate::objects::commit::{check_tenant, directory};
use crate::rpc::reply::{Reply, refused};

/// The maximum length of an import's id.
const MAX_ID_BYTES: usize = 64;
/// The maximum length of the reply in a filter.
const MAX_REPLY_BYTES: usize = 2000;
/// The time after which a removal returns a page token instead of reading on.
const REMOVAL_TIME: Duration = Duration::from_secs(5);

/// Creates the tonic server for the service, with a size limit that admits its largest request.
#[must_use]
pub fn server(service: Arc<Service>) -> SuppressionEntriesServer<Service> {
    SuppressionEntriesServer::from_arc(service).max_decoding_message_size(MAX_REQUEST_BYTES)
}

impl Service {
    pub(crate) async fn import_entries(
        &self,
        request: Request<ImportEntriesRequest>,
    ) -> Reply<ImportEntriesReply> {
        let action = Action::begin(&self.ports, "suppress import", &request).await;
        let author = Author::of(&request);
        action.run(self.store_import(request.into_inner(), author)).await
    }

    pub(crate) async fn select(
        &self,
        request: Request<SelectEntriesRequest>,
    ) -> Reply<SelectedEntries> {
        let SelectEntriesRequest { list, filter } = request.into_inner();
        let (tenant, after, size) = self.page_of(list.unwrap_or_default())?;
        let tokens = page_tokens(&tenant);
        let page = self.ports.meta.select_suppressions(tenant, normalised(filter)?, after, size);
        let mut page = page.await.map_err(unreadable)?;
        page.next_page_token = tokens.encode(&page.next_page_token);
        Ok(page.into())
    }

    pub(crate) async fn remove_entries(
        &self,
        request: Request<RemoveEntriesRequest>,
    ) -> Reply<RemoveEntriesReply> {
        let action = Action::begin(&self.ports, "suppress remove", &request).await;
        let author = Author::of(&request);
        action.run(self.remove_matching(request.into_inner(), author)).await
    }

    async fn store_import(
        &self,
        request: ImportEntriesRequest,
        author: Author,
    ) -> Result<ImportEntriesReply, Status> {
        let ImportEntriesRequest { entries, mut import_id, replace, dry_run } = request;
        if !import_id.is_empty() {
            check_id(&import_id)?;
        }
        if dry_run {
            import_id.clear();
        } else if import_id.is_empty() {
            import_id = format!("{:012x}", rand::random::<u64>() >> 16);
        }
        let call = if replace { Call::Add } else { Call::Import };
        let effect = if dry_run { Effect::Count } else { Effect::Store { import_id: &import_id } };
        let result = self.store(entries, call, author, effect).await?;
        Ok(ImportEntriesReply { result: Some(result), import_id })
    }

    /// Checks and completes the filter of a removal.
    fn removal_filter(
        &self,
        filter: Option<EntryFilter>,
        provider: &str,
    ) -> Result<EntryFilter, Status> {
        let mut filter = normalised(filter)?;
        if !(filter.domain.is_empty() && filter.reply.is_empty() && provider.is_empty()) {
            // Undoing a receiver's refusals must not release those who have asked for no mail.
            if filter.source.is_empty() && filter.import_id.is_empty() {
                filter.source.push_str("bounce");
            }
        }
        let unlimited =
            || refused("name an import, a source, a time, a provider, a domain or a reply");
        Some(filter).filter(has_condition).ok_or_else(unlimited)
    }

    async fn remove_matching(
        &self,
        request: RemoveEntriesRequest,
        author: Author,
    ) -> Result<RemoveEntriesReply, Status> {
        let RemoveEntriesRequest { tenant, filter, page_token, dry_run, provider } = request;
        let filter = self.removal_filter(filter, &provider)?;
        check_tenant(&self.ports, &tenant)?;
        let (provider, size) = if provider.is_empty() {
            (None, MAX_ENTRIES)
        } else {
            let name = domain_key(&provider)?;
            (Some(Provider::named(&self.ports, &name).await?), PAGE_ENTRIES)
        };
        let by_tenant = author == Author::Tenant;
        let protects =
            by_tenant && directory(&self.ports).tenant_options(&tenant).protect_learned_entries;
        let (tokens, deadline) = (page_tokens(&tenant), monotonic() + REMOVAL_TIME);
        let (mut after, mut reply) = (tokens.decode(&page_token)?, RemoveEntriesReply::default());
        loop {
            let meta = &self.ports.meta;
            let page = meta.select_suppressions(tenant.clone(), filter.clone(), after, size);
            let mut page = page.await.map_err(unreadable)?;
            if let Some(provider) = &provider {
                reply.unresolved += provider.retain(&self.ports, &mut page.entries).await;
            }
            let is_named = !filter.source.is_empty() || !filter.import_id.is_empty();
            let (by_source, protected) = removable(&page, protects, is_named);
            reply.protected += protected;
            for (source, remove) in by_source {
                reply.removed += if dry_run {
                    remove.len() as u64
                } else {
                    let change = Some(SuppressionChange { remove, ..SuppressionChange::default() });
                    let remove_only = Some(EntryFilter { source, ..filter.clone() });
                    let edit =
                        SuppressionEdit { change, remove_only, by_tenant, ..Default::default() };
                    self.propose(edit).await?
                };
            }
            after = page.next_page_token;
            if after.is_empty() || monotonic() >= deadline {
                return Ok(RemoveEntriesReply { next_page_token: tokens.encode(&after), ..reply });
            }
        }
    }
}

/// Checks a filter, and spells its domain as the lists do.
fn normalised(filter: Option<EntryFilter>) -> Result<EntryFilter, Status> {
    let mut filter = filter.unwrap_or_default();
    if !filter.domain.is_empty() {
        filter.domain = domain_key(&filter.domain)?;
    }
    let text = &filter.reply;
    if text.len() > MAX_REPLY_BYTES || (!text.is_empty() && reply::words(text).is_empty()) {
        return Err(refused(format_args!(
            "a reply has at least one word and at most {MAX_REPLY_BYTES} bytes"
        )));
    }
    Ok(filter)
}

fn domain_key(text: &str) -> Result<String, Status> {
    let name = domain::name(text).map_err(|_| refused("name one domain, such as gmail.com"))?;
    Ok(domain::bare(&name).to_owned())
}

/// The addresses of the entries to remove by their source, and the number of entries that the
/// caller may not remove. Those who have asked for no mail stay, unless the source `is_named`.
fn removable(
    page: &SelectedEntries,
    protects: bool,
    is_named: bool,
) -> (BTreeMap<String, Vec<SuppressionKey>>, u64) {
    let (mut keys, mut protected) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for selected in &page.entries {
        let Some(entry) = &selected.entry else { continue };
        let is_imported =
            entry.source == "import" || !selected.import_id.is_empty() && entry.source != "bounce";
        if protects && is_learned(entry) {
            protected += 1;
        } else if is_named || !(is_opt_out(entry) || is_imported) {
            let (tenant, address) = (entry.tenant.clone(), entry.address.clone());
            keys.entry(entry.source.clone()).or_default().push(SuppressionKey { tenant, address });
        }
    }
    (keys, protected)
}

fn check_id(id: &str) -> Result<(), Status> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if id.len() <= MAX_ID_BYTES && id.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(refused(format_args!(
        "an import's id has up to {MAX_ID_BYTES} letters, digits, dots, hyphens and underscores"
    )))
}
