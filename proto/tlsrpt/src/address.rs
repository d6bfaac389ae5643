//! The TLSRPT TXT record at `_smtp._tls.<domain>`, which says where a domain wants its reports sent
//! (RFC 8460 3).

use data_encoding::HEXUPPER_PERMISSIVE;

/// Maximum number of destinations to use from one record.
const PLACES_MAX: usize = 8;

/// A report destination from the `rua` field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// An email address.
    Mail(String),
    /// An HTTPS endpoint.
    Https {
        /// The host name, in lower case.
        host: String,
        /// The port; 443 by default.
        port: u16,
        /// The path and query, starting with a slash.
        path: String,
    },
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Mail(address) => write!(f, "mailto:{address}"),
            Self::Https { host, port: 443, path } => write!(f, "https://{host}{path}"),
            Self::Https { host, port, path } => write!(f, "https://{host}:{port}{path}"),
        }
    }
}

/// Extracts the report destinations from a domain's TXT records. Unrelated records are ignored, and
/// multiple TLSRPT records count as none.
pub fn places<'a>(records: impl IntoIterator<Item = &'a str>) -> Vec<Place> {
    let is_ours = |record: &&str| {
        record.split(';').next().is_some_and(|first| first.trim_end() == "v=TLSRPTv1")
    };
    let mut ours = records.into_iter().filter(is_ours);
    let (Some(record), None) = (ours.next(), ours.next()) else { return Vec::new() };
    let mut fields = record.split(';').skip(1).map(str::trim);
    let rua = fields.find_map(|field| field.strip_prefix("rua")?.trim_start().strip_prefix('='));
    let uris = rua.unwrap_or_default().split(',').map(str::trim);
    uris.filter_map(place).take(PLACES_MAX).collect()
}

fn place(uri: &str) -> Option<Place> {
    let (scheme, rest) = uri.split_once(':')?;
    if scheme.eq_ignore_ascii_case("mailto") {
        let address = decoded(rest.split('?').next()?)?;
        let (local, domain) = address.rsplit_once('@')?;
        let sound = !local.is_empty() && is_host(domain) && address.len() <= 320;
        let plain = address.chars().all(|c| !c.is_control() && !matches!(c, ' ' | '<' | '>'));
        return (sound && plain).then_some(Place::Mail(address));
    }
    if !scheme.eq_ignore_ascii_case("https") {
        return None;
    }
    let rest = rest.strip_prefix("//")?.split('#').next()?;
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (authority, 443),
    };
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let allowed = |b: u8| b.is_ascii_graphic() && !br#"<>"{}|\^`"#.contains(&b);
    let sound = is_host(host) && path.bytes().all(allowed);
    sound.then(|| Place::Https { host: host.to_ascii_lowercase(), port, path })
}

fn is_host(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
    let label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(allowed);
    name.len() <= 253 && name.split('.').all(label)
}

/// Decodes percent-encoding. Returns `None` if it is malformed or the result is not UTF-8.
fn decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        if first != b'%' {
            bytes.push(first);
            rest = after;
            continue;
        }
        bytes.extend(HEXUPPER_PERMISSIVE.decode(after.get(..2)?).ok()?);
        rest = &after[2..];
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_parsed_from_the_record() {
        let check = |records: &[&str], expected: &[&str]| {
            let found: Vec<_> =
                places(records.iter().copied()).iter().map(ToString::to_string).collect();
            assert_eq!(found, expected, "{records:?}");
        };
        check(&["v=TLSRPTv1;rua=mailto:reports@example.com"], &["mailto:reports@example.com"]);
        check(
            &["v=TLSRPTv1; rua = mailto:a@b.c , https://R.example.com/v1/tlsrpt?x=1"],
            &["mailto:a@b.c", "https://r.example.com/v1/tlsrpt?x=1"],
        );
        check(&["v=TLSRPTv1; rua=https://r.test:8443"], &["https://r.test:8443/"]);
        check(&["v=TLSRPTv1; rua=MAILTO:a%2Cb@c.d?subject=x"], &["mailto:a,b@c.d"]);
        check(&["v=spf1 -all", "v=TLSRPTv1;rua=mailto:a@b.c;"], &["mailto:a@b.c"]);
        check(&["v=TLSRPTv1;rua=mailto:a@b.c", "v=TLSRPTv1;rua=mailto:d@e.f"], &[]);
        check(&["v=TLSRPTv2;rua=mailto:a@b.c"], &[]);
        check(&["v=TLSRPTv1"], &[]);
        check(&["v=TLSRPTv1;rua="], &[]);
        check(&["v=TLSRPTv1;rua=http://a.b/,ftp:x,mailto:,mailto:a@,https://,https://a b/"], &[]);
        check(&["v=TLSRPTv1;rua=mailto:a%0d%0aBcc:x@y.z,mailto:%zz@b.c,https://a.b:0/"], &[]);
        check(&["v=TLSRPTv1;rua=https://user@a.b/,https://a.b/<x>"], &[]);
    }
}
