//! Loading of DKIM private keys. They are parsed like TLS keys, but different key types and sizes
//! are allowed.

use convoy_config::settings::CertificateFile;
use convoy_mailauth::dkim::Key;
use data_encoding::BASE64_NOPAD;
use rustls_pki_types::PrivateKeyDer;
use zeroize::Zeroizing;

use super::{KeyError, diagnose, mode_warning, only_key, parse, private_key};
use crate::{TlsError, read};

const CURVE: &str = "elliptic curve";

/// Loads a DKIM key from a file. Also returns a warning if the file's permissions are too wide.
///
/// # Errors
///
/// Fails if the file is unusable. The error names the file and the cause.
pub fn load_dkim_key(file: &CertificateFile) -> Result<(Key, Option<String>), TlsError> {
    let key = parse_dkim_key(&read(&file.path)?, file.password.as_deref());
    let key = key.map_err(|fault| TlsError::Key { path: file.path.clone(), fault })?;
    Ok((key, mode_warning(&file.path)))
}

/// Parses a DKIM key from PEM text.
///
/// # Errors
///
/// Fails unless the text holds exactly one key that is usable for DKIM.
pub fn parse_dkim_key(text: &[u8], password: Option<&str>) -> Result<Key, KeyError> {
    let key = only_key(&mut parse(&padded(text))?.keys)?;
    let key = Zeroizing::new(private_key(key, password)?);
    Key::new(&key).map_err(|_| diagnose(&key))
}

/// Parses a DKIM key from the Base64 text of its DER encoding.
///
/// # Errors
///
/// Fails unless the text is an unencrypted key that is usable for DKIM.
pub fn parse_inline_dkim_key(text: &str) -> Result<Key, KeyError> {
    let der = BASE64_NOPAD.decode(text.trim_end_matches('=').as_bytes());
    let der = Zeroizing::new(der.map_err(|_| KeyError::DamagedKey)?);
    let key = PrivateKeyDer::try_from(der.as_slice()).map_err(|_| KeyError::DamagedKey)?;
    Key::new(&key).map_err(|_| diagnose(&key))
}

/// Adds the base64 padding that PEM blocks lack, since the PEM parser requires it.
fn padded(text: &[u8]) -> Zeroizing<Vec<u8>> {
    // The buffer never grows, which would leave a copy of the key behind: an END line is longer
    // than the padding before it.
    let mut padded = Zeroizing::new(Vec::with_capacity(text.len() * 2));
    let mut symbols = 0;
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b"-----END ") && symbols % 4 >= 2 {
            padded.extend_from_slice(if symbols % 4 == 2 { b"==\n" } else { b"=\n" });
        }
        // Only boundary lines and headers have a hyphen.
        let count = line.iter().filter(|byte| !byte.is_ascii_whitespace()).count();
        symbols = if line.contains(&b'-') { 0 } else { symbols + count };
        padded.extend_from_slice(line);
    }
    padded
}

/// Diagnoses why a key is not usable for DKIM.
fn diagnose(key: &PrivateKeyDer<'_>) -> KeyError {
    match diagnose::of(key) {
        KeyError::TooSmall(bits) if bits < 1024 => KeyError::TooSmallForMail(bits),
        KeyError::TooSmall(_) => KeyError::DamagedKey,
        KeyError::UnsupportedKind(kind) => KeyError::NotForMail(kind),
        KeyError::UnnamedCurve => KeyError::NotForMail(CURVE.to_owned()),
        // The key is a valid ECDSA key for TLS, so the general diagnosis found nothing wrong.
        _ if rustls::crypto::aws_lc_rs::sign::any_ecdsa_type(key).is_ok() => {
            KeyError::NotForMail(CURVE.to_owned())
        }
        fault => fault,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use convoy_mailauth::dkim::Algorithm;

    use super::*;

    fn openssl(arguments: &str) -> Vec<u8> {
        let output = Command::new("openssl").args(arguments.split(' ')).output();
        let output = output.expect("this test needs the program openssl");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    #[test]
    fn dkim_keys_load_in_every_format() {
        for (arguments, algorithm, bits) in [
            ("genrsa -traditional 1024", Algorithm::RsaSha256, 1024),
            ("genrsa 1024", Algorithm::RsaSha256, 1024),
            ("genrsa -traditional 2048", Algorithm::RsaSha256, 2048),
            ("genrsa 2048", Algorithm::RsaSha256, 2048),
            ("genrsa -traditional -aes256 -passout pass:abc 1536", Algorithm::RsaSha256, 1536),
            ("genrsa -aes256 -passout pass:abc 2048", Algorithm::RsaSha256, 2048),
            ("genpkey -algorithm ed25519", Algorithm::Ed25519Sha256, 256),
        ] {
            let key = parse_dkim_key(&openssl(arguments), Some("abc"));
            let key = key.unwrap_or_else(|fault| panic!("{arguments}: {fault}"));
            assert_eq!((key.algorithm(), key.bits()), (algorithm, bits), "{arguments}");
        }
    }

    #[test]
    fn a_key_file_needs_no_base64_padding() {
        // Encryption pads the key to a fixed length, whose base64 ends in `=`.
        let text = String::from_utf8(openssl("genpkey -algorithm ed25519 -aes128 -pass pass:abc"));
        let text = text.unwrap();
        assert!(text.contains("=\n"), "{text}");
        for text in [text.replace('=', ""), text.replace('=', "").replace('\n', "\r\n")] {
            assert_eq!(parse_dkim_key(text.as_bytes(), Some("abc")).unwrap().bits(), 256);
        }
    }

    #[test]
    fn unusable_dkim_keys_are_rejected_with_a_reason() {
        for (text, expected) in [
            (openssl("genrsa 768"), "the RSA key has 768 bits; DKIM needs at least 1024"),
            (
                openssl("genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256"),
                "elliptic curve keys cannot sign mail: DKIM supports only RSA and Ed25519",
            ),
            (
                openssl("genpkey -algorithm ed448"),
                "Ed448 keys cannot sign mail: DKIM supports only RSA and Ed25519",
            ),
            (b"hello".to_vec(), "no private key in this file"),
            (
                openssl("genrsa -aes256 -passout pass:abc 2048"),
                "the private key is encrypted: a password is needed",
            ),
        ] {
            assert_eq!(parse_dkim_key(&text, None).unwrap_err().to_string(), expected);
        }
    }
}
