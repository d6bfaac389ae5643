//! Removes the suppression entries that were learned by mistake at the start of a wave of refusals.
//! The task runs on the leader of the meta group.
//!
//! When a receiver wrongly refuses valid addresses, the first of them bounce and are suppressed
//! before the wave is recognised and the mail is held.
//!
//! Such an entry can reach its list late, since it may wait in a partition's outbox for any length
//! of time, so the search is repeated. Each search reads whole lists, so the intervals grow. A new
//! leader begins with short intervals again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_base::retry::Retry;
use convoy_proto::objects::{
    EntryFilter, SelectedEntry, SuppressionChange, SuppressionEdit, SuppressionKey,
};
use convoy_proto::waves::{Fault, ReplyKind, Wave, WaveState};
use convoy_state::api::put_wave;
use convoy_state::history::without_type;
use convoy_state::meta::suppression::TenantOutcome;
use tokio::time::Instant;
use tonic::Status;

use super::provider::{PAGE_ENTRIES, Provider};
use super::unreadable;
use crate::objects::commit::directory;
use crate::ports::Ports;
use crate::rpc::reply::not_recorded;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long after the end of a wave its late entries are still withdrawn.
const LATE_ENTRIES_MS: u64 = 24 * 3600 * 1000;

/// This leader's work for one wave.
struct Progress {
    first_search: Instant,
    next_search: Instant,
    /// The count, which outlasts a failed write and the clearing of the row's field.
    withdrawn: u64,
    retry: Retry,
}

/// Withdraws entries, until the task is dropped.
pub async fn run(ports: Arc<Ports>) {
    let mut known: HashMap<u64, Progress> = HashMap::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if ports.meta.leader(GroupId::META) != Some(ports.meta.me()) {
            known.clear();
            continue;
        }
        let (now, now_ms) = (Instant::now(), ports.meta.now().as_millis());
        let all = Arc::clone(ports.meta.cluster().borrow().waves());
        known.retain(|id, _| all.iter().any(|wave| wave.id == *id));
        for wave in due(&all, &known, now, now_ms) {
            let retry = Retry::default();
            let new = Progress { first_search: now, next_search: now, withdrawn: 0, retry };
            let progress = known.entry(wave.id).or_insert(new);
            match wave.withdrawn {
                Some(stored) => progress.withdrawn = progress.withdrawn.max(stored),
                None => progress.first_search = now,
            }
            let result = Box::pin(withdraw(&ports, wave, now_ms, &mut progress.withdrawn)).await;
            let action = format!("withdraw the suppressions of wave {}", wave.id);
            progress.retry.note(&action, result.as_ref().map_err(Status::message));
            progress.next_search = Instant::now() + progress.first_search.elapsed() / 2;
        }
    }
}

/// The waves without a count, and the one whose next search is most overdue. A wave whose last
/// search has failed waits for the end of its pause.
fn due<'a>(
    all: &'a [Wave],
    known: &HashMap<u64, Progress>,
    now: Instant,
    now_ms: u64,
) -> Vec<&'a Wave> {
    let (mut due, mut counted): (Vec<&Wave>, Vec<&Wave>) = all
        .iter()
        .filter(|wave| wave.state() != WaveState::Confirmed && !wave.kinds.is_empty())
        .filter(|wave| !wave.is_trial && !matches!(wave.fault(), Fault::Connection | Fault::Other))
        .filter(|wave| known.get(&wave.id).is_none_or(|progress| progress.retry.is_due()))
        .partition(|wave| wave.withdrawn.is_none());
    let next_search = |id: u64| known.get(&id).map(|progress| progress.next_search);
    counted.retain(|wave| {
        (wave.ended_at == 0 || now_ms.saturating_sub(wave.ended_at) < LATE_ENTRIES_MS)
            && next_search(wave.id).is_none_or(|at| at <= now)
    });
    due.extend(counted.into_iter().rev().min_by_key(|wave| next_search(wave.id)));
    due
}

/// Searches all lists of a wave once, adds the removed entries to `count`, and stores it. Entries
/// from `now_ms` on stay, because an operator may confirm the wave during the search.
async fn withdraw(ports: &Ports, wave: &Wave, now_ms: u64, count: &mut u64) -> Result<(), Status> {
    let scope = wave.scope.clone().unwrap_or_default();
    let is_whole = scope.domain.is_empty() && !scope.provider.is_empty();
    let provider = is_whole.then_some(Provider(scope.provider));
    let until_ms = if wave.ended_at == 0 { now_ms } else { wave.ended_at };
    let filter = EntryFilter { domain: scope.domain, ..bounces(wave.first_refused_at, until_ms) };
    let lists = scope.tenant.map_or_else(|| directory(ports).suppression_lists(), |one| vec![one]);
    for list in lists {
        let mut after = String::new();
        loop {
            let page =
                ports.meta.select_suppressions(list.clone(), filter.clone(), after, PAGE_ENTRIES);
            let mut page = page.await.map_err(unreadable)?;
            page.entries
                .retain(|entry| is_learned_from(entry, &wave.kinds) && has_domain(wave, entry));
            if let Some(provider) = &provider {
                // The next search repeats the MX lookups that have failed.
                provider.retain(ports, &mut page.entries).await;
            }
            for edit in removals(page.entries) {
                let (outcome, _) =
                    ports.meta.edit_suppressions(edit).await.map_err(not_recorded)?;
                if let TenantOutcome::Changed(removed) = outcome {
                    *count += removed;
                }
            }
            after = page.next_page_token;
            if after.is_empty() {
                break;
            }
        }
    }
    store_count(ports, wave, *count).await
}

/// Stores the count, unless the wave has changed so that it needs another search.
async fn store_count(ports: &Ports, searched: &Wave, count: u64) -> Result<(), Status> {
    let all = Arc::clone(ports.meta.cluster().borrow().waves());
    let Some(wave) = all.iter().find(|wave| wave.id == searched.id) else { return Ok(()) };
    let is_current = wave.kinds == searched.kinds
        && wave.scope == searched.scope
        && wave.withdrawn == searched.withdrawn;
    if is_current && wave.withdrawn != Some(count) {
        let counted = Wave { withdrawn: Some(count), ..wave.clone() };
        put_wave(&*ports.meta, counted).await.map_err(not_recorded)?;
    }
    Ok(())
}

fn bounces(since_ms: u64, until_ms: u64) -> EntryFilter {
    let (since_ms, until_ms) = (Some(since_ms), Some(until_ms));
    EntryFilter { source: "bounce".to_owned(), since_ms, until_ms, ..EntryFilter::default() }
}

/// One edit for each time of creation, so that the other entries of the same addresses stay.
fn removals(entries: Vec<SelectedEntry>) -> Vec<SuppressionEdit> {
    let mut by_time: BTreeMap<u64, Vec<SuppressionKey>> = BTreeMap::new();
    for entry in entries.into_iter().filter_map(|selected| selected.entry) {
        let key = SuppressionKey { tenant: entry.tenant, address: entry.address };
        by_time.entry(entry.created_at).or_default().push(key);
    }
    let edit = |(at, remove): (u64, Vec<SuppressionKey>)| SuppressionEdit {
        change: Some(SuppressionChange { remove, ..SuppressionChange::default() }),
        remove_only: Some(bounces(at, at + 1)),
        ..SuppressionEdit::default()
    };
    by_time.into_iter().map(edit).collect()
}

/// Whether an entry is for one of the domains of a wave that has no provider.
fn has_domain(wave: &Wave, selected: &SelectedEntry) -> bool {
    let domain = selected.entry.as_ref().and_then(|it| it.address.rsplit('@').next());
    !wave.provider().is_empty() || wave.domains.iter().any(|it| Some(it.as_str()) == domain)
}

/// Whether a bounce's entry was learned from a reply with the code and status of one of the kinds.
fn is_learned_from(selected: &SelectedEntry, kinds: &[ReplyKind]) -> bool {
    let Some(entry) = &selected.entry else { return false };
    // A bounce by mail has the type of its diagnostic first, and one for a domain has no code.
    let reply = without_type(entry.reason.clone());
    let mut words = reply.split_whitespace();
    let code = words.next().and_then(|word| word.parse::<u32>().ok()).unwrap_or_default();
    let stated = words.next().and_then(permanent_status);
    let has_status = |kind: &ReplyKind| {
        let status = permanent_status(&kind.status).unwrap_or_default();
        // `smtp-553-means-invalid-mailbox` supplies a status that the reply lacks.
        status == stated.unwrap_or_default() || (stated, kind.code, status) == (None, 553, (1, 1))
    };
    selected.import_id.is_empty()
        && kinds.iter().any(|kind| kind.code == code && (code == 0 || has_status(kind)))
}

/// The subject and detail of an enhanced status of class 5.
fn permanent_status(word: &str) -> Option<(u16, u16)> {
    let (subject, detail) = word.strip_prefix("5.")?.split_once('.')?;
    Some((subject.parse().ok()?, detail.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::Suppression;

    use super::*;

    #[test]
    fn an_entry_is_withdrawn_for_its_code_and_status_unless_it_was_imported() {
        for (reason, code, status, expected) in [
            ("550 5.1.1 user unknown x17", 550, "5.1.1", true),
            ("550 5.1.10 user unknown", 550, "5.1.1", false),
            ("554 5.1.1 user unknown", 550, "5.1.1", false),
            ("550 user unknown", 550, "5.1.1", false),
            ("550 user unknown", 550, "5.0.0", true),
            ("550 #5.1.0 address rejected", 550, "5.0.0", true),
            ("550 5.2.1 disabled", 550, "5.0.0", false),
            ("553 no", 553, "5.1.1", true),
            ("no such domain", 550, "5.0.0", false),
        ] {
            let kinds = [ReplyKind { code, status: status.into(), ..ReplyKind::default() }];
            let entry = Some(Suppression { reason: reason.into(), ..Suppression::default() });
            let learned = SelectedEntry { entry, ..SelectedEntry::default() };
            assert_eq!(is_learned_from(&learned, &kinds), expected, "{reason}");
            assert!(!is_learned_from(&SelectedEntry { import_id: "a".into(), ..learned }, &kinds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wave_whose_search_keeps_failing_is_searched_ever_less_often() {
        let kinds = vec![ReplyKind::default()];
        let all = [1, 2].map(|id| Wave { id, kinds: kinds.clone(), ..Wave::default() });
        let (start, retry) = (Instant::now(), Retry::default());
        let failing = Progress { first_search: start, next_search: start, withdrawn: 0, retry };
        let (mut known, mut searches) = (HashMap::from([(1, failing)]), [0, 0]);
        while start.elapsed() < Duration::from_secs(60) {
            for wave in due(&all, &known, Instant::now(), 0) {
                searches[usize::from(wave.id == 2)] += 1;
                if let Some(progress) = known.get_mut(&wave.id) {
                    progress.retry.note("withdraw", Err::<(), _>("the list is unreadable"));
                }
            }
            tokio::time::advance(CHECK_INTERVAL).await;
        }
        assert_eq!(searches, [7, 120]);
    }

    #[test]
    fn a_wave_is_searched_until_a_day_after_its_end_unless_it_is_confirmed() {
        let (now, now_ms) = (Instant::now(), 2 * LATE_ENTRIES_MS);
        let (next_search, retry) = (now + CHECK_INTERVAL, Retry::default());
        let waiting = Progress { first_search: now, next_search, withdrawn: 3, retry };
        let known = HashMap::from([(1, waiting)]);
        for (id, state, ended_at, withdrawn, expected) in [
            (1, WaveState::Active, 0, None, 1),
            (1, WaveState::Active, 0, Some(3), 0),
            (2, WaveState::Active, 0, Some(3), 1),
            (2, WaveState::Recovered, now_ms, Some(3), 1),
            (2, WaveState::Expired, 1, Some(3), 0),
            (2, WaveState::Expired, 1, None, 1),
            (2, WaveState::Confirmed, now_ms, None, 0),
        ] {
            let kinds = vec![ReplyKind::default()];
            let all =
                [Wave { id, state: state.into(), kinds, ended_at, withdrawn, ..Wave::default() }];
            assert_eq!(due(&all, &known, now, now_ms).len(), expected, "{all:?}");
        }
    }
}
