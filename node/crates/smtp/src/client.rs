//! The SMTP client state machine (RFC 5321, 2920, 3030, 3207, 3461, 4954, 6152, 6531, 9422).
//!
//! The caller owns the connection. It passes input to [`Client::receive`], sends the output of
//! [`Client::transmit`], handles the events from [`Client::poll`], and calls [`Client::expire`]
//! once [`Client::deadline`] has passed. It decides whether to use TLS after [`Event::Hello`], and
//! approves the end of each message after [`Event::Finishing`].
//!
//! The client ends the session if extra bytes arrive before the TLS handshake, if a reply is too
//! long or out of sequence, or on a 421 reply.

mod auth;
mod body;
mod event;
mod extension;
mod failure;
mod implicit_tls;
mod limits;
mod options;
mod quirks;
mod reply_parser;
mod state;
mod transaction;

use std::collections::VecDeque;

use bytes::Bytes;
use convoy_base::clock::Instant;
use convoy_config::settings::Credentials;

use self::auth::bearer::mask;
use self::auth::{AuthExchange, AuthState, Mechanism, Progress, Secret};
pub use self::auth::{AuthReport, BearerToken};
pub use self::event::{ClientTranscriptLine, Event};
pub use self::extension::Extensions;
pub use self::failure::{Failure, MissingCapability, Phase, RcptResult};
pub use self::limits::ServerLimits;
pub use self::options::SmtpClientOptions;
use self::reply_parser::ReplyParser;
pub use self::reply_parser::{RemoteReply, ReplyParseError};
pub use self::state::Client;
use self::state::{Pix, State};
use self::transaction::{ActiveTransaction, Next};
pub use self::transaction::{Rcpt, Transaction};
use crate::sasl;

/// Maximum number of transcript lines buffered for the caller.
const MAX_TRANSCRIPT_LINES: usize = 2000;

impl Client {
    /// Creates a session for a new connection. It starts by waiting for the server's greeting.
    #[must_use]
    pub fn new(profile: SmtpClientOptions, now: Instant) -> Self {
        let deadline = Some(now + profile.timeout(Phase::Greeting));
        Self {
            options: profile,
            state: State::Greeting,
            in_tls: false,
            extensions: Extensions::default(),
            limits: ServerLimits::default(),
            skips_ehlo: false,
            accepted_before_failure: 0,
            needs_reset: false,
            accepted_by_bdat: 0,
            reader: ReplyParser::default(),
            pix: Pix::default(),
            auth: AuthState::default(),
            out: VecDeque::new(),
            events: VecDeque::new(),
            transcript: VecDeque::new(),
            replies: VecDeque::new(),
            deadline,
        }
    }

    /// The extensions that the server advertised in its last EHLO reply.
    #[must_use]
    pub const fn extensions(&self) -> &Extensions {
        &self.extensions
    }

    /// The limits that the server advertised in its last EHLO reply. The caller must obey them.
    #[must_use]
    pub const fn limits(&self) -> ServerLimits {
        self.limits
    }

    /// Makes the session begin with HELO, for a server that cannot handle EHLO. Call this before
    /// the greeting arrives.
    pub const fn skip_ehlo(&mut self) {
        self.skips_ehlo = true;
    }

    /// Makes all further transactions use DATA, for a server that offers CHUNKING and refuses BDAT.
    pub const fn ignore_chunking(&mut self) {
        self.options.ignore_chunking = true;
    }

    /// Whether messages are sent with BDAT.
    #[must_use]
    pub const fn uses_bdat(&self) -> bool {
        self.extensions.chunking && !self.options.ignore_chunking
    }

    /// Whether [`Self::skip_ehlo`] was called, so that the server's extensions are unknown.
    #[must_use]
    pub const fn skips_ehlo(&self) -> bool {
        self.skips_ehlo
    }

    /// After [`Event::Failed`], the number of RCPT commands that the server had accepted in the
    /// unfinished transaction.
    #[must_use]
    pub const fn accepted_before_failure(&self) -> usize {
        self.accepted_before_failure
    }

    /// When to call [`Self::expire`] if nothing happens earlier.
    #[must_use]
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns the next event for the caller.
    pub fn poll(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the next line of the SMTP transcript, if the options enable recording it.
    pub fn take_line(&mut self) -> Option<ClientTranscriptLine> {
        self.transcript.pop_front()
    }

    /// Returns the next reply and the phase that it belongs to, if the options enable recording
    /// replies. The number buffered is bounded by the number of pipelined commands.
    pub fn take_reply(&mut self) -> Option<(Phase, RemoteReply)> {
        self.replies.pop_front()
    }

    /// Returns the next bytes to send. Message data is returned in slices, so that the caller's
    /// buffer stays small.
    pub fn transmit(&mut self, now: Instant) -> Option<Bytes> {
        if let Some(bytes) = self.out.pop_front() {
            return Some(bytes);
        }
        let State::Body(_, writer) = &mut self.state else { return None };
        if !writer.is_at_end() {
            self.deadline = Some(now + self.options.timeout(Phase::Body));
            return writer.next();
        }
        if let State::Body(active, writer) = std::mem::replace(&mut self.state, State::Closed) {
            self.state = State::Finishing(active, writer);
            self.events.push_back(Event::Finishing);
        }
        None
    }

    /// Returns the next queued output if it is shorter than `most` bytes, so that the caller can
    /// coalesce it with the previous write.
    pub fn transmit_short(&mut self, most: usize) -> Option<Bytes> {
        self.out.pop_front_if(|bytes| bytes.len() < most)
    }

    /// Reports that all output from [`Self::transmit`] has been written. The reply timeout starts
    /// now.
    pub fn transmitted(&mut self, now: Instant) {
        self.release_end_of_data();
        if self.deadline.is_some() {
            self.reset_deadline(now);
        }
    }

    /// Processes bytes received from the server.
    pub fn receive(&mut self, now: Instant, mut input: &[u8]) {
        while !input.is_empty() && !matches!(self.state, State::Closed) {
            // If a stray line were the reply to the message, skipping it would turn the reply to
            // the pipelined MAIL into a confirmation of delivery.
            self.reader.is_strict = matches!(self.state, State::End(_, Some(_)));
            match self.reader.read(&mut input) {
                Ok(Some(answer)) => self.on_reply(now, answer, !input.is_empty()),
                Ok(None) => return self.await_rest(now),
                Err(cause) => self.fail(Failure::Garbled { phase: self.phase(), cause }),
            }
        }
    }

    /// Reports that the connection has ended. `cause` is the system's error text, or empty for an
    /// orderly close.
    pub fn connection_closed(&mut self, cause: &str) {
        let phase = self.phase();
        self.terminate(Failure::Closed { phase, cause: cause.to_owned() });
    }

    /// Fails the session with a timeout if its deadline has passed.
    pub fn expire(&mut self, now: Instant) {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.terminate(Failure::TimedOut(self.phase()));
        }
    }

    fn terminate(&mut self, failure: Failure) {
        match self.state {
            State::Closed => {}
            State::Quit => {
                self.state = State::Closed;
                self.deadline = None;
                self.events.push_back(Event::Closed);
            }
            _ => match self.reader.stray_line() {
                Some(cause) => self.fail(Failure::Garbled { phase: self.phase(), cause }),
                None => self.fail(failure),
            },
        }
    }

    /// Sends STARTTLS. Call this after [`Event::Hello`].
    pub fn start_tls(&mut self, now: Instant) {
        if matches!(self.state, State::AwaitTlsDecision) && self.extensions.starttls && !self.in_tls
        {
            self.state = State::StartTls;
            self.command(now, "STARTTLS");
        }
    }

    /// Reports that the TLS handshake is complete. All state learned before it is discarded (RFC
    /// 3207 4.2).
    pub fn tls_started(&mut self, now: Instant) {
        if matches!(self.state, State::Handshake) {
            self.in_tls = true;
            self.extensions = Extensions::default();
            self.reader = ReplyParser::default();
            self.hello(now);
        }
    }

    /// Continues without starting TLS, and authenticates if credentials are configured. Call this
    /// after [`Event::Hello`].
    pub fn proceed(&mut self, now: Instant) {
        if !matches!(self.state, State::AwaitTlsDecision) {
            return;
        }
        let Some(started) = self.start_auth() else { return self.ready() };
        match started {
            Ok((login, line)) => {
                self.state = State::Login(login);
                self.send_auth_line(now, &line);
            }
            Err(failure) => self.refused(failure),
        }
    }

    /// Starts sending a message. Call this after [`Event::Ready`].
    pub fn send(&mut self, now: Instant, transaction: Transaction) {
        if !matches!(self.state, State::Ready) {
            return;
        }
        let active =
            ActiveTransaction::plan(transaction, &self.extensions, &self.options, self.needs_reset);
        if active.is_decided() {
            self.events.push_back(Event::Done(active.into_results()));
            return self.ready();
        }
        self.needs_reset = false;
        self.send_commands(now, Box::new(active));
    }

    /// Sends the end of the message. Call this after [`Event::Finishing`].
    pub fn finish(&mut self, now: Instant) {
        let State::Finishing(active, mut writer) =
            std::mem::replace(&mut self.state, State::Closed)
        else {
            return self.fail(Failure::TimedOut(Phase::Body));
        };
        while let Some(slice) = writer.next() {
            self.out.push_back(slice);
        }
        if !active.is_by_bdat() {
            self.queue_end_of_data(writer.terminator());
        }
        self.record_line(|| ClientTranscriptLine::Sent("(end of message)".to_owned()));
        self.state = State::End(active, None);
        self.reset_deadline(now);
    }

    /// Whether the session can still be ended cleanly with QUIT.
    #[must_use]
    pub const fn may_quit(&self) -> bool {
        matches!(self.state, State::Ready | State::AwaitTlsDecision | State::Refused)
    }

    /// Ends the session with QUIT. Call this after [`Event::Ready`], or after a failure that leaves
    /// the connection usable.
    pub fn quit(&mut self, now: Instant) {
        if self.may_quit() {
            self.state = State::Quit;
            self.command(now, "QUIT");
        }
    }

    fn on_reply(&mut self, now: Instant, mut answer: RemoteReply, more_input: bool) {
        self.mask_secret(&mut answer);
        for (i, line) in answer.lines.iter().enumerate() {
            let separator = if i + 1 == answer.lines.len() { ' ' } else { '-' };
            self.record_line(|| {
                ClientTranscriptLine::Received(format!("{}{separator}{line}", answer.code))
            });
        }
        if self.options.keeps_replies {
            self.replies.push_back((self.phase(), answer.clone()));
        }
        if answer.closes_service() && !matches!(self.state, State::Quit) {
            let phase = self.phase();
            return self.fail(Failure::ServiceClosed { phase, answer });
        }
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Greeting if answer.is_positive() => self.on_greeting(now, &answer),
            State::Greeting => self.refused(Failure::Greeting(answer)),
            State::Hello { by_helo } => self.on_hello_reply(now, by_helo, &answer),
            State::StartTls => self.on_starttls_reply(answer, more_input),
            State::Login(login) => self.on_auth_reply(now, login, &answer),
            State::Envelope(active) => self.on_envelope_reply(now, active, answer),
            State::Body(active, _) | State::Finishing(active, _) => {
                self.on_early_reply(*active, answer);
            }
            State::End(active, _) if self.pix.holds_end() => self.on_early_reply(*active, answer),
            State::End(active, next) => {
                self.deadline = None;
                self.accepted_by_bdat += u64::from(active.is_by_bdat() && answer.is_positive());
                self.events.push_back(Event::Done(active.on_final_reply(&answer)));
                // Some servers keep a refused transaction open, contrary to RFC 5321 4.1.1.4.
                self.needs_reset = !answer.is_positive();
                match next {
                    None => self.ready(),
                    Some(next) => self.switch_to_pipelined(now, next),
                }
            }
            State::Quit => {
                self.deadline = None;
                self.events.push_back(Event::Closed);
            }
            State::AwaitTlsDecision
            | State::Handshake
            | State::Ready
            | State::Refused
            | State::Closed => {
                self.fail(Failure::Unexpected { phase: Phase::Idle, answer });
            }
        }
    }

    fn hello(&mut self, now: Instant) {
        self.state = State::Hello { by_helo: self.skips_ehlo };
        let verb = if self.skips_ehlo { "HELO" } else { "EHLO" };
        let line = format!("{verb} {}", self.options.helo);
        self.command(now, &line);
    }

    fn on_hello_reply(&mut self, now: Instant, by_helo: bool, answer: &RemoteReply) {
        if answer.is_positive() {
            (self.extensions, self.limits) = if by_helo {
                (Extensions::default(), ServerLimits::default())
            } else {
                (Extensions::read(answer), ServerLimits::read(answer))
            };
            self.state = State::AwaitTlsDecision;
            self.deadline = None;
            self.events.push_back(Event::Hello);
        } else if answer.is_permanent() && !by_helo {
            self.state = State::Hello { by_helo: true };
            let line = format!("HELO {}", self.options.helo);
            self.command(now, &line);
        } else {
            self.refused(Failure::Hello(answer.clone()));
        }
    }

    fn on_starttls_reply(&mut self, answer: RemoteReply, more_input: bool) {
        self.deadline = None;
        match answer.code {
            200..300 if more_input => self.fail(Failure::Injected),
            200..300 => {
                self.state = State::Handshake;
                self.events.push_back(Event::StartTls);
            }
            400..600 => {
                self.state = State::AwaitTlsDecision;
                self.events.push_back(Event::TlsRefused(answer));
            }
            _ => self.fail(Failure::Unexpected { phase: Phase::StartTls, answer }),
        }
    }

    fn on_auth_reply(&mut self, now: Instant, mut login: AuthExchange, answer: &RemoteReply) {
        match self.continue_auth(&mut login, answer) {
            Progress::Send(line) => {
                self.state = State::Login(login);
                self.send_auth_line(now, &line);
            }
            Progress::Done => self.ready(),
            Progress::Failed(failure) if answer.code >= 400 => self.refused(failure),
            Progress::Failed(failure) => self.fail(failure),
        }
    }

    fn on_envelope_reply(
        &mut self,
        now: Instant,
        mut active: Box<ActiveTransaction>,
        answer: RemoteReply,
    ) {
        match active.on_reply(answer) {
            Next::Wait => {
                self.state = State::Envelope(active);
                self.reset_deadline(now);
            }
            Next::Send => self.send_commands(now, active),
            Next::Body => self.start_body(now, active),
            Next::EmptyEnd => {
                self.state = State::Envelope(active);
                self.command(now, ".");
            }
            Next::Done => {
                self.needs_reset = true;
                self.events.push_back(Event::Done(active.into_results()));
                self.ready();
            }
            Next::Failed(failure) => {
                self.state = State::Envelope(active);
                self.fail(failure);
            }
        }
    }

    fn start_body(&mut self, now: Instant, active: Box<ActiveTransaction>) {
        let (command, writer) = active.body();
        self.state = State::Body(active, writer);
        if let Some(command) = command {
            self.command(now, &command);
        }
        self.reset_deadline(now);
    }

    fn ready(&mut self) {
        self.state = State::Ready;
        self.deadline = None;
        self.events.push_back(Event::Ready);
    }

    fn send_commands(&mut self, now: Instant, mut active: Box<ActiveTransaction>) {
        let group = active.commands();
        self.state = State::Envelope(active);
        self.send_group(group);
        self.reset_deadline(now);
    }

    /// Queues a group of command lines for sending.
    fn send_group(&mut self, group: String) {
        if self.options.keeps_dialogue {
            group
                .lines()
                .for_each(|line| self.record_line(|| ClientTranscriptLine::Sent(line.to_owned())));
        }
        self.out.push_back(Bytes::from(group));
    }

    fn command(&mut self, now: Instant, line: &str) {
        self.record_line(|| ClientTranscriptLine::Sent(line.to_owned()));
        self.out.push_back(Bytes::from(format!("{line}\r\n")));
        self.reset_deadline(now);
    }

    /// Sends a line of an AUTH exchange, with the credentials masked in the transcript.
    fn send_auth_line(&mut self, now: Instant, line: &str) {
        self.record_line(|| {
            let shown: Vec<_> = line.split(' ').take(2).collect();
            match shown.first() {
                Some(&"AUTH") => ClientTranscriptLine::Sent(format!("{} ****", shown.join(" "))),
                Some(_) | None => ClientTranscriptLine::Sent("****".to_owned()),
            }
        });
        self.out.push_back(Bytes::from(format!("{line}\r\n")));
        self.reset_deadline(now);
    }

    fn fail(&mut self, failure: Failure) {
        // If a skipped line was a reply, the later replies belong to other commands.
        if self.reader.has_skipped_lines()
            && let State::Envelope(active) = &mut self.state
        {
            active.forget_refusals();
        }
        let state = std::mem::replace(&mut self.state, State::Closed);
        if let State::Envelope(active)
        | State::Body(active, _)
        | State::Finishing(active, _)
        | State::End(active, _) = state
        {
            self.accepted_before_failure = active.accepted_count();
            self.events.push_back(Event::Done(active.on_failure(&failure)));
        }
        self.out.clear();
        self.deadline = None;
        self.events.push_back(Event::Failed(failure));
    }

    /// Fails the session, but leaves the connection usable for QUIT.
    fn refused(&mut self, failure: Failure) {
        self.fail(failure);
        self.state = State::Refused;
    }

    fn reset_deadline(&mut self, now: Instant) {
        self.deadline = Some(now + self.options.timeout(self.phase()));
    }

    /// Starts or stops recording commands and replies for [`Self::take_line`].
    pub const fn keep_transcript(&mut self, keeps: bool) {
        self.options.keeps_dialogue = keeps;
    }

    /// Starts or stops recording replies for [`Self::take_reply`].
    pub const fn keep_replies(&mut self, keeps: bool) {
        self.options.keeps_replies = keeps;
    }

    fn record_line(&mut self, line: impl FnOnce() -> ClientTranscriptLine) {
        if self.options.keeps_dialogue && self.transcript.len() < MAX_TRANSCRIPT_LINES {
            self.transcript.push_back(line());
        }
    }

    fn phase(&self) -> Phase {
        match &self.state {
            State::Greeting => Phase::Greeting,
            State::Hello { .. } => Phase::Hello,
            State::StartTls | State::Handshake => Phase::StartTls,
            State::Login(_) => Phase::Login,
            State::AwaitTlsDecision | State::Ready | State::Refused | State::Closed => Phase::Idle,
            State::Envelope(active) => active.phase(),
            State::Body(..) | State::Finishing(..) => Phase::Body,
            State::End(..) => Phase::End,
            State::Quit => Phase::Quit,
        }
    }
}

// Pipelining across messages: starts the next transaction before the reply to the previous message
// arrives.

impl Client {
    /// Pipelines the first commands of the next message after the end of the current one (RFC 2920
    /// 3.1). Call this after [`Self::finish`]. Returns false if that is not possible; the caller
    /// must then wait for [`Event::Ready`] and use [`Self::send`].
    pub fn follow(&mut self, now: Instant, transaction: Transaction) -> bool {
        let State::End(_, None) = &self.state else { return false };
        // A server that refuses BDAT may answer each line of the message as a command, and those
        // replies would decide the next message.
        let is_bdat_untried = self.uses_bdat() && self.accepted_by_bdat == 0;
        if self.pix.holds_end() || self.reader.has_skipped_lines() || is_bdat_untried {
            return false;
        }
        let mut next = ActiveTransaction::plan(transaction, &self.extensions, &self.options, false);
        if next.is_decided() || !next.is_pipelined() {
            return false;
        }
        self.send_group(next.commands());
        if let State::End(_, following) = &mut self.state {
            *following = Some(Box::new(next));
        }
        self.reset_deadline(now);
        true
    }

    /// Makes the pipelined transaction the current one, once the previous message has its reply.
    fn switch_to_pipelined(&mut self, now: Instant, mut next: Box<ActiveTransaction>) {
        next.lacks_reset = std::mem::take(&mut self.needs_reset);
        self.events.push_back(Event::Next);
        self.state = State::Envelope(next);
        self.reset_deadline(now);
    }
}

impl Client {
    /// Sets a token to use instead of the password, and the number of mechanisms that have failed
    /// on earlier connections. Call this before [`Self::proceed`].
    pub fn prepare_auth(&mut self, token: Option<BearerToken>, skipped: usize) {
        self.auth = AuthState { token, skipped, report: AuthReport::default() };
    }

    /// How far authentication got.
    #[must_use]
    pub const fn auth_report(&self) -> &AuthReport {
        &self.auth.report
    }

    /// Begins the AUTH exchange and returns its first line, or `None` if there are no credentials.
    fn start_auth(&mut self) -> Option<Result<(AuthExchange, String), Failure>> {
        let (secret, may_reveal) = match self.auth.token.take() {
            Some(token) => (Secret::Token(token), self.in_tls),
            None => {
                let secret = Secret::Password(self.options.credentials.clone()?);
                (secret, self.in_tls || self.options.login_in_clear)
            }
        };
        let started =
            AuthExchange::start(secret, &self.extensions.auth, may_reveal, self.auth.skipped);
        Some(started.inspect(|(login, _)| self.auth.report = login.report.clone()))
    }

    /// Passes a reply to the exchange.
    fn continue_auth(&mut self, login: &mut AuthExchange, answer: &RemoteReply) -> Progress {
        let progress = login.on_reply(answer);
        self.auth.report = login.report.clone();
        if answer.code >= 400 && matches!(progress, Progress::Send(_)) {
            // Reply patterns must not act on a refusal that the next mechanism may overcome.
            self.replies.pop_back();
        }
        progress
    }

    /// Masks the password or token in a reply, before the reply is recorded anywhere.
    fn mask_secret(&self, answer: &mut RemoteReply) {
        let State::Login(AuthExchange { secret, .. }) = &self.state else { return };
        match secret {
            Secret::Token(token) => token.mask(&mut answer.lines),
            // A challenge must stay intact, and could contain a short password by chance.
            Secret::Password(_) if answer.code == 334 => {}
            Secret::Password(Credentials { password, .. }) => {
                let plain = secret.initial_response(Mechanism::Plain).unwrap_or_default();
                let mut forms = vec![plain, sasl::encode(password)];
                // A very short password would match parts of ordinary words.
                forms.extend(Some(password.clone()).filter(|password| password.len() >= 6));
                mask(&mut answer.lines, &forms);
            }
        }
    }
}

#[cfg(test)]
mod tests;
