//! Formats the cause and the duration of a wait, as shown in a recipient's history.

use crate::delays::{Delay, DelayCause};
use crate::format::{age, time};

impl Delay {
    /// The name of the cause, for programs and for people.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.cause() {
            DelayCause::Unspecified => "delayed",
            DelayCause::QueueFailure => "queue-failure",
            DelayCause::Hold => "held",
            DelayCause::Pause => "paused",
            DelayCause::Suspension => "suspended",
            DelayCause::Backoff => "back-off",
            DelayCause::Limit => "limited",
            DelayCause::Schedule => "scheduled",
        }
    }

    /// How long the delay has lasted, such as `for 5m, until 2026-01-30 09:19:02`.
    #[must_use]
    pub fn extent(&self) -> String {
        if self.until_ms == 0 {
            return "continues".to_owned();
        }
        let lasted = age(self.until_ms.saturating_sub(self.since_ms).div_ceil(1000));

        format!("for {lasted}, until {}", time(self.until_ms))
    }
}
