//! `/suppression-list`: the list of the key's tenant, or the global list if it has none.
//!
//! SparkPost has an entry for each type of mail. Here, one that stops transactional mail stops all.

use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, Uri};
use bytes::Bytes;
use convoy_admin::calls::{SuppressionEntries, Suppressions};
use convoy_proto::objects::{self as proto, Suppression};
use convoy_state::meta::suppression::shorten;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::access::Caller;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::{Input, Params, Segments};
use crate::values::Time;

const DEFAULT_LIMIT: u32 = 1000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// An entry has a `type`, or the two older flags.
#[derive(Deserialize)]
pub(super) struct NewEntry {
    recipient: Option<String>,
    /// The older name of `recipient`.
    email: Option<String>,
    r#type: Option<String>,
    transactional: Option<bool>,
    non_transactional: Option<bool>,
    description: Option<String>,
    list_id: Option<String>,
    subaccount_id: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
pub(super) struct NewEntries {
    recipients: Vec<NewEntry>,
    list_id: Option<String>,
    subaccount_id: Option<Box<RawValue>>,
}

/// Refuses the fields that would confine an entry to a part of the caller's mail.
fn check_reach(caller: &Caller, list: Option<&str>, subaccount: Option<&RawValue>) -> Result<()> {
    if list.is_some_and(|id| !id.is_empty()) {
        return Err(Error::invalid("nothing was changed: `list_id` is not supported"));
    }
    let named = subaccount.map_or("", |it| it.get().trim_matches('"'));
    check_subaccount(named, caller.tenant.as_deref(), "`subaccount_id`")
}

pub(super) async fn put(
    caller: Caller,
    Segments(address): Segments<String>,
    Input(mut new): Input<NewEntry>,
) -> Result<Json<Value>> {
    // If no entry can be weakened, the new one replaces the old one and its description.
    if entries_of(&caller, address.clone()).await?.iter().all(|old| old.allows_transactional) {
        new.transactional.get_or_insert(false);
    }
    new.recipient = Some(address);
    let all = NewEntries { recipients: vec![new], list_id: None, subaccount_id: None };
    put_all(caller, Input(all)).await
}

/// Only `"transactional": false` weakens an existing entry.
pub(super) async fn put_all(caller: Caller, Input(new): Input<NewEntries>) -> Result<Json<Value>> {
    check_reach(&caller, new.list_id.as_deref(), new.subaccount_id.as_deref())?;
    let (mut replacing, mut adding) = (Vec::new(), Vec::new());
    for new in new.recipients {
        check_reach(&caller, new.list_id.as_deref(), new.subaccount_id.as_deref())?;
        let has = |name: &str, flag: Option<bool>| {
            new.r#type.as_deref() == Some(name) || flag == Some(true)
        };
        let stops_all = has("transactional", new.transactional);
        let unsubscribes = has("non_transactional", new.non_transactional);
        if !stops_all && !unsubscribes {
            return Err(Error::invalid("the type must be transactional or non_transactional"));
        }
        let address = new.recipient.or(new.email).unwrap_or_default();
        // An unsubscribe of `@example.com` has lost its local part, and an import refuses it.
        let is_bare = address.trim_start().starts_with('@');
        let is_truncated = is_bare && unsubscribes;
        let replaces = !is_truncated && (stops_all || new.transactional.is_some());
        let mut entry = Suppression {
            tenant: caller.tenant.clone().unwrap_or_default(),
            address: if is_bare && !is_truncated {
                format!("*{}", address.trim())
            } else {
                address
            },
            reason: new.description.unwrap_or_default(),
            source: "api".to_owned(),
            allows_transactional: !stops_all,
            ..Suppression::default()
        };
        shorten(&mut entry);
        if replaces { &mut replacing } else { &mut adding }.push(entry);
    }
    // If an address comes with both types, the stronger entry must be the later one.
    replacing.sort_by_key(|entry| !entry.allows_transactional);
    // The first call has every address, so that the quota refuses all or none.
    if !adding.is_empty() {
        adding.extend_from_slice(&replacing);
    }
    let mut skipped = None;
    for (call, entries) in [(Suppressions::import, adding), (Suppressions::add, replacing)] {
        if !entries.is_empty() {
            let request = proto::AddSuppressionsRequest { entries };
            skipped.get_or_insert(caller.call(call, request).await?.skipped);
        }
    }
    let skipped = skipped.unwrap_or_default();
    let Some(proto::SkippedEntry { reason, .. }) = skipped.first() else {
        return Ok(Json(json!({"results": {"message": "Suppression List successfully updated"}})));
    };
    let count = skipped.len();
    Err(Error::invalid(format!("{count} invalid recipient(s), any others are stored: {reason}")))
}

pub(super) async fn get(
    caller: Caller,
    Segments(address): Segments<String>,
) -> Result<Json<Value>> {
    let results: Vec<_> = entries_of(&caller, address).await?.iter().map(shown).collect();
    if results.is_empty() {
        return Err(not_listed());
    }
    Ok(Json(json!({"total_count": results.len(), "results": results, "links": []})))
}

pub(super) async fn delete(
    caller: Caller,
    Segments(address): Segments<String>,
    body: Bytes,
) -> Result<StatusCode> {
    if !matches!(body.trim_ascii(), b"" | b"{}" | b"[]") {
        return Err(Error::invalid("an address is removed for all types of mail: send no body"));
    }
    let tenant = caller.tenant.clone().unwrap_or_default();
    let request = proto::RemoveSuppressionsRequest { tenant, addresses: vec![address] };
    let removed = caller.call(Suppressions::remove, request).await?.removed;
    if removed > 0 { Ok(StatusCode::NO_CONTENT) } else { Err(not_listed()) }
}

pub(super) async fn search(caller: Caller, uri: Uri) -> Result<Json<Value>> {
    let late = |_| ErrorCode::Unavailable.because("the search took too long: raise `limit`");
    let found = timeout(SEARCH_TIMEOUT, Search::parse(&uri)?.run(&caller)).await;
    let (results, cursor) = found.map_err(late)??;
    let query = uri.query().unwrap_or_default().split('&');
    let kept: Vec<_> = query.filter(|pair| !pair.starts_with("cursor=")).collect();
    let href = format!("{}?cursor={cursor}&{}", uri.path(), kept.join("&"));
    let links = Vec::from_iter((!cursor.is_empty()).then(|| json!({"rel": "next", "href": href})));
    Ok(Json(json!({"results": results, "links": links})))
}

#[derive(Default)]
struct Search {
    list: proto::ListSuppressionsRequest,
    filter: proto::EntryFilter,
    types: Vec<String>,
    sources: Vec<String>,
}

impl Search {
    /// The items of a list are separated by commas, or each has a parameter of its own.
    fn parse(uri: &Uri) -> Result<Self> {
        let mut search = Self::default();
        let Self { list, filter, types, sources } = &mut search;
        list.page_size = DEFAULT_LIMIT;
        for (name, value) in Params::<Vec<(String, String)>>::of(uri)?.0 {
            let invalid = || Error::invalid(format!("`{name}` is invalid or not supported"));
            match name.as_str() {
                "from" => filter.since_ms = Some(millis(&value).ok_or_else(invalid)?),
                "to" => filter.until_ms = Some(millis(&value).ok_or_else(invalid)?),
                "domain" => filter.domain = value,
                "types" => types.extend(value.split(',').map(str::to_owned)),
                "sources" => sources.extend(value.split(',').map(str::to_owned)),
                "limit" | "per_page" => list.page_size = value.parse().map_err(|_| invalid())?,
                "cursor" if value == "initial" => {}
                "cursor" => list.page_token = value,
                _ => return Err(invalid()),
            }
        }
        Ok(search)
    }

    /// Returns a page and the cursor of the next one. The page is filled, because the Python client
    /// follows no link.
    async fn run(mut self, caller: &Caller) -> Result<(Vec<Value>, String)> {
        self.list.tenant = caller.tenant.clone().unwrap_or_default();
        let mut results = Vec::new();
        loop {
            let (list, filter) = (Some(self.list.clone()), Some(self.filter.clone()));
            let request = proto::SelectEntriesRequest { list, filter };
            let page = caller.call(SuppressionEntries::select, request).await?;
            for entry in page.entries.into_iter().filter(|it| !it.covered) {
                let entry = shown(&entry.entry.unwrap_or_default());
                if self.matches(&entry) {
                    results.push(entry);
                    self.list.page_size = self.list.page_size.saturating_sub(1);
                }
            }
            if page.next_page_token.is_empty() || self.list.page_size == 0 {
                return Ok((results, page.next_page_token));
            }
            self.list.page_token = page.next_page_token;
        }
    }

    fn matches(&self, entry: &Value) -> bool {
        let Self { types, sources, .. } = self;
        (types.is_empty() || types.iter().any(|name| entry[name].as_bool() == Some(true)))
            && (sources.is_empty() || sources.iter().any(|name| entry["source"] == *name))
    }
}

/// The Python client writes a `datetime` without an offset, which is taken as UTC.
fn millis(text: &str) -> Option<u64> {
    let in_utc = || Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    text.parse::<jiff::Timestamp>().ok().or_else(in_utc)?.as_millisecond().try_into().ok()
}

async fn entries_of(caller: &Caller, address: String) -> Result<Vec<Suppression>> {
    let tenant = caller.tenant.clone().unwrap_or_default();
    let request = proto::CheckSuppressionRequest { tenant: tenant.clone(), address };
    let entries = caller.call(Suppressions::check, request).await?.entries;
    Ok(entries.into_iter().filter(|entry| entry.tenant == tenant).collect())
}

fn not_listed() -> Error {
    ErrorCode::NotFound.because("the recipient is not on the list")
}

fn shown(entry: &Suppression) -> Value {
    let source = match entry.source.as_str() {
        "bounce" => "Bounce Rule",
        "complaint" => "Spam Complaint",
        "unsubscribe" => "List Unsubscribe",
        _ => "Manually Added",
    };
    let kind = if entry.allows_transactional { "non_transactional" } else { "transactional" };
    json!({
        "recipient": entry.address, "type": kind, "source": source, "description": entry.reason,
        "transactional": !entry.allows_transactional, "non_transactional": true,
        "created": Time(entry.created_at), "updated": Time(entry.created_at),
    })
}

/// Only the API key selects a tenant. The subaccount 0 is the key's own account.
pub(super) fn check_subaccount(named: &str, tenant: Option<&str>, field: &str) -> Result<()> {
    if ["", "0", tenant.unwrap_or_default()].iter().any(|own| own.eq_ignore_ascii_case(named)) {
        return Ok(());
    }
    Err(Error::invalid(format!("{field} is not supported: omit it, and use a key of the tenant")))
}
