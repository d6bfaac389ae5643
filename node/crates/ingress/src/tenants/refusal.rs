//! The reasons for which a tenant's mail is rejected, with their replies, counters and log lines.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_smtp::reply::{Remedy, Reply};
use tracing::{info, warn};

/// The minimum time between two log lines for the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The reply code for a tenant that must wait. Nothing else answers a complete message with it.
const WAIT_CODE: u16 = 450;
/// How long a client of a suspended tenant is asked to wait.
const SUSPENDED_WAIT: Remedy = Remedy::Wait(Some(60));

/// Why mail is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalKind {
    UnknownTenant,
    UnknownUser,
    Suspended,
    SenderDomain,
    Vmta,
    NoVmta,
    NoFilter,
    MessageRate,
    RecipientRate,
    QueuedRecipients,
    QueuedBytes,
    DiskShare,
}

/// The metric label of each reason, in the order of their declaration.
const LABELS: [&str; 12] = [
    "unknown-tenant",
    "unknown-user",
    "suspended",
    "sender-domain",
    "vmta",
    "no-vmta",
    "no-filter",
    "message-rate",
    "recipient-rate",
    "queued-recipients",
    "queued-bytes",
    "disk-share",
];

/// A rejection that has not been counted yet.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: RefusalKind,
    pub(crate) text: String,
    pub(crate) remedy: Option<Remedy>,
}

/// Whether the reply to a submission says that its tenant is at a limit or suspended.
pub(crate) const fn is_throttled(reply: &Reply) -> bool {
    reply.code() == WAIT_CODE
}

/// What a client can do about a reply for which [`is_throttled`] holds.
pub(crate) fn remedy(reply: &Reply) -> Option<Remedy> {
    is_throttled(reply).then_some(reply.remedy.unwrap_or(Remedy::Wait(None)))
}

/// The rejections since startup.
#[derive(Default)]
pub(crate) struct Refusals {
    counts: [AtomicU64; LABELS.len()],
    logged_at: Mutex<[Option<Instant>; LABELS.len()]>,
    is_quiet: bool,
}

impl Refusals {
    /// Rejections that are not logged.
    pub(crate) fn quiet() -> Self {
        Self { is_quiet: true, ..Self::default() }
    }

    /// Counts and logs a rejection, and returns its reply.
    pub(crate) fn reply(&self, Refusal { reason, text, remedy }: Refusal) -> Reply {
        self.counts[reason as usize].fetch_add(1, Ordering::Relaxed);
        let (code, subject, detail) = match reason {
            RefusalKind::UnknownTenant | RefusalKind::NoVmta | RefusalKind::NoFilter => (451, 3, 5),
            RefusalKind::UnknownUser => (451, 7, 0),
            RefusalKind::SenderDomain | RefusalKind::Vmta => (550, 7, 1),
            RefusalKind::Suspended
            | RefusalKind::MessageRate
            | RefusalKind::RecipientRate
            | RefusalKind::QueuedRecipients
            | RefusalKind::QueuedBytes
            | RefusalKind::DiskShare => (WAIT_CODE, 7, 1),
        };
        if !self.is_quiet && self.is_log_due(reason) {
            match reason {
                RefusalKind::UnknownTenant | RefusalKind::NoVmta | RefusalKind::NoFilter => {
                    warn!("mail is refused: {text}")
                }
                _ => info!("mail is refused: {}", text.replace(char::is_control, "?")),
            }
        }
        let mut reply = Reply::new(code, subject, detail, text);
        reply.remedy = if reason == RefusalKind::Suspended { Some(SUSPENDED_WAIT) } else { remedy };
        reply
    }

    fn is_log_due(&self, reason: RefusalKind) -> bool {
        let (now, mut logged_at) = (monotonic(), self.logged_at.lock());
        let last = &mut logged_at[reason as usize];
        let is_due = last.is_none_or(|last| now.saturating_duration_since(last) >= LOG_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    /// The label and count of every reason.
    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        LABELS.into_iter().zip(self.counts.iter().map(|n| n.load(Ordering::Relaxed))).collect()
    }
}
