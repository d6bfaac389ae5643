//! The longest extended lease that this node grants, which follows its configuration.
//!
//! A promise must outlast a crash, after which the node may start with another version of the
//! configuration. So a marker file is on stable storage before the node grants more than the
//! default, and stays until the last such lease has ended. A node that starts with the marker
//! assumes that it has granted the longest lease.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::serial::Mutex;
use convoy_state::api::{MAX_ELECTION_TIMEOUT, Peers};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The longest lease that a node grants unless its election timeout is longer.
const DEFAULT_OFFER: Duration = Duration::from_secs(2);
/// The name of the marker file in the store's directory.
const MARKER: &str = "long-leases";
/// How often the configuration is checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The longest extended lease that this node grants.
#[derive(Debug)]
pub(super) struct LeaseOffer(Mutex<Duration>);

impl Default for LeaseOffer {
    fn default() -> Self {
        Self(Mutex::new(DEFAULT_OFFER))
    }
}

impl LeaseOffer {
    pub(super) fn length(&self) -> Duration {
        *self.0.lock()
    }

    /// Adapts the length to the configured election timeout, until the future is dropped.
    pub(super) async fn follow(&self, peers: &dyn Peers, dir: &Path) {
        // The time until which a long lease may last, while the marker exists.
        let mut marked = dir.join(MARKER).exists().then(|| monotonic() + MAX_ELECTION_TIMEOUT);
        let mut has_warned = false;
        loop {
            let wanted = peers.election_timeout().clamp(DEFAULT_OFFER, MAX_ELECTION_TIMEOUT);
            if wanted > DEFAULT_OFFER && marked.is_none() {
                match on_blocking_thread(mark, dir).await {
                    Ok(()) => marked = Some(monotonic()),
                    Err(_) if has_warned => {}
                    Err(error) => {
                        has_warned = true;
                        tracing::warn!("cannot apply cluster-election-timeout yet: {error}");
                    }
                }
            }
            let length = if marked.is_some() { wanted } else { DEFAULT_OFFER };
            let before = std::mem::replace(&mut *self.0.lock(), length);
            if before.max(length) > DEFAULT_OFFER {
                marked = Some(monotonic() + MAX_ELECTION_TIMEOUT);
            } else if marked.take_if(|until| *until < monotonic()).is_some() {
                // A marker that remains only delays this node's first vote after a restart.
                let _ = on_blocking_thread(|dir| std::fs::remove_file(dir.join(MARKER)), dir).await;
            }
            sleep(CHECK_EVERY).await;
        }
    }
}

/// The longest lease that the node with the store in `dir` can have granted before it started.
pub(super) fn longest_granted(dir: &Path) -> Duration {
    match dir.join(MARKER).try_exists() {
        Ok(false) => DEFAULT_OFFER,
        Ok(true) | Err(_) => MAX_ELECTION_TIMEOUT,
    }
}

fn mark(dir: &Path) -> io::Result<()> {
    File::create(dir.join(MARKER))?.sync_all()?;
    File::open(dir)?.sync_all()
}

async fn on_blocking_thread(work: fn(&Path) -> io::Result<()>, dir: &Path) -> io::Result<()> {
    let dir = dir.to_owned();
    spawn_blocking(move || work(&dir)).await?
}
