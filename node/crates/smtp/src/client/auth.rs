//! Client-side SMTP AUTH (RFC 4954): CRAM-MD5, PLAIN and LOGIN.

use convoy_config::settings::Credentials;

use super::failure::Failure;
use super::reply_parser::RemoteReply;
use crate::sasl;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mechanism {
    CramMd5,
    Plain,
    Login,
}

impl Mechanism {
    /// All mechanisms in order of preference, starting with the one that does not reveal the
    /// password.
    const ALL: [Self; 3] = [Self::CramMd5, Self::Plain, Self::Login];

    const fn name(self) -> &'static str {
        match self {
            Self::CramMd5 => "CRAM-MD5",
            Self::Plain => "PLAIN",
            Self::Login => "LOGIN",
        }
    }

    const fn hides_password(self) -> bool {
        match self {
            Self::CramMd5 => true,
            Self::Plain | Self::Login => false,
        }
    }
}

/// The step of the exchange that the server's next reply belongs to.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Expecting the challenge that asks for the password or digest.
    Challenge,
    /// Expecting LOGIN's prompt for the user name.
    User,
    /// The final response has been sent; expecting the result.
    Final,
}

/// An AUTH exchange in progress.
#[derive(Debug)]
pub(super) struct AuthExchange {
    credentials: Credentials,
    mechanisms: std::vec::IntoIter<Mechanism>,
    current: Mechanism,
    step: Step,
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
    /// Chooses a mechanism and returns the first line to send.
    pub(super) fn start(
        credentials: Credentials,
        offered: &[String],
        allows_plaintext: bool,
    ) -> Result<(Self, String), Failure> {
        let is_offered = |m: &Mechanism| offered.iter().any(|name| name == m.name());
        let known: Vec<_> = Mechanism::ALL.into_iter().filter(is_offered).collect();
        let needs_tls = !known.is_empty();
        let usable: Vec<_> =
            known.into_iter().filter(|m| allows_plaintext || m.hides_password()).collect();
        let mut mechanisms = usable.into_iter();
        let current = mechanisms.next().ok_or(Failure::NoMechanism { needs_tls })?;
        let mut login = Self { credentials, mechanisms, current, step: Step::Final };
        let line = login.begin();
        Ok((login, line))
    }

    fn begin(&mut self) -> String {
        let Credentials { username, password } = &self.credentials;
        match self.current {
            Mechanism::CramMd5 => {
                self.step = Step::Challenge;
                "AUTH CRAM-MD5".to_owned()
            }
            Mechanism::Plain => {
                self.step = Step::Final;
                format!("AUTH PLAIN {}", sasl::encode(&format!("\0{username}\0{password}")))
            }
            Mechanism::Login => {
                self.step = Step::User;
                "AUTH LOGIN".to_owned()
            }
        }
    }

    pub(super) fn on_reply(&mut self, answer: &RemoteReply) -> Progress {
        match answer.code {
            235 => Progress::Done,
            334 => self.on_challenge(answer),
            // The server does not support this mechanism although it advertised it, or considers it
            // too weak (RFC 4954 4 and 6). Try the next one.
            504 | 534 => match self.mechanisms.next() {
                Some(next) => {
                    self.current = next;
                    Progress::Send(self.begin())
                }
                None => Progress::Failed(Failure::Login(answer.clone())),
            },
            _ => Progress::Failed(Failure::Login(answer.clone())),
        }
    }

    fn on_challenge(&mut self, answer: &RemoteReply) -> Progress {
        let Credentials { username, password } = &self.credentials;
        let text = match (self.step, self.current) {
            (Step::User, _) => {
                self.step = Step::Challenge;
                return Progress::Send(sasl::encode(username));
            }
            (Step::Challenge, Mechanism::CramMd5) => {
                let decoded = sasl::decode(answer.lines[0].trim());
                match decoded.as_deref().and_then(|bytes| sasl::text(bytes)) {
                    Some(challenge) => {
                        let digest = sasl::cram_md5_digest(password, &challenge);
                        format!("{username} {digest}")
                    }
                    None => return Progress::Failed(Failure::Login(answer.clone())),
                }
            }
            (Step::Challenge, Mechanism::Login | Mechanism::Plain) => password.clone(),
            (Step::Final, _) => return Progress::Failed(Failure::Login(answer.clone())),
        };
        self.step = Step::Final;
        Progress::Send(sasl::encode(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(offered: &[&str], allows_plaintext: bool) -> Result<(AuthExchange, String), Failure> {
        let credentials =
            Credentials { username: "tim".to_owned(), password: "tanstaaftanstaaf".to_owned() };
        let offered: Vec<_> = offered.iter().map(|&name| name.to_owned()).collect();
        AuthExchange::start(credentials, &offered, allows_plaintext)
    }

    fn answer(code: u16, text: &str) -> RemoteReply {
        RemoteReply { code, enhanced: None, lines: vec![text.to_owned()] }
    }

    #[test]
    fn the_safest_common_mechanism_is_chosen() {
        let first = |offered: &[&str], clear| start(offered, clear).map(|(_, line)| line);
        assert_eq!(first(&["LOGIN", "PLAIN", "CRAM-MD5"], true).unwrap(), "AUTH CRAM-MD5");
        let plain = "AUTH PLAIN AHRpbQB0YW5zdGFhZnRhbnN0YWFm";
        assert_eq!(first(&["LOGIN", "PLAIN"], true).unwrap(), plain);
        assert_eq!(first(&["CRAM-MD5", "PLAIN"], false).unwrap(), "AUTH CRAM-MD5");
        let hidden = Failure::NoMechanism { needs_tls: true };
        assert_eq!(first(&["PLAIN", "LOGIN"], false).unwrap_err(), hidden);
        let unknown = Failure::NoMechanism { needs_tls: false };
        assert_eq!(first(&["GSSAPI"], true).unwrap_err(), unknown);
    }

    #[test]
    fn cram_md5_matches_the_rfc_example() {
        let (mut login, _) = start(&["CRAM-MD5"], false).unwrap();
        let challenge = "PDE4OTYuNjk3MTcwOTUyQHBvc3RvZmZpY2UucmVzdG9uLm1jaS5uZXQ+";
        let proof = "dGltIGI5MTNhNjAyYzdlZGE3YTQ5NWI0ZTZlNzMzNGQzODkw";
        let next = login.on_reply(&answer(334, challenge));
        assert_eq!(next, Progress::Send(proof.to_owned()));
        assert_eq!(login.on_reply(&answer(235, "ok")), Progress::Done);
    }

    #[test]
    fn login_sends_the_user_name_then_the_password() {
        let (mut login, first) = start(&["LOGIN"], true).unwrap();
        assert_eq!(first, "AUTH LOGIN");
        let next = login.on_reply(&answer(334, "VXNlcm5hbWU6"));
        assert_eq!(next, Progress::Send("dGlt".to_owned()));
        let next = login.on_reply(&answer(334, "UGFzc3dvcmQ6"));
        assert_eq!(next, Progress::Send("dGFuc3RhYWZ0YW5zdGFhZg==".to_owned()));
        let refused = answer(535, "no");
        let failed = Progress::Failed(Failure::Login(refused.clone()));
        assert_eq!(login.on_reply(&refused), failed);
    }

    #[test]
    fn a_rejected_mechanism_falls_back_to_the_next() {
        let (mut login, _) = start(&["CRAM-MD5", "LOGIN"], true).unwrap();
        let next = login.on_reply(&answer(504, "no"));
        assert_eq!(next, Progress::Send("AUTH LOGIN".to_owned()));
        let (mut login, _) = start(&["PLAIN"], true).unwrap();
        assert!(matches!(login.on_reply(&answer(334, "")), Progress::Failed(_)));
    }
}
