//! Records administrative actions in the node's log and in the replicated action log, and reads the
//! latter.
//!
//! Only the node that receives a command records it. A command never fails because it cannot be
//! recorded: an operator must be able to act while the meta group has no quorum.

pub(crate) mod access_log;
mod command;
mod result;

use std::sync::Arc;
use std::time::Duration;

use convoy_proto::admin::{ActionsReply, ActionsRequest, ObjectsAwaitRequest};
use convoy_proto::format::plain;
use convoy_proto::objects::{Action as Row, ActionLog, TenantAction};
use convoy_proto::storage::command::Kind;
use convoy_state::api::{Meta, ReportError};
use convoy_state::meta::model::Change;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tonic::{Request, Response, Status};

pub(crate) use self::command::{Arguments, Words};
use self::result::Progress;
pub(crate) use self::result::{Summary, changed};
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::gate::Turn;
use crate::rpc::reply::{Reply, Stream, refused, stream};
use crate::rpc::{applied, caller};

/// How long a reply waits for its action to be replicated.
const RECORD_WAIT: Duration = Duration::from_secs(2);
/// The length at which an author, a command or a result is truncated.
const MAX_TEXT_BYTES: usize = 1000;
const DEFAULT_ITEMS: u32 = 100;
const MAX_ITEMS: u32 = 1000;
/// The longest pattern that selects actions. Each is compared with all entries of a log.
const MAX_PATTERN_BYTES: usize = 200;

/// A command in progress. If it is dropped without a result, it is recorded as interrupted.
pub(crate) struct Action {
    ports: Arc<Ports>,
    author: String,
    /// The tenant whose key has given the command, or empty.
    tenant: String,
    _turn: Option<Turn>,
    log: ActionLog,
    /// `None` if the call is not an action, or its result has been recorded.
    command: Option<String>,
}

impl Action {
    /// Begins the command `verb`, whose arguments are in `request`.
    pub(crate) async fn begin<Q: Arguments + Sync>(
        ports: &Arc<Ports>,
        verb: &str,
        request: &Request<Q>,
    ) -> Self {
        let message = request.get_ref();
        let command = (message.is_action() && !caller::is_node(request)).then(|| {
            let words = message.add_to(Words::new(verb));
            words.flag("local", Scope::of(request) == Scope::Here).into_text()
        });
        let author = match command {
            Some(_) => caller::name(request).await,
            None => String::new(),
        };
        let tenant = caller::tenant(request).unwrap_or_default().to_owned();
        let log = if tenant.is_empty() { Q::LOG } else { ActionLog::Suppressions };
        let turn = request.extensions().get::<Turn>().cloned();
        Self { ports: Arc::clone(ports), author, tenant, _turn: turn, log, command }
    }

    /// Records the command in the log of suppression changes, as those of tenants are.
    pub(crate) const fn in_second_log(mut self) -> Self {
        self.log = ActionLog::Suppressions;
        self
    }

    /// Who gave the command.
    pub(crate) fn author(&self) -> String {
        self.author.clone()
    }

    /// Runs a command and records its result.
    pub(crate) fn run<'a, R: Summary + Send + 'a>(
        mut self,
        work: impl Future<Output = Result<R, Status>> + Send + 'a,
    ) -> BoxFuture<'a, Reply<R>> {
        Box::pin(async move {
            let result = work.await;
            let summary = result.as_ref().map_or_else(failure, Summary::summary);
            self.end(summary).await;
            result.map(Response::new)
        })
    }

    /// Runs a command that scans the queue. Its start is recorded too, so that a crash of this node
    /// cannot hide it.
    pub(crate) async fn follow<T: Progress + Send + Sync + 'static>(
        mut self,
        start: impl FnOnce() -> Result<Stream<T>, Status> + Send,
    ) -> Reply<Stream<T>> {
        let Some(command) = &self.command else { return start().map(Response::new) };
        record_for(&self.ports, &self.tenant, self.log, &self.author, command, "started").await;
        let mut progress = match start() {
            Ok(progress) => progress,
            Err(status) => {
                self.end(failure(&status)).await;
                return Err(status);
            }
        };
        Ok(Response::new(stream(move |items| async move {
            let mut so_far = String::new();
            loop {
                let item = tokio::select! {
                    item = progress.next() => item,
                    () = items.closed() => None,
                };
                let Some(item) = item else { break };
                match &item {
                    Ok(item) if item.is_last() => self.end(item.summary()).await,
                    Ok(item) => so_far = item.so_far(),
                    Err(status) => self.end(failure(status) + &so_far).await,
                }
                let _gone = items.send(item).await;
            }
            // The scan stops once its stream is dropped.
            drop(progress);
            self.end(format!("interrupted: the client disconnected{so_far}")).await;
            Ok(())
        })))
    }

    async fn end(&mut self, result: String) {
        if let Some(command) = self.command.take() {
            record_for(&self.ports, &self.tenant, self.log, &self.author, &command, &result).await;
        }
    }
}

impl Drop for Action {
    fn drop(&mut self) {
        let Some((command, runtime)) = self.command.take().zip(Handle::try_current().ok()) else {
            return;
        };
        let (ports, log, author) = (Arc::clone(&self.ports), self.log, self.author());
        let result = "interrupted: the client disconnected; the command may have taken effect";
        let tenant = std::mem::take(&mut self.tenant);
        runtime.spawn(async move {
            record_for(&ports, &tenant, log, &author, &command, result).await;
        });
    }
}

fn failure(status: &Status) -> String {
    format!("failed: {}", status.message())
}

/// Logs an action that is not a tenant's, and replicates it.
pub(crate) async fn record(
    ports: &Arc<Ports>,
    log: ActionLog,
    author: &str,
    command: &str,
    result: &str,
) {
    record_for(ports, "", log, author, command, result).await;
}

async fn record_for(
    ports: &Arc<Ports>,
    tenant: &str,
    log: ActionLog,
    author: &str,
    command: &str,
    result: &str,
) {
    let [author, command, result] = [author, command, result].map(one_line);
    tracing::info!("command by {author}: {command}: {result}");
    let node = ports.meta.me().0;
    let row = Row { log: log.into(), node, author, command, result, ..Row::default() };
    // The task goes on if the wait ends.
    let task = tokio::spawn(replicate(Arc::clone(ports), tenant.to_owned(), row));
    let _late = tokio::time::timeout(RECORD_WAIT, task).await;
}

async fn replicate(ports: Arc<Ports>, tenant: String, row: Row) {
    let command = row.command.clone();
    match append(&*ports.meta, tenant, row).await {
        Ok(index) => drop(applied::applied_here(&ports, ObjectsAwaitRequest { index }).await),
        Err(error) => tracing::warn!("the action log may lack the command {command}: {error}"),
    }
}

/// Commits an entry, as one of `tenant` unless that is empty, and returns its Raft log index.
async fn append(meta: &dyn Meta, tenant: String, row: Row) -> Result<u64, ReportError> {
    if tenant.is_empty() {
        return Ok(meta.change_at(Change::add_action(row)).await?.1);
    }
    let command = Kind::AddTenantAction(TenantAction { tenant, action: Some(row) });
    Ok(meta.propose_command(command).await?.1)
}

fn one_line(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
    plain(kept) + if kept.len() < text.len() { "..." } else { "" }
}

/// Handles `show actions`.
pub(crate) async fn find(ports: &Ports, request: ActionsRequest) -> Result<ActionsReply, Status> {
    if request.author.len().max(request.command.len()) > MAX_PATTERN_BYTES {
        return Err(refused(format_args!("a pattern has at most {MAX_PATTERN_BYTES} bytes")));
    }
    let max_items = match request.max_items {
        0 => DEFAULT_ITEMS,
        items @ ..=MAX_ITEMS => items,
        _ => return Err(refused(format_args!("a page has at most {MAX_ITEMS} actions"))),
    };
    let found = ports.meta.actions(ActionsRequest { max_items, ..request }).await;
    found.ok_or_else(|| Status::internal("the action log cannot be read: see the log of the node"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_recorded_as_one_bounded_line() {
        assert_eq!(one_line("a\r\nb"), "a??b");
        let long = one_line(&"é".repeat(MAX_TEXT_BYTES));
        assert_eq!((long.len(), long.ends_with("é...")), (MAX_TEXT_BYTES + 3, true));
    }
}
