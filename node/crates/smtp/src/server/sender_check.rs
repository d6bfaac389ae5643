//! The start of a transaction, which is delayed by sender checks if the source enables them.

use std::sync::Arc;

use convoy_base::clock::Instant;

use super::Server;
use super::action::{Action, Claim, Greeting};
use super::state::{Dialogue, State};
use crate::command::MailFrom;
use crate::reply::Reply;

impl Server {
    /// The input for the sender checks, if the source enables them.
    pub(super) fn claim(&self, greeting: &Greeting, mail: &MailFrom) -> Option<Box<Claim>> {
        let settings = self.settings();
        settings.checks.of_senders().then(|| {
            Box::new(Claim {
                settings: Arc::clone(settings),
                greeting: greeting.name.clone(),
                sender: mail.path.clone(),
            })
        })
    }

    /// Opens a transaction by sending `reply`. If there is a claim, the driver runs the sender
    /// checks first.
    pub(super) fn open(
        &mut self,
        now: Instant,
        claim: Option<Box<Claim>>,
        reply: Reply,
        dialogue: Dialogue,
    ) {
        if let Some(claim) = claim {
            self.next = Some(Action::Check(claim));
            self.state = State::AwaitCheck(reply, dialogue);
        } else {
            self.send(&reply);
            self.await_command(now, dialogue);
        }
    }

    /// Reports the result of [`Action::Check`]. `refusal` is the rejection reply if the sender is
    /// refused.
    pub fn checked(&mut self, now: Instant, refusal: Option<Reply>) {
        let State::AwaitCheck(reply, dialogue) = std::mem::replace(&mut self.state, State::Closed)
        else {
            return self.close_with(Reply::new(421, 3, 0, "internal error"));
        };
        match refusal {
            None => {
                self.send(&reply);
                self.await_command(now, dialogue);
            }
            Some(refusal) => {
                if refusal.is_transient() {
                    self.send(&refusal);
                } else {
                    self.fault(refusal);
                }
                self.await_command(now, dialogue.reset());
            }
        }
    }
}
