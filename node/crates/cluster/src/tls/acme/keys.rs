//! Seals and opens the private keys of ACME. Without a sealing key, they are stored as they are.

use convoy_proto::storage::{AcmeKey, AcmeState};
use convoy_secret::seal::{Owner, SealError, SealingKeys};
use zeroize::Zeroizing;

#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Account,
    /// The key of a certificate, or of the order for it.
    Certificate,
}

impl Purpose {
    /// The names have a space, which that of a DKIM key cannot have.
    const fn owner(self) -> Owner<'static> {
        let name = match self {
            Self::Account => "acme account",
            Self::Certificate => "acme certificate",
        };
        Owner { tenant: "", name }
    }
}

pub(super) fn seal(keys: &SealingKeys, purpose: Purpose, der: &[u8]) -> Result<AcmeKey, SealError> {
    let (sealed_with, secret) = match keys.seal(purpose.owner(), der) {
        Err(SealError::NoKeys) => (String::new(), der.to_vec()),
        sealed => sealed?,
    };
    Ok(AcmeKey { sealed_with, secret: secret.into() })
}

pub(super) fn open(
    keys: &SealingKeys,
    purpose: Purpose,
    key: Option<&AcmeKey>,
) -> Result<Zeroizing<Vec<u8>>, SealError> {
    let key = key.ok_or(SealError::Damaged)?;
    match key.sealed_with.as_str() {
        "" => Ok(Zeroizing::new(key.secret.to_vec())),
        id => keys.open(id, purpose.owner(), &key.secret),
    }
}

/// Returns the state with its keys sealed by the first of `keys`, or `None` if that changes none.
pub(super) fn resealed(keys: &SealingKeys, state: &AcmeState) -> Option<AcmeState> {
    let current = keys.ids().next()?;
    let mut new = state.clone();
    let order = new.attempt.as_mut().and_then(|attempt| attempt.order.as_mut());
    let stored = [
        (Purpose::Account, new.account.as_mut().and_then(|it| it.key.as_mut())),
        (Purpose::Certificate, new.certificate.as_mut().and_then(|it| it.key.as_mut())),
        (Purpose::Certificate, order.and_then(|it| it.key.as_mut())),
    ];
    for (purpose, key) in stored {
        if let Some(key) = key.filter(|key| key.sealed_with != current)
            && let Ok(der) = open(keys, purpose, Some(&*key))
            && let Ok(sealed) = seal(keys, purpose, &der)
        {
            *key = sealed;
        }
    }
    (new != *state).then_some(new)
}

#[cfg(test)]
mod tests {
    use convoy_proto::storage::AcmeAccount;

    use super::*;

    #[test]
    fn keys_are_sealed_once_there_is_a_sealing_key_and_again_when_it_is_replaced() {
        let parse = |lines: &[&str]| {
            let text: Vec<_> = lines.iter().map(|byte| byte.repeat(32)).collect();
            SealingKeys::parse(text.join("\n").as_bytes()).unwrap()
        };
        let key = Some(seal(&SealingKeys::default(), Purpose::Account, b"private").unwrap());
        let account = Some(AcmeAccount { key, ..AcmeAccount::default() });
        let plain = AcmeState { account, ..AcmeState::default() };
        assert!(resealed(&SealingKeys::default(), &plain).is_none());
        let first = resealed(&parse(&["aa"]), &plain).unwrap();
        assert!(resealed(&parse(&["aa"]), &first).is_none());
        assert!(resealed(&parse(&["bb"]), &first).is_none(), "the key cannot be opened");
        let key = resealed(&parse(&["bb", "aa"]), &first).unwrap().account.unwrap().key;
        assert_eq!(*open(&parse(&["bb"]), Purpose::Account, key.as_ref()).unwrap(), b"private");
        assert!(open(&parse(&["bb"]), Purpose::Certificate, key.as_ref()).is_err());
        assert!(open(&SealingKeys::default(), Purpose::Account, key.as_ref()).is_err());
    }
}
