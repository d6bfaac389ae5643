//! The start of a transaction, which is delayed by sender checks if the source enables them.

use std::sync::Arc;

use convoy_base::clock::Instant;

use super::Server;
use super::action::{Action, Greeting, SenderClaim};
use super::state::{MailState, State};
use crate::command::MailFrom;
use crate::reply::Reply;

impl Server {
    /// The input for the sender checks, if the source enables them.
    pub(super) fn claim(&self, greeting: &Greeting, mail: &MailFrom) -> Option<Box<SenderClaim>> {
        let settings = self.settings();
        settings.checks.of_senders().then(|| {
            Box::new(SenderClaim {
                settings: Arc::clone(settings),
                greeting: greeting.name.clone(),
                sender: mail.path.clone(),
            })
        })
    }

    /// Opens a transaction by sending `reply`. If there is a claim, the driver runs the sender
    /// checks first.
    pub(super) fn open_transaction(
        &mut self,
        now: Instant,
        claim: Option<Box<SenderClaim>>,
        reply: Reply,
        mail_state: MailState,
    ) {
        if let Some(claim) = claim {
            self.next = Some(Action::Check(claim));
            self.state = State::AwaitCheck(reply, mail_state);
        } else {
            self.send(&reply);
            self.await_command(now, mail_state);
        }
    }

    /// Reports the result of [`Action::Check`]. `refusal` is the rejection reply if the sender is
    /// refused.
    pub fn checked(&mut self, now: Instant, refusal: Option<Reply>) {
        let State::AwaitCheck(reply, mail_state) =
            std::mem::replace(&mut self.state, State::Closed)
        else {
            return self.close_with(Reply::new(421, 3, 0, "internal error"));
        };
        match refusal {
            None => {
                self.send(&reply);
                self.await_command(now, mail_state);
            }
            Some(refusal) => {
                if refusal.is_transient() {
                    self.send(&refusal);
                } else {
                    self.send_error(refusal);
                }
                self.await_command(now, mail_state.reset());
            }
        }
    }
}
