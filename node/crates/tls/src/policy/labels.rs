//! The words in which accounting, logs and `mtactl` say how a connection was protected and why.

use std::fmt;

use super::Level;

/// The policy that decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Applied {
    /// `use-starttls no`.
    #[default]
    None,
    /// Opportunistic.
    May,
    /// Opportunistic, with `smtp-tls-ca-file`.
    MayVerify,
    /// `require-starttls yes`.
    Encrypt,
    /// `require-starttls yes` with `smtp-tls-ca-file`.
    Verify,
    /// TLSA records that can be used.
    Dane,
    /// TLSA records of which none can be used.
    DaneUnusable,
    /// An MTA-STS policy that is enforced.
    Sts,
    /// An MTA-STS policy that is only tried out, beside the configured level.
    StsTesting,
    /// The sender's REQUIRETLS.
    RequireTls,
    /// The configured level: the sender's `TLS-Required: no` set the domain's policy aside.
    SetAside,
}

impl Applied {
    /// All of them.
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

    /// The word.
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

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Why a connection is in clear.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Clear {
    /// `use-starttls no`.
    Off,
    /// The server does not offer STARTTLS.
    NotOffered,
    /// It answered STARTTLS with a refusal.
    Refused,
    /// The handshake failed.
    HandshakeFailed,
    /// The certificate did not verify.
    Unverified,
    /// The host is remembered as one whose handshakes fail.
    Remembered,
}

impl Clear {
    /// The reason alone.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Off => "switched off",
            Self::NotOffered => "not offered",
            Self::Refused => "refused",
            Self::HandshakeFailed => "handshake failed",
            Self::Unverified => "not verified",
            Self::Remembered => "known to fail",
        }
    }

    /// The words.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Off => "Clear (switched off)",
            Self::NotOffered => "Clear (not offered)",
            Self::Refused => "Clear (refused)",
            Self::HandshakeFailed => "Clear (handshake failed)",
            Self::Unverified => "Clear (not verified)",
            Self::Remembered => "Clear (known to fail)",
        }
    }
}

impl fmt::Display for Clear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}
