//! Asks the CA when it wants a certificate renewed (ACME Renewal Information, RFC 9773).
//!
//! The requests need no account, so they do not go through `instant-acme`.

use convoy_base::clock::Timestamp;
use instant_acme::CertificateIdentifier;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, Der};
use serde_json::Value;
use x509_parser::extensions::ParsedExtension;

use super::transport::Transport;
use crate::pki::subject::Validity;

/// Maximum length of the URL of an explanation.
const MAX_URL_BYTES: usize = 500;

/// What renewal needs to know about a certificate.
#[derive(Debug)]
pub(super) struct Leaf {
    /// The name of the certificate at its CA (RFC 9773 4.1).
    pub(super) id: CertificateIdentifier<'static>,
    pub(super) validity: Validity,
}

impl Leaf {
    /// Returns `None` if the first certificate is malformed or has no authority key identifier.
    pub(super) fn of(chain_pem: &str) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(chain_pem.as_bytes()).ok()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        let authority = parsed.iter_extensions().find_map(|one| match one.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(found) => found.key_identifier.as_ref(),
            _ => None,
        })?;
        let serial = Der::from_slice(parsed.raw_serial());
        let id = CertificateIdentifier::new(Der::from_slice(authority.0), serial);
        Some(Self { id, validity: Validity::of(&der)? })
    }
}

/// The period in which the CA wants the renewal. It is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) start: Timestamp,
    pub(super) end: Timestamp,
    /// The URL of a page that gives the reason, such as a revocation.
    pub(super) explanation: Option<String>,
}

impl Window {
    /// Reads a `RenewalInfo` object (RFC 9773 4.2).
    fn of(info: &Value) -> Option<Self> {
        let time = |name: &str| {
            let time: jiff::Timestamp = info["suggestedWindow"][name].as_str()?.parse().ok()?;
            Some(Timestamp(u64::try_from(time.as_millisecond()).unwrap_or(0)))
        };
        let is_printable =
            |url: &&str| url.len() <= MAX_URL_BYTES && url.bytes().all(|it| it.is_ascii_graphic());
        let explanation = info["explanationURL"].as_str().filter(is_printable).map(str::to_owned);
        let (start, end) = (time("start")?, time("end")?);
        (start < end).then_some(Self { start, end, explanation })
    }
}

/// Returns the window for a certificate, or `None` if the CA offers no renewal information.
pub(super) async fn fetch(
    transport: &Transport,
    directory: &str,
    leaf: &Leaf,
) -> Result<Option<Window>, String> {
    let directory = transport.get_json(directory).await?;
    let Some(base) = directory["renewalInfo"].as_str() else { return Ok(None) };
    let info = transport.get_json(&format!("{}/{}", base.trim_end_matches('/'), leaf.id)).await?;
    Window::of(&info).map(Some).ok_or_else(|| "the response has no valid window".to_owned())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair, SerialNumber};
    use serde_json::json;

    use super::*;

    /// The example of RFC 9773 4.1. DER puts a zero byte before this serial number.
    #[test]
    fn the_identifier_has_the_encoded_serial_number() {
        let authority = data_encoding::HEXUPPER.decode(b"69885B6B87464041E1B37B847BA0AE2CDE01C8D4");
        let mut parameters = CertificateParams::default();
        parameters.serial_number = Some(SerialNumber::from_slice(&[0x87, 0x65, 0x43, 0x21]));
        parameters.key_identifier_method = KeyIdMethod::PreSpecified(authority.unwrap());
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        assert!(Leaf::of(&parameters.self_signed(&key).unwrap().pem()).is_none());
        parameters.use_authority_key_identifier_extension = true;
        let leaf = Leaf::of(&parameters.self_signed(&key).unwrap().pem()).unwrap();
        assert_eq!(leaf.id.to_string(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
    }

    #[test]
    fn only_a_window_that_ends_after_its_start_is_valid() {
        for (start, end, expected) in [
            ("1970-01-01T00:00:01Z", "1970-01-01T00:00:02.500000001Z", Some((1000, 2500))),
            ("1970-01-01T01:00:01+01:00", "1970-01-01T00:00:02Z", Some((1000, 2000))),
            ("0001-01-01T00:00:00Z", "1970-01-01T00:00:02Z", Some((0, 2000))),
            ("1970-01-01T00:00:01Z", "1970-01-01T00:00:01Z", None),
            ("1970-01-01T00:00:02Z", "1970-01-01T00:00:01Z", None),
            ("soon", "1970-01-01T00:00:01Z", None),
        ] {
            let window = Window::of(&json!({"suggestedWindow": {"start": start, "end": end}}));
            assert_eq!(window.map(|it| (it.start.0, it.end.0)), expected, "{start} {end}");
        }
        assert_eq!(Window::of(&json!([])), None);
    }

    #[test]
    fn an_explanation_cannot_break_a_log_line() {
        let window = json!({"start": "2030-01-01T00:00:00Z", "end": "2030-01-02T00:00:00Z"});
        for (url, is_kept) in [("https://ca.example/why", true), ("https://ca.example/\n", false)] {
            let read = Window::of(&json!({"suggestedWindow": window, "explanationURL": url}));
            assert_eq!(read.unwrap().explanation.is_some(), is_kept, "{url}");
        }
    }
}
