//! Learns how many concurrent connections each server accepts from one source address. No I/O.
//!
//! A server counts all connections from an address, whichever domains they are for, so this limit
//! cannot be kept per queue. When the server refuses a connection as one too many, the number of
//! this node's other open connections to it becomes the limit at once. Each node learns its own
//! limit. The refusal may have had another cause, so the limit rises by one after a control period,
//! and by twice the previous step after each further period.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;
use convoy_outbound::limits::{LimitKey, LimitSpec};

use crate::bounded_map::BoundedMap;

const NAME: &str = "server-connection-limit";
/// A limit is forgotten after this many periods without a refusal.
const LIFETIME_PERIODS: u32 = 10;

/// The two ends of the connections that a server counts together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Ends {
    pub(crate) source: IpAddr,
    pub(crate) server: SocketAddr,
}

impl Ends {
    pub(super) fn key(self) -> LimitKey {
        LimitKey::of_host(NAME, &self.server.to_string(), self.source)
    }
}

/// Whether a limit is that of a server, and so counts only this node's connections.
pub(super) fn is_of_server(key: &LimitKey) -> bool {
    key.as_str().starts_with(NAME)
}

/// The number of connections that each server had accepted when it last refused one, and the time.
#[derive(Debug, Default)]
pub(super) struct Servers(Mutex<BoundedMap<Ends, (u32, Instant)>>);

impl Servers {
    pub(super) fn learn(&self, ends: Ends, accepted: u32, now: Instant) {
        self.0.lock().insert(ends, (accepted, now));
    }

    /// The limit at `now`. Connections take a slot even without one, so that they can be counted.
    pub(super) fn limit(&self, ends: Ends, period: Duration, now: Instant) -> LimitSpec {
        let raised = |(accepted, at): &(u32, Instant)| {
            let periods = now.saturating_duration_since(*at).div_duration_f64(period) as u32;
            (periods < LIFETIME_PERIODS).then(|| accepted.saturating_add((1 << periods) - 1))
        };
        let limit = self.0.lock().get(&ends).and_then(raised);
        LimitSpec::connections(ends.key(), limit.unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_limit_rises_with_time_and_applies_only_to_its_two_ends() {
        let (servers, start, minute) = (Servers::default(), monotonic(), Duration::from_secs(60));
        let ends = Ends { source: [192, 0, 2, 1].into(), server: ([198, 51, 100, 1], 25).into() };
        servers.learn(ends, 10, start);
        let limit = |ends, minutes| servers.limit(ends, minute, start + minute * minutes).units;
        let unlimited = u64::from(u32::MAX);
        assert_eq!([0, 1, 3, 10].map(|minutes| limit(ends, minutes)), [10, 11, 17, unlimited]);
        assert_eq!(limit(Ends { source: [192, 0, 2, 2].into(), ..ends }, 0), unlimited);
        assert_eq!(limit(Ends { server: ([198, 51, 100, 2], 25).into(), ..ends }, 0), unlimited);
    }
}
