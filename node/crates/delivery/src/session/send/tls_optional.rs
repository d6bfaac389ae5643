//! Messages with `TLS-Required: no` (RFC 8689 3) in a queue that waits because of what the recipient's
//! domain asks of encryption: they go all the same, over a session of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::RequireTls;

use super::prefetch::{Given, Supply};
use super::transfer::{self, After, Transferred};
use crate::destination::claims::Claim;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::scheduler::tls_blocked::{self, Exempt};
use crate::session::Spec;
use crate::session::connect::hosts::{self, Link, Purpose};
use crate::session::result::pending::Recordings;

/// A message may be in somebody's hands for a moment: the queue is gone through for old ones, too.
const TAKEN_FOR: Duration = Duration::from_millis(20);
/// After so many looks it is somebody else's.
const LOOKS_MAX: usize = 100;

/// What became of a message.
enum Sent {
    /// The queue knows its results.
    Reported,
    /// It waits for the next attempt.
    Left,
    /// The same, and so do all others.
    Over,
}

/// Sends them all, those included that come meanwhile.
pub(crate) async fn deliver(spec: &Spec) {
    spec.env.held_up.put(&spec.queue);
    let (mut link, mut left) = (None, BTreeMap::new());
    while !spec.env.is_stopping() {
        let found = tls_blocked::search(&spec.env, &spec.queue).await;
        if found.is_empty() || !send_all(spec, &mut link, &found, &mut left).await {
            break;
        }
    }
    for (group, due) in left {
        spec.env.held_up.leave(&spec.queue, group, due);
    }
    if let Some(link) = &mut link {
        link.leave().await;
    }
}

/// False when no more can be sent for now. `left` gets the first due time of what was not sent.
async fn send_all(
    spec: &Spec,
    link: &mut Option<Link>,
    found: &[Exempt],
    left: &mut BTreeMap<GroupId, Timestamp>,
) -> bool {
    let mut is_over = false;
    for message in found {
        let sent = if is_over { Sent::Over } else { send(spec, link, message).await };
        is_over = matches!(sent, Sent::Over);
        if !matches!(sent, Sent::Reported) {
            let first = left.entry(message.locator.group).or_insert(message.due);
            *first = message.due.min(*first);
        }
    }
    !is_over
}

/// Sends one, over the session that there is or a new one.
async fn send(spec: &Spec, kept: &mut Option<Link>, message: &Exempt) -> Sent {
    let purpose = Purpose::messages(RequireTls::NotRequired);
    loop {
        let Some(claim) = claim(spec, message).await else { return Sent::Left };
        let was_kept = kept.is_some();
        let mut link = match kept.take() {
            Some(link) => link,
            // The destination has heard already why the queue waits.
            None => match Box::pin(hosts::open(spec, purpose)).await {
                Ok((link, _)) => link,
                Err(_) => return Sent::Over,
            },
        };
        let batch = Batch::new(message.term, message.due, claim);
        let (mut supply, mut recordings) = (Supply::default(), Recordings::default());
        let given = Given::Batch(batch);
        let sending = transfer::transfer(spec, &mut link, given, &mut supply, &mut recordings);
        let Transferred { result, after } = Box::pin(sending).await;
        if !recordings.all().await {
            return Sent::Over;
        }
        let is_ready = matches!(after, After::Ready);
        if is_ready {
            *kept = Some(link);
        } else {
            link.leave().await;
            spec.env.limits.give_back(&spec.permit, &link.places);
        }
        match result {
            BatchEnd::Reported { .. } => return Sent::Reported,
            BatchEnd::SetAside => return Sent::Left,
            // Some recipients are for another transaction, or the server has ended a connection that
            // was good for the messages before.
            BatchEnd::NotTried if is_ready || (was_kept && matches!(after, After::Closed)) => {}
            BatchEnd::NotTried | BatchEnd::Lost => return Sent::Over,
        }
    }
}

/// Takes a message over; none when somebody else keeps it.
async fn claim(spec: &Spec, message: &Exempt) -> Option<Claim> {
    for _ in 0..LOOKS_MAX {
        let recipients = message.recipients.iter().copied();
        if let Some(claim) = spec.env.claims.take(message.locator, recipients) {
            return Some(claim);
        }
        tokio::time::sleep(TAKEN_FOR).await;
    }
    None
}
