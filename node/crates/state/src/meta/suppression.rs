//! The rows of the suppression lists, and the queries on them.
//!
//! An entry is one row, whose key is [`ENTRY`], the tenant, a zero byte and the normalised address.
//! Its value is a `Suppression` without the tenant and the address.

use convoy_base::clock::Timestamp;
use convoy_message::address::{Address, AddressError};
use convoy_proto::objects::{Suppression, SuppressionKey, SuppressionPage};
use prost::Message as _;

use super::model::BadRow;
use crate::api::SuppressionQuery;
use crate::machine::{MachineError, Row, Table, View};

/// The table of the entries. It has Bloom filters, which answer most lookups from memory, and the
/// meta group keeps nothing else in it.
pub const TABLE: Table = Table::Token;
/// The maximum length of an entry's reason.
pub const MAX_REASON_BYTES: usize = 500;
/// The maximum length of an entry's source.
pub const MAX_SOURCE_BYTES: usize = 64;

const ENTRY: u8 = b's';
/// The maximum length of an address (RFC 5321 4.5.3.1.3).
const MAX_ADDRESS_BYTES: usize = 254;
/// The size of the rows in a page, which keeps the page below gRPC's default limit of 4 MiB.
const PAGE_BYTES: usize = 2 << 20;
/// The number of scans after which a page ends, even if expired entries have left it short.
const PAGE_SCANS: usize = 16;

/// Returns the one spelling under which the lists store an address: lower case, A-labels, and no
/// angle brackets or unnecessary quotes.
pub fn normalise(address: &str) -> Result<String, AddressError> {
    let address = Address::parse_path(address.trim())?;
    if address.domain().is_empty() {
        return Err(AddressError::NoDomain);
    }
    let mailbox = address.mailbox();
    if mailbox.len() > MAX_ADDRESS_BYTES { Err(AddressError::PathTooLong) } else { Ok(mailbox) }
}

/// Cuts the reason and the source of an entry to their maximum lengths.
pub fn shorten(entry: &mut Suppression) {
    entry.reason.truncate(entry.reason.floor_char_boundary(MAX_REASON_BYTES));
    entry.source.truncate(entry.source.floor_char_boundary(MAX_SOURCE_BYTES));
}

/// Whether an entry has expired.
#[must_use]
pub fn has_expired(entry: &Suppression, now: Timestamp) -> bool {
    entry.expires_at.is_some_and(|end| end <= now.0)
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

/// Reads an entry, without its tenant and address.
pub(crate) fn stored(view: &dyn View, key: &[u8]) -> Result<Option<Suppression>, MachineError> {
    Ok(view.get(TABLE, key)?.map(|value| decode(&value)).transpose()?)
}

fn decode(value: &[u8]) -> Result<Suppression, BadRow> {
    Suppression::decode(value).map_err(|_| BadRow("a suppressed address"))
}

fn entry_of(row: &Row) -> Result<Suppression, BadRow> {
    let key = row.key.get(1..).and_then(|key| str::from_utf8(key).ok());
    let parts = key.and_then(|key| key.split_once('\0'));
    let (tenant, address) = parts.ok_or(BadRow("the key of a suppressed address"))?;
    let (tenant, address) = (tenant.to_owned(), address.to_owned());
    Ok(Suppression { tenant, address, ..decode(&row.value)? })
}

/// The lists that apply to a tenant's mail: its own, then the global one.
pub fn lists_for(tenant: &str) -> impl Iterator<Item = &str> {
    Some(tenant).filter(|tenant| !tenant.is_empty()).into_iter().chain([""])
}

/// The unexpired entries that apply to an address: that of the tenant's list, then that of the
/// global list.
pub fn entries(
    view: &dyn View,
    tenant: &str,
    address: &str,
    now: Timestamp,
) -> Result<Vec<Suppression>, MachineError> {
    let Ok(address) = normalise(address) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for list in lists_for(tenant) {
        let entry = stored(view, &key(list, &address))?.filter(|entry| !has_expired(entry, now));
        let named =
            |entry| Suppression { tenant: list.to_owned(), address: address.clone(), ..entry };
        found.extend(entry.map(named));
    }
    Ok(found)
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

/// Up to `limit` unexpired entries of a list whose addresses follow `after`. The page token is the
/// last address that was read.
pub fn page(
    view: &dyn View,
    tenant: &str,
    after: &str,
    limit: usize,
    now: Timestamp,
) -> Result<SuppressionPage, MachineError> {
    let (end, mut bytes) = (list_end(tenant), 0);
    let mut page = SuppressionPage { entries: Vec::new(), next_page_token: after.to_owned() };
    for _ in 0..PAGE_SCANS {
        let mut from = key(tenant, &page.next_page_token);
        from.push(0);
        // The additional row shows whether another page follows.
        let rows = view.page(TABLE, &from, &end, limit.saturating_add(1), PAGE_BYTES)?;
        if rows.is_empty() {
            page.next_page_token.clear();
            break;
        }
        for row in &rows {
            let entry = entry_of(row)?;
            let is_listed = !has_expired(&entry, now);
            if is_listed && (page.entries.len() >= limit || bytes >= PAGE_BYTES) {
                return Ok(page);
            }
            page.next_page_token.clone_from(&entry.address);
            if is_listed {
                bytes += row.key.len() + row.value.len();
                page.entries.push(entry);
            }
        }
    }
    Ok(page)
}

/// One step of the search for expired entries.
#[derive(Debug, Default)]
pub struct Expired {
    /// The expired entries among the rows that were read.
    pub keys: Vec<SuppressionKey>,
    /// The key at which the next step starts; empty after the last row.
    pub next: Vec<u8>,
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
        let entry = entry_of(row)?;
        if has_expired(&entry, now) {
            keys.push(SuppressionKey { tenant: entry.tenant, address: entry.address });
        }
    }
    Ok(Expired { keys, next })
}
