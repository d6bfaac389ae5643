//! Sending replies: error counting, closing the session, and logging the SMTP transcript.

use super::action::{Action, LogLine};
use super::state::{Server, State};
use crate::reply::Reply;

/// Maximum characters in a logged line.
const MAX_LOGGED_CHARS: usize = 1000;

impl Server {
    /// Sends a reply. With `disconnect-on-transient-error`, a transient error closes the session
    /// instead.
    pub(super) fn send(&mut self, reply: &Reply) {
        if self.session.suppression.withholds(reply) {
            return;
        }
        if reply.is_transient() && self.settings().disconnect_on_transient_error {
            return self.close();
        }
        self.write(reply);
    }

    /// Replies to a client error and counts it. Too many errors close the session.
    pub(super) fn send_error(&mut self, reply: Reply) {
        if self.session.abuse_counters.count_error() {
            self.close_with(Reply::new(421, 7, 0, "too many errors"));
        } else {
            self.send(&reply);
        }
    }

    /// Rejects a recipient. Rejections are not counted against clients that may relay, since their
    /// long lists always contain some bad addresses.
    pub(super) fn refuse_recipient(&mut self, reply: Reply) {
        let trusted = self.settings().always_allow_relaying;
        if !trusted && self.session.abuse_counters.count_refused_recipient() {
            self.close_with(Reply::new(421, 7, 0, "too many refused recipients"));
        } else {
            self.send(&reply);
        }
    }

    /// Replies to a command that does not advance a mail transaction, and counts it. Too many of
    /// them close the session.
    pub(super) fn send_idle(&mut self, reply: Reply) {
        if self.session.abuse_counters.count_idle_command() {
            self.close_with(Reply::new(421, 7, 0, "too many commands without mail"));
        } else {
            self.send(&reply);
        }
    }

    /// Sends a reply and closes the session.
    pub(super) fn close_with(&mut self, reply: Reply) {
        self.write(&reply);
        self.close();
    }

    pub(super) fn close_for_shutdown(&mut self) {
        let text = format!("{} is shutting down", self.setup.host_name);
        self.close_with(Reply::new(421, 3, 2, text));
    }

    fn close(&mut self) {
        self.state = State::Closed;
        self.next = Some(Action::Close);
    }

    pub(super) const fn is_closing(&self) -> bool {
        matches!(self.next, Some(Action::Close))
    }

    pub(super) fn log_received(&mut self, line: &[u8]) {
        if self.settings().log_commands {
            let shown = sanitize(masked(&String::from_utf8_lossy(line)));
            self.log.push_back(LogLine::Received(shown));
        }
    }

    fn write(&mut self, reply: &Reply) {
        let start = self.unsent.len();
        reply.write(&mut self.unsent);
        if self.settings().log_commands {
            let text = String::from_utf8_lossy(&self.unsent[start..]);
            let lines: Vec<LogLine> =
                text.lines().map(|line| LogLine::Sent(sanitize(line))).collect();
            self.log.extend(lines);
        }
    }
}

/// Cuts an AUTH command off after its mechanism, to hide the credentials. Other lines are returned
/// unchanged.
fn masked(line: &str) -> &str {
    // Any characters other than those of a word may separate the arguments.
    let is_gap = |c: char| !c.is_ascii_graphic();
    let Some((verb, arguments)) = line.trim_start_matches(is_gap).split_once(is_gap) else {
        return line;
    };
    let mechanism = arguments.trim_start_matches(is_gap);
    match mechanism.find(is_gap) {
        Some(end) if verb.eq_ignore_ascii_case("AUTH") => {
            &line[..line.len() - mechanism.len() + end]
        }
        _ => line,
    }
}

/// Truncates a line and replaces control characters, to prevent log injection.
fn sanitize(text: &str) -> String {
    text.chars()
        .take(MAX_LOGGED_CHARS)
        .map(|c| if c.is_control() || c == '\u{fffd}' { '?' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_logged() {
        assert_eq!(masked("AUTH PLAIN AHRpbQ=="), "AUTH PLAIN");
        assert_eq!(masked("auth  PLAIN AHRpbQ=="), "auth  PLAIN");
        assert_eq!(masked("AUTH\tPLAIN\tAHRpbQ=="), "AUTH\tPLAIN");
        assert_eq!(masked("AUTH LOGIN"), "AUTH LOGIN");
        assert_eq!(masked("MAIL FROM:<a@b.c> SIZE=1"), "MAIL FROM:<a@b.c> SIZE=1");
    }

    #[test]
    fn a_logged_line_is_one_line() {
        assert_eq!(sanitize("a\r\nb\u{1b}[0m\u{fffd}"), "a??b?[0m?");
        assert_eq!(sanitize(&"x".repeat(5000)).len(), MAX_LOGGED_CHARS);
    }
}
