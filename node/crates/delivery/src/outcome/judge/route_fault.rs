//! Recognises 5xx replies that are about our connection or route, and not about the recipient or
//! the message. Such a reply defers the mail.

use convoy_config::model::reply_table::Cause;
use convoy_message::Reason;
use convoy_smtp::client::{Phase, RemoteReply};
use convoy_smtp::reply::Enhanced;

/// Whether a connection is encrypted, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encryption {
    Active,
    /// `use-starttls no` is set.
    SwitchedOff,
    NotOffered,
    /// TLS failed on this or an earlier connection, or the session fell back to HELO.
    FellBack,
}

/// The properties of a connection that may explain a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) encryption: Encryption,
    /// Whether the configuration chose the server, as opposed to the recipient's MX records.
    pub(crate) is_smart_host: bool,
    pub(crate) is_authenticated: bool,
    /// Whether the server advertises AUTH, or might do so after a STARTTLS that was not used.
    pub(crate) may_offer_auth: bool,
    /// Whether the recipient was refused in plaintext so rarely that TLS is worth another attempt.
    pub(crate) may_retry_tls: bool,
    pub(crate) uses_bdat: bool,
}

/// The fault of the route that a reply reports, if any.
pub(super) fn find(
    route: Route,
    phase: Phase,
    answer: &RemoteReply,
    cause: Cause,
) -> Option<Reason> {
    if route.is_smart_host && answer.is_permanent() && limits_account(route, phase, answer) {
        return Some(Reason::AccountRefused);
    }
    let refusal = Refusal::read(phase, answer)?;
    if route.is_smart_host && refusal.retires_login() {
        return Some(Reason::LoginRetired);
    }
    if route.uses_bdat && refusal.refuses_bdat() {
        return Some(Reason::BdatRefused);
    }
    // The status blames the size or the format of the message, whatever the limit is called.
    if matches!(answer.enhanced, Some(Enhanced(_, 3, 4) | Enhanced(_, 6, 1..))) {
        return None;
    }
    // Only an attempt with DATA can tell whether a refusal without a cause is about the message.
    let may_be_bdat = route.uses_bdat && phase == Phase::End && cause == Cause::Unknown;
    of_access(route, &refusal).or_else(|| may_be_bdat.then_some(Reason::BdatRefused))
}

/// Whether a smart host says that our account or tenant has reached a limit, is paused, or may not
/// send as this sender yet. The status may well be that of a mailbox, which is then our own.
fn limits_account(route: Route, phase: Phase, answer: &RemoteReply) -> bool {
    let (text, words) = (answer.lines.join(" ").to_ascii_lowercase(), words(answer));
    let says = |phrases: &str| phrases.split('|').any(|phrase| words.contains(phrase));
    let is_ours = says(" sending | outbound | submission | tenant | your account | you ve ")
        || route.is_authenticated && phase != Phase::Rcpt && says(" account | plan | credits ");
    let is_stopped = says(" limit| quota | threshold | exceeded | paused | suspended | throttled ");
    let is_about_message = says(" size | large| recipient s | mailbox | reach ");
    // Microsoft 365 names the exception, and Amazon SES the identity.
    let exceptions = ["quotaexceeded", "sendasdenied", "outboundspam", "bad outbound sender"];
    is_ours && is_stopped && !is_about_message
        || text.contains("submissionquotaexceeded")
        || route.is_authenticated && exceptions.iter().any(|it| text.contains(it))
        || route.is_authenticated
            && says(" not verified | verified sender | not authorized to perform ")
}

/// The fault of encryption or authentication that a refusal reports, if any.
fn of_access(route: Route, refusal: &Refusal) -> Option<Reason> {
    match route.encryption {
        Encryption::FellBack if refusal.wants_tls() || refusal.may_want_tls() => {
            return Some(Reason::FellBackToPlaintext);
        }
        Encryption::FellBack if route.may_retry_tls && refusal.is_unexplained_denial() => {
            return Some(Reason::DeniedInPlaintext);
        }
        Encryption::NotOffered if refusal.wants_tls() => return Some(Reason::TlsNotOffered),
        Encryption::SwitchedOff if route.is_smart_host && refusal.wants_tls() => {
            return Some(Reason::TlsSwitchedOff);
        }
        _ => {}
    }
    let is_denied = refusal.has_auth_code() || refusal.denies_relaying();
    match (route.is_smart_host, route.is_authenticated) {
        (false, _) => None,
        (true, true) if is_denied => Some(Reason::RelayDenied),
        (true, true) => refusal.blames_account().then_some(Reason::AccountRefused),
        (true, false) => {
            // A gateway without AUTH denies relaying for the domains that it does not serve.
            let is_implied = route.may_offer_auth
                && (is_denied || refusal.has_generic_code() || refusal.denies_access());
            let wants_auth = refusal.has_auth_code() || refusal.mentions_auth() || is_implied;
            wants_auth.then_some(Reason::NoCredentials)
        }
    }
}

/// A permanent reply, prepared for matching.
struct Refusal {
    code: u16,
    /// The detail of an enhanced status code 5.7.x.
    security_detail: Option<u16>,
    phase: Phase,
    /// The words in lower case, each with a space on both sides.
    words: String,
    /// Whether the text contains a mail address.
    names_address: bool,
    /// Whether the enhanced status code is 5.5.x.
    is_about_protocol: bool,
}

impl Refusal {
    /// Returns `None` if the reply is not permanent, or if its status blames the mailbox.
    fn read(phase: Phase, answer: &RemoteReply) -> Option<Self> {
        let status = answer.enhanced.map(|Enhanced(_, subject, detail)| (subject, detail));
        let blames_mailbox = matches!(status, Some((1, 1 | 6 | 10) | (2, 1..) | (4, 1)));
        if !answer.is_permanent() || (blames_mailbox && answer.code != 530) {
            return None;
        }
        let security_detail = status.filter(|(subject, _)| *subject == 7).map(|(_, detail)| detail);
        let names_address = answer.lines.iter().any(|line| line.contains('@'));
        Some(Self {
            code: answer.code,
            security_detail,
            phase,
            words: words(answer),
            names_address,
            is_about_protocol: matches!(status, Some((5, _))),
        })
    }

    fn says(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.words.contains(phrase))
    }

    const fn is_to_envelope(&self) -> bool {
        matches!(self.phase, Phase::Mail | Phase::Rcpt)
    }

    /// Whether the reply to BDAT is about the command. If it is about the message after all, DATA
    /// gets it again in the next attempt.
    fn refuses_bdat(&self) -> bool {
        let words = [" bdat ", " chunk", " command ", " not implemented ", " protocol "];
        self.phase == Phase::End
            && (matches!(self.code, 500..=504) || self.is_about_protocol || self.says(&words))
    }

    fn wants_tls(&self) -> bool {
        // After the data, these words may describe the content, as in "encrypted attachment".
        let weak = [" encrypt", " unencrypt", " secure ", " insecure ", " plaintext", " cleartext"];
        let is_about_connection = self.phase != Phase::End
            || self.says(&[" connection", " session", " channel", " encryption "]);
        matches!(self.code, 523 | 538)
            || matches!(self.security_detail, Some(10 | 11))
            || self.says(&[" starttls", " tls", " ssl "])
            || (is_about_connection && self.says(&weak))
    }

    /// Whether the reply refuses the client without saying why. A server may grant access only to
    /// clients that use TLS or present a certificate.
    fn may_want_tls(&self) -> bool {
        self.has_auth_code()
            || self.denies_relaying()
            || (self.phase == Phase::Mail && self.security_detail.is_some())
            || self.has_generic_code()
    }

    /// Whether the reply to MAIL or RCPT has 5.7.0, the status of an unspecified security failure.
    fn has_generic_code(&self) -> bool {
        self.is_to_envelope() && self.security_detail == Some(0)
    }

    /// Whether the reply refuses the mail by a rule that it does not name, which may be a rule
    /// against plaintext.
    fn is_unexplained_denial(&self) -> bool {
        let denials = [" denied ", " prohibit", " policy ", " not allowed ", " not permitted "];
        let causes = [
            " unknown",
            " no such ",
            " exist",
            " spam",
            " virus",
            " attachment",
            " spf ",
            " dkim ",
            " dmarc ",
            " listed ",
            " blacklist",
            " blocklist",
        ];
        let is_denial = self.phase == Phase::Mail
            || matches!(self.security_detail, Some(0 | 1))
            || self.says(&denials);
        is_denial && !self.says(&causes)
    }

    /// Whether the reply has the words of Postfix's and Exim's access rules.
    fn denies_access(&self) -> bool {
        self.is_to_envelope() && self.says(&[" access denied "])
    }

    /// Whether the reply says that the account which has logged in may not send at present.
    fn blames_account(&self) -> bool {
        let is_closed = self.says(&[" disabled ", " suspended ", " locked ", " deactivated "]);
        let is_account =
            self.says(&[" account "]) || (self.phase != Phase::Rcpt && self.says(&[" mailbox "]));
        let may_be_recipient = self.phase != Phase::Mail
            && (self.names_address || self.says(&[" recipient", " reach "]));
        (is_closed && is_account && !may_be_recipient)
            || self.says(&[" sending limit", " sending quota", " relay limit", " daily limit"])
    }

    /// Whether the codes are those of RFC 4954 6, or Microsoft's 5.7.57.
    const fn has_auth_code(&self) -> bool {
        matches!(self.code, 530 | 534 | 535 | 538)
            || matches!(self.security_detail, Some(8 | 9 | 11 | 57))
    }

    /// Whether the status is Microsoft's for basic authentication. RFC 8689 gives the same one to a
    /// message that must bounce.
    fn retires_login(&self) -> bool {
        self.security_detail == Some(30) && !self.says(&[" requiretls "])
    }

    fn denies_relaying(&self) -> bool {
        let negation = [" denied", " not ", " no ", " unable ", " cannot ", " t ", " prohibited"];
        let is_unknown_user = self.says(&[" relay recipient", " unknown", " no such "]);
        let about_relaying = self.says(&[" relay ", " relaying "]) && self.says(&negation);
        let about_client = [" rcpthosts ", " client host rejected", " helo command rejected"];
        self.phase != Phase::End
            && ((about_relaying && !is_unknown_user) || self.says(&about_client))
    }

    fn mentions_auth(&self) -> bool {
        // These checks authenticate the message's domain, and SMTP AUTH would not satisfy them.
        if self.says(&[" spf ", " dkim ", " dmarc "])
            || matches!(self.security_detail, Some(20..=27))
        {
            return false;
        }
        let auth =
            [" auth ", " authenticat", " unauthenticated", " login ", " log in ", " logged in "];
        self.says(&auth)
    }
}

/// The words of a reply, without addresses, host names and URLs, which may contain any word.
fn words(answer: &RemoteReply) -> String {
    let is_name = |token: &str| {
        let dotted = |pair: &[u8]| pair[0] == b'.' && pair[1].is_ascii_alphabetic();
        token.contains('@') || token.as_bytes().windows(2).any(dotted)
    };
    let tokens = answer.lines.iter().flat_map(|line| line.split_whitespace());
    let words = tokens
        .filter(|token| !is_name(token))
        .flat_map(|token| token.split(|c: char| !c.is_ascii_alphanumeric()))
        .filter(|word| !word.is_empty());
    format!(" {} ", words.collect::<Vec<_>>().join(" ").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MX: Route = Route {
        encryption: Encryption::Active,
        is_smart_host: false,
        is_authenticated: false,
        may_offer_auth: true,
        may_retry_tls: false,
        uses_bdat: false,
    };
    const SMART_HOST: Route = Route { is_smart_host: true, ..MX };
    const FELL_BACK: Route = Route { encryption: Encryption::FellBack, ..MX };

    fn fault(route: Route, phase: Phase, reply: &str) -> Option<Reason> {
        fault_by(Cause::Policy, route, phase, reply)
    }

    fn fault_by(cause: Cause, route: Route, phase: Phase, reply: &str) -> Option<Reason> {
        let (code, text) = reply.split_once(' ').unwrap();
        let status = text.split(' ').next().unwrap().split('.');
        let enhanced = match status.filter_map(|part| part.parse().ok()).collect::<Vec<u16>>()[..] {
            [5, subject, detail] => Some(Enhanced(5, subject, detail)),
            _ => None,
        };
        let lines = vec![text.to_owned()];
        find(route, phase, &RemoteReply { code: code.parse().unwrap(), enhanced, lines }, cause)
    }

    #[test]
    fn a_demand_for_authentication_is_a_fault_only_of_a_smart_host() {
        for reply in [
            "530 5.7.0 Authentication required",
            "530 go away",
            "535 5.7.8 bad credentials",
            "550 5.7.0 no",
            "550 5.7.57 anonymous mail",
            "554 5.7.1 <a@x.example>: Relay access denied",
            "550 5.7.1 Unable to relay",
            "554 5.7.1 <a@x.example>: Recipient address rejected: Access denied",
            "550 we don't relay",
            "553 sorry, that domain isn't in my list of allowed rcpthosts (#5.7.1)",
            "554 5.7.1 <unknown[192.0.2.1]>: Client host rejected: Access denied",
            "550 SMTP AUTH is required for message submission on port 587",
            "553 5.7.1 <a@x.example>: Sender address rejected: not logged in",
        ] {
            for phase in [Phase::Mail, Phase::Rcpt] {
                assert_eq!(fault(SMART_HOST, phase, reply), Some(Reason::NoCredentials), "{reply}");
                assert_eq!(fault(MX, phase, reply), None, "{reply}");
            }
        }
        let logged_in = Route { is_authenticated: true, ..SMART_HOST };
        assert_eq!(fault(logged_in, Phase::End, "530 expired"), Some(Reason::RelayDenied));
        assert_eq!(fault(logged_in, Phase::Mail, "553 5.7.1 not the authenticated user"), None);
    }

    #[test]
    fn retired_basic_authentication_is_a_fault_of_a_smart_host_in_every_phase() {
        let logged_in = Route { is_authenticated: true, ..SMART_HOST };
        let chunking = Route { uses_bdat: true, ..logged_in };
        for phase in [Phase::Mail, Phase::Rcpt, Phase::Data, Phase::End] {
            for route in [SMART_HOST, logged_in, chunking] {
                assert_eq!(
                    fault_by(Cause::Unknown, route, phase, "550 5.7.30 no"),
                    Some(Reason::LoginRetired)
                );
            }
            assert_eq!(fault(MX, phase, "550 5.7.30 no"), None);
            assert_eq!(fault(logged_in, phase, "550 5.7.30 REQUIRETLS support required"), None);
        }
    }

    #[test]
    fn a_refusal_of_the_command_bdat_is_a_fault_of_the_route() {
        let chunking = Route { uses_bdat: true, ..MX };
        for (phase, reply, is_fault) in [
            (Phase::End, "502 5.5.1 Command not implemented", true),
            (Phase::End, "500 what?", true),
            (Phase::End, "554 5.5.0 no", true),
            (Phase::End, "550 BDAT is not allowed", true),
            (Phase::End, "550 5.7.1 looks like spam", false),
            (Phase::End, "550 5.1.1 no such user", false),
            (Phase::Rcpt, "501 bad address", false),
        ] {
            let expected = is_fault.then_some(Reason::BdatRefused);
            assert_eq!(fault(chunking, phase, reply), expected, "{reply}");
            assert_eq!(fault(MX, phase, reply), None, "{reply}");
        }
    }

    #[test]
    fn a_smart_host_without_auth_must_ask_for_it_explicitly() {
        let gateway = Route { may_offer_auth: false, ..SMART_HOST };
        for reply in ["530 go away", "550 authentication is required"] {
            assert_eq!(fault(gateway, Phase::Rcpt, reply), Some(Reason::NoCredentials));
        }
        for reply in ["554 5.7.1 Relay access denied", "550 5.7.0 no"] {
            assert_eq!(fault(gateway, Phase::Rcpt, reply), None, "{reply}");
        }
    }

    #[test]
    fn a_closed_or_exhausted_sending_account_is_a_fault_of_the_route() {
        let logged_in = Route { is_authenticated: true, ..SMART_HOST };
        for (phase, reply, is_fault) in [
            (Phase::Mail, "550 5.4.5 Daily user sending limit exceeded", true),
            (Phase::Rcpt, "550 5.7.1 Account disabled", true),
            (Phase::End, "554 5.2.0 STOREDRV.Exception:SubmissionQuotaExceededException", true),
            (Phase::End, "554 5.2.252 SendAsDenied; a@x.example not allowed to send as b", true),
            (Phase::Rcpt, "550 5.7.233 your tenant exceeded its daily limit", true),
            (Phase::End, "554 Message rejected: Sending paused for this account.", true),
            (Phase::End, "554 Message rejected: Email address is not verified.", true),
            (Phase::End, "552 5.2.2 The account that you tried to reach is over quota", false),
            (Phase::End, "554 5.2.0 mailbox disabled", true),
            (Phase::Rcpt, "550 <a@x.example>: account disabled", false),
            (Phase::Rcpt, "550 5.2.1 account disabled", false),
            (Phase::End, "552 5.3.4 larger than your sending limit", false),
        ] {
            let expected = is_fault.then_some(Reason::AccountRefused);
            assert_eq!(fault(logged_in, phase, reply), expected, "{reply}");
        }
        let quota = "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException";
        assert_eq!(fault(SMART_HOST, Phase::Rcpt, quota), Some(Reason::AccountRefused));
    }

    #[test]
    fn an_unexplained_denial_of_plaintext_is_retried_with_tls_a_few_times() {
        let early = Route { may_retry_tls: true, ..FELL_BACK };
        for (phase, reply, is_retried) in [
            (Phase::Rcpt, "550 5.7.1 Access denied", true),
            (Phase::Rcpt, "550 Administrative prohibition", true),
            (Phase::Mail, "550 no", true),
            (Phase::End, "550 5.7.1 Message rejected by policy", true),
            (Phase::Rcpt, "550 No such user", false),
            (Phase::Rcpt, "550 5.4.1 Recipient address rejected: Access denied", false),
            (Phase::End, "550 5.7.1 looks like spam", false),
        ] {
            let expected = is_retried.then_some(Reason::DeniedInPlaintext);
            assert_eq!(fault(early, phase, reply), expected, "{reply}");
            assert_eq!(fault(FELL_BACK, phase, reply), None, "{reply}");
        }
    }

    #[test]
    fn a_demand_for_tls_is_a_fault_of_a_plaintext_connection() {
        let not_offered = Route { encryption: Encryption::NotOffered, ..MX };
        for reply in [
            "530 Must issue a STARTTLS command first",
            "550 5.7.10 no",
            "550 Encryption required",
            "554 5.7.1 SSL/TLS only",
            "550 5.7.1 Session encryption is required",
            "553 use a secure connection",
        ] {
            for phase in [Phase::Mail, Phase::Rcpt, Phase::Data, Phase::End] {
                let expected = Some(Reason::FellBackToPlaintext);
                assert_eq!(fault(FELL_BACK, phase, reply), expected, "{reply}");
                assert_eq!(fault(not_offered, phase, reply), Some(Reason::TlsNotOffered));
                assert_eq!(fault(MX, phase, reply), None, "{reply}");
            }
        }
    }

    #[test]
    fn refusals_of_the_recipient_or_the_content_are_not_faults_of_the_route() {
        for (phase, reply) in [
            (Phase::Rcpt, "550 5.1.1 no such user"),
            (Phase::Rcpt, "550 <tls@auth.example> does not exist at relay.secure.example"),
            (Phase::Rcpt, "550 User unknown in relay recipient table"),
            (Phase::Rcpt, "550 5.7.1 recipient refuses this sender"),
            (Phase::End, "552 5.7.0 encrypted attachment blocked"),
            (Phase::End, "550 5.7.26 unauthenticated mail is not accepted"),
            (Phase::End, "550 5.7.1 DMARC authentication failed"),
            (Phase::Rcpt, "454 4.7.0 TLS required"),
        ] {
            for route in [SMART_HOST, FELL_BACK] {
                assert_eq!(fault(route, phase, reply), None, "{reply}");
            }
        }
    }
}
