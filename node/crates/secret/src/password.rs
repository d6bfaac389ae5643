//! Password hashes. New hashes use Argon2id; Argon2, bcrypt and SHA-crypt hashes are verified.
//!
//! Hashing and verifying take up to about a second, so they must not run on an async worker.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use argon2::{Argon2, PasswordHasher as _, PasswordVerifier as _};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::{BitOrder, Encoding, Specification};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};

use crate::token::random;

/// The maximum length of a password that is hashed. The cost of SHA-crypt grows with the length.
pub const MAX_PASSWORD_BYTES: usize = 256;
/// The maximum length of a hash.
const MAX_HASH_BYTES: usize = 512;

const MAX_ARGON2_KIB: u32 = 128 * 1024;
const MAX_ARGON2_PASSES: u32 = 10;
const MAX_ARGON2_LANES: u32 = 16;
const MIN_BCRYPT_COST: u32 = 4;
const MAX_BCRYPT_COST: u32 = 14;

/// The names that Dovecot and OpenLDAP put in braces before a hash of a supported kind.
const SCHEMES: &[&str] =
    &["ARGON2", "ARGON2I", "ARGON2ID", "BLF-CRYPT", "CRYPT", "SHA256-CRYPT", "SHA512-CRYPT"];
const MAX_ROUNDS: u32 = 1_000_000;
const MAX_SALT_BYTES: usize = 16;
const MALFORMED: HashError = HashError::Malformed("SHA-crypt");

/// Why a text is not a usable hash. The message never quotes the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The text is no hash, or a hash of another kind.
    #[error(
        "the hash must be Argon2 ($argon2id$, $argon2i$), bcrypt ($2a$, $2b$, $2y$) or SHA-crypt \
         ($5$, $6$)"
    )]
    Unsupported,
    /// The text is a line of a password file.
    #[error("the hash begins with a user name: remove everything up to the colon")]
    HasUserName,
    /// The text begins like a supported hash.
    #[error("the {0} hash is incomplete or damaged")]
    Malformed(&'static str),
    /// Verifying a password would take too much time or memory.
    #[error("the hash is too expensive to verify: its {parameter} is {value}, the limit is {max}")]
    TooExpensive {
        /// The name of the cost parameter.
        parameter: &'static str,
        /// Its value in the hash.
        value: u32,
        /// Its highest allowed value.
        max: u32,
    },
}

/// Why a password cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The password is empty or too long.
    #[error("a password must have 1 to {MAX_PASSWORD_BYTES} bytes")]
    Length,
    /// The password could not be sent with SMTP AUTH.
    #[error("a password cannot contain control characters, such as a tab or a line break")]
    ControlCharacter,
    /// The memory for hashing could not be allocated.
    #[error("there is not enough memory to hash the password")]
    OutOfMemory,
}

/// A well-formed hash whose cost is within the limits.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    text: String,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Argon2,
    Bcrypt,
    Sha,
}

impl PasswordHash {
    /// Hashes a password with Argon2id: 19 MiB, two passes, one lane and a random salt.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub fn new(password: &str) -> Result<Self, PasswordError> {
        if !(1..=MAX_PASSWORD_BYTES).contains(&password.len()) {
            return Err(PasswordError::Length);
        }
        if password.contains(char::is_control) {
            return Err(PasswordError::ControlCharacter);
        }
        let hash: argon2::PasswordHash = Argon2::default()
            .hash_password_with_salt(password.as_bytes(), &random::<16>())
            .map_err(|_| PasswordError::OutOfMemory)?;
        Ok(Self { text: hash.to_string(), kind: Kind::Argon2 })
    }

    /// The hash as text, without a `{SCHEME}`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether this is a hash of `password`. bcrypt reads only the first 72 bytes.
    #[must_use]
    pub fn verify(&self, password: &str) -> bool {
        let (password, text) = (password.as_bytes(), self.as_str());
        password.len() <= MAX_PASSWORD_BYTES
            && match self.kind {
                Kind::Argon2 => Argon2::default().verify_password(password, text).is_ok(),
                Kind::Bcrypt => bcrypt::verify(password, text).unwrap_or(false),
                Kind::Sha => ShaHash::parse(text).is_ok_and(|hash| hash.verify(password)),
            }
    }
}

impl FromStr for PasswordHash {
    type Err = HashError;

    fn from_str(text: &str) -> Result<Self, HashError> {
        let is_known = |name: &str| SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(name));
        let text = match split_scheme(text) {
            Some((scheme, rest)) if is_known(scheme) => rest,
            Some(_) | None => text,
        };
        let kind = match identifier(text).filter(|_| text.len() <= MAX_HASH_BYTES) {
            Some("argon2id" | "argon2i") => check_argon2(text).map(|()| Kind::Argon2),
            Some("2a" | "2b" | "2y") => check_bcrypt(text).map(|()| Kind::Bcrypt),
            Some("5" | "6") => ShaHash::parse(text).map(|_| Kind::Sha),
            None if text.contains(":$") || text.contains(":{") => Err(HashError::HasUserName),
            Some(_) | None => Err(HashError::Unsupported),
        }?;
        Ok(Self { text: text.to_owned(), kind })
    }
}

/// Never prints the hash.
impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// Whether a text has the form of a hash, even of a kind that is not supported.
#[must_use]
pub fn looks_like_hash(text: &str) -> bool {
    const OTHERS: &[&str] = &["1", "2a", "2b", "2x", "2y", "5", "6", "7", "apr1", "gy", "y"];
    let is_scheme = |name: &str| {
        let name = name.to_ascii_uppercase();
        ["ARGON2", "CRYPT", "MD5", "PBKDF2", "SHA"].iter().any(|part| name.contains(part))
    };
    split_scheme(text).is_some_and(|(scheme, _)| is_scheme(scheme))
        || identifier(text).is_some_and(|id| OTHERS.contains(&id) || is_scheme(id))
}

/// Splits `{SCHEME}REST`.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('{')?.split_once('}')
}

/// The `ID` of `$ID$REST`.
fn identifier(text: &str) -> Option<&str> {
    Some(text.strip_prefix('$')?.split_once('$')?.0)
}

fn check_argon2(text: &str) -> Result<(), HashError> {
    let malformed = HashError::Malformed("Argon2");
    let hash = argon2::PasswordHash::new(text).map_err(|_| malformed)?;
    let params = argon2::Params::try_from(&hash).map_err(|_| malformed)?;
    if hash.salt.is_none() || hash.hash.is_none() || !matches!(hash.version, Some(16 | 19)) {
        return Err(malformed);
    }
    check_cost("memory in KiB", params.m_cost(), MAX_ARGON2_KIB)?;
    check_cost("number of passes", params.t_cost(), MAX_ARGON2_PASSES)?;
    check_cost("number of lanes", params.p_cost(), MAX_ARGON2_LANES)
}

fn check_bcrypt(text: &str) -> Result<(), HashError> {
    let cost = text.parse::<bcrypt::HashParts>().ok().map(|parts| parts.get_cost());
    let cost = cost.filter(|cost| *cost >= MIN_BCRYPT_COST);
    check_cost("cost", cost.ok_or(HashError::Malformed("bcrypt"))?, MAX_BCRYPT_COST)
}

const fn check_cost(parameter: &'static str, value: u32, max: u32) -> Result<(), HashError> {
    if value <= max { Ok(()) } else { Err(HashError::TooExpensive { parameter, value, max }) }
}

static BASE64: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = Specification::new();
    specification.symbols += "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    specification.bit_order = BitOrder::LeastSignificantFirst;
    specification.encoding().expect("the alphabet has 64 different symbols")
});

/// A SHA-crypt hash, whose text is `$5$` or `$6$`, optionally `rounds=N$`, then `SALT$DIGEST`.
///
/// The parser of the `sha-crypt` crate is not used, because it accepts only some of the characters
/// that `openssl passwd -salt` accepts in a salt.
struct ShaHash<'a> {
    is_sha512: bool,
    params: Params,
    salt: &'a str,
    /// The digest, in the order of the text form.
    digest: Vec<u8>,
}

impl<'a> ShaHash<'a> {
    fn parse(text: &'a str) -> Result<Self, HashError> {
        let fields: Vec<_> = text.split('$').collect();
        let (id, rounds, salt, digest) = match fields[..] {
            ["", id, salt, digest] => (id, Some(Params::RECOMMENDED_ROUNDS), salt, digest),
            ["", id, rounds, salt, digest] => {
                (id, rounds.strip_prefix("rounds=").and_then(|n| n.parse().ok()), salt, digest)
            }
            _ => return Err(MALFORMED),
        };
        let rounds = rounds.ok_or(MALFORMED)?;
        check_cost("number of rounds", rounds, MAX_ROUNDS)?;
        let params = Params::new(rounds).map_err(|_| MALFORMED)?;
        let digest = BASE64.decode(digest.as_bytes()).map_err(|_| MALFORMED)?;
        if !matches!((id, digest.len()), ("5", 32) | ("6", 64)) || salt.len() > MAX_SALT_BYTES {
            return Err(MALFORMED);
        }
        Ok(Self { is_sha512: id == "6", params, salt, digest })
    }

    fn verify(&self, password: &[u8]) -> bool {
        let salt = self.salt.as_bytes();
        let computed = if self.is_sha512 {
            in_text_order(&sha512_crypt(password, salt, self.params), <[u8]>::rotate_left)
        } else {
            in_text_order(&sha256_crypt(password, salt, self.params), <[u8]>::rotate_right)
        };
        verify_slices_are_equal(&computed, &self.digest).is_ok()
    }
}

/// The text form takes one byte from each third of the digest at a time, rotates each such group by
/// one place more than the previous one, and ends with the remaining bytes.
fn in_text_order(digest: &[u8], rotate: fn(&mut [u8], usize)) -> Vec<u8> {
    let third = digest.len() / 3;
    let groups = (0..third).flat_map(|n| {
        let mut group = [digest[n], digest[n + third], digest[n + 2 * third]];
        rotate(&mut group, n % 3);
        group.into_iter().rev()
    });
    groups.chain(digest[3 * third..].iter().copied()).collect()
}

#[cfg(test)]
mod tests;
