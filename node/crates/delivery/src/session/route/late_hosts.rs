//! Hosts whose addresses were not yet known when an attempt began. An attempt starts as soon as the
//! most preferred host has an address, and waits for slower lookups only if the known hosts fail
//! or do not answer.

use std::collections::VecDeque;
use std::net::SocketAddr;

use convoy_base::clock::monotonic;
use convoy_dns::mx_route::{AwaitedLookups, Candidate, Route};

use crate::observe::trace::{LineKind, Transcript};
use crate::route::plan::{self, NoRoute};
use crate::session::context::SessionContext;
use crate::session::opening::Requirements;
use crate::session::sending_node::SendingNode;

/// The part of a route that is still being resolved.
pub(super) struct LateHosts<'a> {
    session: &'a SessionContext,
    sender: &'a SendingNode<'a>,
    transcript: &'a Transcript,
    purpose: Requirements<'a>,
    /// The addresses that have been handed out.
    known: Vec<SocketAddr>,
    /// Whether some lookups are unfinished.
    pub(super) is_partial: bool,
    /// Whether a late host was left out because it is being skipped.
    some_skipped: bool,
    /// How many more addresses `mx-connection-attempts` allows in this attempt.
    pub(super) left: usize,
}

impl<'a> LateHosts<'a> {
    /// Plans the route. Returns the candidates that are known first, and the source of later ones.
    pub(super) async fn plan(
        sender: &'a SendingNode<'a>,
        transcript: &'a Transcript,
        purpose: Requirements<'a>,
    ) -> Result<(Vec<Candidate>, Self), NoRoute> {
        let session = sender.session;
        let most = session.settings.mx_connection_attempts;
        let left = most.and_then(|most| usize::try_from(most).ok()).unwrap_or(usize::MAX);
        let mut late = Self {
            session,
            sender,
            transcript,
            purpose,
            known: Vec::new(),
            is_partial: false,
            some_skipped: false,
            left,
        };
        let mut route = late.route(AwaitedLookups::ForFirstExcept(&[])).await?;
        // A retry continues with the hosts that earlier attempts left out, so it needs all of them.
        if route.is_partial && session.failures > 0 && route.candidates.len() >= left {
            route = late.route(AwaitedLookups::ForAll).await?;
        }
        Ok((late.take(route), late))
    }

    /// The next candidate to try. When `planned` is exhausted and `may_wait` is set, waits for the
    /// unfinished lookups and refills it.
    pub(super) async fn next(
        &mut self,
        planned: &mut VecDeque<Candidate>,
        may_wait: bool,
    ) -> Option<Candidate> {
        self.left = self.left.checked_sub(1)?;
        while planned.is_empty() && may_wait {
            planned.extend(self.more().await?);
        }
        planned.pop_front()
    }

    /// Waits for the next unfinished lookup, and returns the candidates that it adds. Returns
    /// `None` if there is none, or if the route no longer resolves. This method is cancel safe.
    pub(super) async fn more(&mut self) -> Option<Vec<Candidate>> {
        if !self.is_partial {
            return None;
        }
        let mut route = self.route(AwaitedLookups::ForFirstExcept(&self.known)).await.ok()?;
        if let Some(domain) = self.purpose.domain {
            attach_domain_policy(self.session, domain, &mut route.candidates).await;
        }
        let mut added = self.take(route);
        self.is_partial &= !added.is_empty();
        self.log(&added);
        let skipped = &self.session.skipped;
        let resolved = added.len();
        added.retain(|one| skipped.get(one.address, monotonic()).is_none());
        added.retain(|one| !self.purpose.tried.contains(&one.address));
        self.some_skipped |= added.len() < resolved;
        Some(added)
    }

    /// Writes candidates to the transcript.
    pub(super) fn log(&self, candidates: &[Candidate]) {
        for Candidate { host, address, preference, .. } in candidates {
            let text = format!("resolved {}: {preference} {host} {address}", self.domain());
            self.transcript.write(LineKind::Resolution, &text);
        }
    }

    /// Whether the route may have hosts that were not handed out, and that may accept mail later.
    pub(super) const fn has_untried(&self) -> bool {
        self.is_partial || self.some_skipped
    }

    /// Returns the candidates of `route` that have not been handed out yet.
    fn take(&mut self, route: Route) -> Vec<Candidate> {
        let Route { mut candidates, is_partial, .. } = route;
        candidates.retain(|one| !self.known.contains(&one.address));
        self.known.extend(candidates.iter().map(|one| one.address));
        self.sender.hosts.lock().clone_from(&self.known);
        self.is_partial = is_partial;
        candidates
    }

    fn domain(&self) -> &'a str {
        self.purpose.domain.unwrap_or(&self.session.mx_domain)
    }

    async fn route(&self, wait: AwaitedLookups<'_>) -> Result<Route, NoRoute> {
        let (config, settings) = (&self.session.config, &self.session.settings);
        let sources = self.session.sources();
        let resolver = self.sender.policy_lookup(self.purpose.require).resolver();
        Box::pin(plan::plan(resolver, config, settings, self.domain(), sources, wait)).await
    }
}

/// Applies the domain's TLS policy to hosts from `smtp-hosts` if they are among its MX hosts, or if
/// the MX lookup fails.
pub(super) async fn attach_domain_policy(
    session: &SessionContext,
    domain: &str,
    candidates: &mut [Candidate],
) {
    if session.settings.smtp_hosts.is_empty() {
        return;
    }
    let mx_hosts = session.shared.routing.mx_cache.of(domain).await;
    let is_one = |host: &str| {
        mx_hosts.as_ref().map_or(true, |mx_hosts| mx_hosts.iter().any(|mx| mx.host == host))
    };
    for candidate in candidates.iter_mut().filter(|candidate| is_one(&candidate.host)) {
        candidate.domain.get_or_insert_with(|| domain.to_owned());
    }
}
