//! One outbound mail transaction: MAIL, RCPT and DATA or BDAT, and the result for each recipient.

use std::collections::VecDeque;
use std::fmt::Write as _;

use bytes::Bytes;
use convoy_message::address::{Address, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify, Ret};

use super::body::BodyWriter;
use super::extension::Extensions;
use super::failure::{Failure, MissingCapability, Phase, RcptResult};
use super::options::SmtpClientOptions;
use super::reply_parser::RemoteReply;
use crate::xtext;

/// Initial buffer capacities: for a typical command, and for all commands of a single-recipient
/// message.
const LINE_BYTES: usize = 128;
const GROUP_BYTES: usize = 256;

/// A message to send, with the recipients that belong to this transaction.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The sender for `MAIL FROM`.
    pub sender: ReversePath,
    /// The recipients for `RCPT TO`. There is at least one.
    pub recipients: Vec<Rcpt>,
    /// Header fields to prepend to the message, such as DKIM signatures. May be empty.
    pub head: Bytes,
    /// The message with CRLF line ends, not dot-stuffed.
    pub body: Bytes,
    /// The body type that the sender declared.
    pub body_type: BodyType,
    /// The sender asked for SMTPUTF8.
    pub smtputf8: bool,
    /// The DSN parameter `RET=`.
    pub ret: Option<Ret>,
    /// The DSN parameter `ENVID=`, decoded.
    pub envid: Option<String>,
    /// Whether the message needs REQUIRETLS. It is not sent to servers without that extension.
    pub require_tls: bool,
}

/// One recipient of a transaction.
#[derive(Clone, Debug)]
pub struct Rcpt {
    /// The forward path.
    pub address: Address,
    /// The DSN parameter `NOTIFY=`.
    pub notify: Notify,
    /// The DSN parameter `ORCPT=`, decoded, including the address type.
    pub orcpt: Option<String>,
}

impl Transaction {
    fn size_bytes(&self) -> usize {
        self.head.len() + self.body.len()
    }

    fn is_ascii(&self) -> bool {
        self.head.is_ascii() && self.body.is_ascii()
    }

    /// Converts internationalised domains to A-labels, for servers without SMTPUTF8.
    fn use_a_labels(&mut self) {
        let sender = match &mut self.sender {
            ReversePath::Address(address) => Some(address),
            ReversePath::Null => None,
        };
        let recipients = self.recipients.iter_mut().map(|rcpt| &mut rcpt.address);
        for address in recipients.chain(sender).filter(|address| !address.domain().is_ascii()) {
            *address = address.with_a_labels();
        }
    }

    /// Whether the header contains non-ASCII bytes. `head` may hold the entire header, including
    /// the blank line.
    fn has_8bit_header(&self) -> bool {
        let Self { head, body, .. } = self;
        match header_end(head) {
            Some(end) => !head[..end].is_ascii(),
            None => {
                let end = header_end(body).unwrap_or(body.len());
                !(head.is_ascii() && body[..end].is_ascii())
            }
        }
    }
}

/// The position of the blank line that ends the header, or of the CRLF before it.
fn header_end(text: &[u8]) -> Option<usize> {
    if text.starts_with(b"\r\n") { Some(0) } else { memchr::memmem::find(text, b"\r\n\r\n") }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Reset,
    Mail,
    Rcpt(usize),
    Data,
    /// The end-of-data marker of an empty message. It is sent when the server accepted DATA
    /// although it accepted no recipient.
    EmptyEnd,
}

impl Step {
    const fn phase(self) -> Phase {
        match self {
            Self::Reset => Phase::Reset,
            Self::Mail => Phase::Mail,
            Self::Rcpt(_) => Phase::Rcpt,
            Self::Data => Phase::Data,
            Self::EmptyEnd => Phase::End,
        }
    }
}

/// What to do after a reply.
#[derive(Debug)]
pub(super) enum Next {
    /// Wait for more replies.
    Wait,
    /// Send the next commands.
    Send,
    /// Send the message.
    Body,
    /// Send the end-of-data marker alone, because no recipient was accepted.
    EmptyEnd,
    /// The transaction is over without a message.
    Done,
    /// The session has failed.
    Failed(Failure),
}

/// The state of one recipient within a transaction.
#[derive(Debug)]
enum RcptState {
    Pending,
    /// RCPT was accepted.
    Accepted,
    Decided(RcptResult),
}

/// A transaction in progress.
#[derive(Debug)]
pub(super) struct ActiveTransaction {
    transaction: Transaction,
    rcpt_states: Vec<RcptState>,
    mail: String,
    dsn: bool,
    by_bdat: bool,
    pipelined: bool,
    unsent: VecDeque<Step>,
    awaited: VecDeque<Step>,
    mail_refusal: Option<RemoteReply>,
    /// Whether MAIL was sent before the previous message was refused, and so without RSET.
    pub(super) lacks_reset: bool,
}

impl ActiveTransaction {
    /// Plans the sequence of commands. Recipients that need a capability the server lacks fail
    /// immediately.
    pub(super) fn plan(
        mut transaction: Transaction,
        extensions: &Extensions,
        profile: &SmtpClientOptions,
        needs_reset: bool,
    ) -> Self {
        if !extensions.smtputf8 {
            transaction.use_a_labels();
        }
        let standings: Vec<_> = (0..transaction.recipients.len())
            .map(|i| match missing_capability(&transaction, i, extensions) {
                Some(lack) => RcptState::Decided(RcptResult::Lacks(lack)),
                None => RcptState::Pending,
            })
            .collect();
        let by_bdat = extensions.chunking && !profile.ignore_chunking;
        let open = (0..standings.len()).filter(|i| matches!(standings[*i], RcptState::Pending));
        let mut unsent: VecDeque<_> = open.map(Step::Rcpt).collect();
        if !unsent.is_empty() {
            unsent.push_front(Step::Mail);
            if needs_reset {
                unsent.push_front(Step::Reset);
            }
            if !by_bdat {
                unsent.push_back(Step::Data);
            }
        }
        let dsn = extensions.dsn && !profile.ignore_dsn;
        Self {
            mail: mail_command(&transaction, extensions, profile, dsn),
            dsn,
            by_bdat,
            pipelined: extensions.pipelining && !profile.ignore_pipelining,
            rcpt_states: standings,
            unsent,
            awaited: VecDeque::new(),
            mail_refusal: None,
            lacks_reset: false,
            transaction,
        }
    }

    /// Whether all results are known, so that nothing needs to be sent.
    pub(super) fn is_decided(&self) -> bool {
        self.unsent.is_empty() && self.awaited.is_empty()
    }

    /// Whether commands may be pipelined.
    pub(super) const fn is_pipelined(&self) -> bool {
        self.pipelined
    }

    /// Returns the command lines that may be sent now, as one pipelined group (RFC 2920).
    pub(super) fn commands(&mut self) -> String {
        let mut group = String::with_capacity(GROUP_BYTES);
        while let Some(step) = self.unsent.pop_front() {
            let start = group.len();
            self.put_command(&mut group, step);
            debug_assert!(
                !group[start..].contains(['\r', '\n']),
                "addresses are validated on construction"
            );
            group.push_str("\r\n");
            self.awaited.push_back(step);
            if !self.pipelined {
                break;
            }
        }
        group
    }

    fn put_command(&self, group: &mut String, step: Step) {
        match step {
            Step::Reset => group.push_str("RSET"),
            Step::Mail => group.push_str(&self.mail),
            Step::Rcpt(i) => put_rcpt(group, &self.transaction.recipients[i], self.dsn),
            Step::Data | Step::EmptyEnd => group.push_str("DATA"),
        }
    }

    /// The phase that the next reply belongs to.
    pub(super) fn phase(&self) -> Phase {
        self.awaited.front().map_or(Phase::End, |step| step.phase())
    }

    pub(super) fn on_reply(&mut self, answer: RemoteReply) -> Next {
        let Some(step) = self.awaited.pop_front() else {
            return Next::Failed(Failure::Unexpected { phase: Phase::Idle, answer });
        };
        let good = if step == Step::Data { answer.code / 100 == 3 } else { answer.is_positive() };
        let refused = answer.is_transient() || answer.is_permanent();
        let may_refuse = match step {
            Step::Reset => false,
            // The previous transaction may be open, and would take the commands that follow.
            Step::Mail => !self.lacks_reset && !answer.is_about_sequence(),
            Step::Rcpt(_) | Step::Data | Step::EmptyEnd => true,
        };
        let makes_sense = good || (refused && may_refuse);
        if !makes_sense {
            return Next::Failed(Failure::Unexpected { phase: step.phase(), answer });
        }
        match step {
            Step::Reset => {}
            Step::Mail => self.mail_refusal = refused.then_some(answer),
            Step::Rcpt(i) => self.on_rcpt_reply(i, refused, answer),
            Step::Data if good => return self.data_accepted(),
            Step::Data => self.decide_accepted(|| refusal(Phase::Data, answer.clone())),
            Step::EmptyEnd => return Next::Done,
        }
        self.next()
    }

    fn on_rcpt_reply(&mut self, i: usize, refused: bool, answer: RemoteReply) {
        // Once MAIL has been rejected, the replies to pipelined RCPT commands only report a bad
        // command sequence, so they are ignored.
        if self.mail_refusal.is_some() {
            return;
        }
        self.rcpt_states[i] = if refused {
            RcptState::Decided(refusal(Phase::Rcpt, answer))
        } else {
            RcptState::Accepted
        };
    }

    fn data_accepted(&mut self) -> Next {
        if self.any_accepted() {
            return Next::Body;
        }
        // A dot would end an earlier transaction with an empty message.
        if self.mail_refusal.is_some() {
            let cause = "DATA was accepted after a refused MAIL".to_owned();
            return Next::Failed(Failure::Closed { phase: Phase::Data, cause });
        }
        // The server expects message data even though no recipient was accepted (RFC 2920 3.1).
        self.awaited.push_back(Step::EmptyEnd);
        Next::EmptyEnd
    }

    fn next(&self) -> Next {
        if !self.awaited.is_empty() {
            return Next::Wait;
        }
        if self.mail_refusal.is_some() {
            return Next::Done;
        }
        let rcpt_to_come = self.unsent.iter().any(|s| matches!(s, Step::Mail | Step::Rcpt(_)));
        match (rcpt_to_come, self.any_accepted(), self.unsent.is_empty()) {
            (true, _, _) | (false, true, false) => Next::Send,
            (false, false, _) => Next::Done,
            (false, true, true) => Next::Body,
        }
    }

    /// The number of RCPT commands that the server has accepted.
    pub(super) fn accepted_count(&self) -> usize {
        self.rcpt_states.iter().filter(|s| matches!(s, RcptState::Accepted)).count()
    }

    fn any_accepted(&self) -> bool {
        self.rcpt_states.iter().any(|s| matches!(s, RcptState::Accepted))
    }

    fn decide_accepted(&mut self, verdict: impl Fn() -> RcptResult) {
        for state in &mut self.rcpt_states {
            if matches!(state, RcptState::Accepted) {
                *state = RcptState::Decided(verdict());
            }
        }
    }

    /// Returns the BDAT command, if one is needed, and the writer for the message data.
    pub(super) fn body(&self) -> (Option<String>, BodyWriter) {
        let Transaction { head, body, .. } = &self.transaction;
        let (head, body) = (head.clone(), body.clone());
        if self.by_bdat {
            let command = format!("BDAT {} LAST", self.transaction.size_bytes());
            (Some(command), BodyWriter::plain(head, body))
        } else {
            (None, BodyWriter::dot_stuffed(head, body))
        }
    }

    /// Whether the message is sent with BDAT, and so needs no end-of-data marker.
    pub(super) const fn is_by_bdat(&self) -> bool {
        self.by_bdat
    }

    /// Applies the reply to the end of the message to all accepted recipients, and returns the
    /// results.
    pub(super) fn on_final_reply(mut self, answer: &RemoteReply) -> Vec<RcptResult> {
        let by_bdat = self.by_bdat;
        self.decide_accepted(|| match answer.clone() {
            answer if answer.is_positive() => RcptResult::Accepted(answer),
            // The caller then defers the message, and sends it with DATA the next time.
            answer if by_bdat && answer.code == 503 => {
                RcptResult::Refused { phase: Phase::End, answer }
            }
            answer => refusal(Phase::End, answer),
        });
        self.into_results()
    }

    /// Returns the per-recipient results. If MAIL was rejected, that reply applies to all undecided
    /// recipients.
    pub(super) fn into_results(self) -> Vec<RcptResult> {
        let refusal = self.mail_refusal;
        let undecided = || Failure::Closed { phase: Phase::Rcpt, cause: "undecided".to_owned() };
        let decide = |state| match (state, &refusal) {
            (RcptState::Decided(verdict), _) => verdict,
            (RcptState::Pending | RcptState::Accepted, Some(answer)) => {
                RcptResult::Refused { phase: Phase::Mail, answer: answer.clone() }
            }
            (RcptState::Pending | RcptState::Accepted, None) => RcptResult::Broken(undecided()),
        };
        self.rcpt_states.into_iter().map(decide).collect()
    }

    /// Returns the per-recipient results when the session fails during the transaction.
    pub(super) fn on_failure(mut self, failure: &Failure) -> Vec<RcptResult> {
        let in_envelope = |phase: &Phase| matches!(phase, Phase::Mail | Phase::Rcpt | Phase::Data);
        if matches!(failure, Failure::Unexpected { phase, .. } if in_envelope(phase)) {
            self.forget_refusals();
        }
        if self.mail_refusal.is_none() {
            for state in &mut self.rcpt_states {
                if !matches!(state, RcptState::Decided(_)) {
                    *state = RcptState::Decided(RcptResult::Broken(failure.clone()));
                }
            }
        }
        self.into_results()
    }

    /// Discards the rejections received so far. This is called after an unexpected reply, which
    /// shows that replies and commands are out of sync: the rejections may really have been meant
    /// for the previous message or for other recipients.
    pub(super) fn forget_refusals(&mut self) {
        self.mail_refusal = None;
        for state in &mut self.rcpt_states {
            if matches!(state, RcptState::Decided(RcptResult::Refused { .. })) {
                *state = RcptState::Pending;
            }
        }
    }
}

/// The result of a negative reply. One about the order of our commands says nothing about the mail.
fn refusal(phase: Phase, answer: RemoteReply) -> RcptResult {
    match answer.is_about_sequence() {
        true => RcptResult::Broken(Failure::Unexpected { phase, answer }),
        false => RcptResult::Refused { phase, answer },
    }
}

/// The capability, if any, that the server lacks for this recipient.
fn missing_capability(
    transaction: &Transaction,
    number: usize,
    extensions: &Extensions,
) -> Option<MissingCapability> {
    if transaction.require_tls && !extensions.require_tls {
        return Some(MissingCapability::RequireTls);
    }
    let size_bytes = transaction.size_bytes() as u64;
    if let Some(limit_bytes) = extensions.size.filter(|limit| *limit > 0 && size_bytes > *limit) {
        return Some(MissingCapability::Size { limit_bytes });
    }
    let ascii = transaction.sender.is_ascii()
        && transaction.recipients[number].address.is_ascii()
        && !(transaction.smtputf8 && transaction.has_8bit_header());
    (!ascii && !extensions.smtputf8).then_some(MissingCapability::SmtpUtf8)
}

fn mail_command(
    transaction: &Transaction,
    extensions: &Extensions,
    profile: &SmtpClientOptions,
    dsn: bool,
) -> String {
    let mut line = String::with_capacity(LINE_BYTES);
    put_path(&mut line, "MAIL FROM:", &transaction.sender.standard());
    if extensions.size.is_some() {
        put(&mut line, format_args!(" SIZE={}", transaction.size_bytes()));
    }
    // 8-bit data is also sent to servers without 8BITMIME, such as those of qq.com, which handle it
    // fine. RFC 6152 requires such mail to be bounced or converted, but conversion would break
    // existing signatures.
    let eight_bit = extensions.eight_bit && !profile.ignore_eight_bit;
    let is_8bit = || match transaction.body_type {
        BodyType::EightBitMime => true,
        BodyType::SevenBit => !transaction.is_ascii(),
    };
    if eight_bit && is_8bit() {
        line.push_str(" BODY=8BITMIME");
    }
    let wanted = transaction.smtputf8
        || !transaction.sender.is_ascii()
        || transaction.recipients.iter().any(|rcpt| !rcpt.address.is_ascii());
    if extensions.smtputf8 && wanted {
        line.push_str(" SMTPUTF8");
    }
    match transaction.ret.filter(|_| dsn) {
        Some(Ret::Full) => line.push_str(" RET=FULL"),
        Some(Ret::Headers) => line.push_str(" RET=HDRS"),
        None => {}
    }
    if transaction.require_tls && extensions.require_tls {
        line.push_str(" REQUIRETLS");
    }
    if let Some(envid) = transaction.envid.as_deref().filter(|id| dsn && !id.is_empty()) {
        put(&mut line, format_args!(" ENVID={}", xtext::encode(envid)));
    }
    line
}

fn put_rcpt(line: &mut String, rcpt: &Rcpt, dsn: bool) {
    put_path(line, "RCPT TO:", &rcpt.address.standard());
    if !dsn {
        return;
    }
    match rcpt.notify {
        Notify::Unspecified => {}
        Notify::Never => line.push_str(" NOTIFY=NEVER"),
        Notify::On { success, failure, delay } => {
            let words = [(success, "SUCCESS"), (failure, "FAILURE"), (delay, "DELAY")];
            let words: Vec<_> = words.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
            put(line, format_args!(" NOTIFY={}", words.join(",")));
        }
    }
    if let Some((kind, address)) = rcpt.orcpt.as_deref().and_then(|orcpt| orcpt.split_once(';')) {
        put(line, format_args!(" ORCPT={kind};{}", xtext::encode_orcpt(kind, address)));
    }
}

fn put_path(line: &mut String, verb: &str, path: &str) {
    line.push_str(verb);
    line.push('<');
    line.push_str(path);
    line.push('>');
}

fn put(line: &mut String, text: std::fmt::Arguments<'_>) {
    line.write_fmt(text).expect("writing to a string cannot fail");
}
