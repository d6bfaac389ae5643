//! Ephemeral ECDH on P-521 (RFC 8446 4.2.8.2, RFC 8422). aws-lc-rs implements the curve, but the
//! rustls provider does not list it.

use aws_lc_rs::agreement::{self, ECDH_P521, EphemeralPrivateKey, PublicKey, UnparsedPublicKey};
use aws_lc_rs::rand::SystemRandom;
use rustls::crypto::{ActiveKeyExchange, GetRandomFailed, SharedSecret, SupportedKxGroup};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// The first byte of an uncompressed point. TLS allows no other encoding, but aws-lc-rs does.
const UNCOMPRESSED: u8 = 4;

/// The key exchange group `secp521r1`.
#[derive(Debug)]
pub(crate) struct P521;

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = EphemeralPrivateKey::generate(&ECDH_P521, &SystemRandom::new())
            .map_err(|_| GetRandomFailed)?;
        let public = private.compute_public_key().map_err(|_| GetRandomFailed)?;
        Ok(Box::new(Exchange { private, public }))
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct Exchange {
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        if peer.first() != Some(&UNCOMPRESSED) {
            return Err(invalid);
        }
        let peer = UnparsedPublicKey::new(&ECDH_P521, peer);
        agreement::agree_ephemeral(self.private, peer, invalid, |secret| Ok(secret.into()))
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_agree_on_a_secret_of_full_length() {
        let (one, other) = (P521.start().unwrap(), P521.start().unwrap());
        let share = one.pub_key().to_vec();
        let secret = one.complete(other.pub_key()).unwrap();
        assert_eq!(secret.secret_bytes(), other.complete(&share).unwrap().secret_bytes());
        assert_eq!((share.len(), secret.secret_bytes().len()), (133, 66));
    }

    #[test]
    fn invalid_key_shares_are_refused() {
        let good = P521.start().unwrap().pub_key().to_vec();
        let compressed = [&[2 + (good[132] & 1)], &good[1..67]].concat();
        let off_curve = [&good[..132], &[good[132] ^ 1]].concat();
        for share in [&[][..], &[0], &good[..132], &compressed, &off_curve] {
            let error = P521.start().unwrap().complete(share).err();
            assert_eq!(error, Some(PeerMisbehaved::InvalidKeyShare.into()), "{share:?}");
        }
    }
}
