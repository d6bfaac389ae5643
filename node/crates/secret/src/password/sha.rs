//! The text form of SHA-crypt hashes: `$5$` or `$6$`, optionally `rounds=N$`, then `SALT$DIGEST`.
//!
//! The parser of the `sha-crypt` crate is not used, because it accepts only some of the characters
//! that `openssl passwd -salt` accepts in a salt.

use std::sync::LazyLock;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::{BitOrder, Encoding, Specification};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};

use super::{HashError, check_cost};

const MAX_ROUNDS: u32 = 1_000_000;
const MAX_SALT_BYTES: usize = 16;
const MALFORMED: HashError = HashError::Malformed("SHA-crypt");

static BASE64: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = Specification::new();
    specification.symbols += "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    specification.bit_order = BitOrder::LeastSignificantFirst;
    specification.encoding().expect("the alphabet has 64 different symbols")
});

pub(super) struct ShaHash<'a> {
    is_sha512: bool,
    params: Params,
    salt: &'a str,
    /// The digest, in the order of the text form.
    digest: Vec<u8>,
}

impl<'a> ShaHash<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, HashError> {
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

    pub(super) fn verify(&self, password: &[u8]) -> bool {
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
