//! Key exchange groups of TLS, by name.

use std::fmt;

/// A group. The first two are hybrids with ML-KEM, which a quantum computer does not break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyGroup {
    X25519MlKem768,
    Secp256r1MlKem768,
    X25519,
    Secp256r1,
    Secp384r1,
}

impl KeyGroup {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::X25519MlKem768,
        Self::Secp256r1MlKem768,
        Self::X25519,
        Self::Secp256r1,
        Self::Secp384r1,
    ];

    /// The name that OpenSSL and logs use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::X25519MlKem768 => "X25519MLKEM768",
            Self::Secp256r1MlKem768 => "SecP256r1MLKEM768",
            Self::X25519 => "X25519",
            Self::Secp256r1 => "P-256",
            Self::Secp384r1 => "P-384",
        }
    }

    /// The group with this name, in any case; curves have several names.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        let other_names = [
            ("secp256r1", Self::Secp256r1),
            ("prime256v1", Self::Secp256r1),
            ("secp384r1", Self::Secp384r1),
        ];
        let known = Self::ALL.into_iter().map(|group| (group.name(), group)).chain(other_names);
        known.into_iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, group)| group)
    }

    /// Reads names separated by colons, in order of preference.
    ///
    /// # Errors
    /// What is wrong with the list.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut groups = Vec::new();
        for name in text.split(':') {
            let Some(group) = Self::find(name) else {
                let known: Vec<_> = Self::ALL.iter().map(|group| group.name()).collect();
                return Err(format!("`{name}` is no group; there are {}", known.join(", ")));
            };
            if groups.contains(&group) {
                return Err(format!("`{name}` is there twice"));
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
    fn lists_keep_their_order_and_know_all_names() {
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
    fn what_is_no_group_is_named() {
        for (text, word) in [("", "``"), ("X448", "X448"), ("X25519:x25519", "twice")] {
            let error = KeyGroup::parse_list(text).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
