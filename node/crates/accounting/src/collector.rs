//! The collector: the replicated state machine that turns batches of records into rows exactly
//! once.

mod event_stream;
pub(crate) mod layout;
pub(crate) mod rewind;
pub(crate) mod state_machine;
pub(crate) mod status;
pub(crate) mod step_down;
pub(crate) mod task;
