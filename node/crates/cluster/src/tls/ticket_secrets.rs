//! Secrets of session tickets: the node that leads the meta group makes them, and replaces them
//! every week. They are part of the replicated state, so every node has the same ones.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, Changed, TicketSecret};
use tracing::{debug, info};

/// How long a secret is used.
const LIFE: Duration = Duration::from_secs(7 * 86_400);
/// A secret is known so long before it is used, so that all nodes have it by then.
const AHEAD: Duration = Duration::from_secs(6 * 3600);
/// Between looks; the first secret is not waited for as long.
const LOOK_EVERY: Duration = Duration::from_secs(60);
const FIRST_LOOKS: Duration = Duration::from_millis(250);
/// A proposal that takes longer is made again later.
const STEP: Duration = Duration::from_secs(10);

/// Keeps the secrets fresh for as long as the node runs.
pub async fn run(meta: Arc<dyn Meta>) {
    let mut cluster = meta.cluster();
    loop {
        let newest = cluster.borrow_and_update().ticket_secrets.last().map(|secret| secret.from);
        // Also where another node leads: it tells the log of a clock that is wrong.
        let now = meta.now();
        let leads = meta.leader(GroupId::META) == Some(meta.me());
        if leads && let Some(from) = due(now, newest) {
            propose(meta.as_ref(), from).await;
        }
        let pause = if newest.is_none() { FIRST_LOOKS } else { LOOK_EVERY };
        let changed = tokio::time::timeout(pause, cluster.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            return;
        }
    }
}

/// A secret that is refused or lost is made again at the next look: nothing was said of it.
async fn propose(meta: &dyn Meta, from: Timestamp) {
    let secret = TicketSecret { secret: rand::random(), from };
    let changing = meta.change(Change::add_ticket_secret(&secret));
    match tokio::time::timeout(STEP, changing).await {
        Ok(Ok(Changed::Done | Changed::Number(_))) => {
            info!("session tickets have a new secret, used from {from}");
        }
        Ok(Ok(Changed::Refused)) => debug!("another node was quicker with a ticket secret"),
        Ok(Err(error)) => debug!("no new ticket secret: {error}"),
        Err(_) => debug!("no new ticket secret in time"),
    }
}

/// From when a new secret is to be used, if it is time to make one.
fn due(now: Timestamp, newest: Option<Timestamp>) -> Option<Timestamp> {
    match newest {
        None => Some(now),
        Some(newest) if newest + LIFE <= now + AHEAD => Some((newest + LIFE).max(now + AHEAD)),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_replaced_weekly_and_made_some_hours_ahead() {
        let start = Timestamp(1_800_000_000_000);
        let hours = |hours: u64| start + Duration::from_secs(hours * 3600);
        assert_eq!(due(start, None), Some(start), "the first one is needed at once");
        for (now, next) in [
            (0, None),
            (7 * 24 - 7, None),
            (7 * 24 - 6, Some(7 * 24)),
            // Nobody led at the right time: the others get their hours all the same.
            (7 * 24 - 2, Some(7 * 24 + 4)),
            (30 * 24, Some(30 * 24 + 6)),
        ] {
            assert_eq!(due(hours(now), Some(start)), next.map(hours), "after {now} h");
        }
        assert_eq!(due(hours(7 * 24 - 6), Some(hours(7 * 24))), None, "it is made once");
    }
}
