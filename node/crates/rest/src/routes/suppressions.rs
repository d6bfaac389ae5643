//! `/suppressions`: the services `Suppressions` and `SuppressionEntries`. A tenant's key is
//! confined to that tenant's list.

use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::{SuppressionEntries, Suppressions};
use convoy_proto::objects as proto;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::{ErrorCode, Result};
use crate::extract::{Input, Params, Segments};
use crate::operation::calling;
use crate::values::{Text, Time, each, non_empty, objects};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Suppressions::add, routes!(add_suppressions)))
        .routes(calling(SuppressionEntries::import, routes!(import_suppressions)))
        .routes(calling(SuppressionEntries::select, routes!(list_suppressions)))
        .routes(calling(Suppressions::remove, routes!(remove_suppressions)))
        .routes(calling(SuppressionEntries::remove, routes!(remove_matching_suppressions)))
        .routes(calling(Suppressions::check, routes!(check_suppression)))
        .routes(calling(Suppressions::remove, routes!(remove_suppression)))
}

/// An address to which no mail is sent.
#[derive(Serialize, ToSchema)]
struct Suppression {
    /// Null for an entry of the global list.
    tenant: Option<String>,
    /// `@example.com` is a whole domain.
    address: String,
    reason: Option<String>,
    /// Where the entry came from, such as `api`, `import`, `bounce`, `complaint` or `unsubscribe`.
    source: String,
    created_at: Time,
    expires_at: Option<Time>,
    /// Transactional mail is still sent.
    allows_transactional: bool,
    /// The import that stored the entry. Only in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    import_id: Option<String>,
    /// Whether another entry of the address is in effect instead. Only in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    covered: Option<bool>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewSuppression {
    /// An address, or `*@example.com` for a whole domain.
    address: String,
    reason: Option<String>,
    /// By default `api`, or `import` in an import.
    source: Option<Text>,
    /// The current time by default.
    created_at: Option<Time>,
    expires_at: Option<Time>,
    /// Transactional mail is still sent.
    #[serde(default)]
    allows_transactional: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewSuppressions {
    #[serde(deserialize_with = "objects")]
    #[schema(max_items = 10000)]
    entries: Vec<NewSuppression>,
}

#[derive(Serialize, ToSchema)]
struct SuppressionsAdded {
    /// The number of entries that are new or differ from the stored ones.
    changed: u64,
    unchanged: u64,
    /// The invalid entries. The others are stored nevertheless.
    skipped: Vec<SkippedEntry>,
    /// The id of an import. Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    import_id: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct SkippedEntry {
    /// The index in `entries`, from 0.
    position: u32,
    reason: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Addresses {
    #[schema(max_items = 10000)]
    addresses: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct SuppressionsRemoved {
    /// The number of addresses that were on the list.
    removed: u64,
}

/// At least one condition is required. With `provider`, `domain` or `reply`, and without
/// `import_id`, `source` is `bounce` by default.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SuppressionSelection {
    import_id: Option<Text>,
    source: Option<Text>,
    /// Only the entries created at or after this time.
    since: Option<Time>,
    /// Only the entries created before this time.
    until: Option<Time>,
    /// Only the addresses whose mail shares the queue of this domain or rollup.
    provider: Option<Text>,
    /// Only the addresses of this domain.
    domain: Option<Text>,
    /// Only the entries whose reason has these words in a row.
    reply: Option<Text>,
    /// Counts the entries, but removes nothing.
    #[serde(default)]
    dry_run: bool,
    /// The `next_page_token` of the previous response.
    page_token: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct SelectionRemoved {
    /// The number of entries.
    removed: u64,
    /// The number of matching entries that stay, because only the operator can remove them.
    protected: u64,
    /// The number of entries that stay, because the MX lookup for their provider failed.
    unresolved: u64,
    /// Null when the whole list has been read. Otherwise, repeat the request with this token.
    next_page_token: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct SuppressionCheck {
    /// Whether the address is on the tenant's list or on the global one.
    suppressed: bool,
    /// The entries that apply. A tenant's key is not shown the entry of the global list.
    entries: Vec<Suppression>,
}

#[derive(Serialize, ToSchema)]
struct SuppressionPage {
    /// A page before the last one may have fewer items than requested, or none.
    items: Vec<Suppression>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ListChoice {
    /// The tenant whose list is meant. The default is the list of the API key's tenant, or the
    /// global list if the key has no tenant.
    #[param(value_type = Option<String>, min_length = 1)]
    tenant: Option<Text>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EntryPaging {
    /// The maximum number of items; 100 by default.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 10000)]
    page_size: Option<NonZeroU32>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EntryFilter {
    /// Only the entries of this import.
    #[param(value_type = Option<String>, min_length = 1)]
    import_id: Option<Text>,
    /// Only the entries with this source.
    #[param(value_type = Option<String>, min_length = 1)]
    source: Option<Text>,
    /// Only the entries created at or after this time.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
    /// Only the entries created before this time.
    #[param(value_type = Option<String>, format = DateTime)]
    until: Option<Time>,
    /// Only the addresses of this domain.
    #[param(value_type = Option<String>, min_length = 1)]
    domain: Option<Text>,
    /// Only the entries whose reason has these words in a row.
    #[param(value_type = Option<String>, min_length = 1)]
    reply: Option<Text>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ImportOptions {
    /// The import to which the entries belong: up to 64 letters, digits, dots, hyphens and
    /// underscores. By default, the request is an import of its own.
    #[param(value_type = Option<String>, min_length = 1)]
    import_id: Option<Text>,
    /// Checks and counts the entries, but stores nothing.
    dry_run: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct AddressPath {
    /// An email address, or `@example.com` for a whole domain.
    address: String,
}

/// Add or replace entries of a suppression list
///
/// A tenant's key gets 409 if the new addresses would exceed the tenant's `max_suppressions`.
#[utoipa::path(
    post,
    path = "/suppressions",
    tag = "suppressions",
    params(ListChoice),
    request_body = NewSuppressions,
    responses((status = 200, description = "What was stored.", body = SuppressionsAdded))
)]
async fn add_suppressions(
    caller: Caller,
    Params(list): Params<ListChoice>,
    Input(new): Input<NewSuppressions>,
) -> Result<Json<SuppressionsAdded>> {
    let request = new.on_list(&list.tenant_for(&caller)?, "api");
    Ok(Json(caller.call(Suppressions::add, request).await?.into()))
}

/// Import entries into a suppression list
///
/// Unlike adding, this never weakens an existing entry, and it shortens a long reason or source.
#[utoipa::path(
    post,
    path = "/suppressions/import",
    tag = "suppressions",
    params(ListChoice, ImportOptions),
    request_body = NewSuppressions,
    responses((status = 200, description = "What was stored.", body = SuppressionsAdded))
)]
async fn import_suppressions(
    caller: Caller,
    Params(list): Params<ListChoice>,
    Params(options): Params<ImportOptions>,
    Input(new): Input<NewSuppressions>,
) -> Result<Json<SuppressionsAdded>> {
    let request = proto::ImportEntriesRequest {
        entries: new.on_list(&list.tenant_for(&caller)?, "import").entries,
        import_id: Text::or_empty(options.import_id),
        replace: false,
        dry_run: options.dry_run.unwrap_or_default(),
    };
    let reply = caller.call(SuppressionEntries::import, request).await?;
    let added = SuppressionsAdded::from(reply.result.unwrap_or_default());
    Ok(Json(SuppressionsAdded { import_id: non_empty(reply.import_id), ..added }))
}

/// List a suppression list by address
#[utoipa::path(
    get,
    path = "/suppressions",
    tag = "suppressions",
    params(ListChoice, EntryFilter, EntryPaging),
    responses((status = 200, description = "One page.", body = SuppressionPage))
)]
async fn list_suppressions(
    caller: Caller,
    Params(list): Params<ListChoice>,
    Params(filter): Params<EntryFilter>,
    Params(paging): Params<EntryPaging>,
) -> Result<Json<SuppressionPage>> {
    let list = proto::ListSuppressionsRequest {
        tenant: list.tenant_for(&caller)?,
        page_token: paging.page_token.unwrap_or_default(),
        start_after: String::new(),
        page_size: paging.page_size.map_or(0, NonZeroU32::get),
    };
    let request = proto::SelectEntriesRequest { list: Some(list), filter: Some(filter.into()) };
    let page = caller.call(SuppressionEntries::select, request).await?;
    let next_page_token = non_empty(page.next_page_token);
    Ok(Json(SuppressionPage { items: each(page.entries), next_page_token }))
}

/// Remove addresses from a suppression list
///
/// With the option `protect_learned_entries`, a tenant's key gets 403, and removes nothing, if an
/// address has an entry from a bounce, complaint or unsubscribe.
#[utoipa::path(
    post,
    path = "/suppressions/remove",
    tag = "suppressions",
    params(ListChoice),
    request_body = Addresses,
    responses((status = 200, description = "What was removed.", body = SuppressionsRemoved))
)]
async fn remove_suppressions(
    caller: Caller,
    Params(list): Params<ListChoice>,
    Input(body): Input<Addresses>,
) -> Result<Json<SuppressionsRemoved>> {
    remove(&caller, list, body.addresses).await
}

/// Remove entries by import, source, time, provider, domain and reply
///
/// The other entries of each address stay, so this undoes an import.
#[utoipa::path(
    post,
    path = "/suppressions/remove-matching",
    tag = "suppressions",
    params(ListChoice),
    request_body = SuppressionSelection,
    responses((status = 200, description = "What was removed.", body = SelectionRemoved))
)]
async fn remove_matching_suppressions(
    caller: Caller,
    Params(list): Params<ListChoice>,
    Input(body): Input<SuppressionSelection>,
) -> Result<Json<SelectionRemoved>> {
    let SuppressionSelection {
        import_id,
        source,
        since,
        until,
        provider,
        domain,
        reply,
        dry_run,
        page_token,
    } = body;
    let request = proto::RemoveEntriesRequest {
        tenant: list.tenant_for(&caller)?,
        filter: Some(EntryFilter { import_id, source, since, until, domain, reply }.into()),
        provider: Text::or_empty(provider),
        page_token: page_token.unwrap_or_default(),
        dry_run,
    };
    let proto::RemoveEntriesReply { removed, protected, unresolved, next_page_token } =
        caller.call(SuppressionEntries::remove, request).await?;
    Ok(Json(SelectionRemoved {
        removed,
        protected,
        unresolved,
        next_page_token: non_empty(next_page_token),
    }))
}

/// Check whether an address is suppressed
#[utoipa::path(
    get,
    path = "/suppressions/{address}",
    tag = "suppressions",
    params(AddressPath, ListChoice),
    responses((status = 200, description = "The result.", body = SuppressionCheck))
)]
async fn check_suppression(
    caller: Caller,
    Segments(path): Segments<AddressPath>,
    Params(list): Params<ListChoice>,
) -> Result<Json<SuppressionCheck>> {
    let tenant = list.tenant_for(&caller)?;
    let request = proto::CheckSuppressionRequest { tenant, address: path.address };
    let mut entries = caller.call(Suppressions::check, request).await?.entries;
    let suppressed = !entries.is_empty();
    // The reason of a global entry can describe another tenant's mail.
    entries.retain(|entry| caller.tenant.as_ref().is_none_or(|own| *own == entry.tenant));
    Ok(Json(SuppressionCheck { suppressed, entries: each(entries) }))
}

/// Remove one address from a suppression list
#[utoipa::path(
    delete,
    path = "/suppressions/{address}",
    tag = "suppressions",
    params(AddressPath, ListChoice),
    responses((status = 200, description = "What was removed.", body = SuppressionsRemoved))
)]
async fn remove_suppression(
    caller: Caller,
    Segments(path): Segments<AddressPath>,
    Params(list): Params<ListChoice>,
) -> Result<Json<SuppressionsRemoved>> {
    remove(&caller, list, vec![path.address]).await
}

async fn remove(
    caller: &Caller,
    list: ListChoice,
    addresses: Vec<String>,
) -> Result<Json<SuppressionsRemoved>> {
    let request = proto::RemoveSuppressionsRequest { tenant: list.tenant_for(caller)?, addresses };
    let reply = caller.call(Suppressions::remove, request).await?;
    Ok(Json(SuppressionsRemoved { removed: reply.removed }))
}

impl ListChoice {
    /// The tenant of the list; empty for the global one. The refusal of another tenant's list does
    /// not depend on whether that tenant exists.
    fn tenant_for(self, caller: &Caller) -> Result<String> {
        match (&caller.tenant, self.tenant) {
            (Some(own), Some(Text(named))) if *own != named => Err(ErrorCode::PermissionDenied
                .because(format!("this API key can use only the list of the tenant {own:?}"))),
            (Some(own), _) => Ok(own.clone()),
            (None, named) => Ok(Text::or_empty(named)),
        }
    }
}

impl NewSuppressions {
    fn on_list(self, tenant: &str, default_source: &str) -> proto::AddSuppressionsRequest {
        let entries = self.entries.into_iter().map(|entry| entry.on_list(tenant, default_source));
        proto::AddSuppressionsRequest { entries: entries.collect() }
    }
}

impl NewSuppression {
    fn on_list(self, tenant: &str, default_source: &str) -> proto::Suppression {
        proto::Suppression {
            tenant: tenant.to_owned(),
            address: self.address,
            reason: self.reason.unwrap_or_default(),
            source: self.source.map_or_else(|| default_source.to_owned(), |source| source.0),
            created_at: self.created_at.map_or(0, |time| time.0),
            expires_at: self.expires_at.map(|time| time.0),
            allows_transactional: self.allows_transactional,
        }
    }
}

impl From<proto::Suppression> for Suppression {
    fn from(entry: proto::Suppression) -> Self {
        Self {
            tenant: non_empty(entry.tenant),
            address: entry.address,
            reason: non_empty(entry.reason),
            source: entry.source,
            created_at: Time(entry.created_at),
            expires_at: entry.expires_at.map(Time),
            allows_transactional: entry.allows_transactional,
            import_id: None,
            covered: None,
        }
    }
}

impl From<proto::SelectedEntry> for Suppression {
    fn from(selected: proto::SelectedEntry) -> Self {
        Self {
            import_id: non_empty(selected.import_id),
            covered: Some(selected.covered),
            ..Self::from(selected.entry.unwrap_or_default())
        }
    }
}

impl From<EntryFilter> for proto::EntryFilter {
    fn from(filter: EntryFilter) -> Self {
        Self {
            import_id: Text::or_empty(filter.import_id),
            source: Text::or_empty(filter.source),
            since_ms: filter.since.map(|time| time.0),
            until_ms: filter.until.map(|time| time.0),
            domain: Text::or_empty(filter.domain),
            reply: Text::or_empty(filter.reply),
        }
    }
}

impl From<proto::AddSuppressionsReply> for SuppressionsAdded {
    fn from(reply: proto::AddSuppressionsReply) -> Self {
        Self {
            changed: reply.changed,
            unchanged: reply.unchanged,
            skipped: each(reply.skipped),
            import_id: None,
        }
    }
}

impl From<proto::SkippedEntry> for SkippedEntry {
    fn from(entry: proto::SkippedEntry) -> Self {
        Self { position: entry.position, reason: entry.reason }
    }
}
