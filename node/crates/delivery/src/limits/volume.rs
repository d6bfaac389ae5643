//! Bytes that are counted before a message goes, and stay counted if it is delivered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::key::Bound;
use super::usage::Book;

/// Who waits for others to be paid for looks again after this time: what they gave back, nobody tells.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// The bytes of a message on its way, under limits on the volume of what is delivered. Unless it is
/// delivered they are given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Volume {
    book: Arc<Book>,
    bounds: Vec<Bound>,
    bytes: u32,
    is_delivered: AtomicBool,
}

impl Volume {
    /// `bytes` were counted under each of `bounds`.
    pub(super) const fn new(book: Arc<Book>, bounds: Vec<Bound>, bytes: u32) -> Self {
        Self { book, bounds, bytes, is_delivered: AtomicBool::new(false) }
    }

    /// The message was delivered.
    pub(crate) fn keep(&self) {
        self.is_delivered.store(true, Ordering::Relaxed);
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if !*self.is_delivered.get_mut() {
            self.book.give_back(&self.bounds, self.bytes);
        }
    }
}
