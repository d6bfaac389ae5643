//! Tells routing which origins are held, so that mail takes another path if it has one.

use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, QueueName};
use convoy_config::Config;
use convoy_config::model::reply_table::Cause;
use convoy_proto::waves::{Wave, WaveScope};

/// The latest active hold on the path from `source` on `node` to `provider`. Without a source, the
/// path is that of the node's default address.
pub(crate) fn hold_on<'a>(
    waves: &'a [Wave],
    provider: &str,
    (node, source): (NodeId, Option<IpAddr>),
) -> Option<&'a Wave> {
    let path = || {
        let source = source.map(|it| it.to_string()).unwrap_or_default();
        WaveScope { provider: provider.to_owned(), node: node.0, source, ..WaveScope::default() }
    };
    let mut held = waves.iter().rev().filter(|it| it.origin().is_some());
    held.find(|it| it.is_active(Timestamp::now().0) && it.has_origin(&path(), 0))
}

/// A hold of a queue whose source addresses are all held, on whichever node they are.
pub(crate) fn hold_of<'a>(
    waves: &'a [Wave],
    config: &Config,
    queue: &QueueName,
) -> Option<&'a Wave> {
    waves.iter().find(|it| it.origin().is_some())?;
    let mut sources = config.source_hosts(&queue.vmta).iter();
    sources.try_fold(None, |_, it| {
        hold_on(waves, &queue.domain, (NodeId(0), Some(it.address))).map(Some)
    })?
}

/// Whether the receiver objects to the address itself. Another address would evade that.
pub(crate) fn is_block(wave: &Wave) -> bool {
    let causes = [Cause::Blocked, Cause::Listed, Cause::Reputation, Cause::ReverseDns];
    wave.kinds.iter().any(|kind| causes.iter().any(|cause| cause.name() == kind.cause))
}
