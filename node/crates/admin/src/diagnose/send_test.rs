//! The `send-test` call: queues one message and follows its first delivery attempt.
//!
//! Every node watches the message's id before the message is stored, because any of them may lead
//! its partition. The queue is polled as well, since a message that waits causes no event.

mod progress;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_message::address::Address;
use convoy_message::loose_address;
use convoy_proto::admin::send_test_item::Item;
use convoy_proto::admin::{self as proto, TestLine, TestResult};
use futures_util::StreamExt as _;
use futures_util::stream::{BoxStream, SelectAll};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

use self::progress::{Next, Progress};
use crate::ports::Ports;
use crate::queues::{message, schedule};
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Stream, refused, stream};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum length of an address or name in a request.
const MAX_TEXT_BYTES: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the result of a message that has left the queue may take to arrive.
const RESULT_WAIT: Duration = Duration::from_secs(2);

/// The events of all nodes, each with its node.
type Events = SelectAll<BoxStream<'static, (u64, proto::WatchEvent)>>;
type Items = mpsc::Sender<Result<proto::SendTestItem, Status>>;

/// Queues the message, and streams its transcript and result.
pub(crate) async fn send(
    ports: &Arc<Ports>,
    request: proto::SendTestRequest,
) -> Result<Stream<proto::SendTestItem>, Status> {
    let (to, timeout) = validate(&request)?;
    if let Some(reason) = ports.runtime.figures().refusing {
        return Err(Status::unavailable(format!("this node accepts no mail: {reason}")));
    }
    let id = MessageId::generate();
    let vmta = if request.vmta.is_empty() { DEFAULT_VMTA } else { &request.vmta };
    let queue = QueueName { domain: to.domain_key(), vmta: vmta.to_owned() };
    let domains = vec![to.domain_key(), ports.delivery.home(queue).await.domain];
    let watched = proto::WatchMessageRequest { id: id.to_string(), domains };
    let (events, notes) = watch_everywhere(ports, watched).await?;
    let queued = ports.ingress.send_test(request, to, id).await.map_err(refused)?;
    let (ports, deadline) = (Arc::clone(ports), Instant::now() + timeout);
    Ok(stream(move |items: Items| async move {
        let queue = queued.queue.clone();
        let test = Test { ports, id, queue, items, events, progress: Progress::default() };
        emit(&test.items, [Item::Queued(queued)]).await;
        emit(&test.items, notes.into_iter().map(Item::Line)).await;
        let client = test.items.clone();
        tokio::select! {
            () = client.closed() => Ok(()),
            done = Box::pin(test.follow(deadline)) => done,
        }
    }))
}

fn validate(request: &proto::SendTestRequest) -> Result<(Address, Duration), Status> {
    let proto::SendTestRequest { recipient, sender, vmta, timeout_ms } = request;
    if [recipient, sender, vmta].iter().any(|text| text.len() > MAX_TEXT_BYTES) {
        return Err(refused(format_args!("an address or name has at most {MAX_TEXT_BYTES} bytes")));
    }
    let timeout = match Duration::from_millis(*timeout_ms) {
        Duration::ZERO => DEFAULT_TIMEOUT,
        timeout if timeout > MAX_TIMEOUT => return Err(refused("the timeout is at most 1h")),
        timeout => timeout,
    };
    let invalid =
        |why: String| refused(format_args!("`{recipient}` is not a valid recipient: {why}"));
    let to = loose_address::parse(recipient, None).map_err(|error| invalid(error.to_string()))?;
    if to.domain().is_empty() {
        return Err(invalid("it has no domain".to_owned()));
    }
    Ok((loose_address::ascii_spelling(&to).into_owned(), timeout))
}

/// Streams what happens to a message on this node.
pub(crate) fn watch_here(
    ports: &Ports,
    request: proto::WatchMessageRequest,
) -> Result<Stream<proto::WatchEvent>, Status> {
    let id = request.id.parse().map_err(refused)?;
    let busy = || Status::unavailable("too many test messages are being followed: try again");
    let mut events = ports.delivery.watch(id, request.domains).ok_or_else(busy)?;
    Ok(stream(move |items| async move {
        loop {
            let event = tokio::select! {
                event = events.recv() => event,
                () = items.closed() => None,
            };
            let Some(event) = event else { return Ok(()) };
            let _gone = items.send(Ok(event)).await;
        }
    }))
}

/// Starts the watches. Also returns a line for each node that has none.
async fn watch_everywhere(
    ports: &Ports,
    request: proto::WatchMessageRequest,
) -> Result<(Events, Vec<TestLine>), Status> {
    let own = watch_here(ports, request.clone())?.boxed();
    let others = fan_out::call_all(ports, Scope::Everywhere, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.watch_message(request).await?.into_inner().boxed()) }
    });
    let (mut all, missing) = others.await;
    all.push((ports.cluster.me(), own));
    let mut events = Events::new();
    for (node, of_node) in all {
        // If a node goes down, polling still finds the result.
        let tagged =
            move |event: Result<_, _>| std::future::ready(event.ok().map(|it| (node.0, it)));
        events.push(of_node.filter_map(tagged).boxed());
    }
    let note = |proto::Missing { node, reason }| TestLine {
        at_ms: Timestamp::now().as_millis(),
        node,
        text: format!("there will be no transcript if n{node} delivers the message: {reason}"),
    };
    Ok((events, missing.into_iter().map(note).collect()))
}

async fn emit(items: &Items, all: impl IntoIterator<Item = Item, IntoIter: Send>) {
    for item in all {
        let _gone = items.send(Ok(proto::SendTestItem { item: Some(item) })).await;
    }
}

/// A test message that has been queued.
struct Test {
    ports: Arc<Ports>,
    id: MessageId,
    /// The queue that accepted it, as `DOMAIN/VMTA`.
    queue: String,
    items: Items,
    events: Events,
    progress: Progress,
}

impl Test {
    async fn follow(mut self, deadline: Instant) -> Result<(), Status> {
        let result = self.await_result(deadline).await?;
        let (lines, result) = self.progress.finish(result);
        emit(&self.items, lines.into_iter().map(Item::Line)).await;
        emit(&self.items, [Item::Result(result)]).await;
        Ok(())
    }

    async fn await_result(&mut self, deadline: Instant) -> Result<TestResult, Status> {
        loop {
            if let Some(result) = self.relay(deadline.min(Instant::now() + POLL_INTERVAL)).await {
                return Ok(result);
            }
            let found = look_up(&self.ports, self.id, false).await?;
            // The events up to the lookup may have the result, or the failure that it shows.
            if let Some(result) = self.relay(Instant::now()).await {
                return Ok(result);
            }
            let is_late = Instant::now() >= deadline;
            let Some(found) = found else {
                // Only replicas that lag may have answered.
                if is_late {
                    return self.recorded_result().await;
                }
                continue;
            };
            let Some(recipient) = found.recipients.first().filter(|one| !one.finished) else {
                return self.recorded_result().await;
            };
            match self.progress.on_poll(found.leader, recipient, is_late) {
                Next::Wait => {}
                Next::RetryQueue => {
                    let pattern = recipient.queue.clone();
                    let request = proto::ScheduleRequest {
                        pattern,
                        retry_recipients: false,
                        wake_only: true,
                    };
                    let retrying = schedule::schedule(&self.ports, Scope::Everywhere, &request);
                    // If this fails, the message is reported as waiting for that retry.
                    let _failed = tokio::time::timeout(fan_out::DEADLINE, retrying).await;
                }
                Next::End(result) => return Ok(*result),
            }
        }
    }

    /// Passes on transcript lines until `until`, or until a result arrives.
    async fn relay(&mut self, until: Instant) -> Option<TestResult> {
        loop {
            let (node, event) = tokio::select! {
                biased;
                Some(event) = self.events.next() => event,
                () = sleep_until(until) => return None,
            };
            let (lines, result) = self.progress.on_event(node, event);
            emit(&self.items, lines.into_iter().map(Item::Line)).await;
            if result.is_some() {
                return result;
            }
        }
    }

    /// The result of a message that has left the queue, from the accounting files if no node
    /// reports it.
    async fn recorded_result(&mut self) -> Result<TestResult, Status> {
        if let Some(result) = self.relay(Instant::now() + RESULT_WAIT).await {
            return Ok(result);
        }
        let found = look_up(&self.ports, self.id, true).await?;
        let (domain, vmta) = self.queue.split_once('/').unwrap_or((&self.queue, DEFAULT_VMTA));
        let settings = self.ports.runtime.config().queue(domain, vmta);
        Ok(progress::from_rows(&found.unwrap_or_default().outcomes, &settings.delivery_type))
    }
}

async fn look_up(
    ports: &Ports,
    id: MessageId,
    with_rows: bool,
) -> Result<Option<proto::MessageReply>, Status> {
    let request = proto::MessageRequest { id: id.to_string(), in_files: false };
    match Box::pin(message::message(ports, Scope::Everywhere, with_rows, &request)).await {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        found => found.map(Some),
    }
}
