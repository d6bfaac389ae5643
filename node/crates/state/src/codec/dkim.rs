//! Protobuf encoding of per-message DKIM options.

use convoy_message::{KeyText, MessageDkimOptions};
use convoy_proto::storage as proto;

pub(super) fn options(wishes: &MessageDkimOptions) -> proto::DkimWishes {
    proto::DkimWishes {
        selector: wishes.selector.clone(),
        domain: wishes.domain.clone(),
        identity: wishes.identity.clone(),
        query_method: wishes.query_method.clone(),
        key_list: wishes.key_list.clone(),
        key: wishes.key.as_ref().map(|KeyText(key)| key.clone()),
    }
}

pub(super) fn read_options(wishes: proto::DkimWishes) -> MessageDkimOptions {
    MessageDkimOptions {
        selector: wishes.selector,
        domain: wishes.domain,
        identity: wishes.identity,
        query_method: wishes.query_method,
        key_list: wishes.key_list,
        key: wishes.key.map(KeyText),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dkim_options_round_trip() {
        let some = |text: &str| Some(text.to_owned());
        let full = MessageDkimOptions {
            selector: some("s"),
            domain: some("d"),
            identity: some("i"),
            query_method: some("q"),
            key_list: some("l"),
            key: some("k").map(KeyText),
        };
        for one in [full, MessageDkimOptions::default()] {
            assert_eq!(read_options(options(&one)), one);
        }
    }
}
