//! Holds: pauses mail that has begun to fail although it works elsewhere or has worked before.
//!
//! A receiver's outage or a broken node can produce permanent refusals of valid addresses. Bouncing
//! that mail cannot be undone, whereas holding it by mistake only delays it. The replicated state
//! of one hold is called a *wave*, as in a wave of refusals.
//!
//! Each node counts its attempts (`tally`) and sends the counts to the leader of the meta group
//! (`judge`), whose `detector` opens with the rules. A session waits for the leader's answer before
//! it bounces a recipient, so a faster mailing does not bounce more recipients before the hold begins.
//!
//! The mail of a held node or address takes another path (`routing`). Other held mail waits, and
//! `ruling` decides whether each further refusal bounces or waits too. Waiting mail is scheduled for
//! the time at which the wave expires, so it leaves even if nothing releases it. Every node updates
//! the wave with its own results (`progress`), and reschedules test deliveries and released mail so
//! that they are sent at once (`crate::bulk::wave_mail`).

mod detector;
mod groups;
pub(crate) mod judge;
mod key;
pub(crate) mod mail;
pub(crate) mod origins;
pub(crate) mod progress;
pub(crate) mod rates;
pub(crate) mod routing;
pub(crate) mod ruling;
mod silence;
#[cfg(test)]
mod simulation;
pub(crate) mod tally;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_proto::waves::{Attempts, Wave, WaveState};
use convoy_state::api::{Meta, PastDeliveries, Peers, put_wave};
use convoy_state::meta::model::Cluster;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use self::detector::Detector;
pub(crate) use self::key::hash;
use self::tally::Tally;

/// Timeout for a lookup in the history, a call to the leader and a change of a row.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Held mail comes due over this time, so that few rows of a queue have the same due time.
pub(crate) const DUE_SPREAD: Duration = Duration::from_secs(60);

/// What waves need from the rest of the node.
pub(crate) struct Ports {
    pub(crate) meta: Arc<dyn Meta>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) past: Arc<dyn PastDeliveries>,
}

/// The state of waves on this node.
pub(crate) struct Waves {
    cluster: watch::Receiver<Arc<Cluster>>,
    pub(crate) ports: OnceLock<Ports>,
    pub(crate) tally: Mutex<Tally>,
    /// Notified when the tally has something that changes a row.
    pub(crate) news: Notify,
    /// Notified when the tally has failures for the leader.
    pub(crate) failures: Notify,
    /// Used while this node leads the meta group. It stays locked until a new wave is stored.
    detector: tokio::sync::Mutex<Detector>,
    /// Whether the latest change of a row has failed.
    is_failing: AtomicBool,
}

impl Waves {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>) -> Self {
        let (ports, tally, news, failures, detector, is_failing) = Default::default();
        Self { cluster, ports, tally, news, failures, detector, is_failing }
    }

    pub(crate) fn are_on(&self, config: &Config) -> bool {
        config.refusal_waves().is_some()
    }

    /// Whether `hold-failing-mail` has its whole effect.
    pub(crate) fn hold_all(&self, config: &Config) -> bool {
        config.holds_failing_mail()
    }

    /// Whether the leader has a use for this node's attempts.
    pub(crate) fn counts(&self, config: &Config) -> bool {
        self.are_on(config) || self.cluster.borrow().members.len() > 1
    }

    /// This node; 0 while it is starting.
    pub(crate) fn me(&self) -> u64 {
        self.ports.get().map_or(0, |ports| ports.meta.me().0)
    }

    /// Keeps a sum for the leader.
    pub(crate) fn add(&self, sum: Attempts) {
        let has_failures = !sum.failures.is_empty();
        self.tally.lock().add(sum, Timestamp::now());
        if has_failures {
            self.failures.notify_one();
        }
    }

    /// Sends the leader the attempts that wait. On the leader, this also lets time pass.
    pub(crate) async fn report(&self, config: &Config) {
        let meta = self.ports.get().map(|ports| &ports.meta);
        let leads = meta.is_some_and(|meta| meta.leader(GroupId::META) == Some(meta.me()));
        let has_unreported = self.tally.lock().has_unreported();
        if (leads || has_unreported)
            && let Err(error) = self.ask(config, Vec::new()).await
        {
            tracing::debug!("cannot report attempts to the leader: {error}");
        }
    }

    /// The stored waves, oldest first.
    pub(crate) fn rows(&self) -> Arc<Vec<Wave>> {
        Arc::clone(self.cluster.borrow().waves())
    }

    /// Whether the previous mail of each address was delivered; `None` if that cannot be read.
    pub(crate) async fn were_delivered(&self, addresses: Vec<String>) -> Option<Vec<bool>> {
        timeout(TIMEOUT, self.ports.get()?.past.were_delivered(addresses)).await.ok()?
    }

    /// Stores a row, and waits until [`Self::rows`] has it. Returns false if the row has changed
    /// meanwhile or there is no room for it.
    pub(crate) async fn store(&self, wave: Wave) -> Result<bool, String> {
        let meta = &*self.ports.get().ok_or("the node is starting")?.meta;
        let (is_new, revision, mut cluster) = (wave.id == 0, wave.revision, self.cluster.clone());
        let storing = async {
            let stored = put_wave(meta, wave).await.map_err(|error| error.to_string())?;
            let Some(id) = stored else { return Ok(false) };
            let is_it = |row: &Wave| row.id == id && (is_new || row.revision > revision);
            Ok(cluster.wait_for(|it| it.waves().iter().any(is_it)).await.is_ok())
        };
        timeout(TIMEOUT, storing).await.map_err(|late| late.to_string())?
    }

    /// Stores what this node has seen of the active waves, and their expiry.
    pub(crate) async fn advance(&self) {
        for wave in self.rows().iter().filter(|wave| wave.state() == WaveState::Active) {
            let seen = self.tally.lock().take_seen(wave.id);
            let Some(next) = progress::step(wave, seen, Timestamp::now()) else { continue };
            if !self.change(next).await {
                self.tally.lock().restore_seen(wave.id, seen);
            }
        }
    }

    /// Stores a changed row and logs the end of a wave. Returns whether the row was stored.
    pub(crate) async fn change(&self, wave: Wave) -> bool {
        let (id, state, scope) = (wave.id, wave.state(), wave.scope.clone().unwrap_or_default());
        let of_origin =
            wave.origin().map(|_| (wave.is_trial, format!("{}: {}", wave.evidence, wave.reply)));
        let stored = self.store(wave).await;
        if let Some(error) = first_failure(&self.is_failing, &stored) {
            tracing::warn!("cannot update wave {id} of refusals at {scope}, retrying: {error}");
        }
        let is_stored = stored == Ok(true);
        if is_stored && state != WaveState::Active {
            let end = if state == WaveState::Expired { "expired" } else { "ended" };
            tracing::info!("wave {id} of refusals at {scope} has {end}");
        } else if let Some((is_trial, why)) = of_origin.filter(|_| is_stored) {
            match is_trial {
                true => tracing::info!("mail to {scope} leaves elsewhere on trial: {why}"),
                false => tracing::warn!("mail to {scope} is held, as it works elsewhere: {why}"),
            }
        }
        is_stored
    }
}

/// When the mail that `wave` holds is due, unless it is brought forward.
pub(crate) fn due_time(wave: &Wave) -> Timestamp {
    Timestamp(wave.ends_at) + DUE_SPREAD.mul_f64(rand::random())
}

/// The error, unless the previous change failed too: changes are retried several times a second.
fn first_failure<'a>(is_failing: &AtomicBool, stored: &'a Result<bool, String>) -> Option<&'a str> {
    let was_failing = is_failing.swap(stored.is_err(), Ordering::Relaxed);
    stored.as_ref().err().filter(|_| !was_failing).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_consecutive_failures_is_logged() {
        let is_failing = AtomicBool::new(false);
        let results = [Ok(false), Err("a".into()), Err("b".into()), Ok(true), Err("c".into())];
        let logged: Vec<_> =
            results.iter().filter_map(|it| first_failure(&is_failing, it)).collect();
        assert_eq!(logged, ["a", "c"]);
    }
}
