//! `type http-delivery`: POSTs each message to a web server, one recipient at a time. The HTTP
//! status determines the outcome.
//!
//! Each request uses its own connection. A server that is unreachable or overloaded defers the
//! whole queue, as a mail server would.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_config::settings::Endpoint;
use convoy_http::post::{self, HttpConnection, Post, PreparedPost, Reply};
use convoy_message::headers::Headers;
use convoy_message::{Class, Outcome, RequireTls, Status};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::local;
use crate::limits::PreemptStage;
use crate::messages::{Batch, BatchEnd, SessionEnd, SessionEvent};
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::QueueFailure;
use crate::session::context::SessionContext;
use crate::session::outgoing::{LoadedBatch, MessageSource};
use crate::session::record;
use crate::session::record::pending::InDoubtTransaction;
use crate::session::send::prepare::load;
use crate::session::send::{no_attempt, personal};

/// The delivery type as written in accounting records.
const TYPE: &str = "http-delivery";
/// Maximum number of characters kept from the response body.
const TEXT_MAX: usize = 300;
/// The status for a server that currently accepts no messages at all.
const BUSY: Status = Status(4, 3, 2);

/// The result of handling one batch.
enum BatchResult {
    /// The session continues.
    Continue(BatchEnd),
    /// The session ends. The batch result is `None` if no request was sent.
    End(Option<BatchEnd>, SessionEnd),
}

/// Runs an HTTP delivery session. It does not connect until it has its first batch.
pub(crate) async fn run(
    session: &SessionContext,
    to: &Endpoint,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    session.notify(SessionEvent::WantsFirstBatch).await;
    let mut is_reached = false;
    while let Some(batch) = session.next_batch(assignments).await {
        let done = deliver(session, to, &batch, &mut is_reached).await;
        // Release the batch's claims before the destination re-reads them.
        drop(batch);
        match done {
            BatchResult::Continue(result) => {
                session.notify(SessionEvent::Ended { result, last: false }).await
            }
            BatchResult::End(result, end) => {
                // Also release the batches that were assigned in advance.
                MessageSource { assignments: Some(assignments), next: None }.close();
                if let Some(result) = result {
                    session.notify(SessionEvent::Ended { result, last: true }).await;
                }
                return end;
            }
        }
    }
    SessionEnd::Finished
}

async fn deliver(
    session: &SessionContext,
    to: &Endpoint,
    batch: &Batch,
    is_reached: &mut bool,
) -> BatchResult {
    if session.permit.stage() > PreemptStage::Stay || session.must_wind_down() {
        return BatchResult::End(Some(BatchEnd::NotTried), SessionEnd::Finished);
    }
    session.begin_message();
    let mut loaded = match load(session, batch).await {
        Ok(loaded) => loaded,
        Err(result) => return BatchResult::Continue(result),
    };
    if let Some(result) = no_attempt::defer_if_unscheduled(session, batch, &loaded).await {
        return BatchResult::Continue(result);
    }
    if !to.url.encrypted && loaded.stored.envelope.require_tls == RequireTls::Required {
        return BatchResult::Continue(bounce_requiretls(session, batch, &loaded).await);
    }
    // Each request has one recipient, but a batch built under older settings may have more.
    let some_left = loaded.waiting.len() > 1;
    if let Err(result) = personal::personalise(session, batch, &mut loaded).await {
        return BatchResult::Continue(result);
    }
    loaded.waiting.truncate(1);
    let number = session.shared.observer.connection_number();
    let transcript =
        Transcript::new(&session.shared.observer.traces, &session.queue, &session.settings, number);
    transcript.write(LineKind::Connection, &format!("starting {}", session.queue));
    let ready = match prepare(to, &loaded).await {
        Ok(ready) => ready,
        Err(why) => return BatchResult::End(None, failed(&transcript, Status(4, 3, 5), why)),
    };
    let finished = || BatchResult::End(None, SessionEnd::Finished);
    let opened = tokio::select! {
        opened = session.shared.routing.http.open(to) => opened,
        () = session.shared.runtime.stopped() => return finished(),
        () = session.permit.aborted() => return finished(),
    };
    let line = match opened {
        Ok(line) => line,
        Err(why) => return BatchResult::End(None, failed(&transcript, Status(4, 4, 1), why)),
    };
    let (local, remote) = (line.local, line.remote);
    transcript.write(LineKind::Connection, &format!("connected from {local} to {remote}"));
    if !std::mem::replace(is_reached, true) {
        session.notify(SessionEvent::Ready { unreachable: Vec::new(), source: None }).await;
    }
    session.shared.observer.status.connected(&session.queue);
    let (result, end) = send(session, to, batch, &loaded, &transcript, (line, ready)).await;
    session.shared.observer.status.disconnected(&session.queue);
    let result = result.with_recipients_left(some_left);
    match end {
        Some(end) => BatchResult::End(Some(result), end),
        None => BatchResult::Continue(result),
    }
}

/// Bounces a REQUIRETLS message because the endpoint does not use TLS (RFC 8689 4.2.1).
async fn bounce_requiretls(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
) -> BatchEnd {
    let why = "TLS is required, and the web server is reached in clear";
    let verdict = Verdict::local(Class::Bounced, Status(5, 7, 10), why).attempted();
    let path = DeliveryPath { dlv_type: TYPE, ..DeliveryPath::default() };
    record::report_all(session, batch, loaded, &path, verdict).await
}

/// POSTs a message and commits the result. Also returns a session end if the server is not
/// accepting any messages.
async fn send(
    session: &SessionContext,
    to: &Endpoint,
    batch: &Batch,
    loaded: &LoadedBatch,
    transcript: &Transcript,
    (line, ready): (HttpConnection, PreparedPost),
) -> (BatchEnd, Option<SessionEnd>) {
    let _in_flight = match local::begin(session, batch, loaded) {
        Ok(in_flight) => in_flight,
        Err(result) => return (result, None),
    };
    // From here on the server may have the message, so the delivery is in doubt until its result is
    // committed.
    let Some(doubt) = InDoubtTransaction::begin(session, batch.term, loaded).await else {
        return (BatchEnd::Lost, None);
    };
    let path = path(&line);
    let mta = format!("{} ({})", to.url.host, line.remote.ip());
    transcript.write(LineKind::Command, &format!("<<< POST {}", to.url));
    session.await_reply();
    let began = monotonic();
    let sent = tokio::select! {
        biased;
        sent = line.send(ready, to.io_timeout) => sent,
        () = session.permit.abandoned() => {
            Err("no response, and another tenant needs the connection".to_owned())
        }
    };
    if let Err(why) = &sent
        && record::stalls::is_slow(session, began)
    {
        record::stalls::note(session, loaded, &path, began, why);
    }
    let (mark, outcome) = match sent {
        Ok(reply) => (">>> ", response_outcome(&reply)),
        Err(why) => ("", classify::local_outcome(Class::Deferred, Status(4, 4, 2), why)),
    };
    transcript.write(LineKind::Command, &format!("{mark}{}", outcome.reason));
    let verdict = Verdict::from(Outcome { mta, ..outcome }).attempted();
    let result = record::report(session, batch, loaded, &path, vec![(0, verdict.clone())]).await;
    if result == BatchEnd::Lost {
        return (result, None);
    }
    doubt.resolve();
    let end = (verdict.outcome.status == BUSY).then(|| SessionEnd::Failed {
        failure: verdict.into(),
        path: Box::new(path),
        by_domain: false,
    });
    (result, end)
}

/// Ends the session with a failure that affects every message, which defers the queue.
fn failed(transcript: &Transcript, status: Status, why: String) -> SessionEnd {
    transcript.write(LineKind::Connection, &why);
    let failure = QueueFailure::deferred(status, why);
    let path = Box::new(DeliveryPath { dlv_type: TYPE, ..DeliveryPath::default() });
    SessionEnd::Failed { failure, path, by_domain: false }
}

fn path(line: &HttpConnection) -> DeliveryPath {
    let tls = line.tls.as_ref();
    DeliveryPath {
        dlv_type: TYPE,
        source_ip: line.local.ip().to_string(),
        destination_ip: line.remote.ip().to_string(),
        tls: tls.map(|tls| tls.info.clone()),
        verdict: tls.map_or("", |tls| tls.verdict.word()),
        group: tls.map_or("", |tls| tls.group),
        is_final: true,
        ..DeliveryPath::default()
    }
}

/// Builds the request for the first pending recipient. Its idempotency key is the same for every
/// attempt.
async fn prepare(to: &Endpoint, loaded: &LoadedBatch) -> Result<PreparedPost, String> {
    let envelope = &loaded.stored.envelope;
    let number = loaded.waiting[0].recipient;
    let recipient = loaded.stored.recipient(number).address.to_string();
    let sender = envelope.sender.to_string();
    let (head, rest) = loaded.pieces();
    // Encoding a large message is slow, so do it on a blocking thread.
    let making =
        spawn_blocking(move || content(&sender, &recipient, [&head[..], &rest[..]].concat()));
    let body = making.await.map_err(|error| error.to_string())?;
    let key = format!("{}-{number}", envelope.id);
    post::prepare(to, Post { media_type: "application/json", key, body }).await
}

/// Encodes a message as JSON. Content that is not UTF-8 is Base64-encoded and flagged as such.
fn content(sender: &str, recipient: &str, text: Vec<u8>) -> Bytes {
    let headers: Vec<Value> = Headers::parse(&text).fields().map(header).collect();
    let (text, is_base64) = match String::from_utf8(text) {
        Ok(text) => (text, false),
        Err(error) => (STANDARD.encode(error.as_bytes()), true),
    };
    let mut message = json!({
        "msg_from": sender,
        "rcpt_to": recipient,
        "content": { "email_rfc822_is_base64": is_base64 },
    });
    // Move these values in instead of copying them with `json!`, since they may be large.
    message["content"]["email_rfc822"] = text.into();
    message["content"]["headers"] = headers.into();
    message.to_string().into()
}

/// One header field as a JSON object of its name and unfolded value.
fn header((field, end): (&[u8], usize)) -> Value {
    let name = String::from_utf8_lossy(&field[..end]);
    let value = String::from_utf8_lossy(&field[end + 1..]).replace("\r\n", "");
    json!({ name.trim_end(): value.trim() })
}

/// The outcome for an HTTP response, quoting the server's text.
fn response_outcome(reply: &Reply) -> Outcome {
    let (class, status) = classify_status(reply.status);
    let text = reply.text.replace(|c: char| c.is_control(), " ");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String = text.chars().take(TEXT_MAX).collect();
    let colon = if text.is_empty() { "" } else { ": " };
    classify::local_outcome(class, status, format!("HTTP {}{colon}{text}", reply.phrase))
}

/// Maps an HTTP status. Only statuses for which a retry cannot help cause a bounce, since most
/// errors are the fault of the server or its operator.
const fn classify_status(status: u16) -> (Class, Status) {
    match status {
        200..=299 => (Class::Delivered, Status(2, 0, 0)),
        // Content Too Large, Unprocessable Content.
        413 => (Class::Bounced, Status(5, 3, 4)),
        422 => (Class::Bounced, Status(5, 6, 0)),
        // Too Many Requests, Service Unavailable.
        429 | 503 => (Class::Deferred, BUSY),
        _ => (Class::Deferred, Status(4, 3, 0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_statuses_map_to_outcomes() {
        for (status, class, expected) in [
            (200, Class::Delivered, "2.0.0"),
            (204, Class::Delivered, "2.0.0"),
            (301, Class::Deferred, "4.3.0"),
            (400, Class::Deferred, "4.3.0"),
            (401, Class::Deferred, "4.3.0"),
            (404, Class::Deferred, "4.3.0"),
            (413, Class::Bounced, "5.3.4"),
            (422, Class::Bounced, "5.6.0"),
            (429, Class::Deferred, "4.3.2"),
            (500, Class::Deferred, "4.3.0"),
            (503, Class::Deferred, "4.3.2"),
        ] {
            let (phrase, text) = (format!("{status} Word"), "no\r\n  such\u{1b} user".to_owned());
            let found = response_outcome(&Reply { status, phrase, retry_after: None, text });
            assert_eq!((found.class, found.status.to_string().as_str()), (class, expected));
            assert_eq!(found.reason, format!("HTTP {status} Word: no such user"));
        }
    }

    #[test]
    fn any_message_content_is_encoded_as_valid_json() {
        let read = |text: &[u8]| -> Value {
            serde_json::from_slice(&content("", "b@x.example", text.to_vec())).unwrap()
        };
        let text = "Received: one\r\n by two\r\nSubject: \"é\"\r\nReceived: three\r\n\r\nbody\r\n";
        let expected = json!({
            "msg_from": "",
            "rcpt_to": "b@x.example",
            "content": {
                "email_rfc822": text,
                "email_rfc822_is_base64": false,
                "headers": [
                    { "Received": "one by two" },
                    { "Subject": "\"é\"" },
                    { "Received": "three" },
                ],
            },
        });
        assert_eq!(read(text.as_bytes()), expected);
        let found = read(b"S: \xe9\r\n\r\n");
        assert_eq!(found["content"]["email_rfc822_is_base64"], true);
        let text = found["content"]["email_rfc822"].as_str().unwrap();
        assert_eq!(STANDARD.decode(text).unwrap(), b"S: \xe9\r\n\r\n");
        assert_eq!(found["content"]["headers"], json!([{ "S": "\u{fffd}" }]));
    }
}
