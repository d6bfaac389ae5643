//! The SMTP client state machine (RFC 5321, 2920, 3030, 3207, 3461, 4954, 6152, 6531).
//!
//! The caller owns the connection. It passes input to [`Client::receive`], sends the output of
//! [`Client::transmit`], handles the events from [`Client::poll`], and calls [`Client::expire`]
//! once [`Client::deadline`] has passed. It decides whether to use TLS after [`Event::Hello`], and
//! approves the end of each message after [`Event::Finishing`].
//!
//! The client ends the session if extra bytes arrive before the TLS handshake, if the input is not
//! an SMTP reply, or on a 421 reply.

mod auth;
mod body;
mod event;
mod extension;
mod failure;
mod options;
mod pipelining;
mod quirks;
mod reply_parser;
mod transaction;

use std::collections::VecDeque;

use bytes::Bytes;
use convoy_base::clock::Instant;

use self::auth::{Login, Progress};
use self::body::BodyWriter;
pub use self::event::{Event, Line};
pub use self::extension::Extensions;
pub use self::failure::{Failure, Lack, Phase, Verdict};
pub use self::options::Profile;
use self::quirks::Pix;
use self::reply_parser::AnswerReader;
pub use self::reply_parser::{Answer, AnswerError};
use self::transaction::{Course, Next};
pub use self::transaction::{Rcpt, Transaction};

/// Maximum number of transcript lines buffered for the caller.
const DIALOGUE_MAX: usize = 2000;

#[derive(Debug)]
enum State {
    Greeting,
    Hello {
        by_helo: bool,
    },
    /// The server has replied to EHLO, and the caller must decide whether to use TLS.
    Choosing,
    StartTls,
    Handshake,
    Login(Login),
    Ready,
    Envelope(Box<Course>),
    Body(Box<Course>, BodyWriter),
    /// Waiting for the caller's approval to send the end of the message.
    Finishing(Box<Course>, BodyWriter),
    /// The whole message has been output, possibly followed by the pipelined first commands of the
    /// next message.
    End(Box<Course>, Option<Box<Course>>),
    /// The server has refused the session. Only QUIT can still be sent.
    Refused,
    Quit,
    Gone,
}

/// One SMTP session with a remote server.
#[derive(Debug)]
pub struct Client {
    profile: Profile,
    state: State,
    in_tls: bool,
    extensions: Extensions,
    needs_reset: bool,
    reader: AnswerReader,
    pix: Pix,
    out: VecDeque<Bytes>,
    events: VecDeque<Event>,
    dialogue: VecDeque<Line>,
    replies: VecDeque<(Phase, Answer)>,
    deadline: Option<Instant>,
}

impl Client {
    /// Creates a session for a new connection. It starts by waiting for the server's greeting.
    #[must_use]
    pub fn new(profile: Profile, now: Instant) -> Self {
        let deadline = Some(now + profile.timeout(Phase::Greeting));
        Self {
            profile,
            state: State::Greeting,
            in_tls: false,
            extensions: Extensions::default(),
            needs_reset: false,
            reader: AnswerReader::default(),
            pix: Pix::default(),
            out: VecDeque::new(),
            events: VecDeque::new(),
            dialogue: VecDeque::new(),
            replies: VecDeque::new(),
            deadline,
        }
    }

    /// The extensions that the server advertised in its last EHLO reply.
    #[must_use]
    pub const fn extensions(&self) -> &Extensions {
        &self.extensions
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
    pub fn take_line(&mut self) -> Option<Line> {
        self.dialogue.pop_front()
    }

    /// Returns the next reply and the phase that it belongs to, if the options enable recording
    /// replies. The number buffered is bounded by the number of pipelined commands.
    pub fn take_reply(&mut self) -> Option<(Phase, Answer)> {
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
            self.deadline = Some(now + self.profile.timeout(Phase::Body));
            return writer.next();
        }
        if let State::Body(course, writer) = std::mem::replace(&mut self.state, State::Gone) {
            self.state = State::Finishing(course, writer);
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
        self.let_end_follow();
        if self.deadline.is_some() {
            self.wait(now);
        }
    }

    /// Processes bytes received from the server.
    pub fn receive(&mut self, now: Instant, mut input: &[u8]) {
        while !input.is_empty() && !matches!(self.state, State::Gone) {
            match self.reader.read(&mut input) {
                Ok(Some(answer)) => self.answered(now, answer, !input.is_empty()),
                Ok(None) => return self.await_rest(now),
                Err(cause) => self.fail(Failure::Garbled { phase: self.phase(), cause }),
            }
        }
    }

    /// Reports that the connection has ended. `cause` is the system's error text, or empty for an
    /// orderly close.
    pub fn connection_closed(&mut self, cause: &str) {
        let phase = self.phase();
        self.over(Failure::Closed { phase, cause: cause.to_owned() });
    }

    /// Fails the session with a timeout if its deadline has passed.
    pub fn expire(&mut self, now: Instant) {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.over(Failure::TimedOut(self.phase()));
        }
    }

    fn over(&mut self, failure: Failure) {
        match self.state {
            State::Gone => {}
            State::Quit => {
                self.state = State::Gone;
                self.deadline = None;
                self.events.push_back(Event::Closed);
            }
            _ => self.fail(failure),
        }
    }

    /// Sends STARTTLS. Call this after [`Event::Hello`].
    pub fn start_tls(&mut self, now: Instant) {
        if matches!(self.state, State::Choosing) && self.extensions.starttls && !self.in_tls {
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
            self.reader = AnswerReader::default();
            self.hello(now);
        }
    }

    /// Continues without starting TLS, and authenticates if credentials are configured. Call this
    /// after [`Event::Hello`].
    pub fn proceed(&mut self, now: Instant) {
        if !matches!(self.state, State::Choosing) {
            return;
        }
        let Some(credentials) = self.profile.credentials.clone() else {
            return self.ready();
        };
        let allows_clear = self.in_tls || self.profile.login_in_clear;
        match Login::start(credentials, &self.extensions.auth, allows_clear) {
            Ok((login, line)) => {
                self.state = State::Login(login);
                self.secret(now, &line);
            }
            Err(failure) => self.refused(failure),
        }
    }

    /// Starts sending a message. Call this after [`Event::Ready`].
    pub fn send(&mut self, now: Instant, transaction: Transaction) {
        if !matches!(self.state, State::Ready) {
            return;
        }
        let course = Course::plan(transaction, &self.extensions, &self.profile, self.needs_reset);
        if course.is_decided() {
            self.events.push_back(Event::Done(course.verdicts()));
            return self.ready();
        }
        self.needs_reset = false;
        self.send_commands(now, Box::new(course));
    }

    /// Sends the end of the message. Call this after [`Event::Finishing`].
    pub fn finish(&mut self, now: Instant) {
        let State::Finishing(course, mut writer) = std::mem::replace(&mut self.state, State::Gone)
        else {
            return self.fail(Failure::TimedOut(Phase::Body));
        };
        while let Some(slice) = writer.next() {
            self.out.push_back(slice);
        }
        if !course.is_by_bdat() {
            self.end_with(writer.terminator());
        }
        self.note(|| Line::Sent("(end of message)".to_owned()));
        self.state = State::End(course, None);
        self.wait(now);
    }

    /// Whether the session can still be ended cleanly with QUIT.
    #[must_use]
    pub const fn may_quit(&self) -> bool {
        matches!(self.state, State::Ready | State::Choosing | State::Refused)
    }

    /// Ends the session with QUIT. Call this after [`Event::Ready`], or after a failure that leaves
    /// the connection usable.
    pub fn quit(&mut self, now: Instant) {
        if self.may_quit() {
            self.state = State::Quit;
            self.command(now, "QUIT");
        }
    }

    fn answered(&mut self, now: Instant, answer: Answer, more_input: bool) {
        for (i, line) in answer.lines.iter().enumerate() {
            let separator = if i + 1 == answer.lines.len() { ' ' } else { '-' };
            self.note(|| Line::Received(format!("{}{separator}{line}", answer.code)));
        }
        if self.profile.keeps_replies {
            self.replies.push_back((self.phase(), answer.clone()));
        }
        if answer.closes_service() && !matches!(self.state, State::Quit) {
            let phase = self.phase();
            return self.fail(Failure::ServiceClosed { phase, answer });
        }
        match std::mem::replace(&mut self.state, State::Gone) {
            State::Greeting if answer.code == 220 => self.greeted(now, &answer),
            State::Greeting => self.refused(Failure::Greeting(answer)),
            State::Hello { by_helo } => self.hello_answered(now, by_helo, &answer),
            State::StartTls => self.start_tls_answered(answer, more_input),
            State::Login(login) => self.login_answered(now, login, &answer),
            State::Envelope(course) => self.envelope_answered(now, course, answer),
            State::Body(course, _) | State::Finishing(course, _) => {
                self.answered_early(*course, answer);
            }
            State::End(course, _) if self.pix.holds_end() => self.answered_early(*course, answer),
            State::End(course, next) => {
                self.deadline = None;
                self.events.push_back(Event::Done(course.ended(&answer)));
                match next {
                    None => self.ready(),
                    Some(next) => self.go_on_with(now, next),
                }
            }
            State::Quit => {
                self.deadline = None;
                self.events.push_back(Event::Closed);
            }
            State::Choosing | State::Handshake | State::Ready | State::Refused | State::Gone => {
                self.fail(Failure::Unexpected { phase: Phase::Idle, answer });
            }
        }
    }

    fn hello(&mut self, now: Instant) {
        self.state = State::Hello { by_helo: false };
        let line = format!("EHLO {}", self.profile.helo);
        self.command(now, &line);
    }

    fn hello_answered(&mut self, now: Instant, by_helo: bool, answer: &Answer) {
        if answer.is_positive() {
            self.extensions =
                if by_helo { Extensions::default() } else { Extensions::read(answer) };
            self.state = State::Choosing;
            self.deadline = None;
            self.events.push_back(Event::Hello);
        } else if answer.is_permanent() && !by_helo {
            self.state = State::Hello { by_helo: true };
            let line = format!("HELO {}", self.profile.helo);
            self.command(now, &line);
        } else {
            self.refused(Failure::Hello(answer.clone()));
        }
    }

    fn start_tls_answered(&mut self, answer: Answer, more_input: bool) {
        self.deadline = None;
        match answer.code {
            220 if more_input => self.fail(Failure::Injected),
            220 => {
                self.state = State::Handshake;
                self.events.push_back(Event::StartTls);
            }
            400..600 => {
                self.state = State::Choosing;
                self.events.push_back(Event::TlsRefused(answer));
            }
            _ => self.fail(Failure::Unexpected { phase: Phase::StartTls, answer }),
        }
    }

    fn login_answered(&mut self, now: Instant, mut login: Login, answer: &Answer) {
        match login.answered(answer) {
            Progress::Send(line) => {
                self.state = State::Login(login);
                self.secret(now, &line);
            }
            Progress::Done => self.ready(),
            Progress::Failed(failure) if answer.code >= 400 => self.refused(failure),
            Progress::Failed(failure) => self.fail(failure),
        }
    }

    fn envelope_answered(&mut self, now: Instant, mut course: Box<Course>, answer: Answer) {
        match course.answered(answer) {
            Next::Wait => {
                self.state = State::Envelope(course);
                self.wait(now);
            }
            Next::Send => self.send_commands(now, course),
            Next::Body => self.start_body(now, course),
            Next::EmptyEnd => {
                self.state = State::Envelope(course);
                self.command(now, ".");
            }
            Next::Done { needs_reset } => {
                self.needs_reset = needs_reset;
                self.events.push_back(Event::Done(course.verdicts()));
                self.ready();
            }
            Next::Failed(failure) => {
                self.state = State::Envelope(course);
                self.fail(failure);
            }
        }
    }

    fn start_body(&mut self, now: Instant, course: Box<Course>) {
        let (command, writer) = course.body();
        self.state = State::Body(course, writer);
        if let Some(command) = command {
            self.command(now, &command);
        }
        self.wait(now);
    }

    fn ready(&mut self) {
        self.state = State::Ready;
        self.deadline = None;
        self.events.push_back(Event::Ready);
    }

    fn send_commands(&mut self, now: Instant, mut course: Box<Course>) {
        let group = course.commands();
        self.state = State::Envelope(course);
        self.say(group);
        self.wait(now);
    }

    /// Queues a group of command lines for sending.
    fn say(&mut self, group: String) {
        if self.profile.keeps_dialogue {
            group.lines().for_each(|line| self.note(|| Line::Sent(line.to_owned())));
        }
        self.out.push_back(Bytes::from(group));
    }

    fn command(&mut self, now: Instant, line: &str) {
        self.note(|| Line::Sent(line.to_owned()));
        self.out.push_back(Bytes::from(format!("{line}\r\n")));
        self.wait(now);
    }

    /// Sends a line of an AUTH exchange, with the credentials masked in the transcript.
    fn secret(&mut self, now: Instant, line: &str) {
        self.note(|| {
            let shown: Vec<_> = line.split(' ').take(2).collect();
            match shown.first() {
                Some(&"AUTH") => Line::Sent(format!("{} ****", shown.join(" "))),
                Some(_) | None => Line::Sent("****".to_owned()),
            }
        });
        self.out.push_back(Bytes::from(format!("{line}\r\n")));
        self.wait(now);
    }

    fn fail(&mut self, failure: Failure) {
        let state = std::mem::replace(&mut self.state, State::Gone);
        if let State::Envelope(course)
        | State::Body(course, _)
        | State::Finishing(course, _)
        | State::End(course, _) = state
        {
            self.events.push_back(Event::Done(course.broken(&failure)));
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

    fn wait(&mut self, now: Instant) {
        self.deadline = Some(now + self.profile.timeout(self.phase()));
    }

    fn note(&mut self, line: impl FnOnce() -> Line) {
        if self.profile.keeps_dialogue && self.dialogue.len() < DIALOGUE_MAX {
            self.dialogue.push_back(line());
        }
    }

    fn phase(&self) -> Phase {
        match &self.state {
            State::Greeting => Phase::Greeting,
            State::Hello { .. } => Phase::Hello,
            State::StartTls | State::Handshake => Phase::StartTls,
            State::Login(_) => Phase::Login,
            State::Choosing | State::Ready | State::Refused | State::Gone => Phase::Idle,
            State::Envelope(course) => course.phase(),
            State::Body(..) | State::Finishing(..) => Phase::Body,
            State::End(..) => Phase::End,
            State::Quit => Phase::Quit,
        }
    }
}

#[cfg(test)]
mod tests;
