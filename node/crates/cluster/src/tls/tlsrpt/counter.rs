//! TLSRPT counters: counts the TLS results of delivery sessions and flushes them to the meta group
//! in batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_state::api::Meta;
use convoy_state::codec::entry_size::SPLIT_BYTES;
use convoy_state::meta::model::tls::{
    Days, TlsDay, TlsFailure, TlsPolicyCounts, TlsPolicyKind, add, day_of,
};
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_tls::tlsrpt_event::{Outcome, PolicyUsed, TlsEvent, TlsReports};
use prost::Message as _;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, warn};

use super::FLUSH_INTERVAL;

/// Maximum number of domains with unflushed counts. Events for further domains are not counted.
const MAX_DOMAINS: usize = 10_000;
/// Maximum number of domains in one batch.
const BATCH_DOMAINS: usize = 64;
/// Timeout for flushing a batch, which is then retried later.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLSRPT counters of this node.
pub struct Counter {
    meta: Arc<dyn Meta>,
    config: Arc<ArcSwap<Config>>,
    days: Mutex<Days>,
    lost: AtomicU64,
    flush_state: tokio::sync::Mutex<FlushState>,
}

/// The state of the flush in progress.
#[derive(Default)]
struct FlushState {
    /// The sequence number of the last batch.
    sequence: u64,
    /// The batch that is resent until it is acknowledged. It holds the only copy of its counts.
    batch: Vec<TlsDay>,
}

impl Counter {
    /// Creates an empty counter.
    #[must_use]
    pub fn new(meta: Arc<dyn Meta>, config: Arc<ArcSwap<Config>>) -> Arc<Self> {
        Arc::new(Self {
            meta,
            config,
            days: Mutex::default(),
            lost: AtomicU64::new(0),
            flush_state: tokio::sync::Mutex::default(),
        })
    }

    /// Counts an event for the given day.
    pub(super) fn count(&self, day: u32, event: TlsEvent) {
        let domain = event.domain.clone();
        let mut days = self.days.lock();
        let key = (day, domain.clone());
        if days.len() >= MAX_DOMAINS && !days.contains_key(&key) {
            drop(days);
            self.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let known = days.entry(key).or_insert_with(|| TlsDay { day, domain, ..TlsDay::default() });
        add(known, vec![counts(event)]);
    }

    /// Flushes the counts every few seconds. Runs until aborted.
    pub async fn run(self: Arc<Self>) {
        let mut tick = interval(FLUSH_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            self.tell().await;
            let lost = self.lost.swap(0, Ordering::Relaxed);
            if lost > 0 {
                warn!("{lost} sessions will be missing from TLS reports: too many domains at once");
            }
        }
    }

    /// Flushes all counts so far to the meta group, if it is reachable.
    pub async fn tell(&self) {
        let mut flush_state = self.flush_state.lock().await;
        loop {
            if flush_state.batch.is_empty() {
                flush_state.batch = self.take_batch();
                flush_state.sequence = Timestamp::now().0.max(flush_state.sequence + 1);
            }
            if flush_state.batch.is_empty() {
                return;
            }
            let sequence = flush_state.sequence;
            let change = Change::tls_counts(self.meta.me(), sequence, flush_state.batch.clone());
            match timeout(FLUSH_TIMEOUT, self.meta.change(change)).await {
                Ok(Ok(ChangeOutcome::Done)) => flush_state.batch.clear(),
                // The batch was already added by an attempt whose response was lost.
                Ok(Ok(ChangeOutcome::Number(last))) if last == sequence => {
                    flush_state.batch.clear()
                }
                // The meta group has seen a higher sequence number from this node. Numbers derive
                // from the clock, which must have gone backwards, so retry with the next higher
                // number.
                Ok(Ok(ChangeOutcome::Number(last))) => flush_state.sequence = last + 1,
                Ok(Ok(ChangeOutcome::Refused) | Err(_)) | Err(_) => {
                    debug!(
                        "cannot flush the counts for TLS reports, will retry: the meta group \
                         does not respond"
                    );
                    return;
                }
            }
        }
    }

    fn take_batch(&self) -> Vec<TlsDay> {
        let mut days = self.days.lock();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        // Limit the bytes as well, because an entry contains the domain's policy texts, which may
        // be long.
        while batch.len() < BATCH_DOMAINS
            && bytes < SPLIT_BYTES
            && let Some((_, day)) = days.pop_first()
        {
            bytes += day.encoded_len();
            batch.push(day);
        }
        batch
    }
}

impl TlsReports for Counter {
    fn note(&self, event: TlsEvent) {
        if self.config.load().server.tls_report.is_some() {
            self.count(day_of(Timestamp::now()), event);
        }
    }
}

/// Converts the event of one session to counts.
fn counts(event: TlsEvent) -> TlsPolicyCounts {
    let (kind, strings, mx) = match &event.policy {
        PolicyUsed::Sts(Some(policy)) => {
            let patterns = policy.mx.iter().map(ToString::to_string).collect();
            (TlsPolicyKind::Sts, policy.lines(), patterns)
        }
        PolicyUsed::Sts(None) => (TlsPolicyKind::Sts, Vec::new(), Vec::new()),
        PolicyUsed::Tlsa { records } => (TlsPolicyKind::Tlsa, records.clone(), Vec::new()),
        PolicyUsed::NoPolicyFound => (TlsPolicyKind::NoPolicyFound, Vec::new(), Vec::new()),
    };
    let base = TlsPolicyCounts { kind: kind.into(), strings, mx, ..TlsPolicyCounts::default() };
    match event.outcome {
        Outcome::Success => TlsPolicyCounts { successes: 1, ..base },
        Outcome::Failure { result, detail } => {
            let address =
                |ip: Option<std::net::IpAddr>| ip.map_or_else(String::new, |ip| ip.to_string());
            let details = vec![TlsFailure {
                result: result.word().to_owned(),
                sending_ip: address(event.sending_ip),
                receiving_ip: address(event.receiving_ip),
                mx: event.mx_host,
                detail,
                count: 1,
            }];
            TlsPolicyCounts { failures: 1, details, ..base }
        }
    }
}

#[cfg(test)]
mod tests;
