//! `XACK OFF`: recipients and their variables are not answered. What was refused meanwhile is told
//! when the message comes, and the message with it is refused.

use crate::reply::Reply;

/// Characters of a refused line that are repeated to the client.
const MAX_SHOWN_CHARS: usize = 200;

/// What the client does not want to hear.
#[derive(Default)]
pub(super) struct Silence {
    /// `XACK OFF` holds.
    asked: bool,
    line: Line,
    /// The first refusal that was kept back, and the line that it was for.
    refusal: Option<Reply>,
}

/// The command at hand.
#[derive(Default)]
enum Line {
    #[default]
    Answered,
    Unanswered,
    Refused(Reply),
}

impl Silence {
    pub(super) const fn set(&mut self, asked: bool) {
        self.asked = asked;
    }

    /// A line is about to be obeyed that starts like this.
    pub(super) fn begin(&mut self, start: &[u8]) {
        let verb = start.get(..4).unwrap_or_default();
        let quiet = verb.eq_ignore_ascii_case(b"RCPT") || verb.eq_ignore_ascii_case(b"XDFN");
        self.line = if self.asked && quiet { Line::Unanswered } else { Line::Answered };
    }

    /// Must this reply not be sent?
    pub(super) fn keeps(&mut self, reply: &Reply) -> bool {
        match &self.line {
            Line::Answered => return false,
            Line::Unanswered if reply.code() >= 400 => self.line = Line::Refused(reply.clone()),
            Line::Unanswered | Line::Refused(_) => {}
        }
        true
    }

    /// The line has been obeyed.
    pub(super) fn end(&mut self, line: &[u8]) {
        let Line::Refused(reply) = std::mem::take(&mut self.line) else { return };
        if self.refusal.is_none() {
            let line = String::from_utf8_lossy(line);
            let shown: String = line.trim_end().chars().take(MAX_SHOWN_CHARS).collect();
            self.refusal = Some(reply.line(shown));
        }
    }

    /// Why the message that now comes is refused.
    pub(super) const fn take_refusal(&mut self) -> Option<Reply> {
        self.refusal.take()
    }
}
