//! A bounded cache of the private keys that messages supply in `x-dkim-key`. Parsing and checking
//! an RSA key costs more than a signature, and all messages of a campaign carry the same key.

use std::sync::Arc;

use convoy_base::serial::Mutex;
use convoy_mailauth::dkim::Key;
use convoy_message::KeyText;
use convoy_tls::cert::key::KeyError;
use convoy_tls::cert::key::dkim::parse_dkim_key;

use crate::bounded_map::BoundedMap;

/// Maximum number of cached keys.
const KEYS_MAX: usize = 256;
/// Longer texts are not cached. An 8192-bit key takes about 6400 bytes.
const TEXT_BYTES_MAX: usize = 8192;

/// Parsed keys by their whole text, so that only a message that carries a key can use it. The type
/// has no `Debug`, which would print the text.
#[derive(Default)]
pub(super) struct MessageKeyCache(Mutex<BoundedMap<String, Arc<Key>, KEYS_MAX>>);

impl MessageKeyCache {
    pub(super) fn get_or_parse(&self, KeyText(text): &KeyText) -> Result<Arc<Key>, KeyError> {
        if let Some(key) = self.0.lock().get(text) {
            return Ok(Arc::clone(key));
        }
        let key = Arc::new(parse_dkim_key(text.as_bytes(), None)?);
        if text.len() <= TEXT_BYTES_MAX {
            self.0.lock().insert(text.clone(), Arc::clone(&key));
        }
        Ok(key)
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = BoundedMap::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_key() -> KeyText {
        KeyText(rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem())
    }

    #[test]
    fn a_key_is_parsed_once_and_the_cache_is_bounded() {
        let (cache, text) = (MessageKeyCache::default(), new_key());
        let key = cache.get_or_parse(&text).unwrap();
        assert!(Arc::ptr_eq(&key, &cache.get_or_parse(&text).unwrap()));
        assert!(cache.get_or_parse(&KeyText("no key".to_owned())).is_err());
        for _ in 0..=KEYS_MAX {
            assert_ne!(cache.get_or_parse(&new_key()).unwrap().public(), key.public());
            assert!(cache.0.lock().keys().len() <= KEYS_MAX);
        }
    }
}
