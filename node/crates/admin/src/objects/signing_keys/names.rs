//! The syntax of the domain and selector that make up a key's name.

use tonic::Status;

use crate::rpc::reply::refused;

/// The maximum lengths of a DNS name and of one of its labels (RFC 1035 2.3.4).
const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;
/// Longer input is refused unread. A name in Unicode can take more bytes than its ASCII form.
const INPUT_MAX: usize = 1024;

fn is_dns_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| {
        (1..=LABEL_MAX).contains(&label.len())
            && label.bytes().all(is_plain)
            && !label.eq_ignore_ascii_case("_domainkey")
    };
    text.len() <= NAME_MAX && text.split('.').all(is_label)
}

/// A domain in lower-case ASCII.
pub(super) fn domain(text: &str) -> Result<String, Status> {
    let ascii = (text.len() <= INPUT_MAX).then(|| idna::domain_to_ascii(text).ok()).flatten();
    let ascii = ascii.as_deref().map(|ascii| ascii.strip_suffix('.').unwrap_or(ascii));
    let valid = ascii.filter(|ascii| is_dns_name(ascii)).map(str::to_owned);
    valid.ok_or_else(|| {
        refused(format!(
            "`{text:.NAME_MAX$}` is not a domain such as example.com; a key also signs for the \
             subdomains of its domain"
        ))
    })
}

/// A selector in lower case, for a key of `domain`.
pub(super) fn selector(text: &str, domain: &str) -> Result<String, Status> {
    if !is_dns_name(text) {
        return Err(refused(format!(
            "`{text:.NAME_MAX$}` is not a selector such as s2027: it is the part of the record's \
             name before ._domainkey, and has 1 to {LABEL_MAX} letters, digits, '-' and '_' \
             between dots"
        )));
    }
    if record_name(text, domain).len() > NAME_MAX {
        let text = format!("SELECTOR._domainkey.DOMAIN would have more than {NAME_MAX} characters");
        return Err(refused(text));
    }
    Ok(text.to_ascii_lowercase())
}

/// A name of the form `DOMAIN/SELECTOR`, as it is stored.
pub(super) fn parse(text: &str) -> Result<String, Status> {
    let form = || refused("the name of a DKIM key is DOMAIN/SELECTOR, as in example.com/s2027");
    let (first, second) = text.split_once('/').ok_or_else(form)?;
    let domain = domain(first)?;
    Ok(format!("{domain}/{}", selector(second, &domain)?))
}

/// The name of the DNS record that holds the public key.
pub(super) fn record_name(selector: &str, domain: &str) -> String {
    format!("{selector}._domainkey.{domain}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalised_and_cannot_carry_other_syntax() {
        assert_eq!(parse("Bücher.Example./S1.eu").unwrap(), "xn--bcher-kva.example/s1.eu");
        let long = format!("{0}.{0}.{0}/{0}", "a".repeat(63));
        for name in [
            "a.example",
            "a.example/",
            "/s",
            "*.a.example/s",
            "a..example/s",
            "a.example/s; d=b",
            "a.example/s/t",
            "a.example/s._domainkey",
            "x@a.example/s",
            &long,
        ] {
            assert_eq!(parse(name).unwrap_err().code(), tonic::Code::InvalidArgument, "{name}");
        }
    }
}
