//! Answers AUTH, and ends the login of a user that has been revoked or changed.

use convoy_base::clock::monotonic;
use convoy_secret::login::{self, FailureKind, Protocol};
use convoy_smtp::reply::Reply;
use convoy_smtp::sasl::Credentials;
use convoy_smtp::server::{AuthResult, SubmitResult};

use super::Connection;
use crate::policy::auth::{self, Attempt, FAILURE_DELAY, Login};

impl Connection {
    pub(super) async fn authenticate(&mut self, credentials: &Credentials) -> AuthResult {
        let started = monotonic();
        let attempt = Attempt {
            credentials,
            client: self.client,
            failures: &self.shared.auth_failures,
            rate: self.server.settings().max_auth_failure_rate,
        };
        let reason = match self.shared.logins.verify(&self.config, &attempt).await {
            Ok(Login { user, stored }) => {
                self.stored_user = stored;
                let source = self.listener.settings.source.as_deref();
                return AuthResult::Accepted(auth::identity(
                    &self.config,
                    self.client,
                    source,
                    &user,
                ));
            }
            Err(reason) => reason,
        };
        login::failed(Protocol::Smtp, self.client, Some(credentials.user()), reason);
        let spent = monotonic().saturating_duration_since(started);
        tokio::time::sleep(FAILURE_DELAY.saturating_sub(spent)).await;
        match reason {
            FailureKind::LockedOut => AuthResult::Locked,
            FailureKind::Unavailable => AuthResult::Unavailable,
            FailureKind::Invalid
            | FailureKind::UnknownUser
            | FailureKind::Revoked
            | FailureKind::Expired
            | FailureKind::Mechanism => AuthResult::Refused,
        }
    }

    /// Whether the client has logged in as a user that has been changed or revoked since.
    pub(super) fn has_user_changed(&self) -> bool {
        let logins = &self.shared.logins;
        self.stored_user.as_ref().is_some_and(|user| !logins.is_unchanged(user))
            || self.server.user().is_some_and(|name| logins.is_revoked(&self.config, name))
    }

    /// Whether the login under which a message of `user` was begun has ended.
    pub(super) fn has_lost_login(&self, user: Option<&str>) -> bool {
        let (Some(name), logins) = (user, &self.shared.logins) else { return false };
        match self.stored_user.as_ref().filter(|it| it.value.name == name) {
            Some(it) => !logins.is_unchanged(it) && logins.renew(&self.config, it).is_none(),
            None => {
                let current = self.shared.config.load();
                logins.renew_configured((&self.config, &current), name).is_none()
            }
        }
    }

    /// Defers the message. The session is closed at the client's next command.
    pub(super) fn defer_for_lost_login(&mut self) {
        let reply = Reply::new(451, 7, 0, "credentials are no longer valid");
        self.server.submitted(monotonic(), SubmitResult::Refused(reply));
    }
}
