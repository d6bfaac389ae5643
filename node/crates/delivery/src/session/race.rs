//! Tries the addresses of equally preferred MX hosts in parallel (RFC 8305), so that a dead address
//! does not delay the mail for a whole connection timeout.
//!
//! While an address does not answer, the stages `route` and `connect` run for the next one, its
//! *rival*. The first TCP connection wins. The other attempts are cancelled before their handshakes
//! complete, so the whole race counts as one connection against the limits.
//!
//! A less preferred host joins the race only after a delay, which is short if the preferred
//! addresses have recently failed to answer too.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_dns::happy_eyeballs::ATTEMPT_DELAY;
use convoy_dns::mx_route::Candidate;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep_until, timeout, timeout_at};

use super::connect;
use super::opening::{HostAttempt, HostError};
use super::route::Route;
use crate::observe::trace::LineKind;
use crate::smtp_connection::driver::Driver;

/// How often the limits are checked again for a rival that they have refused.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
/// How long an address that has recently been silent has to answer before a less preferred host is
/// tried. That allows for one lost packet.
const BACKUP_DELAY: Duration = Duration::from_secs(2);
/// The same for any other address, which has had four packets by then. It does not apply if
/// `connect-timeout` is more than twice as long, which it is only if the operator wants to wait.
const FIRST_BACKUP_DELAY: Duration = Duration::from_secs(10);

/// Connects to `first` or to one of its rivals. Returns `None` if no attempt is left running; the
/// route has then recorded the failures.
pub(super) async fn run<'a>(
    route: &mut Route<'a>,
    mut first: HostAttempt<'a>,
) -> Option<(HostAttempt<'a>, Driver)> {
    // A wait for a token or for the connection rate is not the server's delay.
    if let Err(error) = connect::prepare(&mut first).await {
        route.host_failed(&mut first, error);
        return None;
    }
    // The candidates of the running attempts, in the order in which they began.
    let mut unanswered = vec![first.candidate.clone()];
    let mut running = FuturesUnordered::new();
    running.push(attempt(first, None));
    let mut next_at = monotonic() + ATTEMPT_DELAY;
    while !unanswered.is_empty() && !route.is_over() {
        tokio::select! {
            biased;
            Some((mut host, result)) = running.next() => match result {
                Ok(driver) => {
                    won(route, &mut host, unanswered);
                    return Some((host, driver));
                }
                Err(error) => {
                    unanswered.retain(|other| other.address != host.candidate.address);
                    host.count_tls(false);
                    route.host_failed(&mut host, error);
                    next_at = monotonic();
                }
            },
            (rival, lease) = next_rival(route, &unanswered, next_at) => {
                unanswered.push(rival.candidate.clone());
                running.push(attempt(rival, Some(lease)));
                next_at = monotonic() + ATTEMPT_DELAY;
            }
        }
    }
    None
}

/// Opens a TCP connection. A rival has a lease for its socket, and has not been prepared yet.
async fn attempt(
    mut host: HostAttempt<'_>,
    lease: Option<Lease>,
) -> (HostAttempt<'_>, Result<Driver, HostError>) {
    if lease.is_some()
        && let Err(error) = connect::prepare(&mut host).await
    {
        return (host, Err(error));
    }
    let opened = connect::open(&mut host).await;
    (host, opened)
}

/// Waits until `not_before`, and then until the limits allow a connection to a rival of the
/// `unanswered` addresses. This function is cancel safe.
async fn next_rival<'a>(
    route: &mut Route<'a>,
    unanswered: &[Candidate],
    not_before: Instant,
) -> (HostAttempt<'a>, Lease) {
    sleep_until(not_before.into()).await;
    let is_silent = route.were_silent(unanswered);
    let delay = if is_silent { BACKUP_DELAY } else { FIRST_BACKUP_DELAY };
    let is_patient = route.connect_timeout() > 2 * FIRST_BACKUP_DELAY;
    let backups_at = (is_silent || !is_patient).then_some(not_before + delay);
    loop {
        let pending = backups_at.filter(|at| monotonic() < *at);
        let rivals = route.rivals(unanswered, backups_at.is_some() && pending.is_none());
        if rivals.is_empty() {
            match pending {
                Some(at) => drop(timeout_at(at.into(), route.add_late_hosts()).await),
                None => route.add_late_hosts().await,
            }
            continue;
        }
        if let Some(lease) = descriptors::try_lease(Consumer::Outbound) {
            for candidate in rivals {
                if let Some(rival) = route.admit_rival(candidate).await {
                    return (rival, lease);
                }
            }
        }
        if !route.make_room().await {
            let _timed_out = timeout(RECHECK_DELAY, route.add_late_hosts()).await;
        }
    }
}

/// Remembers the addresses that the winner has overtaken. No loser has failed, so each stays in the
/// route in case the winner refuses the mail.
fn won(route: &mut Route<'_>, winner: &mut HostAttempt<'_>, unanswered: Vec<Candidate>) {
    let silent = &winner.session.shared.routing.silent_addresses;
    let mut began_earlier = true;
    for candidate in unanswered {
        if candidate.address == winner.candidate.address {
            began_earlier = false;
            continue;
        }
        if began_earlier {
            silent.insert(candidate.address, monotonic());
        }
        let (host, ip) = (&candidate.host, candidate.address.ip());
        let text = format!("cancelled connecting to {host} ({ip}): another address was faster");
        winner.transcript.write(LineKind::Connection, &text);
        route.put_back(candidate);
    }
    winner.has_other_hosts = route.has_other_hosts();
}
