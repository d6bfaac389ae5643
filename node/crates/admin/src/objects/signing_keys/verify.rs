//! Compares a key with its DNS record, and activates a pending key whose record matches.

use std::time::Duration;

use convoy_dns::{DnsError, Resolve};
use convoy_mailauth::dkim::published_problems;
use convoy_proto::objects::{DkimKey, DkimKeyReply, DkimKeyState};
use convoy_state::meta::directory::{self, Entry, Object as _};
use convoy_state::meta::model::{Change, ChangeOutcome};
use tonic::Status;

use super::names::record_name;
use crate::dkim_key_state::preceding_keys;
use crate::objects::commit;
use crate::ports::Ports;

/// How long a lookup may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often an activation is tried while other calls change the keys.
const ATTEMPTS: usize = 4;

/// The result of looking up a key's record.
pub(crate) struct Lookup {
    /// The name of the record.
    pub(crate) name: String,
    pub(crate) published: Vec<String>,
    /// Empty if receivers can verify the key's signatures.
    pub(crate) problems: Vec<String>,
    /// Whether the lookup has failed, so that nothing is known about the record.
    pub(crate) has_failed: bool,
}

/// The TXT records of a name, bypassing this node's cache, or why the lookup has failed.
pub(crate) async fn published_texts(dns: &dyn Resolve, name: &str) -> Result<Vec<String>, String> {
    dns.forget(name);
    let answer = tokio::time::timeout(LOOKUP_TIMEOUT, dns.texts(name.to_owned())).await;
    match answer.unwrap_or_else(|_| Err(DnsError::Temporary("timed out".into()))) {
        Ok(published) => Ok(published),
        Err(DnsError::NoSuchDomain | DnsError::NoRecords) => Ok(Vec::new()),
        Err(DnsError::Temporary(why)) => Err(format!("the DNS lookup failed: {why}")),
    }
}

/// Looks up a key's record, bypassing this node's cache.
pub(crate) async fn look_up(ports: &Ports, key: &DkimKey) -> Lookup {
    let name = record_name(&key.selector, &key.domain);
    let published = match published_texts(&*ports.dns, &name).await {
        Ok(published) => published,
        Err(problem) => {
            let problems = vec![problem];
            return Lookup { name, published: Vec::new(), problems, has_failed: true };
        }
    };
    let problems = published_problems(&key.dns_record, &published, signs_reports(ports, key));
    Lookup { name, published, problems, has_failed: false }
}

/// Whether the key is for the domain that TLS reports are sent from.
pub(crate) fn signs_reports(ports: &Ports, key: &DkimKey) -> bool {
    let config = ports.runtime.config();
    let author =
        config.server.tls_report.as_ref().and_then(|report| report.author.rsplit_once('@'));
    key.tenant.is_empty() && author.is_some_and(|(_, from)| from.eq_ignore_ascii_case(&key.domain))
}

/// Looks up the record of the key `name`, and activates the key if it is pending and the record
/// matches. No other key changes its state, whatever the lookup returns.
pub(super) async fn verify(
    ports: &Ports,
    name: &str,
    expected_version: Option<u64>,
) -> Result<DkimKeyReply, Status> {
    let mut entry = commit::find::<DkimKey>(ports, name)?;
    commit::check_version(&entry.value, expected_version)?;
    let record = entry.value.dns_record.clone();
    let dns_problem = look_up(ports, &entry.value).await.problems.join("; ");
    let mut changed = false;
    for _ in 0..ATTEMPTS {
        // The key may have been deleted and created again since the lookup.
        if entry.value.dns_record != record {
            break;
        }
        if changed || !dns_problem.is_empty() || entry.value.state() != DkimKeyState::Pending {
            return Ok(reply(ports, entry.value.clone(), changed, dns_problem));
        }
        commit::check_version(&entry.value, expected_version)?;
        changed = activate(ports, &entry).await?;
        entry = commit::find(ports, name)?;
    }
    Err(Status::aborted(format!("another call changed the DKIM key {name:?}; try again")))
}

/// The reply about a key, with a warning if a key of the configuration takes precedence.
pub(super) fn reply(
    ports: &Ports,
    key: DkimKey,
    changed: bool,
    dns_problem: String,
) -> DkimKeyReply {
    let config = ports.runtime.config();
    let warning = match preceding_keys(&config, &key.domain).first() {
        Some(first) if key.tenant.is_empty() && key.state() != DkimKeyState::Retired => format!(
            "the key at {} takes precedence: remove that line when this key is active",
            first.position
        ),
        _ => String::new(),
    };
    DkimKeyReply { key: Some(key), changed, dns_problem, warning }
}

/// Activates a key and retires the key that it replaces, in one command. Returns false if one of
/// them has changed in the meantime.
async fn activate(ports: &Ports, pending: &Entry<DkimKey>) -> Result<bool, Status> {
    let put = |value: DkimKey, old: &Entry<DkimKey>| {
        directory::put(value, old.secret.clone(), Some(old.value.revision().version))
    };
    let mut new = pending.value.clone();
    mark_active(ports, &mut new);
    let old = commit::directory(ports).get::<DkimKey>(&format!("{}/{}", new.domain, new.replaces));
    let old = old.filter(|old| old.value.tenant == new.tenant);
    let retire = old
        .filter(|old| old.value.state() == DkimKeyState::Active)
        .map(|old| put(DkimKey { state: DkimKeyState::Retired.into(), ..old.value.clone() }, &old));
    let edits = std::iter::once(put(new, pending)).chain(retire).collect();
    Ok(commit::commit(ports, Change::objects(edits)).await? != ChangeOutcome::Refused)
}

/// Marks a key as verified now.
pub(super) fn mark_active(ports: &Ports, key: &mut DkimKey) {
    key.set_state(DkimKeyState::Active);
    key.verified_at = Some(ports.meta.now().as_millis());
}
