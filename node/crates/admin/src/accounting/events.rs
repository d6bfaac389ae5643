//! The `events` call, which reads the event stream from the collector.
//!
//! The collector is looked up again for every page, so a reader follows a failover by itself.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::{EventPage, EventsRequest};
use convoy_state::events::{NoEvents, Start};
use tonic::{Code, Response, Status};

use super::lag::AccountingLag;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Peer, Scope};
use crate::rpc::reply::{Stream, refused, stream_with_buffer};

const DEFAULT_PAGE_SIZE: u32 = 100;
const MAX_PAGE_SIZE: u32 = 1000;
pub(super) const MAX_WAIT: Duration = Duration::from_secs(20);
/// How often a waiting reader looks for new events. The collector gets rows at about this interval.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a reader that follows the stream waits for a collector before the call fails.
const FAILOVER_WAIT: Duration = Duration::from_secs(30);
/// A leader that has heard from a majority within this time cannot have been replaced yet.
const RECENT_CONTACT: Duration = Duration::from_millis(300);

/// Streams one page or, with `follow`, all pages until the client disconnects. The response's
/// metadata has the lag at the start of the call.
pub(crate) fn events(
    ports: &Arc<Ports>,
    scope: Scope,
    mut request: EventsRequest,
) -> Result<Response<Stream<EventPage>>, Status> {
    check(ports, &request)?;
    if request.page_size == 0 {
        request.page_size = DEFAULT_PAGE_SIZE;
    }
    let lag = AccountingLag::of(ports);
    let (ports, mut wait) = (Arc::clone(ports), Duration::from_millis(request.wait_ms.into()));
    // A page has up to a megabyte, so no more than one waits for a slow client.
    Ok(lag.response(stream_with_buffer(1, move |pages| async move {
        loop {
            let lag = AccountingLag::of(&ports).field();
            let page = tokio::select! {
                page = next_page(&ports, scope, &mut request, wait) => EventPage { lag, ..page? },
                () = pages.closed() => return Ok(()),
            };
            let is_drained = !page.more;
            if pages.send(Ok(page)).await.is_err() || !request.follow {
                return Ok(());
            }
            if is_drained {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            wait = MAX_WAIT;
        }
    })))
}

fn check(ports: &Ports, request: &EventsRequest) -> Result<(), Status> {
    request.after.parse::<Start>().map_err(refused)?;
    if request.page_size > MAX_PAGE_SIZE {
        return Err(refused(format_args!("a page has at most {MAX_PAGE_SIZE} events")));
    }
    if Duration::from_millis(request.wait_ms.into()) > MAX_WAIT {
        return Err(refused(format_args!("a call waits at most {} s", MAX_WAIT.as_secs())));
    }
    check_enabled(ports)
}

fn check_enabled(ports: &Ports) -> Result<(), Status> {
    if ports.runtime.config().event_stream.is_none() {
        return Err(Status::failed_precondition(
            "there is no event stream: add an <acct-file> section with `event-stream yes`",
        ));
    }
    Ok(())
}

/// Waits up to `wait` for events, and moves the request's position past them.
async fn next_page(
    ports: &Ports,
    scope: Scope,
    request: &mut EventsRequest,
    wait: Duration,
) -> Result<EventPage, Status> {
    let patience = if request.follow { FAILOVER_WAIT } else { wait };
    let (began, mut answered_at) = (monotonic(), monotonic());
    loop {
        check_enabled(ports)?;
        match read(ports, scope, request).await {
            Ok(page) => {
                request.after.clone_from(&page.position);
                answered_at = monotonic();
                if !page.events.is_empty() || answered_at >= began + wait {
                    return Ok(page);
                }
            }
            Err(status) if status.code() != Code::Unavailable => return Err(status),
            Err(status) => {
                let since = if request.follow { answered_at } else { began };
                if monotonic() >= since + patience {
                    return Err(status);
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads one page from the collector, or with [`Scope::Here`] from this node's replica.
async fn read(ports: &Ports, scope: Scope, request: &EventsRequest) -> Result<EventPage, Status> {
    let collector = match scope {
        Scope::Here => Some(ports.meta.me()),
        Scope::Everywhere => ports.meta.leader(GroupId::ACCOUNTING),
    };
    let collector = collector.ok_or_else(|| Status::unavailable("no node is the collector"))?;
    if collector != ports.meta.me() {
        return read_there(ports, collector, request).await;
    }
    let start = request.after.parse().map_err(refused)?;
    let has_all = has_all_events(ports);
    let page = ports.queue.events(start, request.page_size as usize).await;
    let page = page.map_err(|reason| match reason {
        NoEvents::Ahead(_) if has_all => Status::out_of_range(reason.to_string()),
        NoEvents::NotStarted | NoEvents::Ahead(_) => Status::unavailable(reason.to_string()),
        NoEvents::Removed(_) | NoEvents::Foreign(_) => Status::out_of_range(reason.to_string()),
    })?;
    Ok(EventPage { events: page.events, position: page.position, more: page.more, lag: None })
}

/// Whether this node is the collector and has applied its whole log. Any other replica may lack
/// events that a reader has already seen.
pub(super) fn has_all_events(ports: &Ports) -> bool {
    let me = ports.meta.me();
    ports.cluster.groups().iter().any(|group| {
        (group.group, group.leader) == (GroupId::ACCOUNTING, Some(me))
            && group.applied >= group.last
            && group.is_at_work(me, RECENT_CONTACT)
    })
}

async fn read_there(
    ports: &Ports,
    collector: NodeId,
    request: &EventsRequest,
) -> Result<EventPage, Status> {
    let ask = |mut peer: Peer| {
        let request = EventsRequest { wait_ms: 0, follow: false, ..request.clone() };
        async move {
            match async { peer.events(request).await?.into_inner().message().await }.await {
                Err(status) if status.code() == Code::OutOfRange => Ok(Some(Err(status))),
                other => other.map(|page| page.map(Ok)),
            }
        }
    };
    let (mut answers, missing) =
        fan_out::call_some(ports, fan_out::DEADLINE, |node| node == collector, ask).await;
    answers.pop().and_then(|(_, answer)| answer).unwrap_or_else(|| {
        let reason = missing.first().map_or("no answer", |gone| &gone.reason);
        Err(Status::unavailable(format!("the collector {collector}: {reason}")))
    })
}
