//! What to do about encryption: one pure function over everything that bears on it.
//!
//! The order is DANE, MTA-STS, the configured level (RFC 8461 2, RFC 7672 2.2). Opportunistic TLS
//! (`use-starttls yes`, `require-starttls no`) ends in clear rather than not at all, on a new
//! connection once bytes of a handshake were sent: a connection whose handshake failed is never
//! spoken on again. Where DANE records can be used, an MTA-STS policy is enforced, TLS is required
//! or the sender asked for it (RFC 8689), nothing ever ends in clear.
//!
//! `docs/tls-decisions.md` is this function as a table.

mod event;
mod labels;
mod reuse;

use convoy_config::DomainSettings;
use convoy_config::settings::TlsFallback;
use convoy_message::RequireTls;

pub use self::event::{Cause, Decision, Demand, Event, Leave, Seen, Step, Told};
use self::event::{bounce, leave, wait};
pub use self::labels::{Applied, Clear};
pub use self::reuse::{Proof, Protection, Unfit};
use crate::tlsrpt_event::ResultType;

/// How much protection a domain's settings ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// `use-starttls no`.
    None,
    /// Opportunistic, any certificate.
    May,
    /// Opportunistic, and the certificate must verify (`smtp-tls-ca-file`); else in clear.
    MayVerify,
    /// `require-starttls yes`, any certificate.
    Encrypt,
    /// `require-starttls yes`, and the certificate must verify.
    Verify,
}

impl Level {
    const fn from_switches(use_starttls: bool, require_starttls: bool, ca_file: bool) -> Self {
        match (use_starttls, require_starttls, ca_file) {
            (false, _, _) => Self::None,
            (true, false, false) => Self::May,
            (true, false, true) => Self::MayVerify,
            (true, true, false) => Self::Encrypt,
            (true, true, true) => Self::Verify,
        }
    }

    /// The level of a queue's settings. `require-starttls` counts only with `use-starttls`.
    #[must_use]
    pub const fn of(settings: &DomainSettings) -> Self {
        let ca_file = settings.tls.ca_file.is_some();
        Self::from_switches(settings.use_starttls, settings.require_starttls, ca_file)
    }
}

/// What DNSSEC says of a host's TLSA records (RFC 7672 2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dane {
    /// Nobody asked: `use-dane no`, or an address instead of a name.
    NotAsked,
    /// There are none, or the zone of the exchanger or of its addresses is not signed.
    Absent,
    /// There are some, and none can be used.
    Unusable,
    /// There are some to verify by.
    Usable,
    /// The answer does not validate, or there is none: somebody may be in the middle.
    Bogus,
}

/// What MTA-STS says of a host (RFC 8461 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sts {
    /// The domain has no policy, or nobody asked.
    None,
    /// It has one that could not be fetched, and none is known from before.
    Failed(ResultType),
    /// `mode: testing`.
    Testing {
        /// The policy names the host.
        names: bool,
    },
    /// `mode: enforce`.
    Enforce {
        /// The policy names the host.
        names: bool,
    },
}

/// Everything that is known before a word about encryption is said.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Situation {
    /// The configured level.
    pub level: Level,
    /// `auth-username` is set and `use-unencrypted-plain-auth` is not: falling back to clear would
    /// expose credentials or fail to log in.
    pub guards_credentials: bool,
    /// DANE.
    pub dane: Dane,
    /// MTA-STS.
    pub sts: Sts,
    /// What the sender of the message asked for.
    pub require: RequireTls,
    /// The host's name is beyond doubt: configured, the domain's own, named by a signed MX record
    /// or by the domain's policy.
    pub sound_route: bool,
    /// How soon opportunistic encryption gives up.
    pub fallback: TlsFallback,
    /// The queue has waited for its first back-off since it could last be sent.
    pub waited: bool,
    /// The host is remembered as one whose handshakes fail.
    pub broken: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Tls {
    Off,
    Optional,
    Needed,
}

/// What follows from a situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    /// By which policy.
    pub applied: Applied,
    /// What the certificate has to prove.
    pub demand: Demand,
    tls: Tls,
}

impl Situation {
    /// What the settings alone say: nothing else is known, and nothing is remembered.
    #[must_use]
    pub fn of(settings: &DomainSettings) -> Self {
        Self {
            level: Level::of(settings),
            guards_credentials: settings.auth.is_some() && !settings.use_unencrypted_plain_auth,
            dane: Dane::NotAsked,
            sts: Sts::None,
            require: RequireTls::Unasked,
            sound_route: false,
            fallback: settings.tls_fallback,
            waited: false,
            broken: false,
        }
    }

    /// Do policies of the recipient's domain matter? `TLS-Required: no` sets them aside, and so
    /// does `use-starttls no`, unless the sender asked for more.
    #[must_use]
    pub const fn heeds_domain(&self) -> bool {
        match self.require {
            RequireTls::NotRequired => false,
            RequireTls::Required => true,
            RequireTls::Unasked => !matches!(self.level, Level::None),
        }
    }

    /// By which policy, and what it demands.
    #[must_use]
    pub const fn rule(&self) -> Rule {
        let heeds = self.heeds_domain();
        let dane = if heeds { self.dane } else { Dane::NotAsked };
        let sts = if heeds { self.sts } else { Sts::None };
        let (tls, demand) = match self.level {
            Level::None => (Tls::Off, Demand::Nothing),
            Level::May => (Tls::Optional, Demand::Nothing),
            Level::MayVerify => (Tls::Optional, Demand::Pkix),
            Level::Encrypt => (Tls::Needed, Demand::Nothing),
            Level::Verify => (Tls::Needed, Demand::Pkix),
        };
        let rule = match (dane, sts) {
            (Dane::Usable | Dane::Bogus, _) => {
                Rule { applied: Applied::Dane, demand: Demand::Tlsa, tls: Tls::Needed }
            }
            (_, Sts::Enforce { .. }) => {
                Rule { applied: Applied::Sts, demand: Demand::Pkix, tls: Tls::Needed }
            }
            // Encrypted without proof (RFC 7672 2.2); a level that demands proof stays.
            (Dane::Unusable, _) => {
                let strict = matches!(self.level, Level::Verify);
                let demand = if strict { Demand::Pkix } else { Demand::Nothing };
                Rule { applied: Applied::DaneUnusable, demand, tls: Tls::Needed }
            }
            (_, Sts::Testing { .. }) => Rule { applied: Applied::StsTesting, demand, tls },
            (Dane::NotAsked | Dane::Absent, Sts::None | Sts::Failed(_)) => {
                Rule { applied: Applied::of(self.level), demand, tls }
            }
        };
        match (self.require, rule.demand) {
            (RequireTls::Required, Demand::Nothing | Demand::Pkix) => {
                Rule { applied: Applied::RequireTls, demand: Demand::Pkix, tls: Tls::Needed }
            }
            (RequireTls::NotRequired, _) if self.is_set_aside() => {
                Rule { applied: Applied::SetAside, ..rule }
            }
            _ => rule,
        }
    }

    /// The policy as a row names it, for a message with this wish that goes over a session which
    /// was opened in this situation. One that was opened for `TLS-Required: no` goes past a policy
    /// that held up others, and does not ask for it again.
    #[must_use]
    pub const fn applied_to(&self, message: RequireTls) -> Applied {
        match self.require {
            RequireTls::NotRequired => Applied::SetAside,
            _ => Self { require: message, ..*self }.rule().applied,
        }
    }

    /// The same for a message with `TLS-Required: no`.
    #[must_use]
    pub const fn set_aside(&self) -> Self {
        Self { require: RequireTls::NotRequired, ..*self }
    }

    /// Does `TLS-Required: no` make a difference?
    const fn is_set_aside(&self) -> bool {
        let dane = matches!(self.dane, Dane::Unusable | Dane::Usable | Dane::Bogus);
        dane || matches!(self.sts, Sts::Enforce { .. } | Sts::Testing { .. })
    }

    /// May the host be connected to at all?
    ///
    /// # Errors
    /// The decision to leave it alone.
    pub const fn admits(&self) -> Result<Rule, Decision> {
        let rule = self.rule();
        let heeds = self.heeds_domain();
        if heeds && matches!(self.dane, Dane::Bogus) {
            let reason = "DNSSEC answers about the host do not validate";
            return Err(leave(wait(5, reason), ResultType::DnssecInvalid));
        }
        let unnamed = matches!(self.sts, Sts::Enforce { names: false });
        if heeds && unnamed && !matches!(self.dane, Dane::Usable) {
            let reason = "the domain's MTA-STS policy does not name the host";
            return Err(leave(wait(5, reason), ResultType::ValidationFailure));
        }
        let required = matches!(self.require, RequireTls::Required);
        if required && !self.sound_route && !matches!(rule.demand, Demand::Tlsa) {
            let reason = "the sender requires TLS, and neither DNSSEC nor MTA-STS vouches for the \
                          host's name";
            return Err(leave(bounce(reason), ResultType::ValidationFailure));
        }
        Ok(rule)
    }

    /// What to do after `event`.
    #[must_use]
    pub const fn decide(&self, event: Event) -> Decision {
        let rule = match self.admits() {
            Ok(rule) => rule,
            Err(decision) => return decision,
        };
        match event {
            Event::Offered => self.offered(rule),
            Event::NotOffered => self.not_offered(rule),
            Event::Refused => {
                let told = ResultType::StarttlsNotSupported;
                let leave = self.required_or(wait(4, "the server refused STARTTLS"));
                let clear = Step::ClearHere(Clear::Refused);
                self.failed(rule, clear, leave.held(self.held(rule)), told)
            }
            Event::HandshakeFailed => {
                let told = ResultType::ValidationFailure;
                let leave = self.required_or(wait(5, "the TLS handshake failed"));
                let clear = Step::ClearOnNewConnection(Clear::HandshakeFailed);
                self.failed(rule, clear, leave.held(self.held(rule)), told)
            }
            Event::Unverified(cause) => self.unverified(rule, cause),
            Event::Secured(seen) => self.secured(rule, seen),
        }
    }

    const fn offered(&self, rule: Rule) -> Decision {
        match rule.tls {
            Tls::Off => Decision { step: Step::ClearHere(Clear::Off), told: Told::Nothing },
            // A remembered host is spared another failing handshake only where clear will do.
            Tls::Optional if self.broken && self.falls_back(rule) => {
                let told = Told::Failure(ResultType::ValidationFailure);
                Decision { step: Step::ClearHere(Clear::Remembered), told: self.tell(told) }
            }
            Tls::Optional | Tls::Needed => Decision { step: Step::StartTls, told: Told::Nothing },
        }
    }

    /// A server without STARTTLS is no failure: whether a login without TLS is possible is then
    /// the question of its AUTH mechanisms.
    const fn not_offered(&self, rule: Rule) -> Decision {
        let told = self.tell(Told::Failure(ResultType::StarttlsNotSupported));
        match rule.tls {
            Tls::Off => Decision { step: Step::ClearHere(Clear::Off), told: Told::Nothing },
            Tls::Optional => Decision { step: Step::ClearHere(Clear::NotOffered), told },
            Tls::Needed => {
                let leave = self.required_or(wait(4, "the server does not offer STARTTLS"));
                Decision { step: Step::Leave(leave.held(self.held(rule))), told }
            }
        }
    }

    const fn unverified(&self, rule: Rule, cause: Cause) -> Decision {
        let reason = match rule.demand {
            Demand::Tlsa => "the server's certificate does not verify by DANE",
            Demand::Pkix | Demand::Nothing => "the server's certificate cannot be verified",
        };
        let clear = Step::ClearOnNewConnection(Clear::Unverified);
        let leave = self.required_or(wait(5, reason));
        // Where proof is needed, that says it all.
        let held = if matches!(rule.tls, Tls::Needed) { "" } else { self.held(rule) };
        self.failed(rule, clear, leave.held(held), cause.result())
    }

    const fn secured(&self, rule: Rule, seen: Seen) -> Decision {
        match (rule.demand, seen) {
            // The verifier ends such a handshake itself; should it not, nothing is sent.
            (Demand::Tlsa, Seen::Verified) => return self.unverified(rule, Cause::Tlsa),
            (Demand::Tlsa | Demand::Pkix, Seen::Unverified(cause)) => {
                return self.unverified(rule, cause);
            }
            (Demand::Pkix, Seen::Matched) => return self.unverified(rule, Cause::Other),
            (Demand::Nothing, _)
            | (Demand::Tlsa, Seen::Matched)
            | (Demand::Pkix, Seen::Verified) => {}
        }
        let told = match (rule.applied, self.sts, seen) {
            (Applied::DaneUnusable, _, _) => Told::Failure(ResultType::TlsaInvalid),
            (Applied::StsTesting, Sts::Testing { names: false }, _) => {
                Told::Failure(ResultType::ValidationFailure)
            }
            (Applied::StsTesting, _, Seen::Unverified(cause)) => Told::Failure(cause.result()),
            (Applied::Dane, _, _) => Told::Success,
            (_, Sts::Failed(result), _) => Told::Failure(result),
            _ => Told::Success,
        };
        Decision { step: Step::GoOn, told: self.tell(told) }
    }

    /// Encryption failed: in clear where that will do, else not at all.
    const fn failed(&self, rule: Rule, clear: Step, leave: Leave, result: ResultType) -> Decision {
        let told = self.tell(Told::Failure(result));
        let step = if self.falls_back(rule) { clear } else { Step::Leave(leave) };
        Decision { step, told }
    }

    /// May a failure of TLS end in clear, and now?
    const fn falls_back(&self, rule: Rule) -> bool {
        let now = match self.fallback {
            TlsFallback::AtOnce => true,
            TlsFallback::AfterDelay => self.waited || self.broken,
            TlsFallback::Never => false,
        };
        now && matches!(rule.tls, Tls::Optional | Tls::Off) && !self.guards_credentials
    }

    /// Why a failure does not end in clear, or not yet.
    const fn held(&self, rule: Rule) -> &'static str {
        match (rule.tls, self.guards_credentials, self.fallback) {
            (Tls::Needed, _, _) => " and TLS is required",
            (_, true, _) => " and a login must not go in clear",
            (_, false, TlsFallback::Never) => " and nothing goes in clear (tls-fallback never)",
            (_, false, TlsFallback::AfterDelay) => {
                " and nothing goes in clear yet (tls-fallback after-delay)"
            }
            (_, false, TlsFallback::AtOnce) => "",
        }
    }

    /// A sender who asked for TLS is told when it cannot be had (RFC 8689 4.2.1).
    const fn required_or(&self, leave: Leave) -> Leave {
        match self.require {
            RequireTls::Required => bounce(leave.reason),
            RequireTls::Unasked | RequireTls::NotRequired => leave,
        }
    }

    /// Where the domain's policy was set aside, nothing is told of it.
    const fn tell(&self, told: Told) -> Told {
        if self.heeds_domain() { told } else { Told::Nothing }
    }
}

#[cfg(test)]
mod tests;
