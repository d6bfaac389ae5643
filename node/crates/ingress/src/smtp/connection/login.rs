//! Answers AUTH, and ends the login of a replicated user that has been revoked or changed.

use convoy_base::clock::monotonic;
use convoy_secret::login::{self, Protocol, Reason};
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
            Reason::LockedOut => AuthResult::Locked,
            Reason::Unavailable => AuthResult::Unavailable,
            Reason::Invalid
            | Reason::UnknownUser
            | Reason::Revoked
            | Reason::Expired
            | Reason::Mechanism => AuthResult::Refused,
        }
    }

    /// Whether the client has logged in as a replicated user that has changed since.
    pub(super) fn has_user_changed(&self) -> bool {
        self.stored_user.as_ref().is_some_and(|user| !self.shared.logins.is_unchanged(user))
    }

    /// Whether the login under which a message of `user` was begun has ended.
    pub(super) fn has_lost_login(&self, user: Option<&str>) -> bool {
        let stored = self.stored_user.as_ref().filter(|it| Some(it.value.name.as_str()) == user);
        let logins = &self.shared.logins;
        stored
            .is_some_and(|it| !logins.is_unchanged(it) && logins.renew(&self.config, it).is_none())
    }

    /// Defers the message. The session is closed at the client's next command.
    pub(super) fn defer_for_lost_login(&mut self) {
        let reply = Reply::new(451, 7, 0, "credentials are no longer valid");
        self.server.submitted(monotonic(), SubmitResult::Refused(reply));
    }
}
