//! Supplies further addresses of a queue's hosts (*rivals*) to `session::race`, which tries them in
//! parallel while the first address does not answer.
//!
//! If a limit or the TLS policy does not allow a rival now, no failure is recorded, and the address
//! is tried later in its normal order. All methods are cancel safe.

use convoy_base::clock::monotonic;
use convoy_dns::mx_route::Candidate;

use super::Route;
use crate::session::opening::HostAttempt;
use crate::session::secure::tls_skip::check_policy;
use crate::session::source_ip::SourceSelector;
use crate::tls::policy_lookup::HostTlsPolicy;

impl<'a> Route<'a> {
    /// Whether none of the candidates has answered an earlier attempt.
    pub(crate) fn were_silent(&self, candidates: &[Candidate]) -> bool {
        let silent = &self.session.shared.routing.silent_addresses;
        candidates.iter().all(|one| silent.contains(one.address, monotonic()))
    }

    pub(crate) fn connect_timeout(&self) -> std::time::Duration {
        self.session.settings.connect_timeout
    }

    /// The untried addresses with the same preference as the `unanswered` ones, or `with_backups`
    /// of any preference. They include those that a limit has refused earlier.
    pub(crate) fn rivals(
        &mut self,
        unanswered: &[Candidate],
        with_backups: bool,
    ) -> Vec<Candidate> {
        let is_rival = |one: &Candidate| {
            let is_peer = |it: &Candidate| with_backups || it.preference == one.preference;
            unanswered.iter().all(|it| is_peer(it) && it.address != one.address)
        };
        for candidate in std::mem::take(&mut self.throttled).into_iter().filter(is_rival) {
            self.put_back(candidate);
        }
        let may_try = self.late.left > 0;
        self.candidates.iter().filter(|one| may_try && is_rival(one)).cloned().collect()
    }

    /// Begins an attempt at one of [`Self::rivals`], if its TLS policy and the limits allow it now.
    pub(crate) async fn admit_rival(&mut self, candidate: Candidate) -> Option<HostAttempt<'a>> {
        let Self { session, sender, transcript, rotation, require, .. } = *self;
        let tls_policy = HostTlsPolicy::look_up(sender.policy_lookup(require), &candidate).await;
        tls_policy.situation.admits().ok()?;
        let default = self.default_origin(candidate.address).await?;
        let choice = SourceSelector::of_rival(sender, default, &candidate, rotation).await?;
        // The policy admits the host, so this only writes the transcript.
        check_policy(&tls_policy, session, &candidate, transcript);
        self.candidates.retain(|other| *other != candidate);
        self.late.left = self.late.left.saturating_sub(1);
        Some(HostAttempt::new(sender, candidate, choice, transcript, tls_policy, true))
    }

    /// Waits until a slow lookup ends, and adds its addresses. Never resolves if there is none.
    pub(crate) async fn add_late_hosts(&mut self) {
        let Some(added) = self.late.more().await else { return std::future::pending().await };
        for candidate in added {
            self.insert(candidate);
        }
    }

    /// Closes an idle connection of another queue that keeps a rival waiting, if there is one.
    pub(crate) async fn make_room(&self) -> bool {
        self.session.shared.limits.make_room(&self.session.permit).await
    }

    /// Returns a candidate that has been handed out, but has not had its full attempt.
    pub(crate) fn put_back(&mut self, candidate: Candidate) {
        self.late.left = self.late.left.saturating_add(1);
        self.insert(candidate);
    }

    /// Inserts a candidate after the others of its preference.
    fn insert(&mut self, candidate: Candidate) {
        let later = self.candidates.iter().position(|one| one.preference > candidate.preference);
        self.candidates.insert(later.unwrap_or(self.candidates.len()), candidate);
    }
}
