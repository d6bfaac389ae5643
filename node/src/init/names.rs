//! Validation of the names on the command line. A valid name needs no quoting in a configuration,
//! a zone file or a shell.

use std::net::IpAddr;

use convoy_config::syntax::host_port;

/// The maximum lengths of a DNS name and of one of its labels (RFC 1035 2.3.4).
pub(super) const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;
/// Longer input is refused unread. A name in Unicode can take more bytes than its ASCII form.
const INPUT_MAX: usize = 1024;
pub(super) const CLUSTER_PORT: u16 = 2526;

/// Converts a fully qualified name to lower-case A-labels without a final dot.
pub(super) fn dns_name(text: &str) -> Result<String, String> {
    let name = ascii_name(text).ok_or_else(|| {
        format!(
            "a DNS name such as example.com is expected: up to {NAME_MAX} characters, with 1 to \
             {LABEL_MAX} letters, digits and inner hyphens between dots"
        )
    })?;
    match name.rsplit_once('.') {
        None => Err(format!("the name must be fully qualified, such as {name}.example.com")),
        Some((_, last)) if last.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err("a name is expected, not an IP address".to_owned())
        }
        Some(_) => Ok(name),
    }
}

fn ascii_name(text: &str) -> Option<String> {
    let name = idna::domain_to_ascii(Some(text.trim()).filter(|t| t.len() <= INPUT_MAX)?).ok()?;
    let name = name.strip_suffix('.').unwrap_or(&name);
    let is_label = |label: &str| {
        (1..=LABEL_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    (name.len() <= NAME_MAX && name.split('.').all(is_label)).then(|| name.to_owned())
}

/// Normalizes the `HOST[:PORT]` of a cluster member.
pub(super) fn member(text: &str) -> Result<String, String> {
    let text = text.trim();
    let address = match (text.parse::<IpAddr>(), text.rsplit_once(':')) {
        (Ok(IpAddr::V6(ip)), _) => format!("[{ip}]:{CLUSTER_PORT}"),
        (_, Some((host, port))) => {
            format!("{}:{port}", ascii_name(host).as_deref().unwrap_or(host))
        }
        (_, None) => format!("{}:{CLUSTER_PORT}", ascii_name(text).as_deref().unwrap_or(text)),
    };
    let (host, port) = host_port::split(&address).map_err(|error| error.to_string())?;
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized() {
        for (text, expected) in [
            ("Example.COM.", "example.com"),
            (" mx-1.example.com\r\n", "mx-1.example.com"),
            ("Bücher.example", "xn--bcher-kva.example"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
            ("exam\u{200b}ple。com", "example.com"),
        ] {
            assert_eq!(dns_name(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn anything_but_a_fully_qualified_name_is_refused() {
        let (long_label, long_name) = (format!("{}.com", "a".repeat(64)), "a.".repeat(127) + "com");
        for text in [
            "",
            ".",
            "mx1",
            "a..com",
            "a.com..",
            "-a.com",
            "a_b.com",
            "*.a.com",
            "a b.com",
            "a.com#",
            "a.com\nrelay-domain *",
            "ann@a.com",
            "https://a.com",
            "a.com:25",
            "$a.com",
            "192.0.2.1",
            "::1",
            &long_label,
            &long_name,
        ] {
            assert!(dns_name(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_member_has_the_cluster_port_by_default() {
        for (text, expected) in [
            ("MX1.example.com.", Some("mx1.example.com:2526")),
            ("bücher.example:26", Some("xn--bcher-kva.example:26")),
            ("192.0.2.1", Some("192.0.2.1:2526")),
            ("2001:db8::1", Some("[2001:db8::1]:2526")),
            ("[2001:db8::1]:26", Some("[2001:db8::1]:26")),
            ("0.0.0.0:2526", None),
            ("a.example:0", None),
            ("a.example\nspool /x:2526", None),
        ] {
            assert_eq!(member(text).ok().as_deref(), expected, "{text}");
        }
    }
}
