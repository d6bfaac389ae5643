//! The mutex of a node's shared state: that of `parking_lot`, with the time under it measured.

use std::any::type_name;
use std::ops::{Deref, DerefMut};

use super::{LOCK_STRIDE, Part, Step};

/// A mutex. All mutexes of one type count as one [`Part`].
#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

/// Holds a [`Mutex`] until it is dropped.
#[must_use]
pub struct MutexGuard<'a, T> {
    /// It ends first, because the release of a contended lock includes waking another thread.
    _step: Step,
    guard: parking_lot::MutexGuard<'a, T>,
}

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    /// Blocks until it has the lock.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let part = Part { stride: LOCK_STRIDE, ..Part::lock(type_name::<T>()) };
        MutexGuard { guard: self.0.lock(), _step: part.step() }
    }
}

impl<T> From<T> for Mutex<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}
