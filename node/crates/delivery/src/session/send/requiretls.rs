//! Reconnects when the current connection cannot carry a message, because the message needs
//! REQUIRETLS (RFC 8689) or another host. The new connection replaces the old one and is reused for
//! later messages that it suits.

use convoy_base::clock::Timestamp;

use super::prepare::Loaded;
use super::transfer::{After, Transferred, report};
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::observe::trace::About;
use crate::outcome::classify::QueueFailure;
use crate::outcome::record::Path;
use crate::session::connect::hosts::{self, Link, Purpose, Unopened};
use crate::session::{Spec, rollup};

/// Closes the connection and opens one that can carry the message.
///
/// # Errors
///
/// If no connection can be opened, returns the result of the batch: the message is deferred or
/// bounced.
pub(crate) async fn move_to(
    spec: &Spec,
    link: &mut Link,
    batch: &Batch,
    loaded: &Loaded,
    purpose: Purpose<'_>,
) -> Result<(), Transferred> {
    let why = match purpose.domain {
        Some(domain) => format!("the connection cannot carry mail for {domain}"),
        None => "a message requires authenticated TLS".to_owned(),
    };
    link.driver.dialogue.say(About::Tls, &format!("tls:leaving {}: {why}", link.mta));
    link.driver.quit().await;
    spec.env.limits.give_back(&spec.permit, &link.places);
    let opened = Box::pin(hosts::open(spec, purpose)).await;
    let result = match opened {
        Ok((fit, _)) => {
            *link = fit;
            return Ok(());
        }
        Err(Unopened::Held { .. }) => BatchEnd::NotTried,
        Err(Unopened::Astray { failure, path, .. }) => {
            unreached(spec, batch, loaded, &path, &failure).await
        }
        Err(Unopened::Failed { failure, path, hosts, .. }) => {
            rollup::skip(spec, &failure, hosts).await;
            unreached(spec, batch, loaded, &path, &failure).await
        }
    };
    Err(Transferred { result, after: After::Closed })
}

/// Defers or bounces a message for which no connection could be opened.
pub(crate) async fn unreached(
    spec: &Spec,
    batch: &Batch,
    loaded: &Loaded,
    path: &Path,
    failure: &QueueFailure,
) -> BatchEnd {
    let waited = Timestamp::now().since(loaded.stored.envelope.received_at);
    let outcome = failure.for_message(waited);
    let all = (0..loaded.waiting.len()).map(|i| (i, outcome.clone(), true)).collect();
    report(spec, batch, loaded, path, all).await
}
