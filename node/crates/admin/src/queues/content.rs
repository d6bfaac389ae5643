//! The call behind `show message --headers` and `--body`: the content of a queued message.

use bytes::Bytes;
use convoy_base::id::MessageId;
use convoy_message::headers::Headers;
use convoy_proto::admin::{ContentPiece, MessageContentRequest};
use tonic::{Code, Status};

use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Stream, refused, stream_with_buffer};

const PIECE_BYTES: usize = 256 << 10;

/// Streams the content from this node's replica, or else from another node's.
pub(crate) async fn content(
    ports: &Ports,
    scope: Scope,
    request: &MessageContentRequest,
) -> Result<Stream<ContentPiece>, Status> {
    let id: MessageId = request.id.trim().parse().map_err(refused)?;
    let mut problems = Vec::new();
    if let Some(stored) = ports.queue.find_message(id).await.and_then(|found| found.stored) {
        match ports.queue.text(stored.locator).await {
            Some(text) => return Ok(pieces(select(&text, request))),
            None => problems.push(fan_out::missing(ports.meta.me(), "it cannot read the body")),
        }
    }
    let (others, unreachable) = fan_out::others(ports, scope);
    problems.extend(unreachable);
    for (node, mut peer) in others {
        let call = tokio::time::timeout(fan_out::DEADLINE, peer.message_content(request.clone()));
        match call.await.unwrap_or_else(|_| Err(fan_out::timed_out(fan_out::DEADLINE))) {
            Ok(reply) => return Ok(forward(reply.into_inner())),
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) => problems.push(fan_out::missing(node, &fan_out::reason(&status))),
        }
    }
    Err(match problems.first() {
        None => {
            Status::not_found(format!("no message {id} is queued, so its content is not stored"))
        }
        Some(first) => Status::unavailable(format!(
            "message {id} was not found, but n{} may have it: {}",
            first.node, first.reason
        )),
    })
}

fn select(text: &Bytes, request: &MessageContentRequest) -> Bytes {
    let headers = Headers::parse(text);
    match (request.headers, request.body) {
        (true, false) => text.slice(..headers.section().len()),
        (false, true) => text.slice(headers.body_offset()..),
        (true, true) | (false, false) => text.clone(),
    }
}

fn pieces(mut text: Bytes) -> Stream<ContentPiece> {
    stream_with_buffer(1, move |items| async move {
        while !text.is_empty() && !items.is_closed() {
            let bytes = text.split_to(text.len().min(PIECE_BYTES));
            let _gone = items.send(Ok(ContentPiece { bytes })).await;
        }
        Ok(())
    })
}

fn forward(mut theirs: tonic::Streaming<ContentPiece>) -> Stream<ContentPiece> {
    stream_with_buffer(1, move |items| async move {
        while let Some(piece) = theirs.message().await? {
            if items.send(Ok(piece)).await.is_err() {
                break;
            }
        }
        Ok(())
    })
}
