//! Tells the message history what delays a whole queue: failures, back-off mode and limits.

use convoy_base::clock::Timestamp;
use convoy_message::Outcome;
use convoy_schema::delays::{Delay, DelayCause};
use convoy_state::history::delays::report;

use super::Destination;
use super::pacer_request::Pacing;
use super::waits::{Obstacle, RENEWAL, Wait};

impl Destination {
    /// Reports a failure that defers the queue `until` its next attempt.
    pub(super) fn report_failure(&self, outcome: &Outcome, until: Timestamp) {
        let Outcome { status, reply, reason, mta, .. } = outcome;
        let what = if reply.is_empty() { reason } else { reply };
        let text = if mta.is_empty() { what.clone() } else { format!("{mta}: {what}") };
        let delay = report::delay(DelayCause::QueueFailure, (Timestamp::now(), until), &text);
        self.report_delay(Delay { status: status.to_string(), ..delay });
    }

    /// Reports that a queue which had failed has reached a host.
    pub(super) fn report_recovery(&self) {
        self.report_end(DelayCause::QueueFailure);
        if !self.in_backoff {
            // An earlier actor may have reported the mode until the retry time.
            self.report_end(DelayCause::Backoff);
        }
    }

    /// Reports the limits and the mode, if that is due. This is cheap while nothing is delayed.
    pub(super) fn report_delays(&mut self) {
        self.report_wait();
        self.report_backoff();
        if self.narrow.is_some() && self.delays.narrow_until <= Timestamp::now() {
            let (now, text) = (Timestamp::now(), "adaptive shaping limited some domains' mail");
            self.delays.narrow_until = now + RENEWAL;
            self.report_delay(report::delay(DelayCause::Limit, (now, now + RENEWAL * 2), text));
        }
    }

    fn report_backoff(&mut self) {
        if !self.in_backoff {
            if self.delays.backoff_until.take().is_some() {
                self.report_end(DelayCause::Backoff);
            }
            return;
        }
        let now = Timestamp::now();
        let needed = self.reachability.until().map_or(now, |retry| retry.max(now));
        if self.delays.backoff_until.is_some_and(|until| needed < until) {
            return;
        }
        let until = needed + RENEWAL;
        self.delays.backoff_until = Some(until);
        let until = self.mode_until.map_or(until, |end| end.min(until));
        let cluster = self.shared.store.source.restraints();
        let reason = cluster.borrow().restraints.last_word(&self.queue, None).cloned();
        let reason = reason.filter(|it| it.holds).map(|it| it.reason).unwrap_or_default();
        self.report_delay(report::delay(DelayCause::Backoff, (now, until), &reason));
    }

    fn report_wait(&mut self) {
        let obstacle = self.obstacle();
        if obstacle.is_none() && self.delays.wait.is_none() {
            return;
        }
        let now = Timestamp::now();
        let mut wait = self.delays.wait.unwrap_or_else(|| Wait::new(now));
        wait.observe(now, obstacle);
        if wait.is_due(now, obstacle.is_none()) {
            let (from, main) = wait.take_report(now);
            let text = self.describe_obstacle(main);
            self.report_delay(report::delay(DelayCause::Limit, (from, now), &text));
        }
        self.delays.wait = obstacle.map(|_| wait);
    }

    /// What the queue's due mail waits for now, unless that is reported in another way.
    fn obstacle(&self) -> Option<Obstacle> {
        // A read continues a wait, but starts none.
        let has_mail = self.lanes.ready() > 0 || (self.reading && self.delays.wait.is_some());
        if !has_mail || !self.may_work() {
            return None;
        }
        let pacer = &self.shared.content.pacer;
        let awaits_commits =
            || matches!(&self.pacing, Pacing::Waiting(it) if pacer.has_late_commits(&it.lane));
        Some(match self.sessions.len() {
            _ if self.message_hold.is_some() => Obstacle::Rate,
            _ if self.connect_hold.is_some() => Obstacle::NewConnection,
            _ if self.awaits_signers => Obstacle::Signers,
            0 if awaits_commits() => Obstacle::Commits,
            0 if matches!(self.pacing, Pacing::Waiting(_)) => Obstacle::Signers,
            0 => Obstacle::Slot,
            _ if self.sessions.working() == 0 => Obstacle::Connecting,
            _ => Obstacle::EarlierMail,
        })
    }

    fn describe_obstacle(&self, obstacle: Obstacle) -> String {
        let (limits, settings) = (&self.limits, &self.settings);
        let (bounds, others): (Vec<_>, _) = match obstacle {
            Obstacle::EarlierMail => return "mail waited for the queue's busy connections".into(),
            Obstacle::Connecting => return "mail waited for a server to answer".into(),
            Obstacle::Signers => return "mail waited for the CPU to sign earlier mail".into(),
            Obstacle::Commits => return "mail waited for earlier results to be stored".into(),
            Obstacle::Slot => (limits.connections.iter().collect(), "total-max-smtp-out"),
            Obstacle::NewConnection if limits.charged_upfront.is_empty() => {
                return "mail waited until a source address or host allowed a connection".into();
            }
            Obstacle::NewConnection => (limits.charged_upfront.iter().collect(), ""),
            Obstacle::Rate => {
                let has_own = !settings.source_ip_max_msg_rate.is_empty()
                    || !settings.source_ip_max_data_volume_rate.is_empty();
                let of_sources = if has_own { "the rate of a source address" } else { "" };
                let is_shaped = settings.adaptive_shaping.is_some();
                let bounds = limits.messages.iter().chain(&limits.volumes).collect();
                (bounds, if is_shaped { "adaptive shaping" } else { of_sources })
            }
        };
        let mut names: Vec<&str> =
            bounds.iter().filter_map(|bound| bound.key.as_str().split(' ').next()).collect();
        names.extend(Some(others).filter(|name| !name.is_empty()));
        names.dedup();
        format!("mail waited for {}", names.join(" or "))
    }

    fn report_delay(&self, delay: Delay) {
        if self.shared.store.source.keeps_history() {
            self.shared.observer.delays.add(report::of_queue(&self.queue, delay, Timestamp::now()));
        }
    }

    fn report_end(&self, cause: DelayCause) {
        if self.shared.store.source.keeps_history() {
            let now = Timestamp::now();
            let ended = report::of_queue(&self.queue, report::delay(cause, (now, now), ""), now);
            self.shared.observer.delays.add(report::end_of(ended, now));
        }
    }
}
