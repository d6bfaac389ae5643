//! The priority of a recipient within its queue. A higher number is sent first.

/// The highest priority; the lowest is 0.
pub const MAX: u8 = 100;
/// The priority of a recipient that was given none.
pub const DEFAULT: u8 = 50;
/// The priority of a transactional message's recipient that was given none.
pub const TRANSACTIONAL: u8 = 75;

/// The priority with which a recipient is queued.
#[must_use]
pub const fn effective(given: Option<u8>, is_transactional: bool) -> u8 {
    match given {
        Some(priority) => priority,
        None if is_transactional => TRANSACTIONAL,
        None => DEFAULT,
    }
}
