//! Loading of DKIM private keys. PEM is parsed as for TLS keys, but different key types and sizes
//! are allowed. A key may also be DER or a raw Ed25519 key, each with or without Base64.

use convoy_config::text::{decode, is_invisible, repaired_pem};
use convoy_mailauth::dkim::Key;
use data_encoding::{BASE64, BASE64_NOPAD};
use rustls_pki_types::PrivateKeyDer;
use zeroize::Zeroizing;

use super::encoding::parse;
use super::{diagnose, only_key, private_key};
use crate::cert::error::KeyError;

const CURVE: &str = "elliptic curve";
/// The size of an Ed25519 private key, which is called the seed, and that of a public key.
const SEED_BYTES: usize = 32;
/// What precedes the seed in PKCS#8 (RFC 8410 7).
const BEFORE_SEED: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Parses the content of a DKIM key file.
///
/// # Errors
///
/// Fails unless the file holds exactly one key that is usable for DKIM.
pub fn parse_dkim_key(file: &[u8], password: Option<&str>) -> Result<Key, KeyError> {
    if let Some(pem) = repaired_pem(file) {
        return from_pem(&pem, password);
    }
    let found = match base64_content(file) {
        Some(bytes) => from_binary(&bytes),
        // Any 32 bytes are a seed, so a short text must not be taken for one.
        None if str::from_utf8(file).is_ok() => None,
        None => from_binary(file),
    };
    match found {
        // The PEM parser recognises other formats, such as PKCS#12.
        Some(result) => result.map_err(|fault| parse(file).err().unwrap_or(fault)),
        None => from_pem(file, password),
    }
}

/// Parses a DKIM key from the Base64 text of its DER encoding, or of a raw Ed25519 key.
///
/// # Errors
///
/// Fails unless the text is an unencrypted key that is usable for DKIM.
pub fn parse_inline_dkim_key(text: &str) -> Result<Key, KeyError> {
    let bytes = base64_content(text.as_bytes());
    bytes.and_then(|bytes| from_binary(&bytes)).unwrap_or(Err(KeyError::DamagedKey))
}

/// Converts the Base64 text of a raw Ed25519 key to PEM. Returns `None` for any other text.
#[must_use]
pub fn raw_ed25519_to_pem(text: &str) -> Option<String> {
    let key = from_raw_ed25519(&base64_content(text.as_bytes())?)?.ok()?;
    let digits = Zeroizing::new(BASE64.encode(&Zeroizing::new(key.to_pkcs8()?)));
    Some(format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", *digits))
}

fn from_pem(text: &[u8], password: Option<&str>) -> Result<Key, KeyError> {
    let key = only_key(&mut parse(&padded(text))?.keys)?;
    let key = Zeroizing::new(private_key(key, password)?);
    Key::new(&key).map_err(|_| diagnose(&key))
}

/// Returns `None` if the bytes are neither a DER key nor a raw Ed25519 key.
fn from_binary(bytes: &[u8]) -> Option<Result<Key, KeyError>> {
    match PrivateKeyDer::try_from(bytes) {
        Ok(der) => Some(Key::new(&der).map_err(|_| diagnose(&der))),
        Err(_) => from_raw_ed25519(bytes),
    }
}

/// Reads the seed, as dkimpy and RFC 8463 write it, or the seed and the public key, as Rspamd does.
/// Returns `None` for other lengths, and for a DER key that is cut off at one of these.
fn from_raw_ed25519(bytes: &[u8]) -> Option<Result<Key, KeyError>> {
    let (seed, public) = bytes.split_at_checked(SEED_BYTES)?;
    if !matches!(public.len(), 0 | SEED_BYTES) || PrivateKeyDer::try_from(bytes).is_ok() {
        return None;
    }
    let key = Key::from_pkcs8(&Zeroizing::new([BEFORE_SEED, seed].concat())).ok();
    let is_consistent = |key: &Key| public.is_empty() || key.public().as_deref() == Some(public);
    Some(key.filter(is_consistent).ok_or(KeyError::DamagedKey))
}

/// Decodes a file that has only Base64 text, however an editor has saved it.
fn base64_content(file: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut digits = Zeroizing::new(decode(file).ok()?.into_owned());
    digits.retain(|c| !c.is_whitespace() && !is_invisible(c));
    BASE64_NOPAD.decode(digits.trim_end_matches('=').as_bytes()).ok().map(Zeroizing::new)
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
            ("genpkey -quiet -algorithm rsa -outform DER", Algorithm::RsaSha256, 2048),
            ("genrsa -traditional -aes256 -passout pass:abc 1536", Algorithm::RsaSha256, 1536),
            ("genrsa -aes256 -passout pass:abc 2048", Algorithm::RsaSha256, 2048),
            ("genpkey -algorithm ed25519", Algorithm::Ed25519Sha256, 256),
        ] {
            let key = parse_dkim_key(&openssl(arguments), Some("abc"));
            let key = key.unwrap_or_else(|fault| panic!("{arguments}: {fault}"));
            assert_eq!((key.algorithm(), key.bits()), (algorithm, bits), "{arguments}");
        }
    }

    /// The key of RFC 8463, appendix A.
    const SEED: &str = "nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=";
    const PUBLIC: &str = "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";

    fn bytes(text: &str) -> Vec<u8> {
        BASE64.decode(text.as_bytes()).unwrap()
    }

    #[test]
    fn an_ed25519_key_is_the_same_in_every_form() {
        let (seed, public) = (bytes(SEED), bytes(PUBLIC));
        let (pair, der) = ([&seed[..], &public].concat(), [BEFORE_SEED, &seed].concat());
        for binary in [seed, pair, der] {
            let text = BASE64.encode(&binary);
            let wide = format!("\u{feff}{text}\r\n");
            for file in [
                text.clone().into_bytes(),
                format!("{text}\n").into_bytes(),
                format!("  {}\r\n  {}\r\n\r\n", &text[..30], &text[30..]).into_bytes(),
                text.replace('=', "").into_bytes(),
                wide.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                wide.into_bytes(),
                binary,
            ] {
                let key = parse_dkim_key(&file, Some("unused"));
                assert_eq!(key.map(|key| key.public()), Ok(Some(public.clone())), "{file:?}");
            }
            assert_eq!(parse_inline_dkim_key(&text).unwrap().public(), Some(public.clone()));
        }
        let pem = raw_ed25519_to_pem(SEED).unwrap();
        assert_eq!(from_pem(pem.as_bytes(), None).unwrap().public(), Some(public));
    }

    #[test]
    fn other_data_of_the_same_length_is_no_ed25519_key() {
        let (seed, public) = (bytes(SEED), bytes(PUBLIC));
        let der = [BEFORE_SEED, &seed].concat();
        for (text, expected) in [
            (BASE64.encode(&[&public[..], &seed].concat()), KeyError::DamagedKey),
            (BASE64.encode(&der[..SEED_BYTES]), KeyError::DamagedKey),
            (BASE64.encode(&seed[1..]), KeyError::NoKey),
            (data_encoding::HEXLOWER.encode(&seed), KeyError::NoKey),
            ("Put the private key here, please".to_owned(), KeyError::NoKey),
            (format!("{SEED}\n{SEED}\n"), KeyError::NoKey),
            (format!("v=DKIM1; k=ed25519; p={PUBLIC}"), KeyError::NoKey),
            (String::new(), KeyError::NoKey),
        ] {
            assert_eq!(parse_dkim_key(text.as_bytes(), None).unwrap_err(), expected, "{text}");
            assert!(parse_inline_dkim_key(&text).is_err(), "{text}");
            assert_eq!(raw_ed25519_to_pem(&text), None, "{text}");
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
