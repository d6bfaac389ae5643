//! STARTTLS or implicit TLS with one host: applies the TLS policy, performs the handshake and
//! evaluates the certificate.

use convoy_base::clock::{Timestamp, monotonic};
use convoy_dns::mx_route::Candidate;
use convoy_message::Status;
use convoy_smtp::client::{Failure, Phase};
use convoy_state::activity::EventKind;
use convoy_tls::connector::{Established, HandshakeError, HandshakeFailure};
use convoy_tls::policy::{
    Decision, Event, HandshakeResult, PlaintextReason, RequiredVerification, ServerAuthentication,
    SkipHost, Step, TlsRptResult,
};

use super::host::{AttemptError, HostAttempt};
use super::hosts::deferred;
use super::tls_skip::{to_queue_failure, with_detail};
use crate::observe::trace::LineKind;
use crate::outcome::classify;
use crate::route::connection::{Driver, Stream};

impl HostAttempt<'_> {
    /// Applies the TLS policy's decision for `event`. `why` describes the event in detail.
    pub(crate) async fn decide(
        &mut self,
        driver: &mut Driver,
        event: Event,
        why: &str,
    ) -> Result<(), AttemptError> {
        match self.decision(event, why) {
            Ok(Step::StartTls) => driver.client.start_tls(monotonic()),
            Ok(_) => driver.client.proceed(monotonic()),
            Err(failure) => {
                // The SMTP session itself is healthy, so end it with QUIT.
                driver.quit().await;
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Evaluates the policy for `event`. Returns the next step, or an error if this connection must
    /// be abandoned.
    fn decision(&mut self, event: Event, why: &str) -> Result<Step, AttemptError> {
        let Decision { step, told: rpt_result } = self.tls_policy.decide(event);
        self.observed.decided(event, step, why);
        self.report_tls(rpt_result, why);
        match step {
            Step::StartTls | Step::GoOn => {}
            Step::ClearHere(clear) => {
                self.path.verdict = clear.words();
                let text = format!("tls:{}", self.tls_policy.plaintext_reason(clear));
                self.transcript.write(LineKind::Tls, &text);
            }
            Step::ClearOnNewConnection(clear) => {
                return Err(self.fall_back_to_plaintext(clear, why));
            }
            Step::Leave(leave) => return Err(self.policy_failure(leave, event, why)),
        }
        Ok(step)
    }

    /// Handles a TLS failure for which the policy allows a plaintext fallback.
    fn fall_back_to_plaintext(&mut self, clear: PlaintextReason, why: &str) -> AttemptError {
        let text = format!("TLS with {} failed, falling back to plaintext: {why}", self.mta());
        self.transcript.write(LineKind::Tls, &format!("tls:{text}"));
        self.session.shared.observer.status.event(
            &self.session.queue,
            EventKind::Queue,
            Timestamp::now(),
            &text,
        );
        self.broken = Some(why.to_owned());
        if self.session.failures > 0 {
            // The queue has failed before, so list the host as having broken TLS now, without
            // waiting for plaintext to succeed. Otherwise a server that refuses an immediate second
            // connection would never get its mail.
            self.remember_broken();
        }
        AttemptError::RetryInPlaintext(clear)
    }

    /// Adds the host to the list of hosts with broken TLS. Normally this is called only after a
    /// plaintext connection has worked. A host that has just gone down fails with and without TLS,
    /// and if it were listed, it would be sent mail in plaintext long after it has recovered.
    pub(crate) fn remember_broken(&mut self) {
        let Some(why) = self.broken.take() else { return };
        let memory = self.session.config.server.tls_broken_host_memory;
        let verifies = self.tls_policy.situation.rule().demand != RequiredVerification::Nothing;
        let Candidate { host, address, .. } = &self.candidate;
        self.session.shared.tls.broken_hosts.remember(*address, verifies, host, &why, memory);
    }

    fn policy_failure(&self, leave: SkipHost, event: Event, why: &str) -> AttemptError {
        let reason = with_detail(&leave.text(), why);
        self.transcript.write(LineKind::Tls, &format!("tls:{reason}"));
        let set_aside = self.tls_policy.situation.set_aside().decide(event);
        let failure = to_queue_failure(leave, reason, self.mta());
        if matches!(set_aside.step, Step::Leave(_)) {
            AttemptError::Failed(failure)
        } else {
            AttemptError::DomainPolicy(failure)
        }
    }

    /// Records a TLS-RPT event for the domain's owner. A success is held back until the server has
    /// replied inside TLS.
    fn report_tls(&mut self, rpt_result: TlsRptResult, why: &str) {
        self.tls_result = (rpt_result, why.to_owned());
        let to = self.candidate.address.ip();
        let reached = Some((to, self.path.source_ip.parse().ok()));
        let domain = &self.session.queue.domain;
        let event = self.tls_policy.event(&self.candidate, domain, reached, rpt_result, why);
        match rpt_result {
            TlsRptResult::Success => self.success = event,
            TlsRptResult::Nothing | TlsRptResult::Failure(_) => {
                event.into_iter().for_each(|event| self.session.shared.tls.reports.note(event));
            }
        }
    }

    /// Reports the pending TLS-RPT success, if any, now that the server has replied inside TLS.
    pub(crate) fn confirm_tls_success(&mut self) {
        self.success
            .take()
            .into_iter()
            .for_each(|event| self.session.shared.tls.reports.note(event));
    }

    pub(crate) async fn handshake(&mut self, driver: &mut Driver) -> Result<(), AttemptError> {
        let failed = Event::HandshakeFailed;
        let connector = match self.session.shared.tls.connectors.get(&self.session.settings.tls) {
            Ok(connector) => connector,
            Err(error) => {
                tracing::error!("cannot use the TLS settings of {}: {error}", self.session.queue);
                return self.decision(failed, &error.to_string()).map(drop);
            }
        };
        let Stream::Plain(stream) = std::mem::replace(&mut driver.stream, Stream::None) else {
            return self.decision(failed, "no connection").map(drop);
        };
        let check = self.tls_policy.check();
        let name = self.tls_policy.server_name(&self.candidate);
        let kept = self.session.settings.reuse_ssl_session.then_some(self.candidate.address);
        let handshake = match connector.handshake(name, kept, &check) {
            Ok(handshake) => handshake,
            Err(error) => return self.decision(error.event(), &error.to_string()).map(drop),
        };
        self.offered = handshake.offered();
        let limit = self.tls_policy.handshake_timeout(&self.session.settings);
        match tokio::time::timeout(limit, handshake.run_watched(stream)).await {
            Ok(Ok((stream, established))) => {
                self.offered = self.offered.take().filter(|_| established.resumed);
                self.secured(established)?;
                driver.stream = Stream::Tls(Box::new(stream));
                driver.tls_started(self.tls_policy.is_implicit);
                Ok(())
            }
            Ok(Err(error)) if driver.is_tunnel_broken() => {
                Err(AttemptError::TunnelBroken(error.to_string()))
            }
            Ok(Err(failure)) => self.handshake_ended(&failure),
            Err(_) => self.handshake_failed(failed, "timed out"),
        }
    }

    /// Handles a handshake that the server, a proxy or rustls has ended.
    fn handshake_ended(&mut self, failure: &HandshakeFailure) -> Result<(), AttemptError> {
        let is_closed = matches!(failure.error, HandshakeError::Closed | HandshakeError::Io(_));
        if let Some(error) =
            self.closed_by_proxy().filter(|_| is_closed && self.tls_policy.is_implicit)
        {
            return Err(error);
        }
        self.observed.incompatibility = failure.incompatibility;
        self.handshake_failed(failure.error.event(), &failure.to_string())
    }

    /// The error for a connection that was closed before the server sent anything, if it goes
    /// through a proxy. That is how a proxy reports an unreachable server or a refused connection.
    fn closed_by_proxy(&self) -> Option<AttemptError> {
        let server = &self.sources.origin().proxy()?.server;
        let reason = format!("proxy {server} closed the connection before a greeting");
        Some(AttemptError::Failed(deferred(Status(4, 4, 1), reason)))
    }

    /// Handles a TLS failure. If session resumption was attempted, that may be the cause, so a full
    /// handshake is tried before the host's TLS is judged.
    fn handshake_failed(&mut self, event: Event, why: &str) -> Result<(), AttemptError> {
        let Some(offered) = self.offered.take() else { return self.decision(event, why).map(drop) };
        offered.failed();
        self.observed.failed("session not resumed", why);
        let text = format!("session resumption failed, reconnecting for a full handshake: {why}");
        self.transcript.write(LineKind::Tls, &format!("tls:{text}"));
        Err(AttemptError::ResumptionFailed)
    }

    /// Checks a completed handshake against the TLS policy.
    fn secured(&mut self, established: Established) -> Result<(), AttemptError> {
        let Established { summary, certificate, verdict, fault, record, seen, .. } = &established;
        self.transcript.write(LineKind::Tls, &format!("tls:{summary}"));
        self.transcript.write(LineKind::Tls, &format!("tls:{certificate}"));
        let by = record.as_ref().map(|record| format!(" by TLSA {record}")).unwrap_or_default();
        let why = fault.as_ref().map(|fault| format!(": {fault}")).unwrap_or_default();
        self.transcript.write(LineKind::Tls, &format!("tls:{verdict}{by}{why}"));
        let detail = fault.as_ref().map(ToString::to_string).unwrap_or_default();
        self.decision(Event::Secured(*seen), &detail)?;
        self.proof = match seen {
            HandshakeResult::Matched => ServerAuthentication::Tlsa,
            HandshakeResult::Verified => ServerAuthentication::Chain,
            HandshakeResult::Unverified(_) => ServerAuthentication::Encrypted,
        };
        self.path.verdict = verdict.word();
        self.path.group = established.group;
        self.observed.encrypted(&established);
        self.path.tls = Some(established.info);
        Ok(())
    }

    /// Classifies a failure of the SMTP session.
    pub(crate) fn failed(&mut self, failure: &Failure) -> AttemptError {
        if self.tls_policy.is_broken_by(failure, self.path.tls.is_some()) {
            // The handshake seemed to succeed but did not, so discard its results.
            self.success = None;
            (self.path.tls, self.path.verdict, self.path.group) = (None, "", "");
            if let Err(failure) =
                self.handshake_failed(Event::HandshakeFailed, &failure.to_string())
            {
                return failure;
            }
        }
        self.confirm_tls_success();
        if matches!(failure, Failure::Closed { phase: Phase::Greeting, .. })
            && self.path.tls.is_none()
            && let Some(error) = self.closed_by_proxy()
        {
            return error;
        }
        if let Failure::Greeting(greeting) = failure
            && greeting.is_permanent()
            && self.session.config.is_queue_target(&self.session.queue.domain)
        {
            return AttemptError::Failed(classify::refused_by_smart_host(greeting, &self.mta()));
        }
        AttemptError::Failed(classify::session(failure, &self.mta(), &self.session.settings))
    }
}
