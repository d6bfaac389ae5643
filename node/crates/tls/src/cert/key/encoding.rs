//! PEM parsing of certificate files, with detection of other formats for better error messages.
//!
//! Errors never quote the file's content, because any line may be part of a private key.

use pem::{Pem, PemError};
use rustls_pki_types::CertificateDer;

use crate::cert::error::KeyError;

/// The certificates and keys in a file. The keys are still raw, possibly encrypted, PEM blocks.
pub(super) struct Content {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<Pem>,
}

const BEGIN: &[u8] = b"-----BEGIN ";

/// Splits a file into certificates and keys.
pub(super) fn parse(content: &[u8]) -> Result<Content, KeyError> {
    let blocks = pem::parse_many(content).map_err(|error| KeyError::NotPem(cause(&error)))?;
    // The parser skips a block without an END line, but such a block means that the file is
    // truncated.
    if content.windows(BEGIN.len()).filter(|part| *part == BEGIN).count() > blocks.len() {
        return Err(KeyError::NotPem("the end of a block is missing"));
    }
    if blocks.is_empty() {
        detect_other_format(content).map_or(Ok(()), Err)?;
    }
    let (mut chain, mut keys) = (Vec::new(), Vec::new());
    for block in blocks {
        match block.tag() {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                chain.push(CertificateDer::from(block.into_contents()));
            }
            "TRUSTED CERTIFICATE" => chain.push(without_trust(block.into_contents())),
            "PKCS7" => {
                let way = "openssl pkcs7 -print_certs -in OLD -out NEW";
                return Err(KeyError::Foreign { what: "PKCS#7", way });
            }
            tag if tag.ends_with("PRIVATE KEY") => keys.push(block),
            // Ignore other blocks, such as EC parameters and certificate requests.
            _ => {}
        }
    }
    Ok(Content { chain, keys })
}

const fn cause(error: &PemError) -> &'static str {
    match error {
        PemError::MismatchedTags(..) => "the END line of a block does not match its BEGIN line",
        PemError::InvalidData(_) => "a block is not base64",
        PemError::InvalidHeader(_) => "a block has an empty line or an invalid header",
        PemError::NotUtf8(_) => "a block is not text",
        PemError::MissingEndTag => "the end of a block is missing",
        PemError::MissingData | PemError::MissingBeginTag | PemError::MalformedFraming => {
            "a block is damaged"
        }
    }
}

/// Detects common certificate and key formats other than PEM.
fn detect_other_format(content: &[u8]) -> Option<KeyError> {
    let (what, way) = match content {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => ("UTF-16", "iconv -f UTF-16 -t UTF-8 OLD > NEW"),
        [b' '..=b'~', 0, b' '..=b'~', 0, ..] => ("UTF-16", "iconv -f UTF-16LE -t UTF-8 OLD > NEW"),
        [0, b' '..=b'~', 0, b' '..=b'~', ..] => ("UTF-16", "iconv -f UTF-16BE -t UTF-8 OLD > NEW"),
        [0x30, 0x80..=0x84, ..] if x509_parser::parse_x509_certificate(content).is_ok() => {
            ("DER", "openssl x509 -inform DER -in OLD -out NEW")
        }
        // PKCS#12 starts with its version number, 3.
        [0x30, 0x80..=0x84, rest @ ..] if rest.windows(3).take(5).any(|part| part == [2, 1, 3]) => {
            ("PKCS#12", "openssl pkcs12 -nodes -in OLD -out NEW")
        }
        _ => return None,
    };
    Some(KeyError::Foreign { what, way })
}

/// Strips the trust settings that OpenSSL's `TRUSTED CERTIFICATE` format appends to a certificate.
fn without_trust(mut der: Vec<u8>) -> CertificateDer<'static> {
    let trailing = x509_parser::parse_x509_certificate(&der).map_or(0, |(rest, _)| rest.len());
    der.truncate(der.len() - trailing);
    CertificateDer::from(der)
}
