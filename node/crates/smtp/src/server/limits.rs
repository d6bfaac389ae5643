//! Abuse and resource limits for an inbound SMTP session.

use std::time::Duration;

/// Maximum client errors (unknown commands, bad syntax, wrong order, failed AUTH) between two
/// messages.
const MAX_ERRORS: u32 = 20;
/// Maximum rejected recipients between two messages.
const MAX_REFUSED_RECIPIENTS: u32 = 100;
/// Maximum number of commands that do not advance a transaction that a client may send between two
/// messages.
const MAX_IDLE_COMMANDS: u32 = 100;
/// Hard limit on recipients per message, regardless of the configuration. Recipient indices must
/// fit in the queue's storage keys, and all recipients of a message go into one Raft log entry.
pub(super) const MAX_RECIPIENTS: usize = 10_000;
/// Maximum memory for the recipients of a merge and their variables.
pub(super) const MAX_MERGE_BYTES: usize = 48 * 1024 * 1024;
/// Maximum octets of an overlong line that are discarded before the connection is closed.
pub(super) const MAX_SKIPPED_BYTES: usize = 64 * 1024;
/// Maximum size of a rejected BDAT chunk that is still read to keep the session in sync.
pub(super) const MAX_REFUSED_CHUNK_BYTES: u64 = 64 * 1024 * 1024;
/// No further commands are read while this many octets of replies are waiting to be sent.
pub(super) const MAX_UNSENT_BYTES: usize = 16 * 1024;
/// The minimum average transfer rate in octets per second, enforced once the data timeout has
/// passed.
pub(super) const MIN_RATE_BYTES: u64 = 500;
/// Maximum time to transfer a message, regardless of its size.
pub(super) const MAX_TRANSFER: Duration = Duration::from_secs(3600);
/// Maximum time between messages, even if the client keeps sending commands.
pub(super) const MAX_IDLE_SESSION: Duration = Duration::from_secs(3600);

/// Counts a client's errors and idle commands since its last message.
#[derive(Debug, Default)]
pub(super) struct AbuseCounters {
    errors: u32,
    refused_recipients: u32,
    idle_commands: u32,
}

impl AbuseCounters {
    /// Counts a client error. Returns true if the limit is reached.
    pub(super) fn count_error(&mut self) -> bool {
        self.errors += 1;
        self.errors >= MAX_ERRORS
    }

    /// Counts a rejected recipient. Returns true if the limit is reached.
    pub(super) fn count_refused_recipient(&mut self) -> bool {
        self.refused_recipients += 1;
        self.refused_recipients >= MAX_REFUSED_RECIPIENTS
    }

    /// Counts an idle command. Returns true if the limit is reached.
    pub(super) fn count_idle_command(&mut self) -> bool {
        self.idle_commands += 1;
        self.idle_commands >= MAX_IDLE_COMMANDS
    }

    /// Resets the counters after a message has been accepted.
    pub(super) fn mail_received(&mut self) {
        *self = Self::default();
    }
}
