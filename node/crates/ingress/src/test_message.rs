//! Composes and stores the message of `mtactl send-test`, as if a client on 127.0.0.1 had submitted
//! it. Relay permission is not checked, because the operator's role grants it.

use convoy_base::clock::Timestamp;
use convoy_base::fair_share::Party;
use convoy_base::id::MessageId;
use convoy_config::settings::Config;
use convoy_message::address::Address;
use convoy_message::{loose_address, received};
use convoy_proto::admin::{PreflightRequest, SendTestRequest, TestMessage};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::Incoming;
use convoy_state::model::{Submission, SubmitError};
use convoy_state::sharing::Sharing;

use crate::admission::bytes::Class;
use crate::context::{IdSource, IngressContext, NotAdmitted};
use crate::filter::Chain;
use crate::pickup::bsmtp::reply_text;
use crate::preview;
use crate::replies::refusal;
use crate::submission::Reception;
use crate::tenants::Reservation;

/// Stores the message under `id`. Must run on an arbiter. The error is a text for the operator.
pub(crate) async fn submit(
    shared: &IngressContext,
    request: SendTestRequest,
    to: Address,
    id: MessageId,
) -> Result<TestMessage, String> {
    let (config, now) = (shared.config.load_full(), Timestamp::now());
    let from = sender(&config, &request.sender)?;
    let request = PreflightRequest {
        message: text(&config.server.host_name, (&from, &to), id, now).into(),
        sender: from.to_string(),
        vmta: request.vmta,
        ..PreflightRequest::default()
    };
    let (mut incoming, connection, _) = preview::as_received(&config, &request, to)?;
    "localhost".clone_into(&mut incoming.greeting.name);
    // With this, `mtactl delete` can select the message without other mail for its recipient.
    incoming.choices.envid = Some(id.to_string());
    let not_accepted =
        |reply| format!("the node did not accept the message: {}", reply_text(&reply));
    if shared.conditions(&config, &incoming.settings, || Party::Operator).overloaded {
        return Err(not_accepted(refusal(&SubmitError::Busy)));
    }
    let reception = shared.reception(&config, &connection, None, id, now);
    let (submission, reservation) =
        admit(shared, &reception, incoming).await.map_err(not_accepted)?;
    let (queued, size_bytes) = (describe(&submission)?, submission.envelope.size_bytes);
    let sharing = Sharing { owner: connection.owner, merge: None };
    let storing = shared.commit(submission, &reservation, sharing, IdSource::Random);
    let stored = tokio::time::timeout(shared.commit_timeouts.give_up, storing).await;
    match stored.unwrap_or(Err(SubmitError::Unknown)) {
        Ok(_) => shared.counters.record_message(1, size_bytes),
        Err(SubmitError::Unknown) => {
            return Err(format!(
                "the message was not committed in time, and may still be sent: see `mtactl \
                 cluster status` and `mtactl show message {id}`"
            ));
        }
        Err(error) => return Err(not_accepted(refusal(&error))),
    }
    Ok(queued)
}

/// The given sender, or else the postmaster.
fn sender(config: &Config, given: &str) -> Result<Address, String> {
    let server = &config.server;
    let configured = || server.postmaster.iter().find(|text| text.contains('@')).cloned();
    let text = match given {
        "" => configured().unwrap_or_else(|| format!("postmaster@{}", server.host_name)),
        given => given.to_owned(),
    };
    let address = loose_address::parse(&text, None);
    let address = address.map_err(|error| format!("`{text}` is not a valid sender: {error}"))?;
    if address.domain().is_empty() {
        return Err(format!("`{text}` is not a valid sender: it has no domain"));
    }
    Ok(loose_address::ascii_spelling(&address).into_owned())
}

fn text(host: &str, (from, to): (&Address, &Address), id: MessageId, now: Timestamp) -> String {
    let (from, to, date) = (from.standard(), to.standard(), received::date(now));
    format!(
        "From: <{from}>\r\nTo: <{to}>\r\nSubject: Test message from {host}\r\nDate: {date}\r\n\
         Message-ID: <{id}@{host}>\r\nAuto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\n\r\n\
         An operator of {host} sent this message with \"mtactl send-test\".\r\n\
         Its header may show the receiver's SPF, DKIM and DMARC results.\r\n"
    )
}

/// Applies content filters, tenant limits, suppression lists and warm-up.
async fn admit(
    shared: &IngressContext,
    reception: &Reception<'_>,
    incoming: Incoming,
) -> Result<(Submission, Reservation), Reply> {
    let config = reception.config;
    let Some(chain) = Chain::of(config, &shared.tenants, reception.tenant, &incoming.settings)?
    else {
        return shared.admit(config, reception.compose(incoming)?).await;
    };
    let text = shared.lease(Party::Operator, Class::Relay);
    match Box::pin(shared.admit_filtered(&chain, reception, incoming, &text)).await {
        Ok(Some(admitted)) => Ok(admitted),
        // A new id cannot be in the queue already.
        Ok(None) => Err(refusal(&SubmitError::Unknown)),
        Err(NotAdmitted::Refused(reply) | NotAdmitted::Filtered(reply)) => Err(reply),
    }
}

fn describe(Submission { envelope, .. }: &Submission) -> Result<TestMessage, String> {
    let [recipient] = envelope.recipients.as_slice() else {
        let count = envelope.recipients.len();
        return Err(format!("the recipient is an alias of {count} addresses: name one of them"));
    };
    Ok(TestMessage {
        id: envelope.id.to_string(),
        sender: envelope.sender.to_string(),
        recipient: recipient.address.to_string(),
        queue: recipient.queue.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sender_is_the_postmaster_unless_one_is_given() {
        for (lines, given, expected) in [
            ("", "", Some("postmaster@mx.example")),
            ("postmaster ops@a.example", "", Some("ops@a.example")),
            (
                "postmaster ops@a.example",
                "Ann <ann@bücher.example>",
                Some("ann@xn--bcher-kva.example"),
            ),
            ("", "ann", None),
            ("", "postmaster", None),
            ("", "a@b.example\r\nBcc: c@d.example", None),
        ] {
            let config = Config::from_text(&format!("host-name mx.example\n{lines}\n")).unwrap();
            let found = sender(&config, given).ok().map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{given}");
        }
    }
}
