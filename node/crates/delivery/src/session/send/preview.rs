//! Prepares a message for a preflight check with the steps that a session takes before it sends.
//! Nothing is sent, counted or logged.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::fair_share::Party;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_message::headers::Headers;
use convoy_state::model::{Composed, Excerpt};
use convoy_state::preview::Preview;

use super::personal::{PersonalFields, Purposes};
use super::prepare::signing_job;
use crate::content::workers::Cost;
use crate::context::SharedContext;
use crate::route::plan;
use crate::session::outgoing::LoadedBatch;

/// The message as it would leave `queue` for its first recipient, if the server offers 8BITMIME.
/// Returns `None` if it has no recipient, or if the signing job fails.
pub(crate) async fn preview(
    shared: &SharedContext,
    Composed { mut envelope, body, .. }: Composed,
    queue: &QueueName,
) -> Option<Preview> {
    let config = shared.config.load_full();
    let (settings, vmta) = (config.queue(&queue.domain, &queue.vmta), queue.vmta.as_str());
    envelope.recipients.truncate(1);
    let recipient = envelope.recipients.first()?.address.clone();
    // The locator is only a key in the detached signer's cache.
    let stored = Excerpt::new(Locator { group: GroupId(0), index: 0, slot: 0 }, envelope, vec![0]);
    let rules = (&*config, &*settings);
    let mut loaded = LoadedBatch::new(rules, vmta, stored, Vec::new(), body, Timestamp::now());
    if let Some(purposes) = Purposes::of(shared, &loaded.stored.envelope)
        && let Some(fields) = PersonalFields::of(rules, purposes, &loaded)
    {
        // With the cluster's secret, the tokens would let the caller unsubscribe any address.
        fields.insert(&rand::random(), &recipient, &mut loaded)?;
    }
    let signer = Arc::new(shared.content.signer.detached());
    let offers_8bit = !settings.ignore_8bitmime;
    let job = signing_job(&signer, (Arc::clone(&config), settings), queue, offers_8bit, &loaded);
    let (adapted, signatures) = match job {
        Some((_, job)) => {
            shared.content.workers.run(Cost::Slow, &Party::Operator, job).await.ok()?
        }
        None => Default::default(),
    };
    loaded.adapted = adapted;
    let (section, rest) = loaded.pieces();
    let sources = config.source_hosts(vmta).iter();
    Some(Preview {
        sender: loaded.stored.envelope.sender,
        sources: sources.map(|one| (one.address, plan::helo(&config, vmta, Some(one)))).collect(),
        helo: plan::helo(&config, vmta, None),
        message: [signatures.fields.as_bytes(), &section, &rest].concat().into(),
        signatures: Headers::parse(signatures.fields.as_bytes()).fields().count(),
        unsigned: signatures.missing().map(str::to_owned).collect(),
        held: signatures.held.as_ref().map(ToString::to_string),
    })
}
