//! Describes the controllers of adaptive shaping, for the log, `mtactl` and the web console.

use crate::format::time;
use crate::shaping::controller::Phase;
use crate::shaping::{Controller, Limits};

/// The value of `fixed_until` for limits that stay fixed until a reset.
pub const UNTIL_RESET: u64 = u64::MAX;

/// The name of a controller's limit on connections among the cluster-wide limits.
pub const CONNECTION_LIMIT: &str = "adaptive-smtp-out";
/// The value of that limit while there is none. Connections take a slot even then, so that a later
/// cut knows them.
pub const UNLIMITED_CONNECTIONS: u32 = 1_000_000;

const UNLIMITED: &str = "unlimited";

/// A rate as it is written in the configuration.
#[must_use]
pub fn rate(per_hour: Option<u64>) -> String {
    per_hour.map_or_else(|| UNLIMITED.to_owned(), |rate| format!("{rate}/h"))
}

/// A limit on connections.
#[must_use]
pub fn connections(limit: Option<u32>) -> String {
    limit.map_or_else(|| UNLIMITED.to_owned(), |limit| limit.to_string())
}

/// The limits that are set, such as `3600/h and 2 connection(s)`.
#[must_use]
pub fn limits(limits: Option<Limits>) -> String {
    let Limits { per_hour, connections } = limits.unwrap_or_default();
    match (per_hour, connections) {
        (_, None) => rate(per_hour),
        (None, Some(limit)) => format!("{limit} connection(s)"),
        (Some(_), Some(limit)) => format!("{} and {limit} connection(s)", rate(per_hour)),
    }
}

/// `fixed`, `blocked` or `adapting`.
#[must_use]
pub const fn state(controller: &Controller) -> &'static str {
    match controller.phase {
        _ if controller.fixed_until > 0 => "fixed",
        Some(Phase::BlockedSince(_)) => "blocked",
        Some(Phase::Probes(_)) | None => "adapting",
    }
}

/// One line with the limits and their latest adjustment.
#[must_use]
pub fn summary(controller: &Controller) -> String {
    let mut text = format!("limits {} to {}", controller.source, limits(controller.limits));
    if (1..UNTIL_RESET).contains(&controller.fixed_until) {
        text += &format!(" until {}", time(controller.fixed_until));
    }
    if state(controller) == "blocked" {
        text += " (blocked: the provider throttles every attempt)";
    }
    if let Some(last) = controller.adjustments.last() {
        text += &format!(", set at {}: {}", time(last.at), last.evidence);
    }
    text
}
