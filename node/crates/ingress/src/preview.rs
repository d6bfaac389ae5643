//! Composes a message for a preflight check as if a client had submitted it. Nothing is stored,
//! counted or logged.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, SourceSettings};
use convoy_config::text::decode_message;
use convoy_mailauth::dkim::first_from_address;
use convoy_message::address::{Address, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::header_repair::repair;
use convoy_message::headers::Headers;
use convoy_message::loose_address;
use convoy_proto::admin::PreflightRequest;
use convoy_smtp::command::{MailFrom, RcptTo};
use convoy_smtp::merge::{MessageOrBatch, apply_verp};
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MAX_HEADER_BYTES, MessageOverrides};
use convoy_state::model::{Composed, Submission};

use crate::context::IngressContext;
use crate::pickup::lines::{push_lines, split_line, with_lf_for_cr};
use crate::pickup::{bsmtp, envelope_lines, pickup_source_settings};
use crate::submission::sharing::Submitter;
use crate::submission::{ConnectionInfo, Reception, RequestOptions, SubmitChannel};
use crate::vmta;

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Maximum number of `x-receiver` lines in a file.
const MAX_RECEIVER_LINES: usize = 10_000;

/// Composes the request's message for one recipient. The error is a text for the operator.
pub(crate) fn compose(
    shared: &IngressContext,
    request: &PreflightRequest,
    recipient: Address,
) -> Result<Composed, String> {
    let config = shared.config.load_full();
    let (incoming, connection, sender_field) = as_received(&config, request, recipient)?;
    let reception = Reception {
        tenants: &shared.tenants.detached(),
        ..shared.reception(&config, &connection, None, MessageId::generate(), Timestamp::now())
    };
    let Submission { envelope, body, .. } = reception.draft(incoming).map_err(|reply| {
        format!("the node would not accept the message: {}", bsmtp::reply_text(&reply))
    })?;
    Ok(Composed { envelope, body, sender_field })
}

/// The request's message as a client would hand it over, the client's connection, and the field
/// that the envelope sender is from.
pub(crate) fn as_received(
    config: &Config,
    request: &PreflightRequest,
    recipient: Address,
) -> Result<(Incoming, ConnectionInfo, Option<&'static str>), String> {
    let (channel, client, settings) = source(config, &request.source)?;
    let file = MessageFile::read(&request.message)?;
    let (sender, sender_field) = file.sender(&request.sender, config.origin_domain())?;
    let address = (channel != SubmitChannel::Pickup).then_some(client);
    let transactional =
        request.transactional || config.is_transactional_source(&settings, address, None);
    let incoming = incoming(request, settings, (sender, recipient), file.body);
    if let Some(name) = &incoming.choices.vmta
        && vmta::find(config, name).is_none()
    {
        return Err(format!("there is no virtual MTA or pool `{name}`"));
    }
    let MessageOrBatch::Whole(incoming) = apply_verp(Box::new(incoming)) else {
        unreachable!("a message with one recipient and no `bcc` is not split");
    };
    let connection = ConnectionInfo {
        channel,
        client,
        local: LOCALHOST,
        owner: Submitter::Anonymous { source: &request.source, client }.body_owner(),
        request: RequestOptions {
            tenant: (!request.tenant.is_empty()).then(|| request.tenant.as_str().into()),
            transactional,
            ..RequestOptions::default()
        },
    };
    Ok((*incoming, connection, sender_field))
}

/// The channel, address and settings of the client that `name` describes.
fn source(config: &Config, name: &str) -> Result<(SubmitChannel, IpAddr, SourceSettings), String> {
    let (channel, client, settings) = match (name, name.parse()) {
        (_, Ok(client)) => (SubmitChannel::Smtp, client, config.source(client, None, None)),
        ("", _) => (SubmitChannel::Smtp, LOCALHOST, config.source(LOCALHOST, None, None)),
        ("{pickup}", _) => (SubmitChannel::Pickup, LOCALHOST, pickup_source_settings(config)),
        _ if config.has_source(name) => {
            (SubmitChannel::Smtp, LOCALHOST, config.source(LOCALHOST, Some(name), None))
        }
        _ => return Err(format!("`{name}` is neither an IP address nor the name of a <source>")),
    };
    // A blind copy does not change what the recipient gets. A client whose mail goes out is trusted,
    // if only after a login.
    let settings = Arc::unwrap_or_clone(settings);
    Ok((channel, client, SourceSettings { bcc: None, always_allow_relaying: true, ..settings }))
}

fn incoming(
    request: &PreflightRequest,
    settings: SourceSettings,
    (sender, recipient): (ReversePath, Address),
    body: BytesMut,
) -> Incoming {
    let mail = MailFrom {
        smtputf8: !sender.is_ascii() || !recipient.is_ascii(),
        path: sender,
        size_bytes: None,
        body: if body.is_ascii() { BodyType::SevenBit } else { BodyType::EightBitMime },
        ret: None,
        envid: None,
        require_tls: false,
        verp: request.verp,
    };
    let vmta = (!request.vmta.is_empty()).then(|| request.vmta.clone());
    Incoming {
        greeting: Greeting { name: "preflight".to_owned(), esmtp: true },
        settings: Arc::new(settings),
        tls: None,
        user: None,
        mail,
        recipients: vec![RcptTo { address: recipient, notify: Notify::Unspecified, orcpt: None }],
        choices: MessageOverrides { vmta, ..MessageOverrides::default() },
        body,
    }
}

/// A message that a mail program has saved, or a pickup file.
struct MessageFile {
    /// Headroom, and then the message with CRLF line ends and a sound header.
    body: BytesMut,
    /// The value of the `x-sender` line.
    x_sender: Option<String>,
}

impl MessageFile {
    fn read(file: &[u8]) -> Result<Self, String> {
        let file = decode_message(file).map_err(|error| error.to_string())?;
        let file = with_lf_for_cr(&file);
        let text = without_mbox_line(file.trim_ascii_start());
        let split =
            envelope_lines::split(text, MAX_RECEIVER_LINES).map_err(|error| error.to_string())?;
        let mut message = BytesMut::new();
        for piece in split.fields.into_iter().chain([split.rest]) {
            push_lines(&mut message, piece, false);
        }
        let (start, rest) = repair(&message).map_or((Vec::new(), 0), |new| (new.text, new.rest));
        let mut body = BytesMut::zeroed(HEADROOM_BYTES);
        body.extend_from_slice(&start);
        body.extend_from_slice(&message[rest..]);
        let file = Self { body, x_sender: split.sender };
        if file.headers()?.section().is_empty() {
            return Err("the message does not begin with header fields: save it as .eml".to_owned());
        }
        Ok(file)
    }

    fn headers(&self) -> Result<Headers<'_>, String> {
        Headers::within(&self.body[HEADROOM_BYTES..], MAX_HEADER_BYTES)
            .ok_or_else(|| format!("the message's header has more than {MAX_HEADER_BYTES} bytes"))
    }

    /// The envelope sender, and the field that it is from unless it is `given`.
    fn sender(
        &self,
        given: &str,
        host_name: &str,
    ) -> Result<(ReversePath, Option<&'static str>), String> {
        let headers = self.headers()?;
        let (text, field) = match (given, &self.x_sender, headers.get("return-path")) {
            ("", Some(text), _) => (text.clone(), Some("x-sender")),
            ("", None, Some(text)) => (text, Some("Return-Path")),
            ("", None, None) => {
                let missing = "the message has no From address: give an envelope sender";
                let author = first_from_address(&headers).ok_or(missing)?;
                return Ok((ReversePath::Address(author), Some("From")));
            }
            _ => (given.to_owned(), None),
        };
        let sender = loose_address::parse_sender(&text, host_name).map_err(|error| {
            format!("bad address in {}: {error}", field.unwrap_or("the envelope sender"))
        })?;
        Ok((sender, field))
    }
}

/// Skips the `From ` line that precedes a message in an mbox file.
fn without_mbox_line(file: &[u8]) -> &[u8] {
    match file.strip_prefix(b"From ") {
        Some(rest) if !rest.trim_ascii_start().starts_with(b":") => split_line(file).1,
        Some(_) | None => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "From: a@b.example\r\nSubject: x\r\n\r\nFrom here\r\n";

    #[test]
    fn a_saved_file_reads_like_a_clean_one() {
        let lf = CLEAN.replace('\r', "");
        let files: [Vec<u8>; 9] = [
            lf.clone().into(),
            CLEAN.replace('\n', "").into(),
            CLEAN.trim_end().into(),
            CLEAN.replace("From:", "From :").into(),
            format!("\u{feff}{CLEAN}").into(),
            format!("\n \n{lf}").into(),
            format!("From a@b.example Mon Jan  4 10:00:00 2027\n{lf}").into(),
            format!("x-sender: s@b.example\nx-receiver: r@c.example\n{lf}").into(),
            format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for file in files {
            let read = MessageFile::read(&file).unwrap();
            assert_eq!(&read.body[HEADROOM_BYTES..], CLEAN.as_bytes(), "{}", file.escape_ascii());
        }
        for file in [&b""[..], b"just some text\n", b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"] {
            assert!(MessageFile::read(file).is_err(), "{}", file.escape_ascii());
        }
    }

    #[test]
    fn the_sender_is_taken_from_the_message_unless_it_is_given() {
        let both = "x-sender: x@b.example\nReturn-Path: <r@b.example>\n";
        for (given, fields, expected, field) in [
            ("g@b.example", both, "g@b.example", None),
            ("<>", both, "", None),
            ("", both, "x@b.example", Some("x-sender")),
            ("", "Return-Path: <r@b.example>\n", "r@b.example", Some("Return-Path")),
            ("", "", "a@b.example", Some("From")),
        ] {
            let file = MessageFile::read(format!("{fields}{CLEAN}").as_bytes()).unwrap();
            let (sender, from) = file.sender(given, "mta.example").unwrap();
            assert_eq!((sender.to_string().as_str(), from), (expected, field));
        }
    }
}
