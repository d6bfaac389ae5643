//! Presents the state of a queue, in the same words for `mtactl`, the console and the REST API.

use serde_json::{Value, json};

use crate::backlog::{Cause, Limit, LimitKind, QueueState, Trouble, Waiting};
use crate::format::time_zoned;
use crate::waves::Wave;

impl QueueState {
    /// The main cause, as in `137 of 150 recipient(s) wait for adaptive shaping at 20/h`. Empty if
    /// the queue is.
    #[must_use]
    pub fn headline(&self) -> String {
        let Some(main) = self.waiting.first() else { return String::new() };
        match main.recipients == self.recipients {
            true => format!("{} recipient(s) wait {}", self.recipients, main.text),
            false => {
                let count = self.count(main.recipients);
                format!("{count} of {} recipient(s) wait {}", self.recipients, main.text)
            }
        }
    }

    /// A number of the queue's recipients, marked if it is an estimate.
    #[must_use]
    pub fn count(&self, recipients: u64) -> String {
        if self.is_estimate { format!("about {recipients}") } else { recipients.to_string() }
    }

    /// The estimates, as in `about 7 h to drain; about 12 will expire first`. Empty if there is
    /// none.
    #[must_use]
    pub fn outlook(&self) -> String {
        let drain = self.drain_s.map(|seconds| format!("about {} to drain", rounded(seconds)));
        let expiring =
            (self.expiring > 0).then(|| format!("about {} will expire first", self.expiring));
        drain.into_iter().chain(expiring).collect::<Vec<_>>().join("; ")
    }

    /// Why the queue is in trouble, as in `blocked, in back-off`. Empty if it is not.
    #[must_use]
    pub fn trouble_text(&self) -> String {
        self.trouble().map(Trouble::text).collect::<Vec<_>>().join(", ")
    }

    /// The recipients that wait for `cause`.
    #[must_use]
    pub fn recipients_with(&self, cause: Cause) -> u64 {
        self.waiting.iter().filter(|one| one.cause() == cause).map(|one| one.recipients).sum()
    }

    /// The state in the JSON output of `mtactl`.
    #[must_use]
    pub fn data(&self) -> Value {
        json!({
            "recipients": self.recipients,
            "waiting": self.waiting.iter().map(Waiting::data).collect::<Vec<_>>(),
            "isEstimate": self.is_estimate,
            "untried": self.untried,
            "limit": self.limit.as_ref().map(Limit::data),
            "drainSeconds": self.drain_s,
            "expiring": self.expiring,
            "pastExpiry": self.past_expiry,
            "oldestSeconds": self.oldest_s,
            "trouble": self.trouble().map(Trouble::name).collect::<Vec<_>>(),
            "lastError": self.last_error,
            "wave": self.waves.iter().map(Wave::data).collect::<Vec<_>>(),
        })
    }
}

impl Waiting {
    /// The text, followed by the command if there is one.
    #[must_use]
    pub fn with_command(&self) -> String {
        match self.command.is_empty() {
            true => self.text.clone(),
            false => format!("{}: {}", self.text, self.command),
        }
    }

    fn data(&self) -> Value {
        json!({
            "cause": self.cause().name(),
            "recipients": self.recipients,
            "subject": self.subject,
            "until": time_zoned(self.until_ms),
            "text": self.text,
            "command": self.command,
            "overrideCommand": self.override_command,
        })
    }
}

impl Limit {
    /// The limit with its value, as in `max-msg-rate 100/h` or `adaptive shaping at 20/h`.
    #[must_use]
    pub fn text(&self) -> String {
        let at = if self.kind() == LimitKind::Shaping { "at " } else { "" };
        let text = match self.value.is_empty() {
            true => self.name.clone(),
            false => format!("{} {at}{}", self.name, self.value),
        };
        if self.queue.starts_with("*/") { format!("{text} of {}", self.queue) } else { text }
    }

    fn data(&self) -> Value {
        json!({
            "kind": self.kind().name(),
            "name": self.name,
            "queue": self.queue,
            "value": self.value,
            "perHour": self.per_hour,
        })
    }
}

impl Cause {
    /// Whether the mail waits until someone releases or resumes it.
    #[must_use]
    pub const fn is_stopped(self) -> bool {
        use Cause::{Held, JobPaused, QueuePaused, TenantPaused, UserPaused};
        matches!(self, Held | QueuePaused | JobPaused | TenantPaused | UserPaused)
    }

    /// The name in JSON and metrics, such as `queue_paused`.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("CAUSE_").to_ascii_lowercase()
    }
}

impl LimitKind {
    /// The name in JSON, such as `connect_rate`.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("LIMIT_KIND_").to_ascii_lowercase()
    }
}

impl Trouble {
    /// The name in JSON and metrics, such as `no_source`.
    #[must_use]
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("TROUBLE_").to_ascii_lowercase()
    }

    /// A few words for a table. Nodes report trouble to each other in this form, so the texts must
    /// not change.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Unspecified => "in trouble",
            Self::Blocked => "blocked",
            Self::Unreachable => "hosts unavailable",
            Self::NoSource => "no source address",
            Self::Expiring => "mail will expire",
            Self::Throttled => "throttled",
            Self::Stalled => "nothing delivered",
            Self::Backoff => "in back-off",
            Self::Paused => "paused",
            Self::Wave => "wave of refusals",
        }
    }
}

/// A duration in its largest fitting unit, because an estimate is no more exact than that.
fn rounded(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{} s", seconds.max(1)),
        120..7200 => format!("{} min", (seconds + 30) / 60),
        7200..172_800 => format!("{} h", (seconds + 1800) / 3600),
        _ => format!("{} days", seconds.saturating_add(43_200) / 86_400),
    }
}
