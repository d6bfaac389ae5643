//! Finds the DMARC identifiers of a message that is about to be sent.

use convoy_mailauth::{dkim, dmarc};
use convoy_message::address::{Address, domain_key};
use convoy_message::headers::Headers;

use crate::observe::alignment::Alignment;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::smtp_connection::SmtpConnection;

/// The alignment of a message that has its signatures.
pub(super) fn of(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> Alignment {
    let headers = Headers::parse(loaded.section.as_ref().map_or(&loaded.body, |s| &s.text));
    let Ok(author) = dmarc::author_domain(&headers) else { return Alignment::None };
    let mut signers = dkim::signing_domains(&Headers::parse(&loaded.head));
    signers.extend(dkim::signing_domains(&headers));
    // For the null sender, SPF checks the EHLO name (RFC 7208 2.4).
    let helo = || domain_key(&session.helo(link.source));
    let sender = loaded.stored.envelope.sender.address().map_or_else(helo, Address::domain_key);
    session.shared.alignment.of(&author, &sender, &signers)
}
