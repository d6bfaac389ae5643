//! The latest log lines, which are kept in memory for support bundles, wherever the log goes.

use std::collections::VecDeque;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_presentation::redact::is_transcript;
use tracing::Level;

/// How many lines are kept. A line has about 8 KiB at most.
const MAX_LINES: usize = 1000;

/// The latest lines, oldest first.
#[derive(Debug, Default)]
pub(super) struct Tail(Mutex<VecDeque<(Timestamp, Level, String)>>);

impl Tail {
    /// Keeps a line, unless it belongs to a transcript, which no redaction can make safe.
    pub(super) fn push(&self, at: Timestamp, level: Level, text: &str) {
        if is_transcript(text) {
            return;
        }
        let line = (at, level, text.to_owned());
        let mut lines = self.0.lock();
        if lines.len() >= MAX_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    pub(super) fn lines(&self) -> Vec<(Timestamp, Level, String)> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_lines_are_kept_without_transcripts() {
        let (tail, now) = (Tail::default(), Timestamp::now());
        for n in 0..=MAX_LINES {
            tail.push(now, Level::INFO, &format!("line {n}"));
            tail.push(now, Level::INFO, "(7) >>> hello");
        }
        let lines = tail.lines();
        assert_eq!((lines.len(), lines[0].2.as_str()), (MAX_LINES, "line 1"));
    }
}
