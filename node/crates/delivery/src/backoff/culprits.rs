//! Remembers which source address each message has caused to be disabled, so that one message
//! cannot disable a second address.
//!
//! A reply that seems to block the address may be caused by the message, which would then get the
//! same reply from every address and disable them all. The fact is looked up in three places, since
//! none is always available: this node's memory, the replicated reason of the disabled address
//! (after a failover or restart), and the reason of the message's last deferral (once that address
//! has been enabled again).

use std::collections::BTreeMap;
use std::net::IpAddr;

use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;
use convoy_message::Reason;
use convoy_proto::text_codec::names_culprit;
use convoy_state::meta::throttle::Throttles;
use convoy_state::model::OpenRecipient;

/// Maximum number of messages remembered. The oldest one is forgotten first.
const MESSAGES_MAX: usize = 10_000;

/// The message that got a reply, with the recipients of its transaction.
#[derive(Clone, Copy)]
pub(crate) struct Culprit<'a> {
    pub(crate) id: MessageId,
    pub(crate) waiting: &'a [OpenRecipient],
}

/// The address that each message has disabled through this node.
#[derive(Debug, Default)]
pub(super) struct Culprits(Mutex<BTreeMap<MessageId, IpAddr>>);

impl Culprits {
    /// The one address that the message may disable. If it has disabled none, that becomes
    /// `source`.
    pub(super) fn address_of(
        &self,
        culprit: Culprit<'_>,
        source: IpAddr,
        replicated: &Throttles,
    ) -> IpAddr {
        let mut known = self.0.lock();
        if known.len() >= MESSAGES_MAX && !known.contains_key(&culprit.id) {
            known.pop_first();
        }
        *known.entry(culprit.id).or_insert_with(|| recorded(culprit, replicated).unwrap_or(source))
    }
}

fn recorded(Culprit { id, waiting }: Culprit<'_>, replicated: &Throttles) -> Option<IpAddr> {
    let of_deferral = |waiting: &OpenRecipient| {
        let Reason::HasDisabled(address) = waiting.reason? else { return None };
        Some(address)
    };
    waiting.iter().find_map(of_deferral).or_else(|| {
        let named = replicated.all().find(|(_, setting)| names_culprit(&setting.reason, id));
        named?.0.source
    })
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_state::meta::throttle::{ThrottleExpiry, ThrottleTarget};

    use super::*;
    use crate::backoff::mode_change;

    #[test]
    fn each_record_alone_protects_the_second_address() {
        let [first, second] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let culprit = Culprit { id: MessageId(7), waiting: &[] };
        let bystander = Culprit { id: MessageId(8), waiting: &[] };
        let (memory, nothing) = (Culprits::default(), Throttles::default());
        assert_eq!(memory.address_of(culprit, first, &nothing), first);
        assert_eq!(memory.address_of(culprit, second, &nothing), first);
        assert_eq!(memory.address_of(bystander, second, &nothing), second);

        let mut replicated = Throttles::default();
        let reason = format!("blocked{}", convoy_proto::text_codec::culprit_suffix(culprit.id));
        let setting = mode_change(true, ThrottleExpiry::Never, Timestamp(0), &reason);
        let target = ThrottleTarget::of(&"a.example/v".parse().unwrap(), Some(first));
        replicated.apply(target, setting, None).unwrap();
        assert_eq!(Culprits::default().address_of(culprit, second, &replicated), first);
        assert_eq!(Culprits::default().address_of(bystander, second, &replicated), second);

        let waiting = [OpenRecipient {
            recipient: 0,
            due: Timestamp(0),
            attempts: 1,
            first_attempt_at: None,
            last: None,
            reason: Some(Reason::HasDisabled(first)),
            limited_deferrals: 0,
            postponed_for: None,
            held: false,
            unknown: None,
            priority: convoy_message::priority::DEFAULT,
        }];
        let deferred = Culprit { waiting: &waiting, ..culprit };
        assert_eq!(Culprits::default().address_of(deferred, second, &nothing), first);
    }
}
