//! Parsing helpers for X.509 certificates: names, dates and chain order, for logs and checks.
//! Nothing here verifies a certificate.

use convoy_base::clock::Timestamp;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;

/// Parses a DER certificate. Returns `None` if it is malformed.
pub(crate) fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(der.as_ref()).ok().map(|(_, certificate)| certificate)
}

/// Whether the data is exactly one `SubjectPublicKeyInfo`.
pub(crate) fn is_public_key(der: &[u8]) -> bool {
    use x509_parser::prelude::FromDer as _;
    let parsed = x509_parser::x509::SubjectPublicKeyInfo::from_der(der);
    parsed.is_ok_and(|(rest, _)| rest.is_empty())
}

/// The contents of a DER SEQUENCE, without tag and length.
pub(crate) fn sequence_contents(der: &[u8]) -> Option<&[u8]> {
    let (&tag, rest) = der.split_first()?;
    let (&length, rest) = rest.split_first()?;
    let (length, rest) = match length {
        0..=0x7f => (usize::from(length), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
            (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    (tag == 0x30 && rest.len() == length).then_some(rest)
}

/// Formats a certificate for the log: `Cert: /C=US/CN=mx.example; issuer=/C=US/CN=Authority;
/// verified=no`.
#[must_use]
pub fn log_line(der: &CertificateDer<'_>, verified: bool) -> String {
    let verified = if verified { "yes" } else { "no" };
    let (subject, issuer) = parse(der).map_or_else(
        || ("(unreadable)".to_owned(), "(unreadable)".to_owned()),
        |c| (one_line(c.subject()), one_line(c.issuer())),
    );
    format!("Cert: {subject}; issuer={issuer}; verified={verified}")
}

/// Formats a distinguished name like `openssl x509 -nameopt compat`: `/C=US/O=Example/CN=mx`. The
/// peer controls the name, so control characters are replaced with `?`.
pub(crate) fn one_line(name: &X509Name<'_>) -> String {
    let registry = x509_parser::objects::oid_registry();
    let mut line = String::new();
    for attribute in name.iter_attributes() {
        let known = x509_parser::objects::oid2sn(attribute.attr_type(), registry);
        let key = known.map_or_else(|_| attribute.attr_type().to_id_string(), short_key);
        let value = String::from_utf8_lossy(attribute.as_slice());
        line.push('/');
        line.push_str(&key);
        line.push('=');
        line.extend(value.chars().map(|c| if c.is_control() { '?' } else { c }));
    }
    line
}

/// Abbreviates the common attribute names, which the OID registry spells out in full.
fn short_key(name: &str) -> String {
    let short = match name {
        "commonName" => "CN",
        "countryName" => "C",
        "organizationName" => "O",
        "organizationalUnit" | "organizationalUnitName" => "OU",
        "stateOrProvinceName" => "ST",
        "localityName" => "L",
        other => other,
    };
    short.to_owned()
}

/// Host names and addresses in the subjectAltName extension.
pub(crate) fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    extension.value.general_names.iter().filter_map(name_text).collect()
}

/// Maximum number of names to list in a message. Some certificates have hundreds.
const NAMES_SHOWN: usize = 4;

/// Lists the first few names, followed by the number of remaining ones.
pub(crate) fn abbreviate_names(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMES_SHOWN)].join(", ");
    match names.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(host) => Some((*host).to_owned()),
        GeneralName::IPAddress([a, b, c, d]) => Some(format!("{a}.{b}.{c}.{d}")),
        GeneralName::IPAddress(bytes) => {
            <[u8; 16]>::try_from(*bytes).ok().map(|b| std::net::Ipv6Addr::from(b).to_string())
        }
        // Other name types, such as email addresses and directory names, do not identify a host.
        _ => None,
    }
}

/// The last common name of a certificate's subject, and that of its issuer. A name with a control
/// character is omitted.
#[must_use]
pub fn common_names(der: &CertificateDer<'_>) -> (Option<String>, Option<String>) {
    let last = |name: &X509Name<'_>| {
        let text = name.iter_common_name().last()?.as_str().ok()?;
        (!text.contains(char::is_control)).then(|| text.to_owned())
    };
    parse(der).map(|found| (last(found.subject()), last(found.issuer()))).unwrap_or_default()
}

/// The last common name of the subject.
pub(crate) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let last = certificate.subject().iter_common_name().last()?;
    last.as_str().ok().map(ToOwned::to_owned)
}

/// First and last second of validity, in seconds since the epoch.
pub(crate) fn dates(der: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let parsed = parse(der)?;
    let validity = parsed.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// The earliest expiry time of these certificates. Times before 1970 are clamped to the epoch.
#[must_use]
pub fn expiry(certificates: &[CertificateDer<'_>]) -> Option<Timestamp> {
    let ends = certificates.iter().filter_map(dates).map(|(_, until)| until);
    let first = u64::try_from(ends.min()?).unwrap_or(0);
    Some(Timestamp(first.saturating_mul(1000)))
}

pub(crate) fn is_in_date(der: &CertificateDer<'_>, now: UnixTime) -> bool {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    dates(der).is_some_and(|(from, until)| from <= now && now <= until)
}

/// Whether the certificate passes host name verification for `host`.
pub(crate) fn covers(der: &CertificateDer<'_>, host: &str) -> bool {
    let name = ServerName::try_from(host).ok();
    let parsed = ParsedCertificate::try_from(der).ok();
    name.zip(parsed).is_some_and(|(name, parsed)| verify_server_name(&parsed, &name).is_ok())
}

/// Sorts a chain as RFC 5246 7.4.2 requires, with each certificate followed by its issuer's. The
/// first certificate is taken as the leaf, and unrelated certificates go last.
pub(crate) fn sort_chain(chain: Vec<CertificateDer<'static>>) -> Vec<CertificateDer<'static>> {
    let mut rest = chain;
    let mut ordered = Vec::with_capacity(rest.len());
    let mut next = (!rest.is_empty()).then_some(0);
    while let Some(at) = next {
        let current = rest.remove(at);
        next = rest.iter().position(|candidate| issued(candidate, &current));
        ordered.push(current);
    }
    ordered.append(&mut rest);
    ordered
}

/// Whether the issuer name in `certificate` matches the subject of `issuer`.
pub(crate) fn issued(issuer: &CertificateDer<'_>, certificate: &CertificateDer<'_>) -> bool {
    match (parse(issuer), parse(certificate)) {
        (Some(issuer), Some(subject)) => issuer.subject().as_raw() == subject.issuer().as_raw(),
        _ => false,
    }
}
