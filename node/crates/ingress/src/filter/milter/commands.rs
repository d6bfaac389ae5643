//! The commands that present a message to a milter, in order, without those that it has declined.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use bytes::Buf as _;
use convoy_message::headers::Headers;
use convoy_message::{Origin, TlsInfo};

use super::malformed;
use crate::filter::{Failure, Message};

/// The maximum size of a piece of the body.
pub(super) const CHUNK_BYTES: usize = 65_535;

const VERSIONS: RangeInclusive<u32> = 2..=6;
/// The first version with the `DATA` command.
const DATA_VERSION: u32 = 4;
/// Every modification is offered, because libmilter gives up if one that its filter might use is
/// missing. The choice of macros is not offered.
const OFFERED_ACTIONS: u32 = 0xff;
/// All protocol flags of version 6 (`SMFIP_…`).
const OFFERED_FLAGS: u32 = 0x1f_ffff;
/// Header values include the space after the colon.
pub(super) const HEADER_LEADING_SPACE: u32 = 0x10_0000;
const NO_DATA: u32 = 0x200;

/// A command that the milter answers.
#[derive(Clone, Copy)]
pub(super) enum Sent {
    Options,
    Step,
    EndOfMessage,
}

/// The next command. The numbers are positions among the recipients, the fields and the body's bytes.
#[derive(Clone, Copy)]
enum Step {
    Options,
    Connect,
    Helo,
    Mail,
    Rcpt(usize),
    Data,
    Header(usize),
    EndOfHeader,
    Body(usize),
    EndOfMessage,
}

impl Step {
    /// The command byte, the flag with which a milter declines the command, and the flag with which
    /// it declines to reply.
    const fn codes(self) -> (u8, u32, u32) {
        match self {
            Self::Options => (b'O', 0, 0),
            Self::Connect => (b'C', 0x1, 0x1000),
            Self::Helo => (b'H', 0x2, 0x2000),
            Self::Mail => (b'M', 0x4, 0x4000),
            Self::Rcpt(_) => (b'R', 0x8, 0x8000),
            Self::Data => (b'T', NO_DATA, 0x1_0000),
            Self::Header(_) => (b'L', 0x20, 0x80),
            Self::EndOfHeader => (b'N', 0x40, 0x4_0000),
            Self::Body(_) => (b'B', 0x10, 0x8_0000),
            Self::EndOfMessage => (b'E', 0, 0),
        }
    }
}

/// The submitter, described as an SMTP client.
struct Client<'a> {
    address: IpAddr,
    helo: &'a str,
    user: Option<&'a str>,
    tls: Option<&'a TlsInfo>,
}

impl<'a> Client<'a> {
    fn of(message: &Message<'a>) -> Self {
        let (envelope, helo) = (message.envelope, message.host_name);
        match &envelope.origin {
            Origin::Smtp { helo, client, user, tls, .. } => {
                Self { address: *client, helo, user: user.as_deref(), tls: tls.as_ref() }
            }
            // Milters take mail without a user for inbound mail, but this client has shown a key.
            Origin::Api { client, tls, .. } => {
                let user = envelope.tenant.as_deref().or(Some(message.source));
                Self { address: *client, helo, user, tls: tls.as_ref() }
            }
            Origin::Pickup { .. } | Origin::Internal => {
                Self { address: Ipv4Addr::LOCALHOST.into(), helo, user: None, tls: None }
            }
        }
    }
}

pub(super) struct Commands<'a> {
    message: Message<'a>,
    client: Client<'a>,
    /// Each header field, and the offset of its colon.
    fields: Vec<(&'a [u8], usize)>,
    /// The protocol flags that the milter has chosen.
    flags: u32,
    next: Step,
    previous: Step,
}

impl<'a> Commands<'a> {
    pub(super) fn new(message: Message<'a>) -> Self {
        let (client, fields) =
            (Client::of(&message), Headers::parse(message.header).fields().collect());
        Self { message, client, fields, flags: 0, next: Step::Options, previous: Step::Options }
    }

    pub(super) const fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    /// Reads the milter's options. Its actions are not checked: Rspamd, for one, claims more than
    /// it is offered.
    pub(super) fn negotiate(&mut self, mut data: &[u8]) -> Result<(), Failure> {
        let mut number = || data.try_get_u32().map_err(|_| malformed(b'O'));
        let (version, _actions, flags) = (number()?, number()?, number()?);
        if !VERSIONS.contains(&version) {
            return Err(Failure::Invalid(format!("protocol version {version} is not supported")));
        }
        self.flags = if version < DATA_VERSION { flags | NO_DATA } else { flags };
        Ok(())
    }

    /// Omits the remaining commands of the kind that was just sent.
    pub(super) const fn skip(&mut self) {
        self.next = match self.previous {
            Step::Rcpt(_) => Step::Data,
            Step::Header(_) => Step::EndOfHeader,
            Step::Body(_) => Step::EndOfMessage,
            _ => self.next,
        };
    }

    /// Appends the next command unless the milter has declined it. Returns it if a reply is due.
    pub(super) fn write_next(&mut self, output: &mut Vec<u8>) -> Option<Sent> {
        let step = self.next;
        (self.previous, self.next) = (step, self.after(step));
        let (command, declined, no_reply) = step.codes();
        self.write_macros(step, output);
        if self.has(declined) {
            return None;
        }
        packet(output, command, |data| self.write_data(step, data));
        match step {
            Step::Options => Some(Sent::Options),
            Step::EndOfMessage => Some(Sent::EndOfMessage),
            _ => (!self.has(no_reply)).then_some(Sent::Step),
        }
    }

    fn after(&self, step: Step) -> Step {
        let recipients = self.message.envelope.recipients.len();
        let rcpt = |at| if at < recipients { Step::Rcpt(at) } else { Step::Data };
        let header = |at| if at < self.fields.len() { Step::Header(at) } else { Step::EndOfHeader };
        let body =
            |at| if at < self.message.body.len() { Step::Body(at) } else { Step::EndOfMessage };
        match step {
            Step::Options => Step::Connect,
            Step::Connect => Step::Helo,
            Step::Helo => Step::Mail,
            Step::Mail => rcpt(0),
            Step::Rcpt(at) => rcpt(at + 1),
            Step::Data => header(0),
            Step::Header(at) => header(at + 1),
            Step::EndOfHeader => body(0),
            Step::Body(at) => body(at + CHUNK_BYTES),
            Step::EndOfMessage => Step::EndOfMessage,
        }
    }

    fn write_data(&self, step: Step, data: &mut Vec<u8>) {
        let Message { envelope, body, .. } = self.message;
        match step {
            Step::Options => {
                let options = [*VERSIONS.end(), OFFERED_ACTIONS, OFFERED_FLAGS];
                data.extend(options.into_iter().flat_map(u32::to_be_bytes));
            }
            Step::Connect => {
                let address = self.client.address;
                put_string(data, format!("[{address}]"));
                // The client's port is not known.
                data.extend([if address.is_ipv4() { b'4' } else { b'6' }, 0, 0]);
                put_string(data, address.to_string());
            }
            Step::Helo => put_string(data, self.client.helo),
            Step::Mail => put_string(data, format!("<{}>", self.sender())),
            Step::Rcpt(at) => put_string(data, format!("<{}>", envelope.recipients[at].address)),
            Step::Header(at) => self.write_field(self.fields[at], data),
            Step::Body(at) => data.extend_from_slice(&body[at..body.len().min(at + CHUNK_BYTES)]),
            Step::Data | Step::EndOfHeader | Step::EndOfMessage => {}
        }
    }

    fn sender(&self) -> String {
        self.message.envelope.sender.address().map(ToString::to_string).unwrap_or_default()
    }

    /// Milters expect folds to be a bare LF.
    fn write_field(&self, (field, colon): (&[u8], usize), data: &mut Vec<u8>) {
        let mut value = &field[colon + 1..];
        value = value.strip_suffix(b"\r\n").unwrap_or(value);
        if !self.has(HEADER_LEADING_SPACE) {
            value = value.strip_prefix(b" ").unwrap_or(value);
        }
        let is_fold = |at: &usize| value[*at..].starts_with(b"\r\n");
        let value: Vec<u8> =
            (0..value.len()).filter(|at| !is_fold(at)).map(|at| value[at]).collect();
        put_string(data, field[..colon].trim_ascii_end());
        put_string(data, value);
    }

    /// A milter gets the macros of a command even if it has declined the command.
    fn write_macros(&self, step: Step, output: &mut Vec<u8>) {
        let Message { envelope, source, vmta, host_name, .. } = self.message;
        let Client { address, user, tls, .. } = self.client;
        let mut write = |macros: &[(&str, Option<&str>)]| {
            packet(output, b'D', |data| {
                data.push(step.codes().0);
                for (name, value) in macros.iter().filter_map(|(name, it)| Some((name, (*it)?))) {
                    put_string(data, name);
                    put_string(data, value);
                }
            });
        };
        match step {
            Step::Connect => write(&[
                ("j", Some(host_name)),
                ("{daemon_name}", Some(source)),
                ("{client_addr}", Some(&address.to_string())),
            ]),
            Step::Helo if tls.is_some() => write(&[
                ("{tls_version}", tls.map(|tls| tls.protocol.as_str())),
                ("{cipher}", tls.map(|tls| tls.cipher.as_str())),
            ]),
            Step::Mail => write(&[
                ("i", Some(&envelope.id.to_string())),
                ("{mail_addr}", Some(&self.sender())),
                ("{auth_authen}", user),
                ("{tenant}", envelope.tenant.as_deref()),
                ("{job_id}", envelope.job.as_deref()),
                ("{vmta}", Some(vmta)),
            ]),
            _ => {}
        }
    }
}

pub(super) fn write_quit(output: &mut Vec<u8>) {
    packet(output, b'Q', |_| {});
}

fn packet(output: &mut Vec<u8>, command: u8, write_data: impl FnOnce(&mut Vec<u8>)) {
    let start = output.len();
    output.extend([0, 0, 0, 0, command]);
    write_data(output);
    let length = u32::try_from(output.len() - start - 4).expect("a header field is at most 1 MiB");
    output[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends a string and its terminator. A NUL within it would hide the rest from the milter, and
/// becomes a space.
fn put_string(data: &mut Vec<u8>, text: impl AsRef<[u8]>) {
    data.extend(text.as_ref().iter().map(|byte| if *byte == 0 { b' ' } else { *byte }));
    data.push(0);
}
