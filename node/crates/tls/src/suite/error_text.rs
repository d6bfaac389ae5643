//! Human-readable descriptions of rustls errors, for logs, accounting and `mtactl`.

use rustls::{CertificateError, Error, PeerIncompatible};

/// Describes why a handshake failed, as a phrase without a full stop.
pub fn describe(error: &Error) -> String {
    match error {
        Error::PeerIncompatible(why) => incompatible(why),
        Error::PeerMisbehaved(why) => camel_case_to_words(&format!("{why:?}")),
        Error::AlertReceived(alert) => camel_case_to_words(&format!("{alert:?}")),
        Error::InvalidCertificate(why) => certificate(why),
        Error::InvalidMessage(_) => "what came is not TLS".to_owned(),
        other => other.to_string(),
    }
}

/// Describes an error that ended an established TLS session.
#[must_use]
pub fn describe_session_error(error: &Error) -> String {
    match error {
        Error::AlertReceived(_) => format!("the server ended TLS: {}", describe(error)),
        other => format!("TLS: {}", describe(other)),
    }
}

fn incompatible(why: &PeerIncompatible) -> String {
    match why {
        PeerIncompatible::NoKxGroupsInCommon => "no key exchange group in common".to_owned(),
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SupportedVersionsExtensionRequired
        // TLS 1.1 clients do not send the `signature_algorithms` extension, so its absence
        // indicates an old protocol version.
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => "no version of TLS in common".to_owned(),
        other => camel_case_to_words(&format!("{other:?}")),
    }
}

/// Describes a certificate error, usually as a phrase that starts with "it".
pub fn certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "it has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet".to_owned()
        }
        // The message from rustls would list all names in the certificate.
        CertificateError::NotValidForNameContext { expected, .. } => {
            format!("it is not for {}", expected.to_str())
        }
        CertificateError::UnknownIssuer => "its issuer is not trusted".to_owned(),
        CertificateError::Revoked => "it is revoked".to_owned(),
        CertificateError::Other(other) => camel_case_to_words(&other.to_string()),
        other => {
            let text = other.to_string();
            if text.contains(' ') { text } else { camel_case_to_words(&text) }
        }
    }
}

/// Converts a CamelCase name to words: `HandshakeFailure` becomes `handshake failure`.
pub(crate) fn camel_case_to_words(name: &str) -> String {
    let mut text = String::with_capacity(name.len() + 4);
    let mut previous_upper = true;
    for c in name.chars() {
        let upper = c.is_ascii_uppercase();
        if upper && !previous_upper {
            text.push(' ');
        }
        text.push(c.to_ascii_lowercase());
        previous_upper = upper;
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, PeerMisbehaved};
    use rustls_pki_types::ServerName;

    use super::*;

    #[test]
    fn descriptions_contain_no_rust_type_names() {
        let wrong_name = CertificateError::NotValidForNameContext {
            expected: ServerName::try_from("mx.example").unwrap(),
            presented: vec!["DnsName(\"a.example\")".to_owned(); 100],
        };
        for (error, expected) in [
            (Error::AlertReceived(AlertDescription::HandshakeFailure), "handshake failure"),
            (Error::AlertReceived(AlertDescription::UnknownCA), "unknown ca"),
            (PeerIncompatible::NoCipherSuitesInCommon.into(), "no cipher suites in common"),
            (PeerIncompatible::Tls12NotOffered.into(), "no version of TLS in common"),
            (PeerMisbehaved::TooMuchEarlyDataReceived.into(), "too much early data received"),
            (wrong_name.into(), "it is not for mx.example"),
            (CertificateError::BadEncoding.into(), "bad encoding"),
            (Error::NoCertificatesPresented, "peer sent no certificates"),
        ] {
            assert_eq!(describe(&error), expected);
        }
    }
}
