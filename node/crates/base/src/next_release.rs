//! Lets `mtad-next` act as the next release, with the same compiled libraries as `mtad`. Without
//! the feature `testing`, no program can do so.

#[cfg(feature = "testing")]
use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "testing")]
static IS_SIMULATED: AtomicBool = AtomicBool::new(false);

/// Makes this process report a newer version and read one more format. Must be the first call in
/// `main`, because other code keeps copies of both values.
#[cfg(feature = "testing")]
pub fn simulate() {
    IS_SIMULATED.store(true, Ordering::Relaxed);
}

/// Whether this process acts as the next release.
#[cfg(feature = "testing")]
#[must_use]
pub fn is_simulated() -> bool {
    IS_SIMULATED.load(Ordering::Relaxed)
}

/// Whether this process acts as the next release.
#[cfg(not(feature = "testing"))]
#[must_use]
pub const fn is_simulated() -> bool {
    false
}
