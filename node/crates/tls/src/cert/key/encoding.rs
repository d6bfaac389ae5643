//! What a certificate file holds, and why one holds nothing that can be used.
//!
//! Nothing of a file is repeated in an error: any line may be part of a private key.

use pem::{Pem, PemError};
use rustls_pki_types::CertificateDer;

use super::KeyFault;

/// What is in a file; keys are still as they stand there.
pub(super) struct Content {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<Pem>,
}

const BEGIN: &[u8] = b"-----BEGIN ";

/// Takes a file apart.
pub(super) fn parse(content: &[u8]) -> Result<Content, KeyFault> {
    let blocks = pem::parse_many(content).map_err(|error| KeyFault::NotPem(cause(&error)))?;
    // A block without end is passed over by the parser; the file was not written to its end.
    if content.windows(BEGIN.len()).filter(|part| *part == BEGIN).count() > blocks.len() {
        return Err(KeyFault::NotPem("the end of a block is missing"));
    }
    if blocks.is_empty() {
        foreign(content).map_or(Ok(()), Err)?;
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
                return Err(KeyFault::Foreign { what: "PKCS#7", way });
            }
            tag if tag.ends_with("PRIVATE KEY") => keys.push(block),
            // Parameters, requests and the like stand beside keys and are not needed.
            _ => {}
        }
    }
    Ok(Content { chain, keys })
}

const fn cause(error: &PemError) -> &'static str {
    match error {
        PemError::MismatchedTags(..) => "the END line of a block does not fit its BEGIN line",
        PemError::InvalidData(_) => "a block is not base64",
        PemError::InvalidHeader(_) => "a block has an empty line, or a header that is none",
        PemError::NotUtf8(_) => "a block is not text",
        PemError::MissingEndTag => "the end of a block is missing",
        PemError::MissingData | PemError::MissingBeginTag | PemError::MalformedFraming => {
            "a block is damaged"
        }
    }
}

/// Other forms in which certificates and keys are handed out.
fn foreign(content: &[u8]) -> Option<KeyFault> {
    let (what, way) = match content {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => ("UTF-16", "iconv -f UTF-16 -t UTF-8 OLD > NEW"),
        [0x30, 0x80..=0x84, ..] if x509_parser::parse_x509_certificate(content).is_ok() => {
            ("DER", "openssl x509 -inform DER -in OLD -out NEW")
        }
        // The version, which is 3, comes first.
        [0x30, 0x80..=0x84, rest @ ..] if rest.windows(3).take(5).any(|part| part == [2, 1, 3]) => {
            ("PKCS#12", "openssl pkcs12 -nodes -in OLD -out NEW")
        }
        _ => return None,
    };
    Some(KeyFault::Foreign { what, way })
}

/// The certificate alone: OpenSSL's own form has behind it what it is trusted for.
fn without_trust(mut der: Vec<u8>) -> CertificateDer<'static> {
    let behind = x509_parser::parse_x509_certificate(&der).map_or(0, |(rest, _)| rest.len());
    der.truncate(der.len() - behind);
    CertificateDer::from(der)
}
