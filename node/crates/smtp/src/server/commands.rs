//! Command handlers: the effect of each SMTP command in each state.

use convoy_base::clock::Instant;
use convoy_message::address::Address;

use super::action::Action;
use super::data_reader::{Body, ChunkReader, DataError, DataReader};
use super::limits;
use super::state::{ChunkTarget, Login, MailState, Persona, Server, State, Transaction, Transfer};
use super::transfer::data_error_reply;
use crate::command::{Command, MailFrom, RcptTo};
use crate::incoming::Greeting;
use crate::reply::Reply;

impl Server {
    /// Executes a command. `more_follows` is true if the client has already sent further input.
    pub(super) fn execute(
        &mut self,
        now: Instant,
        mail_state: MailState,
        command: Command,
        more_follows: bool,
    ) {
        match command {
            Command::StartTls => self.start_tls(now, mail_state, more_follows),
            // These commands must not be pipelined: the client has to wait for the reply (RFC 2920
            // 3.1, RFC 4954 4).
            Command::Helo(_) | Command::Ehlo(_) | Command::Data | Command::Auth { .. }
                if more_follows =>
            {
                self.close_for_bad_pipelining();
            }
            Command::Helo(name) => self.hello(now, mail_state, Greeting { name, esmtp: false }),
            Command::Ehlo(name) => self.hello(now, mail_state, Greeting { name, esmtp: true }),
            Command::Mail(_)
                if self.is_winding_down
                    && self.has_had_mail
                    && matches!(mail_state, MailState::Idle(_)) =>
            {
                self.close_for_shutdown();
            }
            Command::Mail(mail) => {
                self.has_had_mail = true;
                self.mail(now, mail_state, mail);
            }
            Command::Rcpt(rcpt) => self.rcpt(now, mail_state, rcpt),
            Command::Data => self.data(now, mail_state),
            Command::Bdat { size_bytes, last } => self.bdat(now, mail_state, size_bytes, last),
            Command::Auth { mechanism, initial } => match mail_state {
                MailState::Idle(greeting) if greeting.esmtp => {
                    self.auth(now, greeting, &mechanism, initial.as_deref());
                }
                MailState::Idle(_) | MailState::Ungreeted => {
                    self.out_of_order(now, mail_state, "send EHLO first");
                }
                MailState::Open(_) | MailState::Chunked(..) | MailState::Merging(_) => {
                    self.out_of_order(now, mail_state, "mail transaction in progress");
                }
            },
            Command::Rset => {
                self.send_idle(Reply::new(250, 0, 0, "reset"));
                self.await_command(now, mail_state.reset());
            }
            Command::Noop => self.reply_idle(now, mail_state, Reply::new(250, 0, 0, "ok")),
            Command::Vrfy => {
                let reply = Reply::new(252, 1, 5, "cannot verify, send some mail and see");
                self.reply_idle(now, mail_state, reply);
            }
            Command::Help => {
                let reply = Reply::new(214, 0, 0, "see RFC 5321");
                self.reply_idle(now, mail_state, reply);
            }
            Command::Expn => {
                self.send_error(Reply::new(502, 5, 1, "command not available"));
                self.await_command(now, mail_state);
            }
            Command::Quit => {
                let text = format!("{} says goodbye", self.setup.host_name);
                self.close_with(Reply::new(221, 0, 0, text));
            }
        }
    }

    fn reply_idle(&mut self, now: Instant, mail_state: MailState, reply: Reply) {
        self.send_idle(reply);
        self.await_command(now, mail_state);
    }

    pub(super) fn out_of_order(&mut self, now: Instant, mail_state: MailState, text: &'static str) {
        self.send_error(Reply::new(503, 5, 1, text));
        self.await_command(now, mail_state);
    }

    /// Closes the session because the client pipelined input where it had to wait for a reply.
    pub(super) fn close_for_bad_pipelining(&mut self) {
        self.close_with(Reply::new(554, 5, 1, "commands sent out of turn"));
    }

    fn hello(&mut self, now: Instant, _discarded: MailState, greeting: Greeting) {
        if let (Login::Anonymous, Some(identity)) = (&self.session.login, self.certificate_user()) {
            self.session.login = Login::Certificate(identity.clone());
        }
        let reply = if greeting.esmtp { self.extensions() } else { self.hello_reply() };
        self.send_idle(reply);
        self.await_command(now, MailState::Idle(greeting));
    }

    fn hello_reply(&self) -> Reply {
        Reply::plain(250, format!("{} says hello", self.setup.host_name))
    }

    pub(super) fn extensions(&self) -> Reply {
        let settings = self.settings();
        let mut reply = self.hello_reply().line("ENHANCEDSTATUSCODES");
        if !matches!(self.persona, Persona::Dummy { has_pipelining: false, .. }) {
            reply = reply.line("PIPELINING");
        }
        if settings.allow_chunking {
            reply = reply.line("CHUNKING");
        }
        reply = reply.line("8BITMIME");
        if settings.allow_mailmerge {
            reply = reply.line("XACK").line("XMRG");
        }
        if settings.allow_smtputf8 {
            reply = reply.line("SMTPUTF8");
        }
        if self.offers_tls() {
            reply = reply.line("STARTTLS");
        }
        if self.session.tls.is_some() {
            reply = reply.line("REQUIRETLS");
        }
        let mechanisms = self.offered_mechanisms();
        if !mechanisms.is_empty() {
            reply = reply.line(format!("AUTH {}", mechanisms.join(" ")));
        }
        reply = reply.line(format!("SIZE {}", self.max_message_bytes()));
        if self.offers_verp() {
            reply = reply.line("VERP");
        }
        reply.line("DSN")
    }

    /// Whether `VERP` is advertised. VERP turns one message into one per recipient, as mail merge
    /// does, so it needs the same permission as mail merge.
    fn offers_verp(&self) -> bool {
        match self.persona {
            Persona::Server | Persona::File => self.settings().allow_mailmerge,
            Persona::Dummy { has_verp, .. } => has_verp,
        }
    }

    fn offers_tls(&self) -> bool {
        self.session.tls.is_none() && self.setup.has_certificate && self.settings().allow_starttls
    }

    pub(super) fn max_message_bytes(&self) -> u64 {
        let configured = self.settings().max_message_size_bytes.unwrap_or(u64::MAX);
        configured.min(self.settings().share_of(self.setup.max_body_bytes))
    }

    fn start_tls(&mut self, now: Instant, mail_state: MailState, more_follows: bool) {
        // Plaintext sent after STARTTLS must never be processed as if it had arrived encrypted.
        if more_follows {
            return self.close_with(Reply::new(501, 5, 2, "STARTTLS must be the last command"));
        }
        let refusal = if self.session.tls.is_some() {
            Reply::new(503, 5, 1, "already in TLS")
        } else if !self.offers_tls() {
            Reply::new(502, 5, 1, "STARTTLS not available")
        } else if matches!(mail_state, MailState::Ungreeted) {
            Reply::new(503, 5, 1, "send EHLO first")
        } else if self.conditions.handshakes_exhausted {
            Reply::new(454, 7, 0, "TLS not available due to temporary reason")
        } else {
            self.send(&Reply::new(220, 0, 0, "ready to start TLS"));
            self.next = Some(Action::StartTls);
            self.state = State::AwaitTls;
            return;
        };
        self.send_error(refusal);
        self.await_command(now, mail_state);
    }

    fn mail(&mut self, now: Instant, mail_state: MailState, mut mail: MailFrom) {
        let Some(greeting) = self.begin_transaction(now, mail_state, &mut mail) else { return };
        let claim = self.claim(&greeting, &mail);
        let mail_state = MailState::Open(Box::new(Transaction::new(greeting, mail)));
        self.open_transaction(now, claim, Reply::new(250, 1, 0, "MAIL ok"), mail_state);
    }

    /// Checks whether a transaction may begin. If not, sends the rejection and returns `None`.
    pub(super) fn begin_transaction(
        &mut self,
        now: Instant,
        mail_state: MailState,
        mail: &mut MailFrom,
    ) -> Option<Greeting> {
        self.adapt_sender(mail);
        let greeting = match mail_state {
            MailState::Idle(greeting) => greeting,
            // After a TLS handshake the greeting is required of every client (RFC 3207 4.2).
            MailState::Ungreeted if self.is_lenient() && self.session.tls.is_none() => {
                Greeting { name: "unknown".to_owned(), esmtp: false }
            }
            MailState::Ungreeted => {
                self.out_of_order(now, MailState::Ungreeted, "send HELO or EHLO first");
                return None;
            }
            MailState::Open(_) | MailState::Chunked(..) | MailState::Merging(_) => {
                self.out_of_order(now, mail_state, "nested MAIL command");
                return None;
            }
        };
        if let Some(reply) = self.mail_refusal(mail) {
            self.send_error(reply);
        } else if self.conditions.overloaded {
            let text = "server resources temporarily exhausted";
            self.send(&Reply::new(452, 3, 1, text));
        } else if let Some(reply) = self.gate_refusal(mail, 0) {
            if reply.is_transient() { self.send(&reply) } else { self.send_error(reply) }
        } else {
            // Drop any rejection withheld by `XACK OFF`, since it belongs to an earlier
            // transaction.
            let _ = self.session.suppression.take_refusal();
            return Some(greeting);
        }
        self.await_command(now, MailState::Idle(greeting));
        None
    }

    fn mail_refusal(&self, mail: &MailFrom) -> Option<Reply> {
        let settings = self.settings();
        if settings.require_auth && matches!(self.session.login, Login::Anonymous) {
            Some(Reply::new(530, 7, 0, "authentication required"))
        } else if mail.require_tls && self.session.tls.is_none() {
            Some(Reply::new(530, 7, 10, "REQUIRETLS needs an encrypted connection"))
        } else if mail.smtputf8 && !settings.allow_smtputf8 {
            Some(Reply::new(555, 5, 4, "SMTPUTF8 not available"))
        } else if mail.verp && !self.offers_verp() {
            Some(Reply::new(555, 5, 4, "VERP not available"))
        } else if !mail.smtputf8 && !mail.path.is_ascii() {
            Some(needs_smtputf8())
        } else if mail.size_bytes.is_some_and(|size| size > self.max_message_bytes()) {
            Some(Reply::new(552, 3, 4, "message too big"))
        } else {
            None
        }
    }

    fn rcpt(&mut self, now: Instant, mail_state: MailState, mut rcpt: RcptTo) {
        let mut transaction = match mail_state {
            MailState::Open(transaction) => transaction,
            MailState::Merging(merge) => return self.merge_rcpt(now, merge, rcpt),
            MailState::Ungreeted | MailState::Idle(_) => {
                return self.out_of_order(now, mail_state, "send MAIL first");
            }
            MailState::Chunked(..) => {
                return self.out_of_order(now, mail_state, "message already begun");
            }
        };
        self.adapt_recipient(&transaction.mail, &mut rcpt.address);
        if let Some(reply) = self.rcpt_refusal(&transaction.mail, &rcpt) {
            self.refuse_recipient(reply);
        } else if transaction.is_out_of_memory {
            self.send(&data_error_reply(DataError::OutOfMemory));
        } else if let Some(reply) =
            self.gate_refusal(&transaction.mail, transaction.recipients.len() + 1)
        {
            self.send(&reply);
        } else if transaction.recipients.len() < self.max_recipients() {
            self.send(&Reply::new(250, 1, 5, format!("<{}> ok", rcpt.address)));
            transaction.mail.smtputf8 |= !rcpt.address.is_ascii() && !rcpt.address.is_malformed();
            transaction.add(rcpt);
        } else if self.settings().too_many_rcpts_fails_message {
            transaction.overflowed = true;
            self.send(&Reply::new(250, 1, 5, format!("<{}> ok", rcpt.address)));
        } else {
            self.send(&Reply::new(452, 5, 3, "too many recipients"));
        }
        self.await_command(now, MailState::Open(transaction));
    }

    pub(super) fn rcpt_refusal(&self, mail: &MailFrom, rcpt: &RcptTo) -> Option<Reply> {
        if !mail.smtputf8 && !rcpt.address.is_ascii() && !self.infers_smtputf8() {
            Some(needs_smtputf8())
        } else if self.settings().always_allow_relaying
            || rcpt.address.domain().is_empty()
            || self.setup.policy.may_relay(&rcpt.address, self.settings())
            || (self.session.user().is_some() && self.setup.policy.is_local(&rcpt.address))
        {
            self.suppression(&rcpt.address)
        } else if self.setup.policy.is_being_set_up() {
            Some(Reply::new(450, 7, 1, "relaying denied for now"))
        } else if self.setup.policy.is_local(&rcpt.address) {
            Some(Reply::new(550, 1, 1, "no such mailbox"))
        } else {
            Some(Reply::new(550, 7, 1, "relaying denied"))
        }
    }

    /// The rejection reply if the recipient is in a suppression list. With
    /// `accept-invalid-recipients` this returns `None`: the recipient is accepted and bounces
    /// later.
    fn suppression(&self, address: &Address) -> Option<Reply> {
        let settings = self.settings();
        if settings.suppression_lists.is_empty() || settings.accept_invalid_recipients {
            return None;
        }
        let list = self.setup.policy.suppressed_by(address, settings)?;
        let text = format!("recipient is in suppression list \"{list}\": <{address}>");
        Some(Reply::new(550, 7, 1, text))
    }

    fn max_recipients(&self) -> usize {
        let configured = self.settings().max_rcpt_per_message.unwrap_or(u32::MAX);
        usize::try_from(configured)
            .map_or(limits::MAX_RECIPIENTS, |n| n.min(limits::MAX_RECIPIENTS))
    }

    fn data(&mut self, now: Instant, mail_state: MailState) {
        let transaction = match mail_state {
            MailState::Open(transaction) => transaction,
            MailState::Ungreeted | MailState::Idle(_) => {
                return self.out_of_order(now, mail_state, "send MAIL first");
            }
            MailState::Chunked(..) => {
                return self.out_of_order(now, mail_state, "DATA cannot follow BDAT");
            }
            MailState::Merging(_) => {
                return self.out_of_order(now, mail_state, "XMRG goes on with XPRT");
            }
        };
        if let Some(reply) = self.session.suppression.take_refusal() {
            self.send_error(reply);
            return self.await_command(now, MailState::Idle(transaction.greeting));
        }
        if let Some(reply) = transaction.refusal() {
            self.send_error(reply);
            return self.await_command(now, transaction.after_refusal());
        }
        self.send(&Reply::plain(354, "send message"));
        let expected_bytes = transaction.mail.size_bytes.or(self.session.expected_bytes);
        let body = Body::new(self.max_message_bytes(), expected_bytes);
        let transfer = Transfer::start(now);
        let reader = DataReader::new(body, self.bare_line_ends());
        self.state = State::Data { transaction, reader, transfer };
    }

    /// Handles BDAT. A rejected chunk is still read and discarded, because the client sends it
    /// without waiting.
    fn bdat(&mut self, now: Instant, mail_state: MailState, size_bytes: u64, last: bool) {
        let target = match self.session.suppression.take_refusal() {
            Some(reply) => ChunkTarget::Discard { dialogue: mail_state.reset(), reply },
            None => self.chunk_target(mail_state, size_bytes, last),
        };
        let target = match target {
            ChunkTarget::Discard { .. } if size_bytes > limits::MAX_REFUSED_CHUNK_BYTES => {
                return self.close_with(Reply::new(554, 5, 1, "chunk refused"));
            }
            target => target,
        };
        let transfer = Transfer::start(now);
        if size_bytes == 0 {
            self.end_chunk(now, target, 0);
        } else {
            self.state = State::Chunk { target, left_bytes: size_bytes, transfer };
        }
    }

    fn chunk_target(&self, mail_state: MailState, size_bytes: u64, last: bool) -> ChunkTarget {
        if !self.settings().allow_chunking {
            let reply = Reply::new(502, 5, 1, "CHUNKING not available");
            return ChunkTarget::Discard { dialogue: mail_state, reply };
        }
        match mail_state {
            MailState::Open(transaction) => match transaction.refusal() {
                Some(reply) => {
                    ChunkTarget::Discard { dialogue: transaction.after_refusal(), reply }
                }
                None => {
                    let body = Body::new(self.max_message_bytes(), Some(size_bytes));
                    let reader = ChunkReader::new(body, self.bare_line_ends());
                    ChunkTarget::Message { transaction, reader, last }
                }
            },
            MailState::Chunked(transaction, reader) => {
                ChunkTarget::Message { transaction, reader, last }
            }
            MailState::Ungreeted | MailState::Idle(_) => {
                let reply = Reply::new(503, 5, 1, "send MAIL first");
                ChunkTarget::Discard { dialogue: mail_state, reply }
            }
            MailState::Merging(_) => {
                let reply = Reply::new(503, 5, 1, "XMRG goes on with XPRT");
                ChunkTarget::Discard { dialogue: mail_state, reply }
            }
        }
    }
}

impl Transaction {
    /// The rejection reply, if this transaction cannot accept message data.
    fn refusal(&self) -> Option<Reply> {
        if self.is_out_of_memory {
            Some(data_error_reply(DataError::OutOfMemory))
        } else if self.overflowed {
            Some(Reply::new(554, 5, 3, "too many recipients"))
        } else if self.recipients.is_empty() {
            Some(Reply::new(554, 5, 1, "no valid recipients"))
        } else {
            None
        }
    }

    /// The state after the message data was rejected. The transaction ends if it had too many
    /// recipients or ran out of memory. If it merely has no recipients yet, it stays open so that
    /// the client can add some.
    fn after_refusal(self: Box<Self>) -> MailState {
        let has_failed = self.overflowed || self.is_out_of_memory;
        if has_failed { MailState::Idle(self.greeting) } else { MailState::Open(self) }
    }
}

impl MailState {
    /// The state after `RSET`.
    pub(super) fn reset(self) -> Self {
        match self {
            Self::Ungreeted => Self::Ungreeted,
            Self::Idle(greeting) => Self::Idle(greeting),
            Self::Open(transaction) | Self::Chunked(transaction, _) => {
                Self::Idle(transaction.greeting)
            }
            Self::Merging(merge) => Self::Idle(merge.greeting),
        }
    }
}

pub(super) fn needs_smtputf8() -> Reply {
    Reply::new(553, 6, 7, "address needs SMTPUTF8")
}
