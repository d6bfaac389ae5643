//! Logs and counts failed logins, in the same form for all protocols.
//!
//! `deploy/fail2ban/convoy.conf` matches the log line, so its form is an interface.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of characters of a user name that are logged.
const MAX_LOGGED_CHARS: usize = 128;

/// The failures since the process started, by protocol and reason.
static COUNTS: [[AtomicU64; FailureKind::ALL.len()]; Protocol::ALL.len()] =
    [const { [const { AtomicU64::new(0) }; FailureKind::ALL.len()] }; Protocol::ALL.len()];

/// Where a client tried to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// SMTP AUTH.
    Smtp,
    /// The submission API, the REST API or gRPC submission.
    Api,
    /// The web monitor.
    Monitor,
}

impl Protocol {
    const ALL: [Self; 3] = [Self::Smtp, Self::Api, Self::Monitor];

    const fn name(self) -> &'static str {
        match self {
            Self::Smtp => "smtp",
            Self::Api => "api",
            Self::Monitor => "monitor",
        }
    }
}

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The password or key is wrong.
    Invalid,
    /// There is no user of that name.
    UnknownUser,
    /// The user or API key is revoked.
    Revoked,
    /// The API key has expired.
    Expired,
    /// The user's stored credential cannot verify the SASL mechanism.
    Mechanism,
    /// The client has failed too often, so its credentials were not checked.
    LockedOut,
    /// The node could not check the credentials, or cannot use the user.
    Unavailable,
}

impl FailureKind {
    const ALL: [Self; 7] = [
        Self::Invalid,
        Self::UnknownUser,
        Self::Revoked,
        Self::Expired,
        Self::Mechanism,
        Self::LockedOut,
        Self::Unavailable,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::UnknownUser => "unknown-user",
            Self::Revoked => "revoked",
            Self::Expired => "expired",
            Self::Mechanism => "mechanism",
            Self::LockedOut => "locked-out",
            Self::Unavailable => "unavailable",
        }
    }

    /// The reason for a genuine API key that is no longer valid.
    #[must_use]
    pub const fn of_lapsed_key(is_revoked: bool) -> Self {
        if is_revoked { Self::Revoked } else { Self::Expired }
    }

    /// Whether the credentials were checked and refused.
    #[must_use]
    pub const fn is_refusal(self) -> bool {
        !matches!(self, Self::LockedOut | Self::Unavailable)
    }
}

/// Counts a failed login of a client without an IP address that could be banned.
pub fn count(protocol: Protocol, reason: FailureKind) {
    COUNTS[protocol as usize][reason as usize].fetch_add(1, Ordering::Relaxed);
}

/// Counts a failed login, and logs it if the credentials were refused. Attempts during a lockout
/// are not logged, so that a client cannot fill the log.
pub fn failed(protocol: Protocol, client: IpAddr, user: Option<&str>, reason: FailureKind) {
    count(protocol, reason);
    if reason.is_refusal() {
        tracing::warn!("{}", line(protocol, client, user, reason));
    }
}

/// The only text that the client chooses comes last, and is reduced to printable ASCII without
/// spaces.
fn line(protocol: Protocol, client: IpAddr, user: Option<&str>, reason: FailureKind) -> String {
    let (client, protocol, reason) = (client.to_canonical(), protocol.name(), reason.name());
    let printable = |c: char| if c.is_ascii_graphic() && c != '"' { c } else { '?' };
    let user = user.map(|user| {
        let shown: String = user.chars().take(MAX_LOGGED_CHARS).map(printable).collect();
        format!(" user=\"{shown}\"")
    });
    let user = user.unwrap_or_default();
    format!("login failed: client={client} protocol={protocol} reason={reason}{user}")
}

/// The protocol, reason and number of the failures since the process started.
#[must_use]
pub fn counts() -> Vec<(&'static str, &'static str, u64)> {
    let count = |protocol: Protocol, reason: FailureKind| {
        let count = COUNTS[protocol as usize][reason as usize].load(Ordering::Relaxed);
        (protocol.name(), reason.name(), count)
    };
    let all =
        Protocol::ALL.into_iter().flat_map(|protocol| FailureKind::ALL.map(|r| (protocol, r)));
    let is_possible = |(protocol, reason): &(Protocol, FailureKind)| match reason {
        FailureKind::Invalid | FailureKind::LockedOut => true,
        FailureKind::Revoked => *protocol != Protocol::Monitor,
        FailureKind::Expired => *protocol == Protocol::Api,
        FailureKind::UnknownUser | FailureKind::Mechanism | FailureKind::Unavailable => {
            *protocol == Protocol::Smtp
        }
    };
    all.filter(is_possible).map(|(protocol, reason)| count(protocol, reason)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_name_cannot_imitate_a_line_or_a_field() {
        let client = "::ffff:192.0.2.1".parse().unwrap();
        let user = "a\"\nlogin failed: client=192.0.2.9 é";
        assert_eq!(
            line(Protocol::Smtp, client, Some(user), FailureKind::UnknownUser),
            "login failed: client=192.0.2.1 protocol=smtp reason=unknown-user \
             user=\"a??login?failed:?client=192.0.2.9??\""
        );
        assert!(
            line(Protocol::Smtp, client, Some(&"a".repeat(9000)), FailureKind::Invalid).len() < 256
        );
    }

    #[test]
    fn a_lapsed_key_is_logged_like_a_user_and_counted() {
        for (is_revoked, word) in [(true, "revoked"), (false, "expired")] {
            let (client, reason) =
                (IpAddr::from([192, 0, 2, 1]), FailureKind::of_lapsed_key(is_revoked));
            assert_eq!(
                line(Protocol::Api, client, Some("shop"), reason),
                format!("login failed: client=192.0.2.1 protocol=api reason={word} user=\"shop\"")
            );
            assert!(counts().contains(&("api", word, 0)));
        }
    }

    #[test]
    fn failures_are_counted_by_protocol_and_reason() {
        failed(Protocol::Monitor, IpAddr::from([192, 0, 2, 1]), None, FailureKind::LockedOut);
        let counted: Vec<_> = counts().into_iter().filter(|(_, _, n)| *n > 0).collect();
        assert_eq!(counted, [("monitor", "locked-out", 1)]);
    }
}
