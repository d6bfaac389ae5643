//! Authentication with one host, across the connections of an attempt: gets the OAuth token,
//! replaces it once if it is rejected, and reconnects if the server hangs up after a mechanism has
//! failed. Every failure defers the queue.

use std::sync::Arc;

use convoy_http::oauth::AccessToken;
use convoy_message::Status;
use convoy_smtp::client::{AuthReport, BearerToken, Client, Failure};
use convoy_tls::policy::AppliedPolicy;

use crate::observe::trace::LineKind;
use crate::outcome::queue_failure::QueueFailure;
use crate::session::opening::{AttemptError, HostAttempt, LoginState};

/// "Other or undefined security status" (RFC 3463 3.8).
const CANNOT_AUTHENTICATE: Status = Status(4, 7, 0);
/// "Authentication credentials invalid" (RFC 4954 6).
const TOKEN_REJECTED: Status = Status(4, 7, 8);

fn failed(status: Status, reason: impl Into<String>) -> AttemptError {
    AttemptError::Failed(QueueFailure::deferred(status, reason))
}

impl HostAttempt<'_> {
    /// Gets a token other than `rejected`, if the queue uses OAuth.
    pub(crate) async fn token_instead_of(
        &self,
        rejected: Option<&Arc<AccessToken>>,
    ) -> Result<Option<Arc<AccessToken>>, QueueFailure> {
        let Some(oauth) = &self.session.settings.oauth else { return Ok(None) };
        let is_plaintext = self.tls_policy.situation.rule().applied == AppliedPolicy::None;
        let tls = is_plaintext.then_some("TLS, but use-starttls is no");
        if let Some(missing) = oauth.missing_directive().or(tls) {
            return Err(QueueFailure::deferred(
                CANNOT_AUTHENTICATE,
                format!("OAuth needs {missing}"),
            ));
        }
        let tokens = &self.session.shared.routing.tokens;
        let token = Box::pin(tokens.get(oauth, &self.session.config.server, rejected)).await;
        token.map(Some).map_err(|reason| QueueFailure::deferred(CANNOT_AUTHENTICATE, reason))
    }

    /// Tells the client of a new connection how to authenticate.
    pub(super) fn prepare_login(&self, client: &mut Client) {
        let both = self.session.settings.oauth.as_ref().zip(self.login.token.as_ref());
        let token = both.map(|(oauth, token)| BearerToken {
            username: oauth.username.clone(),
            token: token.secret().clone(),
            host: self.candidate.host.clone(),
            port: self.candidate.address.port(),
        });
        client.prepare_auth(token, self.login.skipped);
    }

    /// Handles a failure that concerns authentication. Returns `None` if the failure needs no
    /// special handling.
    pub(super) async fn login_failed(
        &mut self,
        report: &AuthReport,
        failure: &Failure,
    ) -> Option<AttemptError> {
        if let Some(skipped) = report.resume_at(failure) {
            self.login.skipped = skipped;
            return Some(self.reconnect(&format!("{failure}, trying the next AUTH mechanism")));
        }
        let token = self.login.token.clone()?;
        if matches!(failure, Failure::NoMechanism { .. }) {
            let reason = "the server offers neither OAUTHBEARER nor XOAUTH2";
            return Some(failed(CANNOT_AUTHENTICATE, reason));
        }
        if !report.token_rejected {
            return None;
        }
        let status = report.token_status.as_ref().map(|status| format!(" ({status})"));
        let reason =
            format!("the server rejected the OAuth token{}: {failure}", status.unwrap_or_default());
        if !self.login.is_replaced {
            match self.token_instead_of(Some(&token)).await {
                Ok(Some(new)) if !Arc::ptr_eq(&new, &token) => {
                    self.login = LoginState { token: None, is_replaced: true, skipped: 0 };
                    return Some(self.reconnect(&format!("{reason}, trying a new token")));
                }
                Ok(_) => {}
                Err(failure) => return Some(AttemptError::Failed(failure)),
            }
        }
        Some(failed(TOKEN_REJECTED, reason))
    }

    fn reconnect(&self, why: &str) -> AttemptError {
        self.transcript.write(LineKind::Connection, why);
        AttemptError::LoginAgain
    }
}
