//! Seals secrets with AES-256-GCM, under keys that are kept outside the store.
//!
//! A sealed secret is a format byte, a random nonce, the ciphertext and the tag. The tag also
//! covers the secret's owner, so a secret that is copied to another object cannot be opened there.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{hmac, rand};
use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use zeroize::Zeroizing;

/// The maximum number of keys in a key file.
pub const MAX_KEYS: usize = 16;
/// The minimum length of a key.
const KEY_BYTES: usize = 32;
/// The length of a key's id, before it is written in hexadecimal.
const ID_BYTES: usize = 6;
/// The first byte of a sealed secret.
const FORMAT: u8 = 1;

/// Why a key file is unusable. No variant quotes the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The file has only comments and empty lines.
    #[error("there is no sealing key in this file")]
    Empty,
    /// The line with this number is not a key.
    #[error("line {0} is not a key of at least {KEY_BYTES} bytes in Base64 or hexadecimal")]
    NotAKey(usize),
    /// The file has more than [`MAX_KEYS`] keys.
    #[error("there are more than {MAX_KEYS} sealing keys in this file")]
    TooMany,
}

/// Why a secret cannot be sealed or opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// There are no keys.
    #[error("sealing-key-file is not set")]
    NoKeys,
    /// The secret was sealed with the key that has this id.
    #[error("sealing-key-file lacks the sealing key {0}")]
    UnknownKey(String),
    /// The secret was changed, or has another owner.
    #[error("the sealed data is damaged")]
    Damaged,
    /// The crypto library reported an error.
    #[error("encryption failed")]
    Failed,
}

/// The object that a secret belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Owner<'a> {
    /// The object's tenant; empty if it has none.
    pub tenant: &'a str,
    /// The object's name.
    pub name: &'a str,
}

impl Owner<'_> {
    fn associated_data(self) -> Aad<String> {
        Aad::from(format!("{FORMAT}:{}:{}{}", self.tenant.len(), self.tenant, self.name))
    }
}

struct SealingKey {
    id: String,
    cipher: LessSafeKey,
}

impl SealingKey {
    /// Derives the id and the cipher's key separately, so that the id reveals nothing.
    fn derive(material: &[u8]) -> Option<Self> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, material);
        let id = HEXLOWER.encode(&hmac::sign(&key, b"convoy sealing id").as_ref()[..ID_BYTES]);
        let secret = hmac::sign(&key, b"convoy sealing key");
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, secret.as_ref()).ok()?);
        (material.len() >= KEY_BYTES).then_some(Self { id, cipher })
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let digits = line.strip_suffix(b"==").or_else(|| line.strip_suffix(b"=")).unwrap_or(line);
        let encodings = [&HEXLOWER_PERMISSIVE, &BASE64_NOPAD, &BASE64URL_NOPAD];
        let material = encodings.iter().find_map(|encoding| encoding.decode(digits).ok())?;
        Self::derive(&Zeroizing::new(material))
    }
}

/// The keys of a key file. The first one seals, and all of them open.
#[derive(Clone, Default)]
pub struct SealingKeys(Arc<[SealingKey]>);

/// Prints only the ids.
impl fmt::Debug for SealingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

impl SealingKeys {
    /// Parses a key file: one key per line in Base64 or hexadecimal, with `#` comments, or else 32
    /// raw bytes.
    ///
    /// # Errors
    ///
    /// Fails unless the file has 1 to [`MAX_KEYS`] keys and nothing else.
    pub fn parse(file: &[u8]) -> Result<Self, KeyFileError> {
        if file.len() == KEY_BYTES && str::from_utf8(file).is_err() {
            return Ok(Self(SealingKey::derive(file).into_iter().collect()));
        }
        let text = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
        let mut keys = Vec::new();
        for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
            let line = line.split(|byte| *byte == b'#').next().unwrap_or_default().trim_ascii();
            if !line.is_empty() {
                keys.push(SealingKey::parse(line).ok_or(KeyFileError::NotAKey(index + 1))?);
            }
        }
        match keys.len() {
            0 => Err(KeyFileError::Empty),
            1..=MAX_KEYS => Ok(Self(keys.into())),
            _ => Err(KeyFileError::TooMany),
        }
    }

    /// The ids of the keys, in file order. An id is not secret.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.id.as_str())
    }

    /// Checks that the key with this id is present.
    ///
    /// # Errors
    ///
    /// Returns the error with which [`Self::open`] would fail for lack of the key.
    pub fn check(&self, id: &str) -> Result<(), SealError> {
        self.find(id).map(drop)
    }

    /// Seals a secret. Returns the id of the sealing key, and the sealed secret.
    ///
    /// # Errors
    ///
    /// Fails if there are no keys.
    pub fn seal(&self, owner: Owner<'_>, secret: &[u8]) -> Result<(String, Vec<u8>), SealError> {
        let key = self.0.first().ok_or(SealError::NoKeys)?;
        let mut nonce = [0; NONCE_LEN];
        rand::fill(&mut nonce).map_err(|_| SealError::Failed)?;
        let (unique, data) = (Nonce::assume_unique_for_key(nonce), owner.associated_data());
        let mut text = Zeroizing::new(secret.to_vec());
        let tag = key.cipher.seal_in_place_separate_tag(unique, data, &mut text);
        let tag = tag.map_err(|_| SealError::Failed)?;
        Ok((key.id.clone(), [&[FORMAT][..], &nonce, &text, tag.as_ref()].concat()))
    }

    /// Opens a secret that was sealed with the key `id`.
    ///
    /// # Errors
    ///
    /// Fails if that key is missing, or if the secret was changed or sealed for another owner.
    pub fn open(
        &self,
        id: &str,
        owner: Owner<'_>,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let key = self.find(id)?;
        let parts = sealed.strip_prefix(&[FORMAT]).and_then(<[u8]>::split_first_chunk);
        let (nonce, text) = parts.ok_or(SealError::Damaged)?;
        let (nonce, data) = (Nonce::assume_unique_for_key(*nonce), owner.associated_data());
        let mut text = Zeroizing::new(text.to_vec());
        let secret = key.cipher.open_in_place(nonce, data, &mut text);
        let length = secret.map_err(|_| SealError::Damaged)?.len();
        text.truncate(length);
        Ok(text)
    }

    fn find(&self, id: &str) -> Result<&SealingKey, SealError> {
        if self.0.is_empty() {
            return Err(SealError::NoKeys);
        }
        let found = self.0.iter().find(|key| key.id == id);
        found.ok_or_else(|| SealError::UnknownKey(id.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, HEXUPPER};

    use super::*;

    const OWNER: Owner<'static> = Owner { tenant: "acme", name: "a.example/s1" };

    fn keys(bytes: &[u8]) -> SealingKeys {
        let lines: Vec<_> = bytes.iter().map(|byte| BASE64.encode(&[*byte; 32])).collect();
        SealingKeys::parse(lines.join("\n").as_bytes()).unwrap()
    }

    #[test]
    fn a_secret_opens_only_unchanged_and_for_its_owner() {
        let keys = keys(&[1]);
        let (id, sealed) = keys.seal(OWNER, b"secret").unwrap();
        assert_eq!(*keys.open(&id, OWNER, &sealed).unwrap(), b"secret");
        assert_ne!(keys.seal(OWNER, b"secret").unwrap().1, sealed);
        for (tenant, name) in [("", OWNER.name), ("acme", "b/s1"), ("acmea", ".example/s1")] {
            assert_eq!(keys.open(&id, Owner { tenant, name }, &sealed), Err(SealError::Damaged));
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(keys.open(&id, OWNER, &changed), Err(SealError::Damaged));
            assert_eq!(keys.open(&id, OWNER, &sealed[..at]), Err(SealError::Damaged));
        }
    }

    #[test]
    fn the_first_key_seals_and_all_keys_open() {
        let (id, sealed) = keys(&[1]).seal(OWNER, b"secret").unwrap();
        assert!(keys(&[2, 1]).open(&id, OWNER, &sealed).is_ok());
        assert_ne!(keys(&[2, 1]).seal(OWNER, b"secret").unwrap().0, id);
        assert_eq!(keys(&[2]).open(&id, OWNER, &sealed), Err(SealError::UnknownKey(id.clone())));
        assert_eq!(SealingKeys::default().open(&id, OWNER, &sealed), Err(SealError::NoKeys));
    }

    #[test]
    fn every_spelling_of_a_key_is_the_same_key() {
        let (raw, expected) = ([0xfb; 32], format!("{:?}", keys(&[0xfb])));
        for file in [
            raw.to_vec(),
            HEXUPPER.encode(&raw).into_bytes(),
            BASE64URL_NOPAD.encode(&raw).into_bytes(),
            format!("\u{feff}# 2027\r\n\r\n {} # current\r\n", BASE64.encode(&raw)).into_bytes(),
        ] {
            assert_eq!(format!("{:?}", SealingKeys::parse(&file).unwrap()), expected);
        }
    }

    #[test]
    fn short_keys_and_other_text_are_refused() {
        let good = HEXLOWER.encode(&[7; 32]) + "\n";
        for (file, error) in [
            ("# none\n".to_owned(), KeyFileError::Empty),
            (HEXLOWER.encode(&[7; 16]), KeyFileError::NotAKey(1)),
            (format!("{good}my password\n"), KeyFileError::NotAKey(2)),
            (good.repeat(MAX_KEYS + 1), KeyFileError::TooMany),
        ] {
            assert_eq!(SealingKeys::parse(file.as_bytes()).unwrap_err(), error);
        }
    }
}
