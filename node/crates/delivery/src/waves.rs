//! Waves of refusals: keeps the mail that a provider refuses by its own fault.
//!
//! Each node counts its attempts (`tally`). Before a session bounces a recipient whose previous
//! mail was delivered, or whose reply is unknown, it asks the leader of the meta group (`judge`),
//! whose `detector` sums the refusals of all nodes. The session waits for the answer, so the number
//! of recipients that bounce before a wave begins does not depend on the rate.
//!
//! A wave is a row of the meta group, which decides each refusal (`ruling`). Held mail is due when
//! the wave expires, so it needs no further action to leave. Every node advances the row by what it
//! has seen (`progress`), and brings held mail forward (`crate::bulk::wave_mail`).

mod detector;
pub(crate) mod judge;
mod key;
pub(crate) mod progress;
pub(crate) mod ruling;
#[cfg(test)]
mod simulation;
pub(crate) mod tally;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_schema::waves::{Wave, WaveState};
use convoy_state::api::{Meta, PastDeliveries, Peers, put_wave};
use convoy_state::format::Feature;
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
    /// Used while this node leads the meta group. It stays locked until a new wave is stored.
    detector: tokio::sync::Mutex<Detector>,
    /// Whether the latest change of a row has failed.
    is_failing: AtomicBool,
}

impl Waves {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>) -> Self {
        let (ports, tally, news, detector, is_failing) = Default::default();
        Self { cluster, ports, tally, news, detector, is_failing }
    }

    pub(crate) fn are_on(&self, config: &Config) -> bool {
        config.refusal_waves().is_some()
            && Feature::RefusalWaves.is_enabled_at(self.cluster.borrow().level)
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
        let stored = self.store(wave).await;
        if let Some(error) = first_failure(&self.is_failing, &stored) {
            tracing::warn!("cannot update wave {id} of refusals at {scope}, retrying: {error}");
        }
        let is_stored = stored == Ok(true);
        if is_stored && state != WaveState::Active {
            let end = if state == WaveState::Expired { "expired" } else { "ended" };
            tracing::info!("wave {id} of refusals at {scope} has {end}");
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
