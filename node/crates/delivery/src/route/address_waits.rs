//! Limits how long a moving address holds up the other source addresses of its virtual MTA.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;
use convoy_config::Config;

/// How long connections wait although another address could be used. A failover takes less, while
/// a cloud's API may take minutes.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// For each virtual MTA, when the first and the latest connection met the current move.
#[derive(Debug, Default)]
pub(crate) struct AddressWaits(Mutex<HashMap<String, (Instant, Instant)>>);

impl AddressWaits {
    /// Records that a connection has met a moving address, and returns whether it should wait. The
    /// move counts as over once no connection has met it for [`WAIT_MAX`].
    pub(crate) fn should_wait(&self, vmta: &str, now: Instant) -> bool {
        let mut waits = self.0.lock();
        let (first, latest) = waits.entry(vmta.to_owned()).or_insert((now, now));
        if std::mem::replace(latest, now) + WAIT_MAX < now {
            *first = now;
        }
        now < *first + WAIT_MAX
    }

    /// Forgets the virtual MTAs that are no longer configured.
    pub(super) fn prune(&self, config: &Config) {
        self.0.lock().retain(|vmta, _| config.vmtas.contains_key(vmta));
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_long_move_is_waited_for_once_and_the_next_move_again() {
        let (waits, start) = (AddressWaits::default(), monotonic());
        for (vmta, at_s, expected) in [
            ("v", 0, true),
            ("v", 9, true),
            ("v", 10, false),
            ("w", 10, true),
            ("v", 19, false),
            ("v", 30, true),
        ] {
            let now = start + Duration::from_secs(at_s);
            assert_eq!(waits.should_wait(vmta, now), expected, "{vmta} at {at_s} s");
        }
    }
}
