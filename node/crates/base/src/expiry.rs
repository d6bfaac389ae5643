//! When Convoy starts to warn that a certificate expires.

use std::time::Duration;

use crate::clock::Timestamp;

/// The longest time before its expiry for which a certificate causes warnings.
pub const WARNING_MAX: Duration = Duration::from_secs(14 * 86_400);

/// The time after which a certificate with this validity causes warnings: the last quarter of its
/// lifetime, up to [`WARNING_MAX`]. ACME clients renew when a third is left, so a certificate that
/// is renewed on time causes none.
#[must_use]
pub fn warning_start(from: Timestamp, until: Timestamp) -> Timestamp {
    until - (until.since(from) / 4).min(WARNING_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_time_is_in_proportion_to_the_lifetime() {
        let hour = |n: u64| Timestamp(1_800_000_000_000 + n * 3_600_000);
        for (days, hours) in [(0, 0), (1, 6), (6, 36), (45, 270), (90, 336), (3650, 336)] {
            assert_eq!(warning_start(hour(0), hour(days * 24)), hour(days * 24 - hours), "{days}");
        }
        assert_eq!(warning_start(hour(2), hour(1)), hour(1), "the dates are reversed");
    }
}
