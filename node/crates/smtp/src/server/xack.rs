//! `XACK OFF`: suppresses the replies to `RCPT` and `XDFN`. If one of these commands is rejected
//! while replies are suppressed, the rejection is reported when the message data starts, and the
//! whole message is rejected.

use crate::reply::Reply;

/// Maximum characters of a rejected command that are quoted back to the client.
const MAX_SHOWN_CHARS: usize = 200;

/// The state of reply suppression under `XACK OFF`.
#[derive(Default)]
pub(super) struct ReplySuppression {
    /// Whether `XACK OFF` is in effect.
    is_enabled: bool,
    line: ReplyMode,
    /// The first rejection that was withheld, including the command that caused it.
    refusal: Option<Reply>,
}

/// How the reply to the current command is handled.
#[derive(Default)]
enum ReplyMode {
    #[default]
    Sent,
    Withheld,
    Refused(Reply),
}

impl ReplySuppression {
    pub(super) const fn set(&mut self, asked: bool) {
        self.is_enabled = asked;
    }

    /// Decides whether the reply to a command will be withheld. Call this before executing the
    /// command line, which begins with `start`.
    pub(super) fn begin(&mut self, start: &[u8]) {
        let verb = start.get(..4).unwrap_or_default();
        let quiet = verb.eq_ignore_ascii_case(b"RCPT") || verb.eq_ignore_ascii_case(b"XDFN");
        self.line = if self.is_enabled && quiet { ReplyMode::Withheld } else { ReplyMode::Sent };
    }

    /// Whether this reply must be withheld.
    pub(super) fn withholds(&mut self, reply: &Reply) -> bool {
        match &self.line {
            ReplyMode::Sent => return false,
            ReplyMode::Withheld if reply.code() >= 400 => {
                self.line = ReplyMode::Refused(reply.clone())
            }
            ReplyMode::Withheld | ReplyMode::Refused(_) => {}
        }
        true
    }

    /// Remembers the first withheld rejection, together with the command that caused it. Call this
    /// after executing a command line.
    pub(super) fn end(&mut self, line: &[u8]) {
        let ReplyMode::Refused(reply) = std::mem::take(&mut self.line) else { return };
        if self.refusal.is_none() {
            let line = String::from_utf8_lossy(line);
            let shown: String = line.trim_end().chars().take(MAX_SHOWN_CHARS).collect();
            self.refusal = Some(reply.line(shown));
        }
    }

    /// Removes and returns the withheld rejection, if any. The caller uses it to reject the whole
    /// message.
    pub(super) const fn take_refusal(&mut self) -> Option<Reply> {
        self.refusal.take()
    }
}
