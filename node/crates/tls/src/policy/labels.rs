//! The labels with which accounting, logs and `mtactl` describe a connection's TLS policy and the
//! reason for plaintext.

use std::fmt;

use convoy_config::DomainSettings;

/// The TLS security level that a domain's settings specify.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// `use-starttls no`.
    None,
    /// Opportunistic TLS, accepting any certificate.
    May,
    /// Opportunistic TLS with certificate verification (`smtp-tls-ca-file`). Goes on
    /// unverified if that fails, unless `tls-fallback` is `never`.
    MayVerify,
    /// `require-starttls yes`, accepting any certificate.
    Encrypt,
    /// `require-starttls yes` with certificate verification.
    Verify,
}

impl Level {
    pub(super) const fn from_directives(
        use_starttls: bool,
        require_starttls: bool,
        ca_file: bool,
    ) -> Self {
        match (use_starttls, require_starttls, ca_file) {
            (false, _, _) => Self::None,
            (true, false, false) => Self::May,
            (true, false, true) => Self::MayVerify,
            (true, true, false) => Self::Encrypt,
            (true, true, true) => Self::Verify,
        }
    }

    /// The level for a queue's settings. `require-starttls` has an effect only together with
    /// `use-starttls`. OAuth implies it, because a token is never sent in plaintext.
    #[must_use]
    pub const fn of(settings: &DomainSettings) -> Self {
        let is_required = settings.require_starttls || settings.oauth.is_some();
        Self::from_directives(settings.use_starttls, is_required, settings.tls.ca_file.is_some())
    }

    /// The level for a connection with implicit TLS, which has no plaintext to fall back to (RFC
    /// 8314 3.3).
    #[must_use]
    pub const fn of_implicit_tls(settings: &DomainSettings) -> Self {
        Self::from_directives(true, true, settings.tls.ca_file.is_some())
    }
}

/// The policy that determined a connection's TLS requirements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AppliedPolicy {
    /// `use-starttls no`.
    #[default]
    None,
    /// Opportunistic TLS.
    May,
    /// Opportunistic TLS with `smtp-tls-ca-file`.
    MayVerify,
    /// `require-starttls yes`.
    Encrypt,
    /// `require-starttls yes` with `smtp-tls-ca-file`.
    Verify,
    /// DANE with usable TLSA records.
    Dane,
    /// DANE with only unusable TLSA records.
    DaneUnusable,
    /// An MTA-STS policy in `enforce` mode.
    Sts,
    /// An MTA-STS policy in `testing` mode, together with the configured level.
    StsTesting,
    /// The sender's REQUIRETLS.
    RequireTls,
    /// The configured level alone, because the sender's `TLS-Required: no` overrode the domain's
    /// policy.
    SetAside,
}

impl AppliedPolicy {
    /// All variants.
    pub const ALL: [Self; 11] = [
        Self::None,
        Self::May,
        Self::MayVerify,
        Self::Encrypt,
        Self::Verify,
        Self::Dane,
        Self::DaneUnusable,
        Self::Sts,
        Self::StsTesting,
        Self::RequireTls,
        Self::SetAside,
    ];

    pub(super) const fn of(level: Level) -> Self {
        match level {
            Level::None => Self::None,
            Level::May => Self::May,
            Level::MayVerify => Self::MayVerify,
            Level::Encrypt => Self::Encrypt,
            Level::Verify => Self::Verify,
        }
    }

    /// The label used in accounting and logs.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::May => "may",
            Self::MayVerify => "may-verify",
            Self::Encrypt => "encrypt",
            Self::Verify => "verify",
            Self::Dane => "dane",
            Self::DaneUnusable => "dane-unusable",
            Self::Sts => "sts",
            Self::StsTesting => "sts-testing",
            Self::RequireTls => "requiretls",
            Self::SetAside => "tls-required-no",
        }
    }
}

impl fmt::Display for AppliedPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The reason why a connection is in plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlaintextReason {
    /// `use-starttls no`.
    Off,
    /// The server does not offer STARTTLS.
    NotOffered,
    /// The server rejected STARTTLS.
    Refused,
    /// The handshake failed.
    HandshakeFailed,
    /// The host is known to fail TLS handshakes.
    Remembered,
}

impl PlaintextReason {
    /// The reason as a short phrase, such as `not offered`.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Off => "switched off",
            Self::NotOffered => "not offered",
            Self::Refused => "refused",
            Self::HandshakeFailed => "handshake failed",
            Self::Remembered => "known to fail",
        }
    }

    /// The full label, such as `Clear (not offered)`.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Off => "Clear (switched off)",
            Self::NotOffered => "Clear (not offered)",
            Self::Refused => "Clear (refused)",
            Self::HandshakeFailed => "Clear (handshake failed)",
            Self::Remembered => "Clear (known to fail)",
        }
    }
}

impl fmt::Display for PlaintextReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}
