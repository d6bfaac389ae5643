//! Brings forward the mail that waves of refusals hold: one recipient for each retry, and all that
//! no wave holds any longer.
//!
//! Both follow from the stored waves and the queue alone, so a new leader continues the work.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_message::Reason;
use convoy_schema::waves::{Wave, WaveState};
use convoy_state::model::{AttemptReport, Due, Excerpt, OpenRecipient, RecipientResult};
use futures_util::{StreamExt as _, stream};
use rand::seq::SliceRandom as _;
use tokio::time::{sleep, timeout};

use super::pages::{Pages, messages};
use crate::context::SharedContext;
use crate::store::commit::commit_reports;
use crate::waves::tally::SAMPLE_PERIOD;
use crate::waves::{DUE_SPREAD, hash, progress};

const PERIOD: Duration = Duration::from_millis(250);
/// The seconds after a change at which a provider's queues are scanned. The later scans find the
/// mail whose results were being committed during the first.
const SCANS_AFTER: [u64; 3] = [0, 3, 60];
/// How many messages are processed concurrently.
const CONCURRENCY: usize = 32;
/// A search for a recipient whose previous mail was delivered looks up this many of each page, in
/// this many pages.
const CANDIDATES: usize = 64;
const CANDIDATE_PAGES: usize = 16;
/// How long a node without such a recipient leaves a retry to the other nodes.
const YIELD_TIME: Duration = Duration::from_millis(500);

/// Follows the waves until delivery stops.
pub(crate) async fn run(shared: Arc<SharedContext>) {
    tokio::select! {
        () = shared.runtime.stopped() => {}
        () = advance(&shared) => {}
        () = retry(&shared) => {}
        () = sample(&shared) => {}
        () = release(&shared) => {}
    }
}

/// Waits for one period, and then until a wave may have mail in the queues.
async fn tick(shared: &SharedContext) {
    sleep(PERIOD).await;
    until_needed(shared).await;
}

async fn until_needed(shared: &SharedContext) {
    let is_open = |wave: &Wave| wave.state() == WaveState::Active || may_have_mail(wave);
    let mut cluster = shared.store.metadata.clone();
    drop(cluster.wait_for(|it| it.waves().iter().any(is_open)).await);
}

fn may_have_mail(wave: &Wave) -> bool {
    Timestamp::now() < last_due(wave)
}

fn last_due(wave: &Wave) -> Timestamp {
    Timestamp(wave.ends_at) + DUE_SPREAD
}

async fn advance(shared: &SharedContext) {
    let waves = &shared.waves;
    loop {
        let _ = timeout(PERIOD, waves.news.notified()).await;
        until_needed(shared).await;
        waves.advance().await;
        let meta = waves.ports.get().map(|ports| &ports.meta);
        let leads = meta.is_some_and(|meta| meta.leader(GroupId::META) == Some(meta.me()));
        if leads && !waves.are_on(&shared.config.load_full()) {
            let now = Timestamp::now();
            for wave in waves.rows().iter().filter(|wave| wave.is_active(now.0)) {
                waves.change(progress::ended(wave, WaveState::Recovered, now)).await;
            }
        }
    }
}

/// Whether a recipient is in the scope of an active wave.
pub(crate) fn covers(wave: &Wave, stored: &Excerpt, one: &OpenRecipient, now: Timestamp) -> bool {
    let recipient = stored.recipient(one.recipient);
    let tenant = stored.envelope.tenant.as_deref().unwrap_or_default();
    wave.is_active(now.0)
        && wave.provider() == recipient.queue.domain
        && wave.covers(&recipient.queue.domain, &recipient.address.domain_key(), tenant)
}

/// Whether a recipient waits for this wave.
fn holds(wave: &Wave, stored: &Excerpt, one: &OpenRecipient, now: Timestamp) -> bool {
    covers(wave, stored, one, now)
        && match one.reason {
            Some(Reason::WaveHeld) => one.last.as_ref().is_some_and(|it| wave.has_text(&it.reply)),
            reason => reason == Some(Reason::WaveUntried) && wave.refuses_all,
        }
}

async fn retry(shared: &SharedContext) {
    // For each revision of a wave: the first and the last search that has found no recipient.
    let mut idle = HashMap::<(u64, u64), (Instant, Instant)>::new();
    loop {
        tick(shared).await;
        let (rows, now) = (shared.waves.rows(), Timestamp::now());
        let before = std::mem::take(&mut idle);
        for wave in rows.iter().filter(|wave| progress::is_retry_due(wave, now)) {
            let (key, at) = ((wave.id, wave.revision), monotonic());
            let (first, mut last) = before.get(&key).copied().unwrap_or((at, at));
            if at - last >= (last - first).min(DUE_SPREAD) {
                if Box::pin(retry_one(shared, wave, at - first)).await {
                    continue;
                }
                last = at;
                if progress::idle_limit(wave).is_some_and(|limit| last - first >= limit) {
                    shared.waves.change(progress::ended(wave, WaveState::Recovered, now)).await;
                }
            }
            idle.insert(key, (first, last));
        }
    }
}

/// Makes one refused recipient due, unless another node is first. Returns false if none is here.
async fn retry_one(shared: &SharedContext, wave: &Wave, searched: Duration) -> bool {
    // An address that may be dead must not undo the retries that were accepted.
    let takes_any = wave.accepted_retries == 0 && searched >= YIELD_TIME;
    let found = find(shared, wave, Reason::WaveHeld).await;
    let Some(found) = found.filter(|it| it.was_delivered || takes_any) else { return false };
    if shared.waves.change(progress::retrying(wave, Timestamp::now())).await {
        make_due(shared, found.term, found.message, vec![found.recipient]).await;
    }
    true
}

/// Makes a postponed first attempt due now and then, since the provider may refuse only a part.
async fn sample(shared: &SharedContext) {
    loop {
        tick(shared).await;
        sleep(SAMPLE_PERIOD).await;
        for wave in shared.waves.rows().iter().filter(|wave| wave.refuses_all) {
            if let Some(found) = Box::pin(find(shared, wave, Reason::WaveUntried)).await {
                make_due(shared, found.term, found.message, vec![found.recipient]).await;
            }
        }
    }
}

struct Candidate {
    term: u64,
    message: Locator,
    recipient: u16,
    was_delivered: bool,
}

/// The waiting recipient whose attempt says most about the provider.
async fn find(shared: &SharedContext, wave: &Wave, waits_as: Reason) -> Option<Candidate> {
    let (now, end) = (Timestamp::now(), Timestamp(wave.ends_at));
    // Only mail that expires during the wave, or was brought forward, is due before its end.
    let middle = end + DUE_SPREAD.mul_f64(rand::random());
    let ranges = [(middle, last_due(wave)), (end, middle), (Timestamp(wave.started_at), end)];
    let scans: Vec<_> =
        ranges.iter().flat_map(|it| Scan::all(shared, wave.provider(), *it)).collect();
    let (mut best, mut pages) = (None, 0);
    for mut scan in scans {
        while let Some(page) = scan.next(shared).await {
            let mut found = Vec::new();
            for stored in &page {
                let all = stored.waiting.iter().filter(|one| one.reason == Some(waits_as));
                found.extend(
                    all.filter(|one| holds(wave, stored, one, now)).map(|one| (stored, one)),
                );
            }
            let Some(chosen) = choose(shared, scan.term, found).await else { continue };
            pages += 1;
            if chosen.was_delivered || pages == CANDIDATE_PAGES {
                return Some(chosen);
            }
            best.get_or_insert(chosen);
        }
    }
    best
}

async fn choose(
    shared: &SharedContext,
    term: u64,
    mut found: Vec<(&Excerpt, &OpenRecipient)>,
) -> Option<Candidate> {
    found.first()?;
    found.shuffle(&mut rand::rng());
    found.sort_by_key(|(_, one)| one.attempts);
    found.truncate(CANDIDATES);
    let addresses: Vec<String> =
        found.iter().map(|(it, one)| it.recipient(one.recipient).address.to_string()).collect();
    let delivered = shared.waves.were_delivered(addresses).await.unwrap_or_default();
    let position = delivered.iter().position(|was| *was);
    let (stored, one) = found.get(position.unwrap_or_default())?;
    Some(Candidate {
        term,
        message: stored.locator,
        recipient: one.recipient,
        was_delivered: position.is_some(),
    })
}

async fn release(shared: &SharedContext) {
    // By provider: its state, the time of the last change, and the number of scans since then.
    let mut known = HashMap::<String, (u64, Instant, usize)>::new();
    loop {
        tick(shared).await;
        let before = std::mem::take(&mut known);
        for (provider, (state, until)) in states(shared) {
            let same = before.get(&provider).filter(|(old, ..)| *old == state);
            let (_, since, mut scans) = same.copied().unwrap_or_else(|| (state, monotonic(), 0));
            if SCANS_AFTER.get(scans).is_some_and(|it| (monotonic() - since).as_secs() >= *it) {
                scans += usize::from(Box::pin(release_all(shared, &provider, until)).await);
            }
            known.insert(provider, (state, since, scans));
        }
    }
}

/// For each provider that may have mail to release: a hash that changes when there may be more,
/// and the latest due time of that mail.
fn states(shared: &SharedContext) -> BTreeMap<String, (u64, Timestamp)> {
    let (led, mut states) = (hash(shared.store.source.led()), BTreeMap::new());
    for wave in shared.waves.rows().iter().filter(|it| may_have_mail(it) && !it.refuses_all) {
        let postponed = shared.waves.tally.lock().postponed(wave.id);
        let (state, until) =
            states.entry(wave.provider().to_owned()).or_insert((led, Timestamp(0)));
        *state = hash((*state, wave.id, wave.ended_at, postponed));
        *until = last_due(wave).max(*until);
    }
    states
}

/// Makes the mail due that no wave holds any longer. Returns false if a commit has failed.
async fn release_all(shared: &SharedContext, provider: &str, until: Timestamp) -> bool {
    let mut is_complete = true;
    for mut scan in Scan::all(shared, provider, (Timestamp::now(), until)) {
        while let Some(page) = scan.next(shared).await {
            let (rows, now, mut commits) = (shared.waves.rows(), Timestamp::now(), Vec::new());
            for stored in &page {
                let is_free = |one: &&OpenRecipient| {
                    matches!(one.reason, Some(Reason::WaveHeld | Reason::WaveUntried))
                        && one.due > now
                        && !rows.iter().any(|wave| holds(wave, stored, one, now))
                };
                let free: Vec<_> =
                    stored.waiting.iter().filter(is_free).map(|it| it.recipient).collect();
                if !free.is_empty() {
                    commits.push(make_due(shared, scan.term, stored.locator, free));
                }
            }
            let done: Vec<bool> =
                stream::iter(commits).buffer_unordered(CONCURRENCY).collect().await;
            if done.contains(&false) {
                is_complete = false;
                break;
            }
        }
    }
    is_complete
}

/// Makes recipients due, and keeps their last outcome. Returns false if the commit has failed.
async fn make_due(shared: &SharedContext, term: u64, at: Locator, recipients: Vec<u16>) -> bool {
    let store = &shared.store;
    let Some((_claim, stored)) = store.claim(at, recipients).await else { return true };
    let now = Timestamp::now();
    let result = |one: OpenRecipient| {
        let last = one.last.filter(|_| one.due > now && one.unknown.is_none())?;
        Some(RecipientResult {
            reason: one.reason,
            ..RecipientResult::new(one.recipient, last, now)
        })
    };
    let results: Vec<_> = stored.waiting.into_iter().filter_map(result).collect();
    results.is_empty() || commit_reports(store, term, vec![AttemptReport::of(at, results)]).await
}

/// Reads the messages of one queue and partition that are due within a range of time.
struct Scan {
    term: u64,
    pages: Pages,
}

impl Scan {
    /// The scans of a provider's queues in the partitions that this node leads, in random order.
    fn all(shared: &SharedContext, provider: &str, range: (Timestamp, Timestamp)) -> Vec<Self> {
        let queues = shared.schedule.due_queues.lock().find(|queue| queue.domain == provider);
        let mut all = Vec::new();
        for (group, term) in shared.store.source.led() {
            let pages = queues.iter().map(|queue| Pages::new(queue, group, range.0, range.1));
            all.extend(pages.map(|pages| Self { term, pages }));
        }
        all.shuffle(&mut rand::rng());
        all
    }

    async fn next(&mut self, shared: &SharedContext) -> Option<Vec<Excerpt>> {
        let rows = self.pages.next(&shared.store).await?;
        let loads: Vec<_> = messages(&rows).map(|rows| load(shared, rows)).collect();
        let loaded: Vec<_> = stream::iter(loads).buffered(CONCURRENCY).collect().await;
        Some(loaded.into_iter().flatten().collect())
    }
}

async fn load(shared: &SharedContext, rows: &[Due]) -> Option<Excerpt> {
    let recipients: Vec<u16> = rows.iter().map(|row| row.recipient).collect();
    shared.store.source.load_excerpt(rows[0].locator, &recipients).await
}
