//! The configuration changes while a client is connected.

use super::action::Identity;
use super::state::{Dialogue, Login, State};
use super::{Server, Setup};
use crate::reply::Reply;

impl Server {
    /// Is a command next, and no message under way?
    #[must_use]
    pub const fn is_between_messages(&self) -> bool {
        matches!(self.state, State::Command(Dialogue::Ungreeted | Dialogue::Idle(_)))
    }

    /// Lets this hold from now on. To be called between messages. `identify` gives what a user may do
    /// now, if its login still holds.
    ///
    /// What the client was told stays true: where it cannot, the session ends, and the client comes
    /// again. Else it would ask for what is not offered any more, and give its mail up.
    pub fn renew(&mut self, setup: Setup, identify: impl Fn(&Identity) -> Option<Identity>) {
        let told = self.extensions();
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
        if !self.setup.settings.smtp_service || self.extensions() != told {
            self.close_with(Reply::new(421, 3, 2, "settings have changed, connect again"));
        }
    }
}
