//! Rotation of TLS session ticket secrets. The leader of the meta group generates a new secret
//! every week. Secrets are part of the replicated state, so all nodes have the same ones.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_base::retry::Retry;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, ChangeOutcome, TicketSecret};
use tracing::{debug, info};

/// How long a secret is used.
const SECRET_LIFETIME: Duration = Duration::from_secs(7 * 86_400);
/// A secret is published this long before its first use, so that all nodes have it in time.
const LEAD_TIME: Duration = Duration::from_secs(6 * 3600);
/// How often to check whether a new secret is due. `INITIAL_CHECK_INTERVAL` applies instead until
/// the first secret exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const INITIAL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a proposal, which is then retried later.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Rotates the secrets for as long as the node runs.
pub async fn run(meta: Arc<dyn Meta>) {
    let (mut cluster, mut retry) = (meta.cluster(), Retry::default());
    loop {
        let newest = cluster.borrow_and_update().ticket_secrets.last().map(|secret| secret.from);
        // Call `now` on followers too, because it logs a warning if the local clock is wrong.
        let now = meta.now();
        let leads = meta.leader(GroupId::META) == Some(meta.me());
        if leads
            && retry.is_due()
            && let Some(from) = due(now, newest)
        {
            retry.note("add a session ticket secret", propose(meta.as_ref(), from).await);
        }
        let pause = if newest.is_none() { INITIAL_CHECK_INTERVAL } else { CHECK_INTERVAL };
        let changed = tokio::time::timeout(pause, cluster.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            return;
        }
    }
}

/// Proposes a new secret. If the proposal is rejected or lost, the next check generates another;
/// the secret has not been used anywhere.
async fn propose(meta: &dyn Meta, from: Timestamp) -> Result<(), String> {
    let secret = TicketSecret { secret: rand::random(), from };
    let changing = meta.change(Change::add_ticket_secret(&secret));
    let changed = tokio::time::timeout(PROPOSAL_TIMEOUT, changing).await;
    match changed.map_err(|_| "timed out")?.map_err(|error| error.to_string())? {
        ChangeOutcome::Done | ChangeOutcome::Number(_) => {
            info!("generated a new session ticket secret, in use from {from}");
        }
        ChangeOutcome::Refused => debug!("another node has already added a session ticket secret"),
    }
    Ok(())
}

/// If a new secret is due, returns the time from which it will be used.
fn due(now: Timestamp, newest: Option<Timestamp>) -> Option<Timestamp> {
    match newest {
        None => Some(now),
        Some(newest) if newest + SECRET_LIFETIME <= now + LEAD_TIME => {
            Some((newest + SECRET_LIFETIME).max(now + LEAD_TIME))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_rotated_weekly_and_published_hours_in_advance() {
        let start = Timestamp(1_800_000_000_000);
        let hours = |hours: u64| start + Duration::from_secs(hours * 3600);
        assert_eq!(due(start, None), Some(start), "the first secret is used immediately");
        for (now, next) in [
            (0, None),
            (7 * 24 - 7, None),
            (7 * 24 - 6, Some(7 * 24)),
            // If there was no leader at the due time, the nodes still get the full lead time.
            (7 * 24 - 2, Some(7 * 24 + 4)),
            (30 * 24, Some(30 * 24 + 6)),
        ] {
            assert_eq!(due(hours(now), Some(start)), next.map(hours), "after {now} h");
        }
        assert_eq!(
            due(hours(7 * 24 - 6), Some(hours(7 * 24))),
            None,
            "the next secret is generated only once"
        );
    }
}
