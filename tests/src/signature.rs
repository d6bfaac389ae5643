//! The DKIM key of the benchmark and the chaos tests, and a verifier for its signatures.
//!
//! The verifier shares no code with the node. It accepts only what those runs ask for: `rsa-sha256`
//! over the whole body, with `relaxed/relaxed` canonicalisation (RFC 6376).

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, Result, anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::{KeyPair, PKCS_RSA_SHA256};

/// The selector of the key.
pub const SELECTOR: &str = "campaign";

/// A 2048-bit RSA key that exists for the duration of this process.
pub static KEY: LazyLock<KeyPair> =
    LazyLock::new(|| KeyPair::generate_for(&PKCS_RSA_SHA256).expect("aws-lc generates RSA keys"));

/// Writes the private key into `directory`, and returns the path of the file.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write_key(directory: &Path) -> Result<PathBuf> {
    let path = directory.join("dkim.pem");
    std::fs::write(&path, KEY.serialize_pem())?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(path)
}

/// Verifies the first signature of a message. `header` ends with the line break of its last field,
/// and `body` is not dot-stuffed.
///
/// # Errors
///
/// Fails if there is no signature, or if it is not a valid one made with [`KEY`].
pub fn verify(header: &str, body: &str) -> Result<()> {
    let mut fields = relaxed_fields(header);
    let own = fields.iter().position(|field| field.starts_with("dkim-signature:"));
    let own = fields.remove(own.context("the message has no DKIM signature")?);
    let tags: Vec<&str> = own["dkim-signature:".len()..].split(';').collect();
    let raw = |name: &str| {
        let mut pairs = tags.iter().filter_map(|tag| tag.split_once('='));
        pairs.find(|(tag, _)| tag.trim() == name).map(|(_, value)| value)
    };
    let tag = |name| raw(name).unwrap_or_default().replace(' ', "");
    let is_expected = tag("a") == "rsa-sha256" && tag("c") == "relaxed/relaxed";
    ensure!(is_expected && raw("l").is_none(), "the signature is of another kind: {own}");
    let hash = BASE64_STANDARD.encode(digest(&SHA256, relaxed_body(body).as_bytes()));
    ensure!(hash == tag("bh"), "the signature has the wrong body hash");

    let mut signed = String::new();
    for name in tag("h").to_ascii_lowercase().split(':') {
        if let Some(at) = fields.iter().rposition(|field| field.split(':').next() == Some(name)) {
            signed += &(fields.remove(at) + "\r\n");
        }
    }
    signed += &own.replace(raw("b").context("the signature has no b= tag")?, "");
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, KEY.public_key_raw())
        .verify(signed.as_bytes(), &BASE64_STANDARD.decode(tag("b"))?)
        .map_err(|_| anyhow!("the signature does not match the header"))
}

/// The header fields in relaxed canonical form, without line breaks.
fn relaxed_fields(header: &str) -> Vec<String> {
    let unfolded = header.replace("\r\n ", " ").replace("\r\n\t", " ");
    let field = |(name, value): (&str, &str)| {
        let words: Vec<&str> = value.split_ascii_whitespace().collect();
        format!("{}:{}", name.trim_end().to_ascii_lowercase(), words.join(" "))
    };
    unfolded.lines().filter_map(|line| line.split_once(':')).map(field).collect()
}

fn relaxed_body(body: &str) -> String {
    let mut out = String::with_capacity(body.len());
    for line in body.lines() {
        let is_indented = line.starts_with([' ', '\t']);
        for (n, word) in line.split_ascii_whitespace().enumerate() {
            if n > 0 || is_indented {
                out.push(' ');
            }
            out += word;
        }
        out += "\r\n";
    }
    out.truncate(out.trim_end_matches("\r\n").len());
    if out.is_empty() { out } else { out + "\r\n" }
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::SigningKey as _;

    use super::*;

    /// A signature field that covers only the body and `From: FROM`.
    pub(crate) fn field(from: &str, body: &str) -> String {
        let hash = BASE64_STANDARD.encode(digest(&SHA256, relaxed_body(body).as_bytes()));
        let tags = format!("v=1; a=rsa-sha256; c=relaxed/relaxed; h=From; bh={hash}; b=");
        let signature = KEY.sign(format!("from:{from}\r\ndkim-signature:{tags}").as_bytes());
        format!("DKIM-Signature: {tags}{}\r\n", BASE64_STANDARD.encode(signature.unwrap()))
    }

    #[test]
    fn white_space_is_canonicalised() {
        assert_eq!(relaxed_fields("A: X\r\nB : Y\t\r\n\tZ  \r\n"), ["a:X", "b:Y Z"]);
        assert_eq!(relaxed_body(" C \r\nD \t E\r\n\r\n\r\n"), " C\r\nD E\r\n");
    }

    #[test]
    fn a_changed_or_unsigned_message_fails() {
        let header = field("a@b.example", "text\r\n") + "From:  a@b.example\r\n";
        verify(&header, "text \r\n").unwrap();
        let error = |header: &str, body| verify(header, body).unwrap_err().to_string();
        assert!(error(&header, "test\r\n").contains("body hash"));
        assert!(error(&header.replace("a@b", "c@b"), "text\r\n").contains("match the header"));
        assert!(error("From: a@b.example\r\n", "text\r\n").contains("no DKIM signature"));
    }
}
