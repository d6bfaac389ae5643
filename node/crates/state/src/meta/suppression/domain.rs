//! The names under which the lists keep whole domains, such as `@example.com`.
//!
//! No recipient has such a name. `*@example.com` would not do: it is a valid address, so a bounce
//! of mail to it would suppress the domain.

use convoy_message::address::AddressError;

use crate::person::normalise;

/// The name of a domain that is written as `example.com`, `@example.com` or `*@example.com`.
pub fn name(text: &str) -> Result<String, AddressError> {
    let text = text.trim();
    let domain = text.strip_prefix("*@").or_else(|| text.strip_prefix('@')).unwrap_or(text);
    let domain = domain.strip_suffix('.').unwrap_or(domain);
    normalise(&format!("x@{domain}")).map(|address| of(&address).to_owned())
}

/// Normalises an address, or a domain that is written as `@example.com`.
pub fn row_name(text: &str) -> Result<String, AddressError> {
    if text.trim_start().starts_with('@') { name(text) } else { normalise(text) }
}

/// The name of the domain of a normalised address.
#[must_use]
pub fn of(address: &str) -> &str {
    address.rfind('@').map_or("", |at| &address[at..])
}

/// Like [`of`], without the `@`.
#[must_use]
pub fn bare(address: &str) -> &str {
    of(address).trim_start_matches('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_domain_has_one_name() {
        for prefix in ["", "@", "*@", " @"] {
            for domain in ["Bücher.example", "XN--BCHER-KVA.example", "bücher.example. "] {
                assert_eq!(name(&format!("{prefix}{domain}")).unwrap(), "@xn--bcher-kva.example");
            }
            for broken in ["", "*", "*.x.example", "ann@x.example", "x..example"] {
                assert!(name(&format!("{prefix}{broken}")).is_err(), "{prefix}{broken}");
            }
        }
    }
}
