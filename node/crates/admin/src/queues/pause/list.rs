//! Lists the pauses of queues, jobs, tenants and users, as this node has applied them.

use convoy_proto::admin::PausesReply;
use convoy_proto::format::is_by_breaker;
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;

use crate::objects::commit::directory;
use crate::ports::Ports;

/// The most pauses that a reply lists.
const MAX_LISTED: usize = 5000;

/// All pauses.
pub(crate) fn all(ports: &Ports) -> Vec<Pause> {
    let rules = ports.queue.pause_rules();
    rules.pauses(PauseType::Queue).chain(directory(ports).pauses_of_senders(&rules)).collect()
}

/// The number of jobs and tenants that circuit breakers have paused, and of those that they have
/// only reported within their windows.
pub(crate) fn tripped(ports: &Ports) -> [(&'static str, u64); 2] {
    let pauses = directory(ports).pauses_of_senders(&ports.queue.pause_rules());
    let paused = pauses.into_iter().filter(is_by_breaker).count();
    let reported = ports.meta.cluster().borrow().breakers.warnings(ports.meta.now().0).count();
    [("pause", paused as u64), ("notify", reported as u64)]
}

/// Handles `show pauses`.
pub(crate) fn reply(ports: &Ports) -> PausesReply {
    let mut pauses = all(ports);
    let total = pauses.len() as u64;
    pauses.truncate(MAX_LISTED);
    PausesReply { pauses, total }
}
