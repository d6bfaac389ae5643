//! The rows of the suppression lists, and the queries on them.
//!
//! An address is one row, whose key is [`ENTRY`], the tenant, a zero byte and the normalised
//! address. Its value is a `SuppressionRow`, which has one or two active entries, or up to four if
//! the list protects learned entries. A whole [`domain`] has a row of the same form.

pub mod domain;
pub mod hashed;
pub mod reply;
pub(crate) mod row;

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::{
    EntryFilter, SelectedEntries, SelectedEntry, Suppression, SuppressionChange, SuppressionEdit,
    SuppressionKey, SuppressionPage, SuppressionRow,
};
use prost::Message as _;

use self::row::{Entries, Item, Rules};
pub use self::row::{has_expired, is_learned, is_opt_out};
use super::directory::Directory;
use super::model::BadRow;
use crate::machine::{CommandResult, MachineError, Row, Table, View};
pub use crate::person::normalise;

/// The table of the entries. It has Bloom filters, which answer most lookups from memory, and the
/// meta group keeps nothing else in it.
pub const TABLE: Table = Table::Token;
/// The maximum length of an entry's reason.
pub const MAX_REASON_BYTES: usize = 500;
/// The maximum length of an entry's source.
pub const MAX_SOURCE_BYTES: usize = 64;

const ENTRY: u8 = b's';
/// The size of the rows in a page, which keeps the page below gRPC's default limit of 4 MiB.
const PAGE_BYTES: usize = 2 << 20;
/// The number of scans after which a page ends, even if expired entries have left it short.
const PAGE_SCANS: usize = 16;
/// The minimum number of rows in a scan with a filter, which may match few of them.
const FILTERED_SCAN_ROWS: usize = 5000;

/// What became of a change of a list. Only a tenant's own change can be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantOutcome {
    /// This many entries changed.
    Changed(u64),
    /// No entry changed, because the list is still being counted. Proposing the change again
    /// continues the count.
    Counting,
    /// No entry changed, because the new addresses would exceed the quota.
    OverQuota,
    /// No entry changed, because the address at this position of the removals is protected.
    Protected(u64),
}

impl From<TenantOutcome> for CommandResult {
    fn from(outcome: TenantOutcome) -> Self {
        match outcome {
            TenantOutcome::Changed(count) => Self::Changed(count),
            TenantOutcome::Counting => Self::Done,
            TenantOutcome::OverQuota => Self::Refused,
            TenantOutcome::Protected(position) => Self::Number(position),
        }
    }
}

impl From<CommandResult> for TenantOutcome {
    fn from(result: CommandResult) -> Self {
        match result {
            CommandResult::Changed(count) => Self::Changed(count),
            CommandResult::Done => Self::Counting,
            CommandResult::Number(position) => Self::Protected(position),
            CommandResult::Refused
            | CommandResult::Stored(_)
            | CommandResult::Repeated(_)
            | CommandResult::Piece(_) => Self::OverQuota,
        }
    }
}

/// Cuts the reason and the source of an entry to their maximum lengths.
pub fn shorten(entry: &mut Suppression) {
    entry.reason.truncate(entry.reason.floor_char_boundary(MAX_REASON_BYTES));
    entry.source.truncate(entry.source.floor_char_boundary(MAX_SOURCE_BYTES));
}

/// The key of the entry for a normalised address.
#[must_use]
pub fn key(tenant: &str, address: &str) -> Vec<u8> {
    [&[ENTRY], tenant.as_bytes(), &[0], address.as_bytes()].concat()
}

/// A key that sorts after all entries of a list.
pub(crate) fn list_end(tenant: &str) -> Vec<u8> {
    [&[ENTRY], tenant.as_bytes(), &[1]].concat()
}

/// Reads the active entries of a row, without tenant and address; `None` if there is no row.
pub(crate) fn stored(
    view: &dyn View,
    key: &[u8],
    now: Timestamp,
) -> Result<Option<Vec<Suppression>>, MachineError> {
    Ok(view.get(TABLE, key)?.map(|value| unexpired(&value, now)).transpose()?)
}

/// Like [`stored`], with the covered entries and the imports.
pub(crate) fn stored_entries(
    view: &dyn View,
    key: &[u8],
    now: Timestamp,
) -> Result<Option<Entries>, MachineError> {
    Ok(view.get(TABLE, key)?.map(|value| Entries::decode(&value, now)).transpose()?)
}

fn unexpired(value: &[u8], now: Timestamp) -> Result<Vec<Suppression>, BadRow> {
    let mut row = SuppressionRow::decode(value).map_err(|_| BadRow("a suppressed address"))?;
    row.entries.retain(|entry| !has_expired(entry, now));
    Ok(row.entries)
}

/// The tenant and the address in the key of a row.
pub(crate) fn names_of(row: &Row) -> Result<(&str, &str), BadRow> {
    let key = row.key.get(1..).and_then(|key| str::from_utf8(key).ok());
    key.and_then(|key| key.split_once('\0')).ok_or(BadRow("the key of a suppressed address"))
}

fn named(entry: Suppression, tenant: &str, address: &str) -> Suppression {
    Suppression { tenant: tenant.to_owned(), address: address.to_owned(), ..entry }
}

/// The lists that apply to a tenant's mail: its own, then the global one.
pub fn lists_for(tenant: &str) -> impl Iterator<Item = &str> {
    Some(tenant).filter(|tenant| !tenant.is_empty()).into_iter().chain([""])
}

/// The unexpired entries that apply to an address: those of the tenant's list, then those of the
/// global list. In each list, the entries of its whole domain come last. `address` may also be the
/// name of a whole domain.
pub fn entries(
    view: &dyn View,
    tenant: &str,
    address: &str,
    now: Timestamp,
) -> Result<Vec<Suppression>, MachineError> {
    let Ok(address) = domain::row_name(address) else { return Ok(Vec::new()) };
    let whole = Some(domain::of(&address)).filter(|whole| *whole != address);
    let (names, mut found) = (hashed::names(&hashed::secrets(view)?, &address), Vec::new());
    for list in lists_for(tenant) {
        let own = names.iter().map(|name| (name.as_str(), address.as_str()));
        for (name, shown) in own.chain(whole.map(|whole| (whole, whole))) {
            let entries = stored(view, &key(list, name), now)?.unwrap_or_default();
            found.extend(entries.into_iter().map(|entry| named(entry, list, shown)));
        }
    }
    Ok(found)
}

/// The recipients of one message, to be checked against the suppression lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuppressionQuery {
    /// The message's tenant; empty if it has none.
    pub tenant: String,
    /// Whether the message is transactional.
    pub transactional: bool,
    /// The addresses, in any spelling.
    pub addresses: Vec<String>,
}

/// For each address of a query, an entry that suppresses the message.
pub fn find(
    view: &dyn View,
    query: &SuppressionQuery,
    now: Timestamp,
) -> Result<Vec<Option<Suppression>>, MachineError> {
    let applies = |entry: &Suppression| !(query.transactional && entry.allows_transactional);
    let first = |address: &String| {
        Ok(entries(view, &query.tenant, address, now)?.into_iter().find(applies))
    };
    query.addresses.iter().map(first).collect()
}

/// Up to `limit` active entries of a list whose addresses follow `after`.
pub fn page(
    view: &dyn View,
    tenant: &str,
    after: &str,
    limit: usize,
    now: Timestamp,
) -> Result<SuppressionPage, MachineError> {
    let page = select(view, tenant, &EntryFilter::default(), after, limit, now)?;
    let entries = page.entries.into_iter().filter_map(|selected| selected.entry).collect();
    Ok(SuppressionPage { entries, next_page_token: page.next_page_token })
}

/// Up to `limit` entries of a list that match a filter and whose addresses follow `after`. The page
/// token is the last address that was read, so the entries of an address are never on different
/// pages.
pub fn select(
    view: &dyn View,
    tenant: &str,
    filter: &EntryFilter,
    after: &str,
    limit: usize,
    now: Timestamp,
) -> Result<SelectedEntries, MachineError> {
    let (end, mut bytes) = (list_end(tenant), 0);
    let least = if has_condition(filter) { FILTERED_SCAN_ROWS } else { 0 };
    // The additional row shows whether another page follows.
    let scan_rows = limit.saturating_add(1).max(least);
    let mut page = SelectedEntries { entries: Vec::new(), next_page_token: after.to_owned() };
    for _ in 0..PAGE_SCANS {
        let mut from = key(tenant, &page.next_page_token);
        from.push(0);
        let rows = view.page(TABLE, &from, &end, scan_rows, PAGE_BYTES)?;
        if rows.is_empty() {
            page.next_page_token.clear();
            break;
        }
        for row in &rows {
            let (_, address) = names_of(row)?;
            let entries = matching(Entries::decode(&row.value, now)?, filter, tenant, address);
            if !entries.is_empty() {
                let is_full = page.entries.len() + entries.len() > limit || bytes >= PAGE_BYTES;
                if is_full && !page.entries.is_empty() {
                    return Ok(page);
                }
                bytes += row.key.len() * entries.len() + row.value.len();
                page.entries.extend(entries);
            }
            address.clone_into(&mut page.next_page_token);
        }
    }
    Ok(page)
}

/// Whether a filter can exclude an entry.
#[must_use]
pub fn has_condition(filter: &EntryFilter) -> bool {
    *filter != EntryFilter::default()
}

/// The entries of an address that a filter selects. Without a condition, these are the active ones.
fn matching(row: Entries, filter: &EntryFilter, tenant: &str, address: &str) -> Vec<SelectedEntry> {
    if !filter.domain.is_empty() && domain::bare(address) != filter.domain {
        return Vec::new();
    }
    let covered = if has_condition(filter) { row.covered } else { Vec::new() };
    let active = row.active.into_iter().map(|item| (item, false));
    let all = active.chain(covered.into_iter().map(|item| (item, true)));
    let selected = |(Item { entry, import_id }, covered): (Item, bool)| SelectedEntry {
        entry: Some(named(entry, tenant, address)),
        import_id,
        covered,
    };
    all.filter(|(item, _)| item.matches(filter)).map(selected).collect()
}

/// The number of entries that an edit would add or change. Its addresses must be normalised.
pub fn preview(
    view: &dyn View,
    directory: &Directory,
    edit: SuppressionEdit,
    now: Timestamp,
) -> Result<u64, MachineError> {
    let SuppressionChange { add, keep_stronger, .. } = edit.change.unwrap_or_default();
    let (mut rows, mut changed) = (BTreeMap::new(), 0);
    for entry in add {
        let protects = directory.tenant_options(&entry.tenant).protect_learned_entries;
        let rules = Rules {
            keep_stronger,
            is_tenant: edit.by_tenant,
            protects,
            keeps_opt_outs: true,
            ..Rules::default()
        };
        let key = key(&entry.tenant, &entry.address);
        let mut row: Entries = match rows.remove(&key) {
            Some(row) => row,
            None => stored_entries(view, &key, now)?.unwrap_or_default(),
        };
        changed += u64::from(row.add(Item { entry, import_id: String::new() }, rules, now));
        rows.insert(key, row);
    }
    Ok(changed)
}

/// One step of the search for expired entries.
#[derive(Debug, Default)]
pub struct Expired {
    /// The rows that were read and have only expired entries.
    pub keys: Vec<SuppressionKey>,
    /// The key at which the next step starts; empty after the last row.
    pub next: Vec<u8>,
}

/// How long the entry of a bounce stays after its expiry, so that a second bounce can confirm it.
const BOUNCE_KEPT: std::time::Duration = std::time::Duration::from_secs(90 * 24 * 3600);

pub(crate) fn is_expiring_bounce(entry: &Suppression) -> bool {
    entry.source == "bounce" && entry.expires_at.is_some()
}

fn remembers_bounce(value: &[u8], now: Timestamp) -> Result<bool, BadRow> {
    let kept = unexpired(value, now - BOUNCE_KEPT)?;
    Ok(kept.iter().any(|it| is_expiring_bounce(it) && has_expired(it, now)))
}

/// Whether an address has had an entry for a bounce that has expired.
pub fn has_expired_bounce(
    view: &dyn View,
    of: &SuppressionKey,
    now: Timestamp,
) -> Result<bool, MachineError> {
    let Ok(address) = normalise(&of.address) else { return Ok(false) };
    let Some(row) = view.get(TABLE, &key(&of.tenant, &address))? else { return Ok(false) };
    Ok(remembers_bounce(&row, now)?)
}

/// Reads `limit` rows of all lists, starting at the key `from`, and returns the expired entries.
pub fn expired(
    view: &dyn View,
    from: &[u8],
    limit: usize,
    now: Timestamp,
) -> Result<Expired, MachineError> {
    let rows = view.scan(TABLE, from.max(&[ENTRY]), &[ENTRY + 1], limit)?;
    let last = rows.last().filter(|_| rows.len() == limit);
    let next = last.map(|row| [&row.key[..], &[0]].concat()).unwrap_or_default();
    let mut keys = Vec::new();
    for row in &rows {
        if unexpired(&row.value, now)?.is_empty() && !remembers_bounce(&row.value, now)? {
            let (tenant, address) = names_of(row)?;
            keys.push(SuppressionKey { tenant: tenant.to_owned(), address: address.to_owned() });
        }
    }
    Ok(Expired { keys, next })
}
