//! The outbound TLS policy decision, as one pure function of all its inputs.
//!
//! The order of precedence is DANE, MTA-STS, then the configured level (RFC 8461 2, RFC 7672 2.2).
//! Opportunistic TLS (`use-starttls yes`, `require-starttls no`) falls back to plaintext rather
//! than failing. Once handshake bytes have been sent, the fallback uses a new connection: a
//! connection whose handshake failed is never reused. There is no fallback if there are usable DANE
//! records, an MTA-STS policy is enforced, TLS is required by the configuration, or the sender
//! requested it (RFC 8689).
//!
//! `docs/tls-decisions.md` shows this function as a table.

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

/// The TLS security level that a domain's settings specify.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// `use-starttls no`.
    None,
    /// Opportunistic TLS, accepting any certificate.
    May,
    /// Opportunistic TLS with certificate verification (`smtp-tls-ca-file`). Falls back to
    /// plaintext if verification fails.
    MayVerify,
    /// `require-starttls yes`, accepting any certificate.
    Encrypt,
    /// `require-starttls yes` with certificate verification.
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

    /// The level for a queue's settings. `require-starttls` has an effect only together with
    /// `use-starttls`.
    #[must_use]
    pub const fn of(settings: &DomainSettings) -> Self {
        let ca_file = settings.tls.ca_file.is_some();
        Self::from_switches(settings.use_starttls, settings.require_starttls, ca_file)
    }
}

/// The result of the DNSSEC lookup of a host's TLSA records (RFC 7672 2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dane {
    /// No lookup was made, because of `use-dane no` or because the host is an IP address.
    NotAsked,
    /// There are no TLSA records, or the MX or address records are not signed.
    Absent,
    /// There are TLSA records, but none is usable.
    Unusable,
    /// There are usable TLSA records.
    Usable,
    /// An answer failed validation or is missing, which may indicate a man-in-the-middle attack.
    Bogus,
}

/// The MTA-STS status of a host (RFC 8461 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sts {
    /// The domain has no policy, or no lookup was made.
    None,
    /// The domain announces a policy, but it could not be fetched and none is cached.
    Failed(ResultType),
    /// `mode: testing`.
    Testing {
        /// Whether the policy lists the host.
        names: bool,
    },
    /// `mode: enforce`.
    Enforce {
        /// Whether the policy lists the host.
        names: bool,
    },
}

/// All inputs of the policy decision that are known before TLS negotiation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Situation {
    /// The configured level.
    pub level: Level,
    /// Whether `auth-username` is set and `use-unencrypted-plain-auth` is not. A fallback to
    /// plaintext would then expose the credentials or fail to authenticate.
    pub guards_credentials: bool,
    /// The host's DANE status.
    pub dane: Dane,
    /// The host's MTA-STS status.
    pub sts: Sts,
    /// The TLS requirement of the message's sender (RFC 8689).
    pub require: RequireTls,
    /// Whether the host name cannot have been forged: it is configured, is the domain itself, or
    /// comes from a signed MX record or the domain's MTA-STS policy.
    pub sound_route: bool,
    /// When opportunistic TLS falls back to plaintext.
    pub fallback: TlsFallback,
    /// Whether the queue has waited out its first back-off interval since its last successful
    /// delivery.
    pub waited: bool,
    /// Whether the host is known to fail TLS handshakes.
    pub broken: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Tls {
    Off,
    Optional,
    Needed,
}

/// The effective TLS requirements for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    /// The policy that determined the requirements.
    pub applied: Applied,
    /// The required certificate verification.
    pub demand: Demand,
    tls: Tls,
}

impl Situation {
    /// Creates the inputs from the settings alone, without DNS results or any knowledge of the
    /// host.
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

    /// Whether the recipient domain's DANE and MTA-STS policies apply. `TLS-Required: no` overrides
    /// them, and so does `use-starttls no` unless the sender requested REQUIRETLS.
    #[must_use]
    pub const fn heeds_domain(&self) -> bool {
        match self.require {
            RequireTls::NotRequired => false,
            RequireTls::Required => true,
            RequireTls::Unasked => !matches!(self.level, Level::None),
        }
    }

    /// Determines which policy applies and what it requires.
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
            // Require encryption without authentication (RFC 7672 2.2), unless the configured level
            // requires verification.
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

    /// The policy to record in the accounting row of a message with this TLS requirement, sent over
    /// a session that was opened with these inputs. A session opened for `TLS-Required: no`
    /// bypasses a policy that blocked other messages, and does not look it up again.
    #[must_use]
    pub const fn applied_to(&self, message: RequireTls) -> Applied {
        match self.require {
            RequireTls::NotRequired => Applied::SetAside,
            _ => Self { require: message, ..*self }.rule().applied,
        }
    }

    /// Returns these inputs as they apply to a message with `TLS-Required: no`.
    #[must_use]
    pub const fn set_aside(&self) -> Self {
        Self { require: RequireTls::NotRequired, ..*self }
    }

    /// Whether the domain has a policy for `TLS-Required: no` to override.
    const fn is_set_aside(&self) -> bool {
        let dane = matches!(self.dane, Dane::Unusable | Dane::Usable | Dane::Bogus);
        dane || matches!(self.sts, Sts::Enforce { .. } | Sts::Testing { .. })
    }

    /// Checks whether the policy allows connecting to the host at all.
    ///
    /// # Errors
    ///
    /// Returns the decision to skip the host.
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

    /// Decides what to do after `event`.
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
            // Skip the handshake with a host that is known to fail it, but only if plaintext is
            // acceptable.
            Tls::Optional if self.broken && self.falls_back(rule) => {
                let told = Told::Failure(ResultType::ValidationFailure);
                Decision { step: Step::ClearHere(Clear::Remembered), told: self.tell(told) }
            }
            Tls::Optional | Tls::Needed => Decision { step: Step::StartTls, told: Told::Nothing },
        }
    }

    /// Decides for a server that does not offer STARTTLS. Credentials are not considered here: the
    /// server's AUTH mechanisms determine later whether authentication without TLS is possible.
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
        // If TLS is mandatory, the verification failure needs no further explanation.
        let held = if matches!(rule.tls, Tls::Needed) { "" } else { self.held(rule) };
        self.failed(rule, clear, leave.held(held), cause.result())
    }

    const fn secured(&self, rule: Rule, seen: Seen) -> Decision {
        match (rule.demand, seen) {
            // The verifier aborts such a handshake itself. This is a safeguard that sends nothing
            // if it did not.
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

    /// Decides after a TLS failure: falls back to plaintext if that is allowed, and otherwise skips
    /// the host.
    const fn failed(&self, rule: Rule, clear: Step, leave: Leave, result: ResultType) -> Decision {
        let told = self.tell(Told::Failure(result));
        let step = if self.falls_back(rule) { clear } else { Step::Leave(leave) };
        Decision { step, told }
    }

    /// Whether a TLS failure may fall back to plaintext now.
    const fn falls_back(&self, rule: Rule) -> bool {
        let now = match self.fallback {
            TlsFallback::AtOnce => true,
            TlsFallback::AfterDelay => self.waited || self.broken,
            TlsFallback::Never => false,
        };
        now && matches!(rule.tls, Tls::Optional | Tls::Off) && !self.guards_credentials
    }

    /// The phrase that explains why a failure does not fall back to plaintext, or not yet.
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

    /// With REQUIRETLS, a failure bounces the message instead of deferring it (RFC 8689 4.2.1).
    const fn required_or(&self, leave: Leave) -> Leave {
        match self.require {
            RequireTls::Required => bounce(leave.reason),
            RequireTls::Unasked | RequireTls::NotRequired => leave,
        }
    }

    /// Suppresses the TLS report result if the domain's policy was overridden.
    const fn tell(&self, told: Told) -> Told {
        if self.heeds_domain() { told } else { Told::Nothing }
    }
}

#[cfg(test)]
mod tests;
