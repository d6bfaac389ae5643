//! Stage 3, secure: takes a new connection through the greeting, EHLO, TLS and AUTH. It applies the
//! TLS policy, performs the handshake of STARTTLS or implicit TLS, and evaluates the certificate.

mod login;
pub(super) mod tls_skip;

use convoy_base::clock::monotonic;
use convoy_config::model::reply_table::Cause;
use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Status};
use convoy_smtp::client::{Event, Failure, Phase};
use convoy_tls::connector::{Established, HandshakeError, HandshakeFailure};
use convoy_tls::policy::{
    self, Decision, HandshakeResult, PlaintextReason, ReuseError, ServerAuthentication, SkipHost,
    Step, TlsRptResult,
};

use self::tls_skip::{to_queue_failure, with_detail};
use super::opening::{AttemptError, HostAttempt, HostError};
use super::replies;
use crate::observe::trace::LineKind;
use crate::outcome::classify;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::QueueFailure;
use crate::smtp_connection::SmtpConnection;
use crate::smtp_connection::driver::{Driver, Stream};
use crate::tls::post_quantum;

/// Secures a connection on which the greeting comes next. Returns the extensions that the server
/// has offered.
pub(super) async fn negotiate(
    host: &mut HostAttempt<'_>,
    driver: &mut Driver,
) -> Result<Vec<String>, AttemptError> {
    host.path.situation = Some(host.tls_policy.situation);
    host.prepare_login(&mut driver.client);
    if host.tls_policy.is_implicit {
        host.transcript.write(LineKind::Tls, "tls:starting implicit TLS");
        Box::pin(host.handshake(driver)).await?;
    }
    host.converse(driver).await
}

/// Records that the host has accepted a session, and checks that the connection is secure enough
/// for the mail that it was opened for.
pub(super) async fn accept(
    host: &mut HostAttempt<'_>,
    link: SmtpConnection,
) -> Result<SmtpConnection, HostError> {
    host.remember_broken();
    if host.path.tls.is_some() {
        host.session.shared.tls.broken_hosts.succeeded(host.candidate.address);
    }
    if host.session.has_credentials() {
        host.session.shared.tls.unverified_logins.lock().remove(&host.session.queue);
    }
    host.login.succeeded();
    host.check_requiretls(link).await.map_err(|failure| host.ended(failure, false))
}

impl HostAttempt<'_> {
    /// Drives the SMTP client until the server is ready for mail. Returns the extensions that it
    /// has offered.
    async fn converse(&mut self, driver: &mut Driver) -> Result<Vec<String>, AttemptError> {
        if let Some(why) = self.in_clear {
            self.path.verdict = why.words();
            self.transcript.write(LineKind::Tls, &format!("tls:{why}"));
        }
        let (mut names, mta) = (Vec::<String>::new(), self.mta());
        loop {
            let event = driver.event().await;
            let failure = if let Event::Failed(failure) = &event { Some(failure) } else { None };
            if failure.is_none() {
                self.confirm_tls_success();
            }
            let (connection, mut was_refused) = ((&mut *driver, self.local), false);
            let count = |verdict: &Verdict| {
                was_refused = true;
                self.count_failure(verdict.clone());
            };
            let verdict =
                replies::judge_outside_transaction(self.session, connection, &mta, failure, count);
            self.was_refused = was_refused;
            if let Some(failure) = driver.matched_action().cloned() {
                if driver.client.may_quit() {
                    driver.quit().await;
                }
                return Err(AttemptError::Failed(failure));
            }
            match event {
                Event::Hello => {
                    for name in &driver.client.extensions().names {
                        if !names.contains(name) {
                            names.push(name.clone());
                        }
                    }
                    if self.in_clear.is_some() || self.path.tls.is_some() {
                        driver.client.proceed(monotonic());
                    } else {
                        let event = match driver.client.extensions().starttls {
                            true => policy::Event::Offered,
                            false => policy::Event::NotOffered,
                        };
                        self.decide(driver, event, "").await?;
                    }
                }
                Event::TlsRefused(answer) => {
                    let answer = answer.to_string();
                    self.decide(driver, policy::Event::Refused, &answer).await?;
                }
                Event::StartTls => self.handshake(driver).await?,
                Event::Ready => return Ok(names),
                Event::Failed(failure) if driver.is_interrupted() => {
                    return Err(AttemptError::Interrupted(failure.to_string()));
                }
                Event::Failed(failure) => {
                    let verdict = verdict.expect("a failure has a verdict");
                    return Err(self.end_failed(driver, &failure, verdict).await);
                }
                // The SMTP client emits these events only after it has been given a message or
                // asked to quit.
                Event::Finishing | Event::Done(_) | Event::Next | Event::Closed => {
                    let failure = Failure::TimedOut(Phase::Idle);
                    let verdict = replies::of_failure(self.session, &mta, &failure);
                    return Err(self.failed(driver, &failure, verdict));
                }
            }
        }
    }

    /// Ends a session that has failed before it was ready.
    async fn end_failed(
        &mut self,
        driver: &mut Driver,
        failure: &Failure,
        verdict: Verdict,
    ) -> AttemptError {
        if driver.client.may_quit() {
            driver.quit().await;
        }
        if self.sources.origin().proxy().is_none() {
            replies::count_dropped_greeting(self.session, driver, &verdict);
        }
        let of_login = self.login_failed(driver.client.auth_report(), failure).await;
        let is_explained =
            verdict.throttle.is_some() || verdict.reading.cause == Cause::Greylisting;
        let retry =
            of_login.or_else(|| if is_explained { None } else { self.helo_fallback(failure) });
        retry.unwrap_or_else(|| self.failed(driver, failure, verdict))
    }

    /// Asks for a new connection with HELO if EHLO failed and neither TLS nor AUTH is required.
    fn helo_fallback(&self, failure: &Failure) -> Option<AttemptError> {
        if self.skips_ehlo || self.path.tls.is_some() || !classify::breaks_ehlo(failure) {
            return None;
        }
        let without_tls = self.tls_policy.situation.decide(policy::Event::NotOffered).step;
        if matches!(without_tls, Step::Leave(_)) || self.session.has_credentials() {
            return None;
        }
        self.transcript.write(LineKind::Connection, &format!("{failure}, reconnecting with HELO"));
        Some(AttemptError::RetryWithHelo)
    }

    /// Rejects the connection if it does not meet the message's REQUIRETLS requirement, so that
    /// another host is tried (RFC 8689 4.2.1).
    async fn check_requiretls(
        &self,
        mut link: SmtpConnection,
    ) -> Result<SmtpConnection, QueueFailure> {
        let require = self.tls_policy.situation.require;
        let Err(unfit) = link.protection.carries(require) else { return Ok(link) };
        link.driver.quit().await;
        let (status, reason) = match unfit {
            ReuseError::Unproved => {
                (Status(5, 7, 10), "TLS is required, and the server is not proved")
            }
            ReuseError::NotOffered => (Status(5, 7, 30), "the server does not offer REQUIRETLS"),
        };
        let verdict = Verdict::local(Class::Bounced, status, reason);
        self.count_failure(verdict.clone());
        Err(verdict.into())
    }

    /// Applies the TLS policy's decision for `event`. `why` describes the event in detail.
    async fn decide(
        &mut self,
        driver: &mut Driver,
        event: policy::Event,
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
    fn decision(&mut self, event: policy::Event, why: &str) -> Result<Step, AttemptError> {
        let Decision { step, told: rpt_result } = self.tls_policy.decide(event);
        self.observed.decided(event, step, why);
        self.report_tls(rpt_result, why);
        let broken_hosts = &self.session.shared.tls.broken_hosts;
        let is_lasting = event == policy::Event::HandshakeFailed
            && (broken_hosts.failed(self.candidate.address, self.began)
                || self.observed.incompatibility.is_some());
        match step {
            Step::StartTls | Step::GoOn => {}
            Step::ClearHere(clear) => {
                self.path.verdict = clear.words();
                let text = format!("tls:{}", self.tls_policy.plaintext_reason(clear));
                self.transcript.write(LineKind::Tls, &text);
            }
            Step::ClearOnNewConnection(clear) => {
                return Err(self.fall_back_to_plaintext(clear, why, is_lasting));
            }
            Step::Leave(leave) => return Err(self.policy_failure(leave, event, why)),
        }
        Ok(step)
    }

    /// Handles a TLS failure for which the policy allows a plaintext fallback.
    fn fall_back_to_plaintext(
        &mut self,
        clear: PlaintextReason,
        why: &str,
        is_lasting: bool,
    ) -> AttemptError {
        let text = format!("TLS with {} failed, falling back to plaintext: {why}", self.mta());
        self.transcript.write(LineKind::Tls, &format!("tls:{text}"));
        self.session.event(&text);
        self.broken = is_lasting.then(|| why.to_owned());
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
    fn remember_broken(&mut self) {
        let Some(why) = self.broken.take() else { return };
        let memory = self.session.config.server.tls_broken_host_memory;
        let Candidate { host, address, .. } = &self.candidate;
        self.session.shared.tls.broken_hosts.remember(*address, host, &why, memory);
    }

    fn policy_failure(&self, leave: SkipHost, event: policy::Event, why: &str) -> AttemptError {
        let reason = with_detail(&leave.text(), why);
        self.transcript.write(LineKind::Tls, &format!("tls:{reason}"));
        if self.tls_policy.situation.guards_credentials
            && matches!(event, policy::Event::Unverified(_))
        {
            let (queue, text) =
                (self.session.queue.clone(), format!("{}: {why}", self.candidate.host));
            self.session.shared.tls.unverified_logins.lock().insert(queue, text);
        }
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
    fn confirm_tls_success(&mut self) {
        self.success
            .take()
            .into_iter()
            .for_each(|event| self.session.shared.tls.reports.note(event));
    }

    async fn handshake(&mut self, driver: &mut Driver) -> Result<(), AttemptError> {
        let failed = policy::Event::HandshakeFailed;
        let (tls, settings) = (&self.session.shared.tls, &self.session.settings.tls);
        let (settings, has_share) =
            tls.post_quantum.settings(settings, &self.candidate.host, monotonic());
        let connector = match tls.connectors.get(&settings) {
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
        // A session to resume shows that the share has worked, so the session is suspected first.
        let suspects_share = has_share && self.offered.is_none();
        let limit = self.tls_policy.handshake_timeout(&self.session.settings);
        let limit = if suspects_share { limit.min(post_quantum::TIMEOUT) } else { limit };
        match tokio::time::timeout(limit, handshake.run_watched(stream)).await {
            Ok(Ok((stream, established))) => {
                self.offered = self.offered.take().filter(|_| established.resumed);
                self.secured(established)?;
                driver.stream = Stream::Tls(Box::new(stream));
                driver.tls_started(self.tls_policy.is_implicit);
                Ok(())
            }
            Ok(Err(error)) if driver.is_interrupted() => {
                Err(AttemptError::Interrupted(error.to_string()))
            }
            Ok(Err(failure)) if suspects_share && failure.error.event() == failed => {
                Err(self.post_quantum_failed(&failure.to_string()))
            }
            Err(_) if suspects_share => Err(self.post_quantum_failed("timed out")),
            Ok(Err(failure)) => self.handshake_ended(&failure),
            Err(_) => self.handshake_failed(failed, "timed out"),
        }
    }

    /// Handles a failed handshake that had the post-quantum key share. The size of the share may be
    /// the cause, so a handshake without it is tried before the host's TLS is judged.
    fn post_quantum_failed(&mut self, why: &str) -> AttemptError {
        self.session.shared.tls.post_quantum.failed(&self.candidate.host, monotonic());
        self.observed.failed("post-quantum share failed", why);
        let text = format!("tls:reconnecting without the post-quantum key share: {why}");
        self.transcript.write(LineKind::Tls, &text);
        AttemptError::HandshakeAgain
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
        Some(AttemptError::Failed(QueueFailure::deferred(Status(4, 4, 1), reason)))
    }

    /// Handles a TLS failure. If session resumption was attempted, that may be the cause, so a full
    /// handshake is tried before the host's TLS is judged.
    fn handshake_failed(&mut self, event: policy::Event, why: &str) -> Result<(), AttemptError> {
        let Some(offered) = self.offered.take() else { return self.decision(event, why).map(drop) };
        offered.failed();
        self.observed.failed("session not resumed", why);
        let text = format!("session resumption failed, reconnecting for a full handshake: {why}");
        self.transcript.write(LineKind::Tls, &format!("tls:{text}"));
        Err(AttemptError::HandshakeAgain)
    }

    /// Checks a completed handshake against the TLS policy.
    fn secured(&mut self, established: Established) -> Result<(), AttemptError> {
        let Established { summary, certificate, verdict, fault, record, seen, .. } = &established;
        self.transcript.write(LineKind::Tls, &format!("tls:{summary}"));
        if !established.group.is_empty() {
            let text = format!("tls:key exchange {}", established.group);
            self.transcript.write(LineKind::Tls, &text);
        }
        self.transcript.write(LineKind::Tls, &format!("tls:{certificate}"));
        let by = record.as_ref().map(|record| format!(" by TLSA {record}")).unwrap_or_default();
        let why = fault.as_ref().map(|fault| format!(": {fault}")).unwrap_or_default();
        self.transcript.write(LineKind::Tls, &format!("tls:{verdict}{by}{why}"));
        let detail = fault.as_ref().map(ToString::to_string).unwrap_or_default();
        self.decision(policy::Event::Secured(*seen), &detail)?;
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

    /// The error for a failure of the SMTP session, which may be one of TLS or of a proxy.
    fn failed(&mut self, driver: &Driver, failure: &Failure, verdict: Verdict) -> AttemptError {
        if self.tls_policy.is_broken_by(failure, self.path.tls.is_some(), driver.has_tls_error) {
            // The handshake seemed to succeed but did not, so discard its results.
            self.success = None;
            (self.path.tls, self.path.verdict, self.path.group) = (None, "", "");
            if let Err(failure) =
                self.handshake_failed(policy::Event::HandshakeFailed, &failure.to_string())
            {
                return failure;
            }
        }
        self.confirm_tls_success();
        if verdict.is_dropped_greeting()
            && self.path.tls.is_none()
            && let Some(error) = self.closed_by_proxy()
        {
            return error;
        }
        AttemptError::Failed(verdict.into())
    }
}
