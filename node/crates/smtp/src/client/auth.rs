//! Client-side SMTP AUTH (RFC 4954): CRAM-MD5, PLAIN and LOGIN with a password, and OAUTHBEARER and
//! XOAUTH2 with a token. If a mechanism fails, the next one that the server offers is tried.

pub(super) mod bearer;

use convoy_config::settings::Credentials;

pub use self::bearer::BearerToken;
use super::failure::{Failure, Phase};
use super::reply_parser::RemoteReply;
use crate::sasl;

/// Maximum length of the AUTH command without CRLF. An initial response that does not fit is sent
/// after the server's first challenge (RFC 4954 4).
const MAX_COMMAND_BYTES: usize = 510;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    CramMd5,
    Plain,
    Login,
    OAuthBearer,
    XOAuth2,
}

impl Mechanism {
    const fn name(self) -> &'static str {
        match self {
            Self::CramMd5 => "CRAM-MD5",
            Self::Plain => "PLAIN",
            Self::Login => "LOGIN",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::XOAuth2 => "XOAUTH2",
        }
    }
}

/// What the client authenticates with.
#[derive(Debug)]
pub(super) enum Secret {
    Password(Credentials),
    Token(BearerToken),
}

impl Secret {
    /// The mechanisms in order of preference. The one that does not reveal a password comes first.
    const fn mechanisms(&self) -> &'static [Mechanism] {
        match self {
            Self::Password(_) => &[Mechanism::CramMd5, Mechanism::Plain, Mechanism::Login],
            Self::Token(_) => &[Mechanism::OAuthBearer, Mechanism::XOAuth2],
        }
    }

    /// The client's first message in base64, if the mechanism begins with one.
    pub(super) fn initial_response(&self, mechanism: Mechanism) -> Option<String> {
        match (self, mechanism) {
            (Self::Password(Credentials { username, password }), Mechanism::Plain) => {
                Some(sasl::encode(&format!("\0{username}\0{password}")))
            }
            (Self::Password(_), _) => None,
            (Self::Token(token), Mechanism::OAuthBearer) => Some(token.oauthbearer()),
            (Self::Token(token), _) => Some(token.xoauth2()),
        }
    }
}

/// How far authentication got on a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthReport {
    /// The number of usable mechanisms, and of those that have had their turn.
    usable: usize,
    tried: usize,
    /// Whether the server has replied to an AUTH command with anything but 421.
    is_answered: bool,
    /// Whether the server has rejected the access token.
    pub token_rejected: bool,
    /// The status in the server's error challenge, such as `invalid_token` (RFC 7628 3.2.2).
    pub token_status: Option<String>,
}

impl AuthReport {
    /// If `failure` means that the server hung up before every mechanism had its turn, the number
    /// of mechanisms to skip on a new connection.
    #[must_use]
    pub fn resume_at(&self, failure: &Failure) -> Option<usize> {
        let hung_up = match failure {
            Failure::Closed { phase: Phase::Login, .. } => true,
            // A 421 to the first AUTH command is about the server, not the mechanism.
            Failure::ServiceClosed { phase: Phase::Login, .. } => self.is_answered,
            _ => false,
        };
        (hung_up && self.tried < self.usable).then_some(self.tried)
    }
}

/// The part of a session's authentication that exists before and after the exchange.
#[derive(Debug, Default)]
pub(super) struct AuthState {
    pub(super) token: Option<BearerToken>,
    pub(super) skipped: usize,
    pub(super) report: AuthReport,
}

/// What the server's next challenge asks for.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The initial response, which the AUTH command did not include.
    Initial,
    /// LOGIN's user name.
    User,
    /// The password or its digest.
    Password,
    /// Nothing: the final response has been sent, and the result is expected.
    Final,
    /// Nothing: the exchange has been cancelled or an error acknowledged, and a refusal is
    /// expected.
    Refusal,
}

/// An AUTH exchange in progress.
#[derive(Debug)]
pub(super) struct AuthExchange {
    pub(super) secret: Secret,
    mechanisms: Vec<Mechanism>,
    /// The index of the current mechanism.
    current: usize,
    step: Step,
    /// The reply to report if all mechanisms fail.
    refusal: Option<RemoteReply>,
    pub(super) report: AuthReport,
}

/// What to do after a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Send this line. It may contain credentials and must be masked in logs.
    Send(String),
    /// Authentication succeeded.
    Done,
    /// Authentication failed, and the session cannot continue.
    Failed(Failure),
}

impl AuthExchange {
    /// Chooses a mechanism and returns the first line to send. `may_reveal` says whether the secret
    /// itself may be sent.
    pub(super) fn start(
        secret: Secret,
        offered: &[String],
        may_reveal: bool,
        skipped: usize,
    ) -> Result<(Self, String), Failure> {
        let is_offered = |m: &Mechanism| offered.iter().any(|name| name == m.name());
        let mut mechanisms: Vec<_> =
            secret.mechanisms().iter().copied().filter(is_offered).collect();
        let needs_tls = !mechanisms.is_empty() && !may_reveal;
        mechanisms.retain(|m| may_reveal || *m == Mechanism::CramMd5);
        let usable = mechanisms.len();
        if skipped >= usable {
            return Err(Failure::NoMechanism { needs_tls });
        }
        let report = AuthReport { usable, tried: skipped + 1, ..AuthReport::default() };
        let (current, step) = (skipped, Step::Final);
        let mut login = Self { secret, mechanisms, current, step, refusal: None, report };
        let line = login.begin();
        Ok((login, line))
    }

    fn mechanism(&self) -> Mechanism {
        self.mechanisms[self.current]
    }

    fn has_next(&self) -> bool {
        self.current + 1 < self.mechanisms.len()
    }

    fn begin(&mut self) -> String {
        let mechanism = self.mechanism();
        let mut line = format!("AUTH {}", mechanism.name());
        self.step = match self.secret.initial_response(mechanism) {
            Some(response) if line.len() + response.len() < MAX_COMMAND_BYTES => {
                line = format!("{line} {response}");
                Step::Final
            }
            Some(_) => Step::Initial,
            None if mechanism == Mechanism::Login => Step::User,
            None => Step::Password,
        };
        line
    }

    pub(super) fn on_reply(&mut self, answer: &RemoteReply) -> Progress {
        self.report.is_answered = true;
        self.report.tried = self.current + 1;
        match answer.code {
            235 => Progress::Done,
            334 => self.on_challenge(answer),
            400..600 => self.on_refusal(answer),
            _ => Progress::Failed(Failure::Login(answer.clone())),
        }
    }

    /// Tries the next mechanism. A server may advertise one that cannot work, such as CRAM-MD5 when
    /// it stores only hashes of passwords, and its refusal then looks like a wrong password.
    fn on_refusal(&mut self, answer: &RemoteReply) -> Progress {
        // These codes refuse the command and say nothing about the credentials (RFC 4954 4).
        let is_about_command = (500..=504).contains(&answer.code);
        let has_token = matches!((&self.secret, self.step), (Secret::Token(_), Step::Final));
        self.report.token_rejected |= has_token && answer.is_permanent() && !is_about_command;
        let earlier = self.refusal.take().filter(|_| is_about_command);
        let refusal = earlier.unwrap_or_else(|| answer.clone());
        if !self.has_next() {
            return Progress::Failed(Failure::Login(refusal));
        }
        self.refusal = Some(refusal);
        self.current += 1;
        Progress::Send(self.begin())
    }

    fn on_challenge(&mut self, answer: &RemoteReply) -> Progress {
        match self.respond(answer.lines[0].trim()) {
            Some((line, next)) => {
                self.step = next;
                Progress::Send(line)
            }
            // Cancel the exchange, so that the next mechanism can be tried (RFC 4954 4).
            None if self.has_next() && !matches!(self.step, Step::Refusal) => {
                self.step = Step::Refusal;
                Progress::Send("*".to_owned())
            }
            None => Progress::Failed(Failure::Login(answer.clone())),
        }
    }

    /// The response to a challenge and the step after it, or `None` if the challenge is invalid.
    fn respond(&mut self, challenge: &str) -> Option<(String, Step)> {
        let mechanism = self.mechanism();
        match (self.step, &self.secret) {
            (Step::Initial, secret) => Some((secret.initial_response(mechanism)?, Step::Final)),
            (Step::User, Secret::Password(Credentials { username, .. })) => {
                Some((sasl::encode(username), Step::Password))
            }
            (Step::Password, Secret::Password(Credentials { username, password })) => {
                if mechanism == Mechanism::Login {
                    return Some((sasl::encode(password), Step::Final));
                }
                let challenge = sasl::text(&sasl::decode(challenge)?)?;
                let digest = sasl::cram_md5_digest(password, &challenge);
                Some((sasl::encode(&format!("{username} {digest}")), Step::Final))
            }
            // An error challenge. The server sends its refusal once the client has acknowledged it
            // (RFC 7628 3.2.3).
            (Step::Final, Secret::Token(token)) => {
                self.report.token_rejected = true;
                self.report.token_status = token.error_status(challenge);
                let dummy = if mechanism == Mechanism::OAuthBearer { "\x01" } else { "" };
                Some((sasl::encode(dummy), Step::Refusal))
            }
            (Step::User | Step::Password | Step::Final | Step::Refusal, _) => None,
        }
    }
}

#[cfg(test)]
mod tests;
