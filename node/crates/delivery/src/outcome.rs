//! The outcome of a delivery attempt: its verdict, the retry schedule, and the result for the
//! queue.

pub(crate) mod attempt;
pub(crate) mod classify;
pub(crate) mod damaged_body;
mod dsn_route;
pub(crate) mod dsns;
mod evidence;
pub(crate) mod explain;
pub(crate) mod in_flight;
pub(crate) mod judge;
pub(crate) mod queue_failure;
pub(crate) mod record;
pub(crate) mod results;
pub(crate) mod retry;
pub(crate) mod skipped_hosts;
