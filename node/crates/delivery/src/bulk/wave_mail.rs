//! Makes mail that waits for a hold (a wave, see `crate::waves`) due at once when it should be
//! tried.
//!
//! Held mail is scheduled for the time at which its hold expires. This task reschedules three kinds
//! of it: a single recipient as a probe of whether the receiver has recovered, all mail whose hold
//! has ended early, and mail that was deferred on a node or source address that is now held.
//!
//! The work follows from the stored holds and the queue alone, so a new leader can continue it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_config::model::reply_table::Echoes;
use convoy_message::Reason;
use convoy_proto::waves::{EndCause, Fault, ReplyKind, Wave, WaveScope, WaveState};
use convoy_state::blocker::scope_of;
use convoy_state::model::{AttemptReport, Due, Excerpt, OpenRecipient, RecipientResult};
use futures_util::{StreamExt as _, stream};
use rand::seq::SliceRandom as _;
use tokio::time::{sleep, timeout};

use super::pages::{Pages, messages};
use crate::context::SharedContext;
use crate::store::commit::commit_reports;
use crate::waves::mail::kind_of;
use crate::waves::{DUE_SPREAD, hash, progress};

const PERIOD: Duration = Duration::from_millis(250);
/// How often successes are reported to the leader.
const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// What a held node or address has had deferred is brought forward if it is due within this time.
const DEFERRED_MAX: Duration = Duration::from_secs(3600);
/// That waits this long for the partitions or the address to move.
const MOVE: Duration = Duration::from_secs(8);
/// The seconds after a change at which a provider's queues are scanned. The later scans find the
/// mail whose results were being committed during the first.
const SCANS_AFTER: [u64; 4] = [0, 3, 15, 60];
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
        () = report(&shared) => {}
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

async fn report(shared: &SharedContext) {
    loop {
        let _ = timeout(REPORT_PERIOD, shared.waves.failures.notified()).await;
        shared.waves.report(&shared.config.load_full()).await;
        shared.waves.confirm_suppressions().await;
    }
}

async fn advance(shared: &SharedContext) {
    let waves = &shared.waves;
    // The configuration with which each active wave was last seen.
    let mut configs = HashMap::new();
    loop {
        let _ = timeout(PERIOD, waves.news.notified()).await;
        until_needed(shared).await;
        waves.advance().await;
        let meta = waves.ports.get().map(|ports| &ports.meta);
        let leads = meta.is_some_and(|meta| meta.leader(GroupId::META) == Some(meta.me()));
        let (config, now) = (shared.config.load_full(), Timestamp::now());
        let before = std::mem::take(&mut configs);
        for wave in waves.rows().iter().filter(|wave| leads && wave.is_active(now.0)) {
            let old = before.get(&wave.id).filter(|old| !Arc::ptr_eq(old, &config));
            let next = match wave.origin() {
                // Only mail can show whether the change has repaired a node or address.
                Some(_) => old.map(|_| wave.recovered(EndCause::Configuration, now.0)),
                None if !waves.are_on(&config) => {
                    Some(wave.recovered(EndCause::Configuration, now.0))
                }
                None => old.map(|_| Wave { next_retry_at: now.0, ..wave.clone() }),
            };
            let is_followed = match next {
                Some(next) => waves.change(next).await,
                None => true,
            };
            configs.insert(wave.id, Arc::clone(old.filter(|_| !is_followed).unwrap_or(&config)));
        }
    }
}

/// A recipient, with its message and the path of its queue.
pub(crate) type Queued<'a> = (&'a WaveScope, &'a Excerpt, &'a OpenRecipient);

/// Whether a recipient is in the scope of an active wave.
pub(crate) fn covers(wave: &Wave, (path, stored, one): Queued<'_>, now: Timestamp) -> bool {
    let mail = || scope_of(&stored.envelope, stored.recipient(one.recipient));
    wave.is_active(now.0)
        && wave.fault() != Fault::Domain
        && wave.scope.as_ref().is_some_and(|it| it.has_path(path) && it.has_envelope(&mail()))
}

/// Whether a recipient waits for this wave.
fn holds(shared: &SharedContext, wave: &Wave, queued: Queued<'_>, now: Timestamp) -> bool {
    let (_, stored, one) = queued;
    let domain = || stored.recipient(one.recipient).address.domain_key();
    let passes = || shared.waves.tally.lock().passes(wave, (kind_of(&stored.envelope), &domain()));
    if wave.origin().is_some() {
        let is_held = one.reason == Some(Reason::WaveHeld) && wave.is_active(now.0);
        return is_held && !wave.is_trial && may_be_of(shared, wave, queued);
    }
    covers(wave, queued, now)
        && match one.reason {
            Some(Reason::WaveHeld) => one.last.as_ref().is_some_and(|it| wave.has_text(&it.reply)),
            reason => reason == Some(Reason::WaveUntried) && wave.refuses_all && !passes(),
        }
}

/// Whether a recipient's last attempt may have met the fault of a wave. The queue does not store
/// from which address it was made.
fn may_be_of(shared: &SharedContext, wave: &Wave, (path, stored, one): Queued<'_>) -> bool {
    let (Some(scope), Some(last), config) = (&wave.scope, &one.last, shared.config.load()) else {
        return false;
    };
    let sources = config.source_hosts(&stored.recipient(one.recipient).queue.vmta);
    let has_path = if scope.is_origin() {
        [path.provider.as_str(), ""].contains(&scope.provider.as_str())
            && (scope.source.is_empty()
                || sources.iter().any(|it| it.address.to_string() == scope.source))
    } else {
        // A queue remembers its server only if it has sent while a wave was active.
        let is_of_server = !(scope.server.is_empty() && scope.host.is_empty());
        scope.has_path(path) || is_of_server && path.server.is_empty()
    };
    let is_alike = |it: &ReplyKind| match last.reply.get(..3) {
        Some(code) if one.reason != Some(Reason::WaveHeld) && code != it.code.to_string() => false,
        Some(_) => config.read_reply(&last.reply, &Echoes::default()).cause.name() == it.cause,
        None => it.code == 0,
    };
    has_path && wave.kinds.iter().any(is_alike)
}

/// Whether a recipient was deferred by the fault of a wave before that began, and can now succeed:
/// the wave holds a node or address, or has recovered.
fn has_failed_like(
    shared: &SharedContext,
    wave: &Wave,
    queued: Queued<'_>,
    now: Timestamp,
) -> bool {
    let one = queued.2;
    let may_succeed = match wave.origin() {
        Some(_) => wave.is_active(now.0) && one.attempts == 1,
        None => {
            // The retry after a hold's deferral is the last one, and a release bounces nothing.
            let is_released = wave.end_cause() == EndCause::Released;
            let most =
                if one.reason.is_some_and(Reason::is_wave) { (!is_released).into() } else { 2 };
            let is_older = one.first_attempt_at.is_some_and(|at| at.0 < wave.ended_at);
            wave.state() == WaveState::Recovered && is_older && one.attempts <= most
        }
    };
    may_succeed && may_be_of(shared, wave, queued)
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
                    shared.waves.change(wave.recovered(EndCause::NoMail, now.0)).await;
                }
            }
            idle.insert(key, (first, last));
        }
    }
}

/// Makes one recipient due as a probe, unless another node is first. Returns false if none is here.
/// Probes alternate between new mail, which comes first, and mail that is known to have failed.
async fn retry_one(shared: &SharedContext, wave: &Wave, searched: Duration) -> bool {
    let mut order = [Reason::WaveUntried, Reason::WaveHeld];
    order.rotate_left(usize::from(wave.accepted_retries > 0 || wave.retries % 2 == 1));
    for reason in order.into_iter().filter(|it| wave.refuses_all || *it == Reason::WaveHeld) {
        // An address that may be dead must not undo the retries that were accepted.
        let takes_any =
            reason == Reason::WaveUntried || wave.accepted_retries == 0 && searched >= YIELD_TIME;
        let Some(found) = find(shared, wave, reason).await else { continue };
        if !found.was_delivered && !takes_any {
            return false;
        }
        if shared.waves.change(progress::retrying(wave, Timestamp::now())).await {
            if reason == Reason::WaveUntried {
                shared.waves.tally.lock().expect_probe(wave.id);
            }
            make_due(shared, found.term, found.message, vec![found.recipient]).await;
        }
        return true;
    }
    false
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
    let scope = wave.scope.clone().unwrap_or_default();
    let scans: Vec<_> =
        ranges.iter().flat_map(|it| Scan::all(shared, wave.provider(), *it)).collect();
    let scans = scans.into_iter().filter(|scan| scope.has_path(&scan.path));
    let (mut best, mut pages) = (None, 0);
    for mut scan in scans {
        while let Some(page) = scan.next(shared).await {
            let mut found = Vec::new();
            for stored in &page {
                let all = stored.waiting.iter().filter(|one| one.reason == Some(waits_as));
                let held = all.filter(|one| holds(shared, wave, (&scan.path, stored, one), now));
                found.extend(held.map(|one| (stored, one)));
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
    // Each job has the same chance, however much of its mail waits.
    let mut turns = HashMap::<u64, u32>::new();
    found.sort_by_cached_key(|(stored, one)| {
        let turn = turns.entry(kind_of(&stored.envelope)).or_default();
        (one.attempts, std::mem::replace(turn, *turn + 1))
    });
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
    let mut config = shared.config.load_full();
    loop {
        tick(shared).await;
        // Mail whose route has changed may have left its hold.
        if !Arc::ptr_eq(&std::mem::replace(&mut config, shared.config.load_full()), &config) {
            known.clear();
        }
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

/// For each provider that may have mail to release, or the empty name for all: a hash that changes
/// when there may be more, and the latest due time of that mail.
fn states(shared: &SharedContext) -> BTreeMap<String, (u64, Timestamp)> {
    let (led, mut states, now) =
        (hash(shared.store.source.led()), BTreeMap::new(), Timestamp::now());
    for wave in shared.waves.rows().iter().filter(|it| may_have_mail(it)) {
        let latest = match wave.origin() {
            Some(_) if !wave.is_active(now.0) && !wave.is_trial => last_due(wave),
            Some(_) if !wave.is_active(now.0) || now < Timestamp(wave.started_at) + MOVE => {
                continue;
            }
            Some(_) => Timestamp(wave.started_at) + DEFERRED_MAX,
            None => last_due(wave),
        };
        let changes = shared.waves.tally.lock().changes(wave.id);
        let (state, until) =
            states.entry(wave.provider().to_owned()).or_insert((led, Timestamp(0)));
        *state = hash((*state, wave.id, wave.ended_at, wave.refuses_all, changes));
        *until = latest.max(*until);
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
                    let is_held = |wave| holds(shared, wave, (&scan.path, stored, one), now);
                    let is_moved =
                        |wave| has_failed_like(shared, wave, (&scan.path, stored, one), now);
                    one.due > now
                        && match one.reason {
                            Some(Reason::WaveHeld | Reason::WaveUntried) => {
                                !rows.iter().any(is_held)
                            }
                            _ => rows.iter().any(is_moved),
                        }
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
    path: Arc<WaveScope>,
    pages: Pages,
}

impl Scan {
    /// The scans of a provider's queues, or of all, in the partitions that this node leads, in
    /// random order.
    fn all(shared: &SharedContext, provider: &str, range: (Timestamp, Timestamp)) -> Vec<Self> {
        let is_wanted = |queue: &QueueName| provider.is_empty() || queue.domain == provider;
        let queues = shared.schedule.due_queues.lock().find(is_wanted);
        let (config, led, mut all) = (shared.config.load(), shared.store.source.led(), Vec::new());
        for queue in &queues {
            let path =
                Arc::new(shared.path_scope(queue, &config.queue(&queue.domain, &queue.vmta)));
            for (group, term) in &led {
                let pages = Pages::new(queue, *group, range.0, range.1);
                all.push(Self { term: *term, path: Arc::clone(&path), pages });
            }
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
