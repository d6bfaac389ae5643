//! Attaches watches on single messages to a connection, and detaches them.
//!
//! A watched message is neither pipelined after another message nor followed by one, so that the
//! lines of its transaction are its own.

use convoy_base::id::MessageId;
use convoy_proto::admin::watch_event::Event;
use convoy_proto::admin::{ConnectionFailure, TestTransfer};

use super::context::SessionContext;
use super::opening::OpenError;
use crate::content::dkim::Signatures;
use crate::observe::trace::Transcript;
use crate::observe::watch::describe;
use crate::smtp_connection::SmtpConnection;

/// Attaches the watches whose message a new connection may carry. `domain` is the recipient domain
/// for which a shared queue connects.
pub(super) fn opening(session: &SessionContext, transcript: &Transcript, domain: Option<&str>) {
    let domains = [&session.queue.domain, domain.unwrap_or_default()];
    transcript.watches.replace(session.shared.store.watches.of_new_connection(&domains));
}

/// Reports that the connection could not be opened.
pub(super) fn not_opened(session: &SessionContext, transcript: &Transcript, error: &OpenError) {
    match error {
        OpenError::Failed { failure, .. } | OpenError::NoRoute { failure, .. } => {
            transcript.notify(|| {
                let (queue, detail) = (session.queue.to_string(), describe(failure.outcome()));
                Event::Failed(ConnectionFailure { queue, detail })
            });
        }
        OpenError::Throttled { .. } => {}
    }
}

/// Leaves only the watch of the message that the connection sends next, if it has one.
pub(super) fn sending(
    session: &SessionContext,
    link: &mut SmtpConnection,
    id: MessageId,
    signatures: &Signatures,
) {
    detach(link);
    let Some(watch) = session.shared.store.watches.of_message(id) else { return };
    let transcript = &link.driver.transcript;
    transcript.watches.replace(vec![watch]);
    link.driver.client.keep_transcript(true);
    let tls = link.path.tls.as_ref();
    transcript.notify(|| {
        Event::Transfer(TestTransfer {
            tls: tls.map(|tls| format!("{} {}", tls.protocol, tls.cipher)).unwrap_or_default(),
            tls_verdict: link.path.verdict.to_owned(),
            signatures: signatures.made().map(str::to_owned).collect(),
            unsigned: signatures.missing().map(str::to_owned).collect(),
        })
    });
    if link.messages > 0 {
        let (mta, count) = (&link.mta, link.messages);
        transcript.notify(|| {
            Event::Line(format!("the connection to {mta} has already carried {count} message(s)"))
        });
    }
}

/// Stops reporting the connection's lines to watches.
pub(super) fn detach(link: &mut SmtpConnection) {
    let driver = &mut link.driver;
    if driver.transcript.watches.has_any() {
        driver.write_transcript();
        driver.transcript.watches.replace(Vec::new());
        driver.client.keep_transcript(driver.transcript.wants_commands());
    }
}
