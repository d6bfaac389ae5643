//! Seals and opens the private keys of ACME. Without a sealing key, they are stored as they are.

use convoy_base::id::NodeId;
use convoy_proto::storage::{AcmeKey, AcmeState};
use convoy_secret::seal::{Owner, SealError, SealingKeys};
use zeroize::Zeroizing;

/// Another member and the ids of its sealing keys, or `None` if it does not respond.
pub type PeerKeys = (NodeId, Option<Vec<String>>);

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

/// Whether all `peers` respond, and seal with the first of `keys` or, if there is none, with none.
pub(super) fn all_seal_alike(keys: &SealingKeys, peers: &[PeerKeys]) -> bool {
    let own = keys.ids().next();
    let is_alike = |ids: &Vec<String>| ids.first().map(String::as_str) == own;
    peers.iter().all(|(_, ids)| ids.as_ref().is_some_and(is_alike))
}

/// Why a node with `keys` must not store new private keys: they would be unencrypted in a cluster
/// that seals, or sealed with a new key that others lack. The peers that respond decide.
pub(super) fn refusal(keys: &SealingKeys, state: &AcmeState, peers: &[PeerKeys]) -> Option<String> {
    let stored = state.certificate.as_ref().and_then(|it| it.key.as_ref());
    let in_use = stored.map_or("", |key| key.sealed_with.as_str());
    let mut responding = peers.iter().filter_map(|(node, ids)| Some((node, ids.as_ref()?)));
    let cause = match keys.ids().next() {
        // A peer that lacks the key in use must not stop the renewal for the others.
        Some(own) if own == in_use => return None,
        Some(own) => {
            let (node, _) = responding.find(|(_, ids)| !ids.iter().any(|id| id == own))?;
            format!("{node} lacks the sealing key {own}, which the leader uses")
        }
        None => {
            let is_unknown = !peers.is_empty() && peers.iter().all(|(_, ids)| ids.is_none());
            let seals = responding.any(|(_, ids)| !ids.is_empty());
            (seals || (is_unknown && !in_use.is_empty()))
                .then(|| "the leader has no sealing key, but the cluster has one".to_owned())?
        }
    };
    Some(format!("{cause}: give all nodes the same sealing-key-file, and run `mtactl reload`"))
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
    use convoy_base::id::NodeId;
    use convoy_proto::storage::{AcmeAccount, AcmeCertificate};

    use super::*;

    fn parse(lines: &[&str]) -> SealingKeys {
        let text: Vec<_> = lines.iter().map(|byte| byte.repeat(32)).collect();
        SealingKeys::parse(text.join("\n").as_bytes()).unwrap()
    }

    #[test]
    fn a_leader_stores_only_keys_that_are_sealed_as_the_cluster_seals() {
        let (none, old, new) = (&SealingKeys::default(), &parse(&["aa"]), &parse(&["bb", "aa"]));
        let cases = [
            // The leader, the stored certificate, the peers; may order, all alike.
            (none, none, vec![], (true, true)),
            (none, old, vec![], (true, true)),
            (none, none, vec![Some(none), None], (true, false)),
            (none, none, vec![Some(none), Some(old)], (false, false)),
            (none, old, vec![Some(old), None], (false, false)),
            (none, old, vec![None, None], (false, false)),
            (old, none, vec![Some(none), Some(old)], (false, false)),
            (old, old, vec![Some(none), Some(old)], (true, false)),
            (new, old, vec![Some(old), Some(old)], (false, false)),
            (new, old, vec![Some(new), None], (true, false)),
            (new, old, vec![Some(new), Some(new)], (true, true)),
        ];
        for (row, (own, stored, peers, expected)) in cases.into_iter().enumerate() {
            let key = Some(seal(stored, Purpose::Certificate, b"private").unwrap());
            let certificate = Some(AcmeCertificate { key, ..AcmeCertificate::default() });
            let state = AcmeState { certificate, ..AcmeState::default() };
            let ids = |keys: &SealingKeys| keys.ids().map(str::to_owned).collect::<Vec<_>>();
            let peers: Vec<_> = peers.into_iter().map(|keys| (NodeId(2), keys.map(ids))).collect();
            let found = (refusal(own, &state, &peers).is_none(), all_seal_alike(own, &peers));
            assert_eq!(found, expected, "row {row}");
        }
    }

    #[test]
    fn keys_are_sealed_once_there_is_a_sealing_key_and_again_when_it_is_replaced() {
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
