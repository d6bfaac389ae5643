//! Progress of a long command, on standard error.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use tokio::time::Instant;

/// The interval between updates of the line on a terminal.
pub(crate) const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between lines in a file or a pipe.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A status line. On a terminal it is rewritten in place, and erased when the value is dropped.
pub(crate) struct Progress {
    is_terminal: bool,
    is_shown: bool,
    updated: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { is_terminal: io::stderr().is_terminal(), is_shown: false, updated: Instant::now() }
    }

    /// Shows a new status, unless the last one is recent.
    pub(crate) fn update(&mut self, status: impl FnOnce() -> String) {
        let interval = if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        if self.updated.elapsed() < interval {
            return;
        }
        (self.updated, self.is_shown) = (Instant::now(), self.is_terminal);
        let _closed = if self.is_terminal {
            write!(io::stderr(), "\r{}\x1b[K", status())
        } else {
            writeln!(io::stderr(), "{}", status())
        };
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _closed = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
