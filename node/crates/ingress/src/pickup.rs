//! The pickup directory: imports messages from files through the same path as messages submitted by
//! clients.
//!
//! A file is removed once the queue has committed its message. The message id is derived from the
//! file's metadata, so the queue detects the duplicate after a crash between those two steps. A
//! problem with one file does not affect the others. While the queue cannot store anything, files
//! stay in place.

mod bsmtp;
mod disk;
pub(crate) mod parser;
mod watch;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, InboundChecks, Pickup, SourceSettings};
use convoy_smtp::merge::{Batch, Posting, with_return_paths};
use convoy_state::model::{Pressure, Submission, SubmitError};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

use self::disk::Trouble;
use self::parser::Reading;
use self::watch::{Found, Stamp, TURN_MAX, Watch};
use crate::admission::ByteLease;
use crate::context::{Phase, Shared};
use crate::smtp::mail_merge::{Progress, Unstored};
use crate::submission::{Entrance, Reception};

/// Interval between scans of an idle directory.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Maximum back-off between scans while nothing can be stored.
const REST_MAX: Duration = Duration::from_secs(30);
/// Maximum number of files imported concurrently. This is also how many may be in doubt after a
/// crash.
const AT_ONCE: usize = 32;
/// Retry delay for a file that cannot be imported or moved.
const PUT_OFF: Duration = Duration::from_secs(60);
/// Interval between attempts to remove a file whose message is stored.
const REMOVE_EVERY: Duration = Duration::from_secs(10);

/// The outcome of importing a file.
enum End {
    /// The file has left the pickup directory.
    Gone,
    /// The message is stored, but the file cannot be removed.
    Stuck(String),
    Trouble(Trouble),
}

/// Imports files until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut phase = shared.phase.clone();
    let mut looker = Looker::new(Arc::clone(&shared));
    loop {
        let pause = {
            let _at_work = shared.picking_up.lock().await;
            looker.turn().await
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // An error means that ingress has been dropped, so stop in that case too.
            _ = phase.wait_for(|phase| matches!(phase, Phase::Draining | Phase::Ending)) => return,
        }
    }
}

/// The source settings for messages from pickup files.
fn source(config: &Config) -> Arc<SourceSettings> {
    let mut source = SourceSettings {
        // Any user with write access to the directory is trusted.
        always_allow_relaying: true,
        require_auth: false,
        smtp_service: true,
        // Features of network connections do not apply to files.
        allow_auth: false,
        allow_starttls: false,
        allow_chunking: false,
        allow_mailmerge: true,
        disconnect_on_transient_error: false,
        checks: InboundChecks::default(),
        log_commands: false,
        // `x-job` and `x-envid` are part of the pickup file format.
        process_x_job: true,
        process_x_envid: true,
        ..config.pickup_source()
    };
    source.remove_headers.push(parser::OVERRIDE.to_owned());
    Arc::new(source)
}

/// Partially imported files by name, each with the id of its first message and the messages stored
/// so far. This is needed because the queue forgets ids after ten minutes, and the remaining
/// messages may wait longer.
type Begun = Mutex<HashMap<OsString, (MessageId, Progress)>>;

/// Scans the pickup directory periodically.
struct Looker {
    shared: Arc<Shared>,
    /// The directories being scanned, and whether they have been created.
    pickup: Option<Pickup>,
    is_prepared: bool,
    watch: Watch,
    begun: Arc<Begun>,
    /// While backing off: the reason that nothing can be imported, and the delay until the next
    /// scan.
    resting: Option<(String, Duration)>,
}

impl Looker {
    fn new(shared: Arc<Shared>) -> Self {
        let (watch, begun) = (Watch::default(), Arc::default());
        Self { shared, pickup: None, is_prepared: false, watch, begun, resting: None }
    }

    /// Scans once and imports the files found. Returns the delay until the next scan.
    async fn turn(&mut self) -> Duration {
        let config = self.shared.config.load_full();
        let Some(pickup) = config.server.pickup.clone() else {
            self.pickup = None;
            return LOOK_EVERY;
        };
        if !self.shared.takes_files() {
            return LOOK_EVERY;
        }
        let found = match self.look(&pickup).await {
            Ok(found) => found,
            Err(error) => return self.rest(format!("{}: {error}", pickup.directory.display())),
        };
        let is_full = found.len() == TURN_MAX;
        let source = source(&config);
        let (shared, begun) = (Arc::clone(&self.shared), Arc::clone(&self.begun));
        let taker = Arc::new(Taker { shared, config, source, pickup, begun });
        let take = |file| Arc::clone(&taker).take(file);
        let mut taking = stream::iter(found).map(take).buffer_unordered(AT_ONCE);
        let mut hindrance = None;
        while let Some((name, end)) = taking.next().await {
            hindrance = self.note(&taker.pickup, &name, end).or(hindrance);
        }
        match hindrance {
            Some(why) => self.rest(why),
            None => {
                if self.resting.take().is_some() {
                    info!("pickup resumed");
                }
                if is_full { Duration::ZERO } else { LOOK_EVERY }
            }
        }
    }

    /// Scans the directory and returns the files that are complete.
    async fn look(&mut self, pickup: &Pickup) -> io::Result<Vec<Found>> {
        if self.pickup.as_ref() != Some(pickup) {
            self.pickup = Some(pickup.clone());
            self.is_prepared = false;
            self.watch = Watch::default();
        }
        let (now, is_prepared, pickup) = (monotonic(), self.is_prepared, pickup.clone());
        let mut watch = std::mem::take(&mut self.watch);
        let looking = spawn_blocking(move || {
            let found = look(&pickup, is_prepared, now, &mut watch);
            (watch, found)
        });
        let (watch, found) = looking.await.map_err(io::Error::other)?;
        self.watch = watch;
        self.begun.lock().retain(|name, _| self.watch.knows(name));
        // After a failed scan, recreate missing directories next time.
        self.is_prepared = found.is_ok();
        found
    }

    /// Records the outcome for a file. Returns the reason if the failure blocks all files.
    fn note(&mut self, pickup: &Pickup, name: &OsStr, end: End) -> Option<String> {
        let path = || pickup.directory.join(name).display().to_string();
        match end {
            End::Gone => self.watch.forget(name),
            End::Stuck(why) => {
                error!(
                    "pickup: {} was imported but cannot be removed: {why}; no other file is \
                     imported until it is gone",
                    path()
                );
                self.watch.put_off(name, monotonic() + REMOVE_EVERY, true);
            }
            End::Trouble(Trouble::PutOff(why) | Trouble::Bad(why)) => {
                warn!("pickup: cannot import {}, will retry: {why}", path());
                self.watch.put_off(name, monotonic() + PUT_OFF, false);
            }
            End::Trouble(Trouble::Changing) => {
                self.watch.put_off(name, monotonic() + LOOK_EVERY, false);
            }
            End::Trouble(Trouble::All(why)) => return Some(why),
        }
        None
    }

    /// Backs off exponentially because nothing can be imported. Returns the delay until the next
    /// scan.
    fn rest(&mut self, why: String) -> Duration {
        let (pause, is_known) = match &self.resting {
            Some((known, pause)) => ((*pause * 2).min(REST_MAX), *known == why),
            None => (LOOK_EVERY, false),
        };
        if !is_known {
            warn!("pickup suspended: {why}");
        }
        self.resting = Some((why, pause));
        pause
    }
}

/// The blocking part of a scan.
fn look(
    pickup: &Pickup,
    is_prepared: bool,
    now: Instant,
    watch: &mut Watch,
) -> io::Result<Vec<Found>> {
    if !is_prepared {
        disk::prepare(pickup)?;
    }
    let names = disk::names(&pickup.directory)?;
    Ok(watch.look(now, names, |name| disk::stamp(&pickup.directory.join(name))))
}

impl Shared {
    /// Whether files may be imported now.
    fn takes_files(&self) -> bool {
        *self.phase.borrow() == Phase::Running
            && self.inbox.pressure() == Pressure::Normal
            && !self.memory.is_short()
    }
}

/// The parsed content of a file.
enum Content {
    /// A single message for all recipients.
    Whole(Box<Submission>),
    /// One message per recipient, and the id of the first.
    Each(Box<Batch>, MessageId),
}

/// Imports the files found by one scan.
struct Taker {
    shared: Arc<Shared>,
    config: Arc<Config>,
    source: Arc<SourceSettings>,
    pickup: Pickup,
    begun: Arc<Begun>,
}

impl Taker {
    async fn take(self: Arc<Self>, file: Found) -> (OsString, End) {
        let name = file.name.clone();
        let end = match self.store(&file).await {
            Ok(()) => self.remove(file).await,
            Err(Trouble::Bad(why)) => self.set_aside(file, why).await,
            Err(trouble) => End::Trouble(trouble),
        };
        (name, end)
    }

    /// Stores the message of a file, unless it is already stored.
    async fn store(self: &Arc<Self>, file: &Found) -> Result<(), Trouble> {
        if file.stored {
            return Ok(());
        }
        if !self.shared.takes_files() {
            return Err(Trouble::Changing);
        }
        let most = self.config.server.max_bytes_in_flight;
        let mut lease = self.shared.admission.lease();
        // Cap the lease at the limit: a larger file could never get one, and is rejected when it is
        // read.
        if !lease.resize(file.stamp.size_bytes.min(most), most) {
            // Memory will be freed as other messages are stored, so retry soon.
            return Err(Trouble::Changing);
        }
        let (this, read) = (Arc::clone(self), file.clone());
        let mut submission = match blocking(move || this.read(&read)).await? {
            Content::Whole(submission) => *submission,
            Content::Each(batch, first) => {
                return self.store_each(file, &batch, &lease, first).await;
            }
        };
        self.shared.place(&self.config, &mut submission).await;
        let (id, recipients) = (submission.envelope.id, submission.envelope.recipients.len());
        let size_bytes = submission.envelope.size_bytes;
        let accepted = self.shared.inbox.submit_once(submission).await;
        let accepted = accepted.map_err(|error| match error {
            SubmitError::TooLarge => Trouble::Bad(error.to_string()),
            _ => Trouble::All(error.to_string()),
        })?;
        let path = self.path(file);
        if accepted.repeated {
            info!("pickup: {} was already stored as message {id}", path.display());
            return Ok(());
        }
        self.shared.counters.message(recipients, size_bytes);
        if self.source.log_connections {
            info!("pickup: {} stored as message {id}", path.display());
        }
        Ok(())
    }

    /// Stores a file as one message per recipient. A failure does not hold up other files.
    async fn store_each(
        &self,
        file: &Found,
        batch: &Batch,
        text: &ByteLease,
        first: MessageId,
    ) -> Result<(), Trouble> {
        let before = self.begun.lock().remove(&file.name).filter(|(id, _)| *id == first);
        let mut progress = before.map(|(_, progress)| progress).unwrap_or_default();
        let stored = self.shared.submit_file(&self.config, batch, text, first, &mut progress).await;
        if matches!(stored, Err(Unstored::Failed(_))) {
            self.begun.lock().insert(file.name.clone(), (first, progress));
        }
        stored.map_err(|unstored| match unstored {
            Unstored::Refused(reply) => Trouble::Bad(bsmtp::words(&reply)),
            Unstored::Failed(reply) => Trouble::PutOff(bsmtp::words(&reply)),
        })?;
        if self.source.log_connections {
            let (path, all) = (self.path(file), batch.recipients.len());
            info!("pickup: {} stored as {all} messages starting at {first}", path.display());
        }
        Ok(())
    }

    fn path(&self, file: &Found) -> PathBuf {
        self.pickup.directory.join(&file.name)
    }

    /// Reads a file and converts it into a submission. Performs blocking I/O.
    fn read(&self, file: &Found) -> Result<Content, Trouble> {
        let most = self.config.server.max_bytes_in_flight;
        let max_bytes = self.source.max_message_size_bytes.map_or(most, |own| own.min(most));
        let content = disk::read(&self.path(file), file.stamp, max_bytes)?;
        let reading = Reading {
            settings: Arc::clone(&self.source),
            remove_dot: self.pickup.remove_dot,
            max_bytes,
            now: monotonic(),
        };
        let bad = |fault: parser::Fault| Trouble::Bad(fault.to_string());
        let posting = match reading.read(&content).map_err(bad)? {
            Posting::Whole(whole) => with_return_paths(whole),
            each @ Posting::Each(_) => each,
        };
        let id = id_of(&file.name, file.stamp, &content);
        let incoming = match posting {
            Posting::Whole(whole) => *whole,
            Posting::Each(batch) => {
                // Avoid the id that the file would have as a single message, since that id stands
                // for all recipients.
                let first = MessageId::new(id.time(), id.0.wrapping_add(1));
                return Ok(Content::Each(batch, first));
            }
        };
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let reception = Reception {
            config: &self.config,
            rounds: &self.shared.rounds,
            exchangers: self.shared.exchangers.as_deref(),
            entrance: Entrance::Pickup,
            client: here,
            local: here,
            findings: None,
            id,
            at: Timestamp::now(),
        };
        let submission = reception.compose(incoming);
        let submission = submission.map_err(|reply| Trouble::Bad(bsmtp::words(&reply)))?;
        Ok(Content::Whole(Box::new(submission)))
    }

    async fn remove(self: Arc<Self>, file: Found) -> End {
        let removing = blocking(move || {
            disk::remove(&self.path(&file), file.stamp)
                .map_err(|error| Trouble::PutOff(error.to_string()))
        });
        match removing.await {
            Ok(()) => End::Gone,
            Err(Trouble::PutOff(why) | Trouble::Bad(why) | Trouble::All(why)) => End::Stuck(why),
            Err(Trouble::Changing) => End::Gone,
        }
    }

    async fn set_aside(self: Arc<Self>, file: Found, why: String) -> End {
        let moving = blocking(move || {
            let path = self.path(&file);
            let target = disk::set_aside(&path, &self.pickup.bad_directory).map_err(|error| {
                Trouble::PutOff(format!(
                    "{why}; cannot move the file to the bad directory: {error}"
                ))
            })?;
            warn!(
                "pickup: rejected {} and moved it to {}: {why}",
                path.display(),
                target.display()
            );
            Ok(())
        });
        moving.await.map_or_else(End::Trouble, |()| End::Gone)
    }
}

/// Runs disk I/O on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Trouble> + Send + 'static,
) -> Result<T, Trouble> {
    let ended = spawn_blocking(work).await;
    ended.unwrap_or_else(|failed| Err(Trouble::PutOff(failed.to_string())))
}

/// Derives a message id from a file. The same file always yields the same id, and a file that
/// replaces it yields a different one. The id's timestamp is the file's ctime, which users cannot
/// set.
fn id_of(name: &OsStr, stamp: Stamp, content: &[u8]) -> MessageId {
    let (seconds, nanoseconds) = stamp.changed;
    let mut hash = Sha256::new();
    hash.update(stamp.inode.to_be_bytes());
    hash.update(seconds.to_be_bytes());
    hash.update(nanoseconds.to_be_bytes());
    hash.update((content.len() as u64).to_be_bytes());
    hash.update(crc32fast::hash(content).to_be_bytes());
    hash.update(name.as_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    let random = digest.iter().take(16).fold(0_u128, |sum, byte| (sum << 8) | u128::from(*byte));
    let millis = seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000);
    MessageId::new(Timestamp(u64::try_from(millis).unwrap_or_default()), random)
}

#[cfg(test)]
mod tests;
