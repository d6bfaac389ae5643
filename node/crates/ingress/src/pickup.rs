//! The pickup directory: imports messages from files through the same path as messages submitted by
//! clients.
//!
//! A file is removed once the queue has committed its message. If the node crashes between the
//! commit and the removal, the file is imported again. The message id is derived from the file, so
//! the queue then detects the duplicate. A problem with one file does not affect the others. While
//! the queue cannot store anything, files stay in place.

pub(crate) mod bsmtp;
mod disk;
pub(crate) mod envelope_lines;
pub(crate) mod lines;
mod open_files;
mod parse_error;
pub(crate) mod parser;
mod watch;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::fair_share::Party;
use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;
use convoy_config::settings::{Config, InboundChecks, Pickup, SourceSettings};
use convoy_message::schedule::Timing;
use convoy_smtp::merge::{Batch, MessageOrBatch, apply_verp};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::Incoming;
use convoy_state::model::{Pressure, Submission, SubmitError};
use convoy_state::sharing::{BodyOwner, Sharing};
use futures_util::{StreamExt as _, stream};
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

use self::disk::ImportError;
use self::parser::PickupParser;
use self::watch::{FileStamp, FileTracker, MAX_FILES_PER_SCAN, RENAMED_QUIET_PERIOD, ReadyFile};
use crate::admission::ByteLease;
use crate::admission::bytes::Class;
use crate::context::{IdSource, IngressContext, NotAdmitted, Phase};
use crate::filter::Chain;
use crate::mail_merge::{BatchError, Progress};
use crate::submission::sharing::Submitter;
use crate::submission::{Reception, SubmitChannel};
use crate::tenants::refusal::is_throttled;

/// Interval between scans of an idle directory.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum back-off between scans while nothing can be stored.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Maximum number of files imported concurrently. After a crash, up to this many files may still be
/// in the directory although their messages are stored.
const MAX_CONCURRENT_FILES: usize = 32;
/// Retry delay for a file that cannot be imported or moved.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Interval between attempts to remove a file whose message is stored.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The outcome of importing a file.
enum FileOutcome {
    /// The file has left the pickup directory.
    Gone,
    /// The message is stored, but the file cannot be removed.
    Stuck(String),
    Failed(ImportError),
}

/// Imports files until the node stops.
pub(crate) async fn run(shared: Arc<IngressContext>) {
    let mut phase = shared.phase.clone();
    let mut scanner = Scanner::new(Arc::clone(&shared));
    loop {
        let pause = {
            let _at_work = shared.picking_up.lock().await;
            scanner.run_once().await
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = scanner.watch.open.rename(), if scanner.is_idle => {}
            // An error means that ingress has been dropped, so stop in that case too.
            _ = phase.wait_for(|phase| matches!(phase, Phase::Draining | Phase::Ending)) => return,
        }
    }
}

/// The source settings for messages from pickup files.
pub(crate) fn pickup_source_settings(config: &Config) -> Arc<SourceSettings> {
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
    source.remove_headers.push(parser::SENDER_OVERRIDE.to_owned());
    Arc::new(source)
}

/// The progress of files of which only some per-recipient messages are stored, keyed by file name.
/// Each value holds the id of the file's first message and records which messages are stored. The
/// queue's own duplicate detection is not enough here: it forgets ids after ten minutes, and the
/// retry of the file may come later than that.
type PartialImports = Mutex<HashMap<OsString, (MessageId, Progress)>>;

/// Scans the pickup directory periodically.
struct Scanner {
    shared: Arc<IngressContext>,
    /// The directories being scanned, and whether they have been created.
    pickup: Option<Pickup>,
    is_prepared: bool,
    watch: FileTracker,
    /// Whether the last scan has left nothing to do, so that a new file starts the next at once.
    is_idle: bool,
    partial: Arc<PartialImports>,
    /// While backing off: the reason that nothing can be imported, and the delay until the next
    /// scan.
    backoff: Option<(String, Duration)>,
}

impl Scanner {
    fn new(shared: Arc<IngressContext>) -> Self {
        let (watch, begun) = (FileTracker::default(), Arc::default());
        Self {
            shared,
            pickup: None,
            is_prepared: false,
            watch,
            is_idle: false,
            partial: begun,
            backoff: None,
        }
    }

    /// Scans once and imports the files found. Returns the delay until the next scan.
    async fn run_once(&mut self) -> Duration {
        self.is_idle = false;
        let config = self.shared.config.load_full();
        let Some(pickup) = config.server.pickup.clone() else {
            self.pickup = None;
            return SCAN_INTERVAL;
        };
        if !self.shared.can_import_files() {
            return SCAN_INTERVAL;
        }
        let found = match self.scan_blocking(&pickup).await {
            Ok(found) => found,
            Err(error) => return self.back_off(format!("{}: {error}", pickup.directory.display())),
        };
        let is_full = found.len() == MAX_FILES_PER_SCAN;
        let source = pickup_source_settings(&config);
        let (shared, begun) = (Arc::clone(&self.shared), Arc::clone(&self.partial));
        let is_held_up = AtomicBool::new(false);
        let importer =
            Arc::new(Importer { shared, config, source, pickup, partial: begun, is_held_up });
        let take = |file| Arc::clone(&importer).import(file);
        let mut importing = stream::iter(found).map(take).buffer_unordered(MAX_CONCURRENT_FILES);
        let mut blocker = None;
        while let Some((name, end)) = importing.next().await {
            blocker = self.record(&importer.pickup, &name, end).or(blocker);
        }
        match blocker {
            Some(why) => self.back_off(why),
            None => {
                if self.backoff.take().is_some() {
                    info!("pickup resumed");
                }
                if importer.is_held_up.load(Ordering::Relaxed) {
                    return SCAN_INTERVAL;
                }
                self.is_idle = !is_full && self.watch.renamed.is_empty();
                match (is_full, self.is_idle) {
                    (true, _) => Duration::ZERO,
                    (false, false) => RENAMED_QUIET_PERIOD,
                    (false, true) => SCAN_INTERVAL,
                }
            }
        }
    }

    /// Scans the directory and returns the files that are complete.
    async fn scan_blocking(&mut self, pickup: &Pickup) -> io::Result<Vec<ReadyFile>> {
        if self.pickup.as_ref() != Some(pickup) {
            self.pickup = Some(pickup.clone());
            self.is_prepared = false;
            self.watch = FileTracker::default();
        }
        let (now, is_prepared, pickup) = (monotonic(), self.is_prepared, pickup.clone());
        let mut watch = std::mem::take(&mut self.watch);
        let scanning = spawn_blocking(move || {
            let found = scan_blocking(&pickup, is_prepared, now, &mut watch);
            (watch, found)
        });
        let (watch, found) = scanning.await.map_err(io::Error::other)?;
        self.watch = watch;
        self.partial.lock().retain(|name, _| self.watch.knows(name));
        // After a failed scan, recreate missing directories next time.
        self.is_prepared = found.is_ok();
        found
    }

    /// Records the outcome for a file. Returns the reason if the failure blocks all files.
    fn record(&mut self, pickup: &Pickup, name: &OsStr, end: FileOutcome) -> Option<String> {
        let path = || pickup.directory.join(name).display().to_string();
        match end {
            FileOutcome::Gone => self.watch.forget(name),
            FileOutcome::Stuck(why) => {
                error!(
                    "pickup: {} was imported but cannot be removed: {why}; no other file is \
                     imported until it is gone",
                    path()
                );
                self.watch.defer(name, monotonic() + REMOVE_RETRY_INTERVAL, true);
            }
            FileOutcome::Failed(ImportError::RetryLater(why) | ImportError::Invalid(why)) => {
                warn!("pickup: cannot import {}, will retry: {why}", path());
                self.watch.defer(name, monotonic() + RETRY_DELAY, false);
            }
            FileOutcome::Failed(ImportError::RetrySoon) => {
                self.watch.defer(name, monotonic() + SCAN_INTERVAL, false);
            }
            FileOutcome::Failed(ImportError::AllBlocked(why)) => return Some(why),
        }
        None
    }

    /// Backs off exponentially because nothing can be imported. Returns the delay until the next
    /// scan.
    fn back_off(&mut self, why: String) -> Duration {
        let (pause, is_known) = match &self.backoff {
            Some((known, pause)) => ((*pause * 2).min(MAX_BACKOFF), *known == why),
            None => (SCAN_INTERVAL, false),
        };
        if !is_known {
            warn!("pickup suspended: {why}");
        }
        self.backoff = Some((why, pause));
        pause
    }
}

/// The blocking part of a scan.
fn scan_blocking(
    pickup: &Pickup,
    is_prepared: bool,
    now: Instant,
    watch: &mut FileTracker,
) -> io::Result<Vec<ReadyFile>> {
    if !is_prepared {
        disk::prepare(pickup)?;
    }
    // The listing has the files that were renamed before it, and is no newer than `open`.
    watch.open.update(&pickup.directory);
    watch.renamed = std::mem::take(&mut watch.open.renamed);
    let names = disk::names(&pickup.directory)?;
    watch.open.update(&pickup.directory);
    Ok(watch.scan(now, names, |name| disk::stamp(&pickup.directory.join(name))))
}

impl IngressContext {
    /// Whether files may be imported now.
    fn can_import_files(&self) -> bool {
        *self.phase.borrow() == Phase::Running
            && self.inbox.pressure() == Pressure::Normal
            && !self.memory.is_short()
    }
}

/// The parsed content of a file.
enum Content {
    /// A single message for all recipients.
    Whole(Box<Submission>),
    /// A single message that has content filters, and its id.
    Unscanned(Box<Incoming>, MessageId, Chain),
    /// One message per recipient, and the id of the first.
    Each(Box<Batch>, MessageId),
}

/// Imports the files found by one scan.
struct Importer {
    shared: Arc<IngressContext>,
    config: Arc<Config>,
    source: Arc<SourceSettings>,
    pickup: Pickup,
    partial: Arc<PartialImports>,
    /// Whether the files' tenant can submit nothing, so that the remaining files need not be read.
    is_held_up: AtomicBool,
}

impl Importer {
    async fn import(self: Arc<Self>, file: ReadyFile) -> (OsString, FileOutcome) {
        let name = file.name.clone();
        let end = match self.store(&file).await {
            Ok(()) => self.remove(file).await,
            Err(ImportError::Invalid(why)) => self.move_to_bad_directory(file, why).await,
            Err(trouble) => FileOutcome::Failed(trouble),
        };
        (name, end)
    }

    /// Stores the message of a file, unless it is already stored.
    async fn store(self: &Arc<Self>, file: &ReadyFile) -> Result<(), ImportError> {
        if file.stored {
            return Ok(());
        }
        if !self.shared.can_import_files() || self.is_held_up.load(Ordering::Relaxed) {
            return Err(ImportError::RetrySoon);
        }
        let max = self.config.server.max_bytes_in_flight;
        let party = Party::of(self.source.default_tenant.as_deref());
        let mut lease = self.shared.lease(party, Class::Relay);
        // Request no more than `max` bytes. A larger lease would never be granted, so an oversized
        // file would be retried forever instead of being rejected when it is read.
        if !lease.grow(file.stamp.size_bytes.min(max)).await {
            // Memory will be freed as other messages are stored, so retry soon.
            return Err(ImportError::RetrySoon);
        }
        let (this, read) = (Arc::clone(self), file.clone());
        let admitted = match blocking(move || this.read(&read)).await? {
            Content::Whole(submission) => {
                let admitted = self.shared.admit(&self.config, *submission).await;
                admitted.map_err(|reply| self.refused(&reply))?
            }
            Content::Unscanned(incoming, id, chain) => {
                let reception = self.reception(id);
                let admitting = self.shared.admit_filtered(&chain, &reception, *incoming, &lease);
                let admitted = Box::pin(admitting).await.map_err(|why| self.not_admitted(why))?;
                let Some(admitted) = admitted else {
                    self.log_repetition(file, id);
                    return Ok(());
                };
                admitted
            }
            Content::Each(batch, first) => {
                return self.store_each(file, &batch, &lease, first).await;
            }
        };
        let (submission, reservation) = admitted;
        let (id, recipients) = (submission.envelope.id, submission.envelope.recipients.len());
        let size_bytes = submission.envelope.size_bytes;
        let sharing = Sharing { owner: self.body_owner(), merge: None };
        let accepted =
            self.shared.commit(submission, &reservation, sharing, IdSource::Repeatable).await;
        let accepted = accepted.map_err(|error| match error {
            SubmitError::TooLarge => ImportError::Invalid(error.to_string()),
            _ => ImportError::AllBlocked(error.to_string()),
        })?;
        if accepted.repeated {
            self.log_repetition(file, id);
            return Ok(());
        }
        self.shared.counters.record_message(recipients, size_bytes);
        if self.source.log_connections {
            info!("pickup: {} stored as message {id}", self.path(file).display());
        }
        Ok(())
    }

    /// Stores a file as one message per recipient. A failure does not hold up other files.
    async fn store_each(
        &self,
        file: &ReadyFile,
        batch: &Batch,
        text: &ByteLease,
        first: MessageId,
    ) -> Result<(), ImportError> {
        let before = self.partial.lock().remove(&file.name).filter(|(id, _)| *id == first);
        let mut progress = before.map(|(_, progress)| progress).unwrap_or_default();
        let (config, owner) = (&self.config, self.body_owner());
        let stored =
            self.shared.submit_file(config, owner, batch, text, first, &mut progress).await;
        if matches!(stored, Err(BatchError::Failed(_))) {
            self.partial.lock().insert(file.name.clone(), (first, progress));
        }
        stored.map_err(|unstored| match unstored {
            BatchError::Refused(reply) => ImportError::Invalid(bsmtp::reply_text(&reply)),
            BatchError::Failed(reply) if is_throttled(&reply) => self.refused(&reply),
            BatchError::Failed(reply) => ImportError::RetryLater(bsmtp::reply_text(&reply)),
        })?;
        if self.source.log_connections {
            let (path, all) = (self.path(file), batch.recipients.len());
            info!("pickup: {} stored as {all} messages starting at {first}", path.display());
        }
        Ok(())
    }

    /// What to do with a file whose message is rejected. After a temporary rejection it waits.
    fn refused(&self, reply: &Reply) -> ImportError {
        if !reply.is_transient() {
            return ImportError::Invalid(bsmtp::reply_text(reply));
        }
        if !is_throttled(reply) {
            return ImportError::AllBlocked(bsmtp::reply_text(reply));
        }
        if !self.shared.tenants.has_any_room(&self.source) {
            self.is_held_up.store(true, Ordering::Relaxed);
        }
        ImportError::RetrySoon
    }

    /// Like [`Self::refused`]. A file that a filter defers waits without holding up other files.
    fn not_admitted(&self, why: NotAdmitted) -> ImportError {
        match why {
            NotAdmitted::Filtered(reply) if reply.is_transient() => {
                ImportError::RetryLater(bsmtp::reply_text(&reply))
            }
            NotAdmitted::Filtered(reply) | NotAdmitted::Refused(reply) => self.refused(&reply),
        }
    }

    fn log_repetition(&self, file: &ReadyFile, id: MessageId) {
        info!("pickup: {} was already stored as message {id}", self.path(file).display());
    }

    fn body_owner(&self) -> BodyOwner {
        Submitter::Pickup(&self.pickup.directory).body_owner()
    }

    fn path(&self, file: &ReadyFile) -> PathBuf {
        self.pickup.directory.join(&file.name)
    }

    /// Reads a file and converts it into a submission. Performs blocking I/O.
    fn read(&self, file: &ReadyFile) -> Result<Content, ImportError> {
        let max = self.config.server.max_bytes_in_flight;
        let max_bytes = self.source.max_message_size_bytes.map_or(max, |own| own.min(max));
        let content = disk::read(&self.path(file), file.stamp, max_bytes)?;
        let reading = PickupParser {
            settings: Arc::clone(&self.source),
            host_name: self.config.origin_domain().to_owned(),
            remove_dot: self.pickup.remove_dot,
            max_bytes,
            now: monotonic(),
        };
        let bad = |fault: parse_error::PickupParseError| ImportError::Invalid(fault.to_string());
        let posting = match reading.parse(&content).map_err(bad)? {
            MessageOrBatch::Whole(whole) => apply_verp(whole),
            each @ MessageOrBatch::Each(_) => each,
        };
        let id = id_of(&file.name, file.stamp, &content);
        let incoming = match posting {
            MessageOrBatch::Whole(whole) => *whole,
            MessageOrBatch::Each(batch) => {
                // Start at `id + 1`. `id` itself is what the file gets when it is stored as one
                // message for all recipients, and the queue must not mistake that message and the
                // first recipient's message for duplicates.
                let first = MessageId::new(id.time(), id.0.wrapping_add(1));
                return Ok(Content::Each(batch, first));
            }
        };
        let chain = Chain::of(&self.config, &self.shared.tenants, None, &incoming.settings);
        if let Some(chain) = chain.map_err(|reply| self.refused(&reply))? {
            return Ok(Content::Unscanned(Box::new(incoming), id, chain));
        }
        let submission =
            self.reception(id).compose(incoming).map_err(|reply| self.refused(&reply))?;
        Ok(Content::Whole(Box::new(submission)))
    }

    fn reception(&self, id: MessageId) -> Reception<'_> {
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Reception {
            api_key: None,
            config: &self.config,
            tenants: &self.shared.tenants,
            tenant: None,
            round_robin: &self.shared.round_robin,
            mx_cache: self.shared.mx_cache.as_deref(),
            channel: SubmitChannel::Pickup,
            client: here,
            local: here,
            findings: None,
            timing: Timing::default(),
            transactional: self.config.is_transactional_source(&self.source, None, None),
            id,
            at: Timestamp::now(),
        }
    }

    async fn remove(self: Arc<Self>, file: ReadyFile) -> FileOutcome {
        let removing = blocking(move || {
            disk::remove(&self.path(&file), file.stamp)
                .map_err(|error| ImportError::RetryLater(error.to_string()))
        });
        match removing.await {
            Ok(()) => FileOutcome::Gone,
            Err(
                ImportError::RetryLater(why)
                | ImportError::Invalid(why)
                | ImportError::AllBlocked(why),
            ) => FileOutcome::Stuck(why),
            Err(ImportError::RetrySoon) => FileOutcome::Gone,
        }
    }

    async fn move_to_bad_directory(self: Arc<Self>, file: ReadyFile, why: String) -> FileOutcome {
        let moving = blocking(move || {
            let path = self.path(&file);
            let target = disk::move_to_bad_directory(&path, &self.pickup.bad_directory).map_err(
                |error| {
                    ImportError::RetryLater(format!(
                        "{why}; cannot move the file to the bad directory: {error}"
                    ))
                },
            )?;
            warn!(
                "pickup: rejected {} and moved it to {}: {why}",
                path.display(),
                target.display()
            );
            Ok(())
        });
        moving.await.map_or_else(FileOutcome::Failed, |()| FileOutcome::Gone)
    }
}

/// Runs disk I/O on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImportError> + Send + 'static,
) -> Result<T, ImportError> {
    let ended = spawn_blocking(work).await;
    ended.unwrap_or_else(|failed| Err(ImportError::RetryLater(failed.to_string())))
}

/// Derives a message id from a file. The same file always yields the same id, and a file that
/// replaces it yields a different one. The id's timestamp is the file's ctime, which users cannot
/// set.
fn id_of(name: &OsStr, stamp: FileStamp, content: &[u8]) -> MessageId {
    let (seconds, nanoseconds) = stamp.ctime;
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
