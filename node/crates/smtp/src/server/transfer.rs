//! Receiving message data with `DATA` or `BDAT`.

use std::sync::Arc;

use convoy_base::clock::Instant;

use super::action::Action;
use super::data_reader::{Body, DataError, DataReader};
use super::state::{ChunkTarget, MailState, Server, State, Transaction, Transfer};
use crate::incoming::{HEADROOM_BYTES, Incoming, MessageOverrides};
use crate::reply::Reply;

/// The largest message whose size is expected of the next message in the session. This bounds the
/// memory that a wrong guess takes.
const MAX_EXPECTED_BYTES: u64 = 256 * 1024;

impl Server {
    pub(super) fn receive_data(
        &mut self,
        now: Instant,
        transaction: Box<Transaction>,
        mut reader: DataReader,
        mut transfer: Transfer,
        input: &[u8],
    ) -> usize {
        let (octets, ended) = reader.read(input);
        if ended {
            self.complete(now, *transaction, reader.body);
        } else {
            transfer.add(now, octets);
            self.state = State::Data { transaction, reader, transfer };
        }
        octets
    }

    pub(super) fn receive_chunk(
        &mut self,
        now: Instant,
        mut target: ChunkTarget,
        left_bytes: u64,
        mut transfer: Transfer,
        input: &[u8],
    ) -> usize {
        let octets = usize::try_from(left_bytes).map_or(input.len(), |left| left.min(input.len()));
        if let ChunkTarget::Message { reader, .. } = &mut target {
            reader.read(&input[..octets]);
        }
        transfer.add(now, octets);
        let left_bytes = left_bytes - octets as u64;
        if left_bytes > 0 {
            self.state = State::Chunk { target, left_bytes, transfer };
        } else {
            self.end_chunk(now, target, transfer.octets);
        }
        octets
    }

    pub(super) fn end_chunk(&mut self, now: Instant, target: ChunkTarget, octets: u64) {
        match target {
            ChunkTarget::Message { transaction, reader, last: true } => {
                self.complete(now, *transaction, reader.finish());
            }
            ChunkTarget::Message { transaction, reader, last: false } => {
                self.send(&Reply::new(250, 0, 0, format!("{octets} octets received")));
                self.await_command(now, MailState::Chunked(transaction, reader));
            }
            ChunkTarget::Discard { dialogue: mail_state, reply } => {
                self.send_error(reply);
                self.await_command(now, mail_state);
            }
        }
    }

    /// Submits a completely received message, or rejects it if its data was discarded.
    fn complete(&mut self, now: Instant, transaction: Transaction, body: Body) {
        let bytes = match body {
            Body::Kept { buffer, .. } => buffer.into_whole(),
            Body::Dropped(fault) => {
                self.send(&data_error_reply(fault));
                return self.await_command(now, MailState::Idle(transaction.greeting));
            }
        };
        let text_bytes = (bytes.len() - HEADROOM_BYTES) as u64;
        self.session.expected_bytes = (text_bytes <= MAX_EXPECTED_BYTES).then_some(text_bytes);
        self.state = State::AwaitSubmit(transaction.greeting.clone());
        self.next = Some(Action::Submit(Box::new(Incoming {
            greeting: transaction.greeting,
            settings: Arc::clone(self.settings()),
            tls: self.session.tls.clone(),
            user: self.session.user().map(str::to_owned),
            mail: transaction.mail,
            recipients: transaction.recipients,
            choices: MessageOverrides::default(),
            body: bytes,
        })));
    }
}

pub(super) fn data_error_reply(fault: DataError) -> Reply {
    match fault {
        DataError::BareLineEnd => Reply::new(550, 5, 2, "message has bare CR or LF"),
        DataError::TooLarge => Reply::new(552, 3, 4, "message too big"),
        DataError::OutOfMemory => Reply::new(452, 3, 1, "server resources temporarily exhausted"),
    }
}
