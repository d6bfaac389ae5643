//! The collector: the replicated state machine that turns batches of records into rows exactly
//! once.
//!
//! Each partition numbers its rows. The collector drops rows at or below the last number that it
//! has stored (the high-water mark), and refuses rows that would leave a gap. Webhooks get rows at
//! least once: every replica keeps a batch until a log entry marks it as posted.

mod decode;
mod event_stream;
pub(crate) mod layout;
pub(crate) mod pipe;
mod pipe_queues;
pub(crate) mod state_machine;
pub(crate) mod status;
pub(crate) mod step_down;
pub(crate) mod task;
pub(crate) mod webhook;
