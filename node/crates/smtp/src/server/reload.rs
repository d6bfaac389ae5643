//! Configuration reload during an open session.

use super::action::Identity;
use super::state::{Login, MailState, State};
use super::{Server, Setup};
use crate::reply::Reply;

impl Server {
    /// Whether the session is waiting for a command with no transaction open.
    #[must_use]
    pub const fn is_between_messages(&self) -> bool {
        matches!(self.state, State::Command(MailState::Ungreeted | MailState::Idle(_)))
    }

    /// Applies a new setup. Must be called between messages. `identify` returns a user's new
    /// settings, or `None` if the login is no longer valid.
    ///
    /// If the advertised extensions would change, the session is closed so that the client
    /// reconnects. Otherwise the client might use an extension that is no longer offered, and give
    /// up on its mail.
    pub fn renew(&mut self, setup: Setup, identify: impl Fn(&Identity) -> Option<Identity>) {
        let advertised = self.extensions();
        self.setup = setup;
        if let Some(tls) = &mut self.session.tls {
            tls.certificate_user = tls.certificate_user.take().and_then(|user| identify(&user));
        }
        let login = match &self.session.login {
            Login::Anonymous => Some(Login::Anonymous),
            Login::Certificate(user) => identify(user).map(Login::Certificate),
            Login::Auth(user) => identify(user).map(Login::Auth),
        };
        let Some(login) = login else {
            return self.close_with(Reply::new(421, 7, 0, "your login does not hold any more"));
        };
        self.session.login = login;
        if !self.setup.settings.smtp_service || self.extensions() != advertised {
            self.close_with(Reply::new(421, 3, 2, "settings have changed, connect again"));
        }
    }
}
