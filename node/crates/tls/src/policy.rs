//! The outbound TLS policy decision, as one pure function of all its inputs.
//!
//! The order of precedence is DANE, MTA-STS, then the configured level (RFC 8461 2, RFC 7672 2.2).
//! Opportunistic TLS (`use-starttls yes`, `require-starttls no`) falls back to plaintext rather
//! than failing. Once handshake bytes have been sent, the fallback uses a new connection: a
//! connection whose handshake failed is never reused. There is no fallback if there are usable DANE
//! records, an MTA-STS policy is enforced, TLS is required by the configuration, or the sender
//! requested it (RFC 8689).
//!
//! `docs/reference/tls-decisions.md` shows this function as a table.

pub(crate) mod event;
mod labels;
mod reuse;

use convoy_config::DomainSettings;
use convoy_config::settings::TlsFallback;
use convoy_message::RequireTls;

pub use self::event::{
    Decision, Event, HandshakeResult, RequiredVerification, SkipHost, Step, TlsRptResult,
    VerifyFailure,
};
use self::event::{ResultType, bounce, defer, leave};
pub use self::labels::{AppliedPolicy, Level, PlaintextReason};
pub use self::reuse::{ConnectionSecurity, ReuseError, ServerAuthentication};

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
pub struct PolicyInput {
    /// The configured level.
    pub level: Level,
    /// Whether the session logs in with a token, or with a password and without
    /// `use-unencrypted-plain-auth`. TLS must then be verified, and never falls back to plaintext.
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
    /// Whether the queue has already waited through a back-off interval since its last successful
    /// delivery. `TlsFallback::AfterDelay` then allows the fallback to plaintext.
    pub waited: bool,
    /// Whether the host is known to fail TLS handshakes.
    pub broken: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TlsMode {
    Off,
    Optional,
    Needed,
}

/// The effective TLS requirements for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TlsRequirement {
    /// The policy that determined the requirements.
    pub applied: AppliedPolicy,
    /// The required certificate verification.
    pub demand: RequiredVerification,
    tls: TlsMode,
}

impl PolicyInput {
    /// Creates the inputs from the settings alone, without DNS results or any knowledge of the
    /// host.
    #[must_use]
    pub fn of(settings: &DomainSettings) -> Self {
        Self {
            level: Level::of(settings),
            guards_credentials: settings.oauth.is_some()
                || (settings.auth.is_some() && !settings.use_unencrypted_plain_auth),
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
    pub const fn rule(&self) -> TlsRequirement {
        let uses_domain_policy = self.heeds_domain();
        let dane = if uses_domain_policy { self.dane } else { Dane::NotAsked };
        let sts = if uses_domain_policy { self.sts } else { Sts::None };
        let (tls, verifies) = match self.level {
            Level::None => (TlsMode::Off, false),
            Level::May => (TlsMode::Optional, self.guards_credentials),
            // Unverified TLS is better than the plaintext to which a failure would fall back.
            Level::MayVerify => (
                TlsMode::Optional,
                self.guards_credentials || matches!(self.fallback, TlsFallback::Never),
            ),
            Level::Encrypt => (TlsMode::Needed, self.guards_credentials),
            Level::Verify => (TlsMode::Needed, true),
        };
        let demand =
            if verifies { RequiredVerification::Pkix } else { RequiredVerification::Nothing };
        let rule = match (dane, sts) {
            (Dane::Usable | Dane::Bogus, _) => TlsRequirement {
                applied: AppliedPolicy::Dane,
                demand: RequiredVerification::Tlsa,
                tls: TlsMode::Needed,
            },
            (_, Sts::Enforce { .. }) => TlsRequirement {
                applied: AppliedPolicy::Sts,
                demand: RequiredVerification::Pkix,
                tls: TlsMode::Needed,
            },
            // Require encryption without authentication (RFC 7672 2.2), unless the configuration
            // requires verification.
            (Dane::Unusable, _) => TlsRequirement {
                applied: AppliedPolicy::DaneUnusable,
                demand,
                tls: TlsMode::Needed,
            },
            (_, Sts::Testing { .. }) => {
                TlsRequirement { applied: AppliedPolicy::StsTesting, demand, tls }
            }
            (Dane::NotAsked | Dane::Absent, Sts::None | Sts::Failed(_)) => {
                TlsRequirement { applied: AppliedPolicy::of(self.level), demand, tls }
            }
        };
        match (self.require, rule.demand) {
            (RequireTls::Required, RequiredVerification::Nothing | RequiredVerification::Pkix) => {
                TlsRequirement {
                    applied: AppliedPolicy::RequireTls,
                    demand: RequiredVerification::Pkix,
                    tls: TlsMode::Needed,
                }
            }
            (RequireTls::NotRequired, _) if self.has_domain_policy() => {
                TlsRequirement { applied: AppliedPolicy::SetAside, ..rule }
            }
            _ => rule,
        }
    }

    /// The policy to record in a message's accounting row. `self` holds the inputs with which the
    /// session was opened, and `message` is the message's own TLS requirement.
    ///
    /// A session opened for `TLS-Required: no` always yields `SetAside`. Such a session exists to
    /// bypass a domain policy that blocked other messages, and it does not look that policy up
    /// again.
    #[must_use]
    pub const fn applied_to(&self, message: RequireTls) -> AppliedPolicy {
        match self.require {
            RequireTls::NotRequired => AppliedPolicy::SetAside,
            _ => Self { require: message, ..*self }.rule().applied,
        }
    }

    /// Returns these inputs as they apply to a message with `TLS-Required: no`.
    #[must_use]
    pub const fn set_aside(&self) -> Self {
        Self { require: RequireTls::NotRequired, ..*self }
    }

    /// Whether the domain has a policy for `TLS-Required: no` to override.
    const fn has_domain_policy(&self) -> bool {
        let dane = matches!(self.dane, Dane::Unusable | Dane::Usable | Dane::Bogus);
        dane || matches!(self.sts, Sts::Enforce { .. } | Sts::Testing { .. })
    }

    /// Checks whether the policy allows connecting to the host at all.
    ///
    /// # Errors
    ///
    /// Returns the decision to skip the host.
    pub const fn admits(&self) -> Result<TlsRequirement, Decision> {
        let rule = self.rule();
        let uses_domain_policy = self.heeds_domain();
        if uses_domain_policy && matches!(self.dane, Dane::Bogus) {
            let reason = "DNSSEC answers about the host do not validate";
            return Err(leave(defer(5, reason), ResultType::DnssecInvalid));
        }
        let unlisted = matches!(self.sts, Sts::Enforce { names: false });
        if uses_domain_policy && unlisted && !matches!(self.dane, Dane::Usable) {
            let reason = "the domain's MTA-STS policy does not name the host";
            return Err(leave(defer(5, reason), ResultType::ValidationFailure));
        }
        let required = matches!(self.require, RequireTls::Required);
        if required && !self.sound_route && !matches!(rule.demand, RequiredVerification::Tlsa) {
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
                let leave = self.required_or(defer(4, "the server refused STARTTLS"));
                let clear = Step::ClearHere(PlaintextReason::Refused);
                self.failed(rule, clear, leave.held(self.no_fallback_reason(rule)), told)
            }
            Event::HandshakeFailed => {
                let told = ResultType::ValidationFailure;
                let leave = self.required_or(defer(5, "the TLS handshake failed"));
                let clear = Step::ClearOnNewConnection(PlaintextReason::HandshakeFailed);
                self.failed(rule, clear, leave.held(self.no_fallback_reason(rule)), told)
            }
            // Without a demand, only a certificate that rustls cannot read aborts the handshake.
            Event::Unverified(_) if matches!(rule.demand, RequiredVerification::Nothing) => {
                self.decide(Event::HandshakeFailed)
            }
            Event::Unverified(cause) => self.unverified(rule, cause),
            Event::Secured(seen) => self.secured(rule, seen),
        }
    }

    const fn offered(&self, rule: TlsRequirement) -> Decision {
        match rule.tls {
            TlsMode::Off => Decision {
                step: Step::ClearHere(PlaintextReason::Off),
                told: TlsRptResult::Nothing,
            },
            // Skip the handshake with a host that is known to fail it, but only if plaintext is
            // acceptable.
            TlsMode::Optional if self.broken && self.falls_back(rule) => {
                let told = TlsRptResult::Failure(ResultType::ValidationFailure);
                Decision {
                    step: Step::ClearHere(PlaintextReason::Remembered),
                    told: self.reportable(told),
                }
            }
            TlsMode::Optional | TlsMode::Needed => {
                Decision { step: Step::StartTls, told: TlsRptResult::Nothing }
            }
        }
    }

    /// Decides for a server that does not offer STARTTLS. Credentials are not considered here: the
    /// server's AUTH mechanisms determine later whether authentication without TLS is possible.
    const fn not_offered(&self, rule: TlsRequirement) -> Decision {
        let told = self.reportable(TlsRptResult::Failure(ResultType::StarttlsNotSupported));
        match rule.tls {
            TlsMode::Off => Decision {
                step: Step::ClearHere(PlaintextReason::Off),
                told: TlsRptResult::Nothing,
            },
            TlsMode::Optional => {
                Decision { step: Step::ClearHere(PlaintextReason::NotOffered), told }
            }
            TlsMode::Needed => {
                let leave = self.required_or(defer(4, "the server does not offer STARTTLS"));
                Decision { step: Step::Leave(leave.held(self.no_fallback_reason(rule))), told }
            }
        }
    }

    const fn unverified(&self, rule: TlsRequirement, cause: VerifyFailure) -> Decision {
        let reason = match rule.demand {
            RequiredVerification::Tlsa => "the server's certificate does not verify by DANE",
            RequiredVerification::Pkix | RequiredVerification::Nothing => {
                "the server's certificate cannot be verified"
            }
        };
        let held = match (rule.demand, rule.tls) {
            (RequiredVerification::Pkix, _) if self.guards_credentials => {
                " and a login needs a CA that the system or smtp-tls-ca-file trusts"
            }
            (_, TlsMode::Needed) => "",
            _ => self.no_fallback_reason(rule),
        };
        let step = Step::Leave(self.required_or(defer(5, reason)).held(held));
        Decision { step, told: self.reportable(TlsRptResult::Failure(cause.result())) }
    }

    const fn secured(&self, rule: TlsRequirement, seen: HandshakeResult) -> Decision {
        match (rule.demand, seen) {
            // The verifier should already have aborted a handshake that failed the required
            // verification. As a safeguard, treat it as a failure here too, so that no mail is sent
            // over this connection.
            (RequiredVerification::Tlsa, HandshakeResult::Verified) => {
                return self.unverified(rule, VerifyFailure::Tlsa);
            }
            (
                RequiredVerification::Tlsa | RequiredVerification::Pkix,
                HandshakeResult::Unverified(cause),
            ) => {
                return self.unverified(rule, cause);
            }
            (RequiredVerification::Pkix, HandshakeResult::Matched) => {
                return self.unverified(rule, VerifyFailure::Other);
            }
            (RequiredVerification::Nothing, _)
            | (RequiredVerification::Tlsa, HandshakeResult::Matched)
            | (RequiredVerification::Pkix, HandshakeResult::Verified) => {}
        }
        let told = match (rule.applied, self.sts, seen) {
            (AppliedPolicy::DaneUnusable, _, _) => TlsRptResult::Failure(ResultType::TlsaInvalid),
            (AppliedPolicy::StsTesting, Sts::Testing { names: false }, _) => {
                TlsRptResult::Failure(ResultType::ValidationFailure)
            }
            (AppliedPolicy::StsTesting, _, HandshakeResult::Unverified(cause)) => {
                TlsRptResult::Failure(cause.result())
            }
            (AppliedPolicy::Dane, _, _) => TlsRptResult::Success,
            (_, Sts::Failed(result), _) => TlsRptResult::Failure(result),
            _ => TlsRptResult::Success,
        };
        Decision { step: Step::GoOn, told: self.reportable(told) }
    }

    /// Decides after a TLS failure: falls back to plaintext if that is allowed, and otherwise skips
    /// the host.
    const fn failed(
        &self,
        rule: TlsRequirement,
        clear: Step,
        leave: SkipHost,
        result: ResultType,
    ) -> Decision {
        let told = self.reportable(TlsRptResult::Failure(result));
        let step = if self.falls_back(rule) { clear } else { Step::Leave(leave) };
        Decision { step, told }
    }

    /// Whether a TLS failure may fall back to plaintext now.
    const fn falls_back(&self, rule: TlsRequirement) -> bool {
        let now = match self.fallback {
            TlsFallback::AtOnce => true,
            TlsFallback::AfterDelay => self.waited || self.broken,
            TlsFallback::Never => false,
        };
        now && matches!(rule.tls, TlsMode::Optional | TlsMode::Off) && !self.guards_credentials
    }

    /// The phrase that explains why a failure does not fall back to plaintext, or not yet.
    const fn no_fallback_reason(&self, rule: TlsRequirement) -> &'static str {
        match (rule.tls, self.guards_credentials, self.fallback) {
            (TlsMode::Needed, _, _) => " and TLS is required",
            (_, true, _) => " and a login must not go in clear",
            (_, false, TlsFallback::Never) => " and nothing goes in clear (tls-fallback never)",
            (_, false, TlsFallback::AfterDelay) => {
                " and nothing goes in clear yet (tls-fallback after-delay)"
            }
            (_, false, TlsFallback::AtOnce) => "",
        }
    }

    /// Returns `leave` unchanged unless the sender requested REQUIRETLS. In that case the failure
    /// bounces the message instead of deferring it (RFC 8689 4.2.1).
    const fn required_or(&self, leave: SkipHost) -> SkipHost {
        match self.require {
            RequireTls::Required => bounce(leave.reason),
            RequireTls::Unasked | RequireTls::NotRequired => leave,
        }
    }

    /// Suppresses the TLS report result if the domain's policy was overridden.
    const fn reportable(&self, told: TlsRptResult) -> TlsRptResult {
        if self.heeds_domain() { told } else { TlsRptResult::Nothing }
    }
}

impl PolicyInput {
    /// Whether an open connection that was made for another domain, with the same host and
    /// settings, also satisfies this policy. `proof` is how that connection's server was
    /// authenticated.
    #[must_use]
    pub const fn accepts(&self, proof: ServerAuthentication) -> bool {
        let Ok(rule) = self.admits() else { return false };
        match rule.applied {
            AppliedPolicy::Dane => matches!(proof, ServerAuthentication::Tlsa),
            AppliedPolicy::Sts | AppliedPolicy::RequireTls => {
                matches!(proof, ServerAuthentication::Chain)
            }
            AppliedPolicy::DaneUnusable if matches!(proof, ServerAuthentication::Clear) => false,
            // These policies depend on the configured level, which was already enforced when the
            // connection was opened. The exception is a connection authenticated by DANE: it
            // skipped PKIX verification, so it cannot be reused where PKIX is required.
            AppliedPolicy::None
            | AppliedPolicy::May
            | AppliedPolicy::MayVerify
            | AppliedPolicy::Encrypt
            | AppliedPolicy::Verify
            | AppliedPolicy::DaneUnusable
            | AppliedPolicy::StsTesting
            | AppliedPolicy::SetAside => {
                !(matches!(rule.demand, RequiredVerification::Pkix)
                    && matches!(
                        proof,
                        ServerAuthentication::Tlsa | ServerAuthentication::Encrypted
                    ))
            }
        }
    }
}

#[cfg(test)]
mod tests;
