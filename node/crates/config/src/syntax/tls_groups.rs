//! TLS key exchange groups and their names.

use std::fmt;

/// A key exchange group. The first two are post-quantum hybrids with ML-KEM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyGroup {
    X25519MlKem768,
    Secp256r1MlKem768,
    X25519,
    Secp256r1,
    Secp384r1,
    Secp521r1,
}

impl KeyGroup {
    /// All supported groups.
    pub const ALL: [Self; 6] = [
        Self::X25519MlKem768,
        Self::Secp256r1MlKem768,
        Self::X25519,
        Self::Secp256r1,
        Self::Secp384r1,
        Self::Secp521r1,
    ];

    /// Whether the group is a hybrid with ML-KEM.
    #[must_use]
    pub const fn is_post_quantum(self) -> bool {
        matches!(self, Self::X25519MlKem768 | Self::Secp256r1MlKem768)
    }

    /// The name that OpenSSL and logs use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::X25519MlKem768 => "X25519MLKEM768",
            Self::Secp256r1MlKem768 => "SecP256r1MLKEM768",
            Self::X25519 => "X25519",
            Self::Secp256r1 => "P-256",
            Self::Secp384r1 => "P-384",
            Self::Secp521r1 => "P-521",
        }
    }

    /// Looks up a group by name, ignoring case. Some curves have several names.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        let other_names = [
            ("secp256r1", Self::Secp256r1),
            ("prime256v1", Self::Secp256r1),
            ("secp384r1", Self::Secp384r1),
            ("secp521r1", Self::Secp521r1),
        ];
        let known = Self::ALL.into_iter().map(|group| (group.name(), group)).chain(other_names);
        known.into_iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, group)| group)
    }

    /// Parses group names separated by colons, in order of preference.
    ///
    /// # Errors
    /// Fails if a name is unknown or repeated.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut groups = Vec::new();
        for name in text.split(':') {
            let Some(group) = Self::find(name) else {
                let known: Vec<_> = Self::ALL.iter().map(|group| group.name()).collect();
                return Err(format!(
                    "`{name}` is not a key exchange group; the groups are {}",
                    known.join(", ")
                ));
            };
            if groups.contains(&group) {
                return Err(format!("`{name}` is listed twice"));
            }
            groups.push(group);
        }
        Ok(groups)
    }
}

impl fmt::Display for KeyGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_keep_their_order_and_accept_every_name() {
        let check = |text: &str, expected: &[KeyGroup]| {
            assert_eq!(KeyGroup::parse_list(text).as_deref(), Ok(expected), "{text}");
        };
        check("X25519", &[KeyGroup::X25519]);
        check("p-384:x25519mlkem768", &[KeyGroup::Secp384r1, KeyGroup::X25519MlKem768]);
        check("prime256v1:secp384r1", &[KeyGroup::Secp256r1, KeyGroup::Secp384r1]);
        for group in KeyGroup::ALL {
            check(group.name(), &[group]);
        }
    }

    #[test]
    fn errors_name_the_unknown_or_repeated_group() {
        for (text, word) in [("", "``"), ("X448", "X448"), ("X25519:x25519", "twice")] {
            let error = KeyGroup::parse_list(text).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
