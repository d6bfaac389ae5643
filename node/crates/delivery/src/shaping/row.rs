//! Converts between a controller and its replicated row.

use std::time::Duration;

use convoy_proto::shaping as proto;
use convoy_proto::shaping::controller::Phase;

use super::controller::{Controller, Pause, RatePhase, ShapedLimits};

pub(super) fn read_limits(limits: Option<proto::Limits>) -> ShapedLimits {
    let proto::Limits { per_hour, connections } = limits.unwrap_or_default();
    ShapedLimits { per_hour, connections }
}

pub(super) fn read(row: &proto::Controller) -> Controller {
    Controller {
        limits: read_limits(row.limits),
        phase: match row.phase {
            None => RatePhase::Searching,
            Some(Phase::Probes(steps)) => RatePhase::Probing(steps),
            Some(Phase::BlockedSince(at)) => RatePhase::Blocked(at),
        },
        pause: match row.phase {
            Some(Phase::BlockedSince(since_ms)) => Some(Pause { since_ms, ..Pause::default() }),
            Some(Phase::Probes(_)) | None => None,
        },
        full_periods: row.full_periods,
        cycle_passed: row.cycle_passed,
        cycle_time: Duration::from_millis(row.cycle_ms),
    }
}

pub(super) fn write(controller: &Controller, row: &mut proto::Controller) {
    let ShapedLimits { per_hour, connections } = controller.limits;
    row.limits = Some(proto::Limits { per_hour, connections });
    row.phase = match controller.phase {
        RatePhase::Searching => None,
        RatePhase::Probing(steps) => Some(Phase::Probes(steps)),
        RatePhase::Blocked(at) => Some(Phase::BlockedSince(at)),
    };
    row.full_periods = controller.full_periods;
    row.cycle_passed = controller.cycle_passed;
    row.cycle_ms = millis(controller.cycle_time);
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
