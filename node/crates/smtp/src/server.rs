//! The SMTP server state machine (RFC 5321 and the extensions advertised in `EHLO`).
//!
//! It enforces the order of commands, chooses the replies and decides when the session ends. It
//! takes bytes and the current time and returns [`Action`]s; it has no socket, clock or file. Its
//! memory is bounded by the message being received plus a few fixed limits.
//!
//! The driver must:
//!
//! 1. Call [`Server::greet`], unless the client has sent data first, in which case
//!    [`Server::receive`] rejects it.
//! 2. Drain [`Server::poll`], and report the result of each `StartTls`, `Authenticate`, `Check` and
//!    `Submit` action through the corresponding method.
//! 3. Pass input to [`Server::receive`] repeatedly until it consumes nothing, then send the pending
//!    output and read more input, waiting no longer than [`Server::deadline`].
//!
//! Only CRLF.CRLF ends a message, and plaintext sent after `STARTTLS` is never interpreted.

mod action;
mod auth;
mod buffer;
mod commands;
mod data_reader;
mod gate;
mod leniency;
mod limits;
mod line_scan;
mod merge;
mod replies;
mod state;
mod transfer;
mod xack;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Instant;
use convoy_config::model::logins::PasswordForms;
use convoy_config::settings::SourceSettings;
use convoy_message::address::split_path;

pub use self::action::{
    Action, AuthResult, Conditions, LogLine, Policy, SenderClaim, SubmitResult,
};
use self::data_reader::Line;
pub use self::gate::{Gate, ProposedMail};
use self::state::{Login, MailState, Persona, Session, State};
pub use self::state::{Server, Setup};
use crate::command::{self, Command, CommandError, MailFrom};
pub use crate::incoming::{
    Greeting, HEADROOM_BYTES, Identity, Incoming, MAX_HEADER_BYTES, MessageOverrides, Tls,
};
use crate::merge::MergeCommand;
use crate::reply::Reply;

/// The minimum input buffer size for a driver, which is the length of the longest allowed line.
pub const MIN_BUFFER_BYTES: usize = command::MAX_AUTH_LINE_BYTES;

impl Server {
    /// Creates a session that has not yet sent its greeting.
    #[must_use]
    pub fn new(now: Instant, setup: Setup) -> Self {
        Self {
            setup,
            persona: Persona::Server,
            session: Session::new(now, None),
            state: State::BeforeGreeting,
            conditions: Conditions::default(),
            unsent: BytesMut::new(),
            log: VecDeque::new(),
            next: None,
            draining: false,
            is_winding_down: false,
            has_had_mail: false,
            gate: None,
            password_forms: PasswordForms::default(),
        }
    }

    /// Turns this into a session of the SMTP sink, which identifies itself in the greeting. Must be
    /// called before [`Self::greet`].
    pub const fn pose_as_dummy(&mut self, has_pipelining: bool, has_verp: bool) {
        self.persona = Persona::Dummy { has_pipelining, has_verp };
    }

    /// Turns this into the session of a file of SMTP commands. A file cannot react to a reply, so
    /// every recipient is accepted, and a malformed one bounces later.
    pub const fn read_from_file(&mut self) {
        self.persona = Persona::File;
    }

    /// Whether the next input is read as a command and not as message data.
    #[must_use]
    pub const fn awaits_command(&self) -> bool {
        matches!(self.state, State::Command(_))
    }

    /// Sends the greeting, or a rejection if the source has `smtp-service` disabled.
    pub fn greet(&mut self, now: Instant) {
        let host = &self.setup.host_name;
        if !self.setup.settings.smtp_service {
            let text = format!("{host} does not accept mail from you");
            return self.close_with(Reply::plain(521, text));
        }
        let version = convoy_base::version();
        let service = match self.persona {
            Persona::Server | Persona::File => "service ready",
            Persona::Dummy { .. } => "dummy service, throws all mail away",
        };
        let text = format!("{host} (Convoy v{version}) ESMTP {service}");
        self.send(&Reply::plain(220, text));
        self.await_command(now, MailState::Ungreeted);
    }

    /// Sends `reply` and closes the session, for example in place of the greeting.
    pub fn refuse(&mut self, reply: Reply) {
        self.close_with(reply);
    }

    /// Consumes one command or a piece of message data from the front of `input`, and returns the
    /// number of octets consumed. Zero means that more input is needed, or that pending actions
    /// must be handled first.
    pub fn receive(&mut self, now: Instant, input: &[u8]) -> usize {
        if input.is_empty() || self.unsent.len() >= limits::MAX_UNSENT_BYTES {
            return 0;
        }
        match std::mem::replace(&mut self.state, State::Closed) {
            State::BeforeGreeting => {
                self.close_with(Reply::new(554, 5, 1, "client spoke before the greeting"));
                input.len()
            }
            State::Command(mail_state) => self.receive_command(now, mail_state, input),
            State::SkippingLine { dialogue: mail_state, skipped_bytes } => {
                self.skip_line(now, mail_state, skipped_bytes, input)
            }
            State::Sasl(greeting, exchange) => self.receive_sasl(now, greeting, exchange, input),
            State::Data { transaction, reader, transfer } => {
                self.receive_data(now, transaction, reader, transfer, input)
            }
            State::Chunk { target, left_bytes, transfer } => {
                self.receive_chunk(now, target, left_bytes, transfer, input)
            }
            State::Part(part) => self.receive_part(now, part, input),
            waiting @ (State::AwaitTls
            | State::AwaitAuth(_)
            | State::AwaitCheck(..)
            | State::AwaitSubmit(_)) => {
                self.state = waiting;
                0
            }
            State::Closed => input.len(),
        }
    }

    /// Returns the next action for the driver, or `None` if it only needs to read more input.
    pub fn poll(&mut self) -> Option<Action> {
        if let Some(line) = self.log.pop_front() {
            return Some(Action::Log(line));
        }
        if !self.unsent.is_empty() {
            return Some(Action::Send(self.unsent.split().freeze()));
        }
        self.next.take()
    }

    /// When to call [`Self::timed_out`]. Returns `None` while the session is waiting for the
    /// driver.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let settings = self.settings();
        match &self.state {
            State::Command(_) | State::SkippingLine { .. } | State::Sasl(..) => {
                let command = self.session.waiting_since + settings.smtp_command_timeout;
                Some(command.min(self.session.mail_since + limits::MAX_IDLE_SESSION))
            }
            State::Data { transfer, .. } | State::Chunk { transfer, .. } => {
                Some(transfer.deadline(settings.smtp_data_timeout))
            }
            State::Part(part) => Some(part.transfer.deadline(settings.smtp_data_timeout)),
            State::BeforeGreeting
            | State::AwaitTls
            | State::AwaitAuth(_)
            | State::AwaitCheck(..)
            | State::AwaitSubmit(_)
            | State::Closed => None,
        }
    }

    /// Whether message data has started to arrive and is not yet complete.
    #[must_use]
    pub fn is_amid_text(&self) -> bool {
        match &self.state {
            State::Data { transfer, .. } | State::Chunk { transfer, .. } => transfer.octets > 0,
            State::Part(part) => part.transfer.octets > 0,
            State::BeforeGreeting
            | State::Command(_)
            | State::SkippingLine { .. }
            | State::Sasl(..)
            | State::AwaitTls
            | State::AwaitAuth(_)
            | State::AwaitCheck(..)
            | State::AwaitSubmit(_)
            | State::Closed => false,
        }
    }

    /// Ends the session because its deadline has passed.
    pub fn timed_out(&mut self) {
        self.close_with(Reply::new(421, 4, 2, "timeout"));
    }

    /// Ends the session as soon as no transaction is open, because the node is shutting down.
    pub fn drain(&mut self) {
        self.draining = true;
        let idle = matches!(
            self.state,
            State::BeforeGreeting | State::Command(MailState::Ungreeted | MailState::Idle(_))
        );
        if idle {
            self.close_for_shutdown();
        }
    }

    /// While this is set, only a session's first transaction may begin, and a later `MAIL` gets
    /// `421`. A client with one message for each connection thus notices nothing.
    pub const fn set_winding_down(&mut self, is_winding_down: bool) {
        self.is_winding_down = is_winding_down;
    }

    /// Whether the client has sent `MAIL` in this session.
    #[must_use]
    pub const fn has_had_mail(&self) -> bool {
        self.has_had_mail
    }

    /// Sets the load conditions that apply from the next command on.
    pub const fn set_conditions(&mut self, conditions: Conditions) {
        self.conditions = conditions;
    }

    /// Reports that the STARTTLS handshake is complete. All earlier session state is discarded (RFC
    /// 3207 4.2).
    pub fn tls_started(&mut self, now: Instant, tls: Tls) {
        self.session = Session::new(now, Some(tls));
        self.await_command(now, MailState::Ungreeted);
    }

    /// Marks the session as using implicit TLS (`immediate-tls`). Must be called before
    /// [`Self::greet`].
    pub fn tls_from_start(&mut self, now: Instant, tls: Tls) {
        self.session = Session::new(now, Some(tls));
    }

    /// Reports the result of [`Action::Submit`] or [`Action::SubmitMerge`].
    pub fn submitted(&mut self, now: Instant, result: SubmitResult) {
        let State::AwaitSubmit(greeting) = std::mem::replace(&mut self.state, State::Closed) else {
            return self.close_with(Reply::new(421, 3, 0, "internal error"));
        };
        match result {
            SubmitResult::Accepted(id) => {
                self.acknowledge_message(now, format!("message received as {id}"))
            }
            SubmitResult::ThrownAway => {
                self.acknowledge_message(now, "message thrown away".to_owned())
            }
            SubmitResult::Refused(reply) => self.send(&reply),
        }
        self.await_command(now, MailState::Idle(greeting));
    }

    /// Acknowledges an accepted message, and resets the abuse counters and the idle session timer.
    fn acknowledge_message(&mut self, now: Instant, text: String) {
        self.session.mail_since = now;
        self.session.abuse_counters.mail_received();
        self.send(&Reply::new(250, 6, 0, text));
    }

    /// The bytes of message data and recipients held in memory. A complete message is included
    /// until [`Self::poll`] returns it.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.state.held_bytes() + self.next.as_ref().map_or(0, Action::held_bytes)
    }

    /// Discards the message being received, to free memory. It will be deferred with `452` when it
    /// ends.
    pub fn shed(&mut self) {
        self.state.shed();
    }

    /// The user that the client has authenticated as.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.session.user()
    }

    /// The parameters of the current transaction's `MAIL` or `XMRG`, as the client wrote them.
    #[must_use]
    pub fn mail_parameters(&self) -> Vec<String> {
        const NAMES: [&str; 8] =
            ["SIZE", "BODY", "SMTPUTF8", "RET", "ENVID", "AUTH", "REQUIRETLS", "VERP"];
        // With lenient syntax, other words can follow the first word of the path.
        let is_parameter = |word: &&str| {
            let name = word.split_once('=').map_or(*word, |(name, _)| name);
            NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
        };
        let line = String::from_utf8_lossy(&self.session.mail_line);
        let parts = line.split_once(':').and_then(|(_, rest)| split_path(rest.trim_start()));
        let words = parts.map_or("", |(_, parameters)| parameters).split_ascii_whitespace();
        words.filter(is_parameter).map(str::to_owned).collect()
    }

    /// The source settings for the client's current authentication state.
    #[must_use]
    pub fn settings(&self) -> &Arc<SourceSettings> {
        match &self.session.login {
            Login::Anonymous => &self.setup.settings,
            Login::Certificate(identity) | Login::Auth(identity) => &identity.settings,
        }
    }

    fn receive_command(&mut self, now: Instant, mail_state: MailState, input: &[u8]) -> usize {
        let indent = input.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        if indent > 0 && self.is_lenient() {
            self.state = State::Command(mail_state);
            return indent;
        }
        self.session.suppression.begin(input);
        let octets = self.receive_line(now, mail_state, input);
        self.session.suppression.end(&input[..octets]);
        octets
    }

    fn receive_line(&mut self, now: Instant, mut mail_state: MailState, input: &[u8]) -> usize {
        // Input that cannot start a verb, such as a TLS `ClientHello` or a binary PROXY header, is
        // rejected without waiting for a line ending.
        if !input[0].is_ascii_alphabetic() && !matches!(input[0], b'\r' | b'\n') {
            self.close_with(CommandError::NotSmtp.reply());
            return input.len();
        }
        let merges = self.settings().allow_mailmerge;
        let max_bytes = merges.then(|| MergeCommand::max_line_bytes(input)).flatten();
        let max_bytes = max_bytes.unwrap_or_else(|| command::max_line_bytes(input));
        match data_reader::first_line(input, max_bytes, self.bare_line_ends()) {
            Line::Partial => {
                self.state = State::Command(mail_state);
                0
            }
            Line::BareLf => {
                self.close_with(Reply::new(500, 5, 2, "lines must end with CR LF"));
                input.len()
            }
            Line::TooLong(octets) => {
                mail_state.on_parse_error(input);
                self.send_error(Reply::new(500, 5, 6, "line too long"));
                if !self.is_closing() {
                    self.state =
                        State::SkippingLine { dialogue: mail_state, skipped_bytes: octets };
                }
                octets
            }
            Line::Whole(line, octets) => {
                self.log_received(line);
                let more_follows = octets < input.len();
                match merges.then(|| self.parse_merge_command(line)).flatten() {
                    Some(Ok(command)) => {
                        if matches!(command, MergeCommand::Begin(_)) {
                            self.keep_mail_line(&mail_state, line);
                        }
                        self.execute_merge(now, mail_state, command, more_follows);
                    }
                    Some(Err(error)) => self.reject(now, mail_state, line, &error),
                    None => match self.parse_command(line) {
                        Ok(command) => {
                            if matches!(command, Command::Mail(_)) {
                                self.keep_mail_line(&mail_state, line);
                            }
                            self.execute(now, mail_state, command, more_follows);
                        }
                        Err(error) => self.reject(now, mail_state, line, &error),
                    },
                }
                octets
            }
        }
    }

    /// Keeps a `MAIL` or `XMRG` command for [`Self::mail_parameters`], unless it is a nested one.
    fn keep_mail_line(&mut self, mail_state: &MailState, line: &[u8]) {
        if matches!(mail_state, MailState::Ungreeted | MailState::Idle(_)) {
            line.clone_into(&mut self.session.mail_line);
        }
    }

    /// Replies to a line that is not a valid command.
    fn reject(
        &mut self,
        now: Instant,
        mut mail_state: MailState,
        line: &[u8],
        error: &CommandError,
    ) {
        mail_state.on_parse_error(line);
        match error {
            // The input that follows cannot be distinguished from commands, so close the session.
            CommandError::NotSmtp | CommandError::BadChunk => self.close_with(error.reply()),
            CommandError::Recipient(_) => {
                self.refuse_recipient(error.reply());
                self.await_command(now, mail_state);
            }
            CommandError::InvalidCharacters
            | CommandError::Unknown
            | CommandError::Usage(_)
            | CommandError::Sender(_)
            | CommandError::UnknownParameter
            | CommandError::BadParameter(_) => {
                self.send_error(error.reply());
                self.await_command(now, mail_state);
            }
        }
    }

    fn skip_line(
        &mut self,
        now: Instant,
        mail_state: MailState,
        skipped_bytes: usize,
        input: &[u8],
    ) -> usize {
        if let Some(end) = memchr::memchr(b'\n', input) {
            self.await_command(now, mail_state);
            return end + 1;
        }
        let skipped_bytes = skipped_bytes + input.len();
        if skipped_bytes > limits::MAX_SKIPPED_BYTES {
            self.close_with(Reply::new(421, 7, 0, "line too long"));
        } else {
            self.state = State::SkippingLine { dialogue: mail_state, skipped_bytes };
        }
        input.len()
    }

    /// Waits for the next command, unless a reply has closed the session.
    fn await_command(&mut self, now: Instant, mail_state: MailState) {
        if self.is_closing() {
            return;
        }
        let between_mails = matches!(mail_state, MailState::Ungreeted | MailState::Idle(_));
        if self.draining && between_mails {
            return self.close_for_shutdown();
        }
        self.session.waiting_since = now;
        self.state = State::Command(mail_state);
    }
}

// Configuration reload during an open session.

impl Server {
    /// Whether the session is waiting for a command with no transaction open.
    #[must_use]
    pub const fn is_between_messages(&self) -> bool {
        matches!(self.state, State::Command(MailState::Ungreeted | MailState::Idle(_)))
    }

    /// Applies a new setup after a configuration reload. Must be called between messages.
    /// `identify` returns a user's new settings, or `None` if the login is no longer valid.
    ///
    /// If the advertised extensions would change, the session is closed so that the client
    /// reconnects. If it stayed open, the client might use an extension that is no longer offered,
    /// get a rejection, and give up on its mail.
    pub fn renew(&mut self, setup: Setup, identify: impl Fn(&Identity) -> Option<Identity>) {
        let advertised = self.extensions();
        self.setup = setup;
        if let Some(tls) = &mut self.session.tls {
            tls.certificate_user = tls.certificate_user.take().and_then(|user| identify(&user));
        }
        let login = match &self.session.login {
            Login::Anonymous => Some(Login::Anonymous),
            Login::Certificate(user) => identify(user).map(Login::Certificate),
            Login::Auth(user) => identify(user).map(Login::Auth),
        };
        let Some(login) = login else {
            return self.close_with(Reply::new(421, 7, 0, "credentials are no longer valid"));
        };
        self.session.login = login;
        if !self.setup.settings.smtp_service || self.extensions() != advertised {
            self.close_with(Reply::new(421, 3, 2, "settings have changed, connect again"));
        }
    }
}

// The start of a transaction, which is delayed by sender checks if the source enables them.

impl Server {
    /// The input for the sender checks, if the source enables them.
    fn claim(&self, greeting: &Greeting, mail: &MailFrom) -> Option<Box<SenderClaim>> {
        let settings = self.settings();
        settings.checks.of_senders().then(|| {
            Box::new(SenderClaim {
                settings: Arc::clone(settings),
                greeting: greeting.name.clone(),
                sender: mail.path.clone(),
            })
        })
    }

    /// Opens a transaction by sending `reply`. If `claim` is given, the driver first runs the
    /// sender checks (SPF and reverse DNS) on it.
    fn open_transaction(
        &mut self,
        now: Instant,
        claim: Option<Box<SenderClaim>>,
        reply: Reply,
        mail_state: MailState,
    ) {
        if let Some(claim) = claim {
            self.next = Some(Action::Check(claim));
            self.state = State::AwaitCheck(reply, mail_state);
        } else {
            self.send(&reply);
            self.await_command(now, mail_state);
        }
    }

    /// Reports the result of [`Action::Check`]. `refusal` is the rejection reply if the sender is
    /// refused.
    pub fn checked(&mut self, now: Instant, refusal: Option<Reply>) {
        let State::AwaitCheck(reply, mail_state) =
            std::mem::replace(&mut self.state, State::Closed)
        else {
            return self.close_with(Reply::new(421, 3, 0, "internal error"));
        };
        match refusal {
            None => {
                self.send(&reply);
                self.await_command(now, mail_state);
            }
            Some(refusal) => {
                if refusal.is_transient() {
                    self.send(&refusal);
                } else {
                    self.send_error(refusal);
                }
                self.await_command(now, mail_state.reset());
            }
        }
    }
}

impl Server {
    /// Lets `gate` reject `MAIL`, `XMRG`, and `RCPT` outside a mail merge.
    #[must_use]
    pub fn with_gate(self, gate: Arc<dyn Gate>) -> Self {
        Self { gate: Some(gate), ..self }
    }

    fn gate_refusal(&self, mail: &MailFrom, recipients: usize) -> Option<Reply> {
        let (settings, user) = (self.settings(), self.session.user());
        self.gate.as_ref()?.refusal(&ProposedMail { settings, user, mail, recipients })
    }
}
