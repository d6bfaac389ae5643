//! How ingress and delivery tell the node about the things that mail depends on, and learn whether
//! a failure is this node's own.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use convoy_base::id::{NodeId, QueueName};
use futures_util::future::BoxFuture;

/// Something that each node can try for itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// A server or proxy to which mail is due.
    Host(SocketAddr),
    /// The node's name servers.
    Resolver,
    /// A content filter, by name.
    Filter(String),
    /// The route of a queue, from the source addresses that it may use.
    Queue(QueueName),
}

/// A use of a target that has failed, or that is still unanswered.
#[derive(Clone, Debug)]
pub struct Trouble {
    /// What was used.
    pub target: Target,
    /// The node that made the connection, if that is another one.
    pub node: Option<NodeId>,
    /// Whether the connection was open. With an `error` it was reset, and without one it hangs.
    pub was_connected: bool,
    /// Why the use failed; `None` while it is unanswered.
    pub error: Option<String>,
}

impl Trouble {
    /// A use on this node that is still unanswered.
    #[must_use]
    pub const fn with(target: Target) -> Self {
        Self { target, node: None, was_connected: false, error: None }
    }
}

/// The node's record of its dependencies.
pub trait Dependencies: Send + Sync + 'static {
    /// Records that a filter has worked for mail. This call is cheap.
    fn worked(&self, target: &Target);

    /// Starts to compare the nodes. The result is a node on which the target works, if it keeps
    /// failing on the node of `trouble`. The comparison goes on if the future is dropped.
    /// For a host, the result concerns only that connection, and blames no node.
    fn compare(&self, trouble: Trouble) -> BoxFuture<'static, Option<NodeId>>;

    /// Whether a comparison has just found that `target` works on a witness, and again on `node`
    /// or on this node. The failure that started it is then out of date.
    fn has_recovered(&self, node: Option<NodeId>, target: &Target) -> bool;

    /// How long a use of `target` on `node`, or on this node, may be unanswered before the nodes
    /// are compared.
    fn patience(&self, node: Option<NodeId>, target: &Target) -> Duration;

    /// Resolves when the next outage of this node's connections or lookups ends.
    fn recovery(&self) -> BoxFuture<'_, ()>;

    /// Records that a session with a smart host has been opened, or else why not, and how long
    /// that result stands without another attempt.
    fn smart_host(&self, name: &str, failure: Option<(&str, Duration)>);
}

/// Runs `work`, and compares the nodes if it is slow or if `error_of` finds an error in its result.
///
/// # Errors
///
/// Returns a node on which the target works, if the trouble is the fault of the node that has it.
/// Unfinished work is then cancelled.
pub async fn compared<T>(
    dependencies: Option<&dyn Dependencies>,
    trouble: Trouble,
    work: impl Future<Output = T>,
    error_of: impl Fn(&T) -> Option<String>,
) -> Result<T, NodeId> {
    let Some(dependencies) = dependencies else { return Ok(work.await) };
    let unanswered = async {
        tokio::time::sleep(dependencies.patience(trouble.node, &trouble.target)).await;
        dependencies.compare(trouble.clone()).await
    };
    let result = {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            result = &mut work => result,
            Some(witness) = unanswered => return Err(witness),
        }
    };
    let Some(error) = error_of(&result) else { return Ok(result) };
    dependencies.compare(Trouble { error: Some(error), ..trouble }).await.map_or(Ok(result), Err)
}
