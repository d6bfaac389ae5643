//! Fetches the *reading* of SMTP replies, which is their cause and whose mail they concern, for the
//! tools that show the history or accounting records.
//!
//! Only the text of a reply is stored, so a tool asks a node to classify it.

use std::collections::HashMap;

use convoy_proto::admin::{HistoryEvent, HistoryEventKind, Timeline};
use convoy_proto::deferrals::{ReadRepliesReply, ReadRepliesRequest, Reading, SmtpReply};

/// The most replies in one request.
pub const REPLIES_MAX: usize = 500;
/// The size at which the texts in a request are cut off, as they are in the history.
pub const TEXT_BYTES_MAX: usize = 1000;

/// The readings of some replies.
#[derive(Debug, Default)]
pub struct Readings(HashMap<SmtpReply, Reading>);

impl Readings {
    /// Reads the replies with `call`, which makes the call `ReadReplies`. If that fails, as it does
    /// on a node of release 0.2.0, the remaining replies have no reading.
    pub async fn fetch<F>(
        replies: Vec<SmtpReply>,
        mut call: impl FnMut(ReadRepliesRequest) -> F,
    ) -> Self
    where
        F: Future<Output = Option<ReadRepliesReply>>,
    {
        let mut known = HashMap::new();
        for chunk in replies.chunks(REPLIES_MAX) {
            let request = ReadRepliesRequest { replies: chunk.to_vec() };
            let Some(reply) = call(request).await else { break };
            known.extend(chunk.iter().cloned().zip(reply.readings));
        }
        Self(known)
    }

    /// The reading of a reply, if it is a negative SMTP reply.
    #[must_use]
    pub fn get(&self, reply: &SmtpReply) -> Option<&Reading> {
        self.0.get(reply).filter(|reading| !reading.cause.is_empty())
    }

    /// The reading of an event's reply.
    #[must_use]
    pub fn of_event(&self, timeline: &Timeline, event: &HistoryEvent) -> Option<&Reading> {
        self.get(&reply_of(timeline, event)?)
    }
}

/// A reply as it is put into a request.
#[must_use]
pub fn smtp_reply(text: &str, sender: &str, rcpt: &str) -> SmtpReply {
    let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    SmtpReply { text: cut(text), sender: cut(sender), rcpt: cut(rcpt) }
}

/// The replies of the failures in `timelines`. Successive equal ones appear once.
#[must_use]
pub fn replies_in(timelines: &[Timeline]) -> Vec<SmtpReply> {
    let mut replies = Vec::new();
    for timeline in timelines {
        replies.extend(timeline.events.iter().filter_map(|event| reply_of(timeline, event)));
    }
    replies.dedup();
    replies
}

fn reply_of(timeline: &Timeline, event: &HistoryEvent) -> Option<SmtpReply> {
    use HistoryEventKind::{Bounced, Deferred, RemoteBounce, RemoteStatus};
    let is_failure = matches!(event.kind(), Deferred | Bounced | RemoteBounce | RemoteStatus);
    is_failure.then(|| smtp_reply(&event.reply, &timeline.sender, &timeline.rcpt))
}
