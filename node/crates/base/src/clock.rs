//! Wall-clock and monotonic time. This is the only module that reads a clock.
//!
//! Pure modules take the time as an argument; I/O drivers and Raft proposers get it from here.
//! Wall-clock time ([`Timestamp`]) is stored, displayed and replicated. [`Instant`] is monotonic
//! and is used for deadlines within one process.
//!
//! Every reading of the system clock is checked against a [`Reference`]. A node sets it several
//! times a second, and the monotonic clock advances it in between. A jump of the system clock is
//! therefore noticed by the first reading after it. A process that never sets a reference uses the
//! system clock, and counts it as confirmed.

pub mod lazy_timer;
#[cfg(any(test, feature = "testing"))]
mod paused;

use std::fmt;
use std::ops::{Add, Sub};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
pub use std::time::Instant;

use tokio::sync::Notify;

/// Two clocks agree if they differ by at most this much.
pub const TOLERANCE: Duration = Duration::from_secs(60);

/// Wall-clock time in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The current time: that of the system clock, unless it contradicts the node's [`Reference`].
    #[must_use]
    pub fn now() -> Self {
        CLOCK.check(Self::system())
    }

    /// The time on this machine's own clock. A system clock set before 1970 yields the epoch. In a
    /// test that pauses or advances tokio's clock, this time moves with that clock.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "this module owns the clocks")]
    pub fn system() -> Self {
        let now = std::time::SystemTime::now();
        #[cfg(any(test, feature = "testing"))]
        let now = paused::wall_clock().unwrap_or(now);
        let since = now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Self(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    /// Milliseconds since the epoch.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Whole seconds since the epoch.
    #[must_use]
    pub const fn as_secs(self) -> u64 {
        self.0 / 1000
    }

    /// The time elapsed from `earlier` to `self`, or zero if `earlier` is the later of the two.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Whether the two times differ by at most [`TOLERANCE`].
    #[must_use]
    pub fn agrees_with(self, other: Self) -> bool {
        Duration::from_millis(self.0.abs_diff(other.0)) <= TOLERANCE
    }

    /// The day number in the local time zone, counted from 1970-01-01.
    #[must_use]
    pub fn local_day(self) -> u32 {
        let offset_s = i64::from(self.local().offset().seconds());
        let seconds = i64::try_from(self.as_secs()).unwrap_or(i64::MAX).saturating_add(offset_s);
        u32::try_from(seconds.div_euclid(86_400)).unwrap_or_default()
    }

    /// Parses `YYYY-MM-DD HH:MM:SS` in the local time zone. Returns `None` for any other format and
    /// for times before 1970.
    #[must_use]
    pub fn parse_local(text: &str) -> Option<Self> {
        let civil = jiff::civil::DateTime::strptime("%Y-%m-%d %H:%M:%S", text).ok()?;
        let zoned = civil.to_zoned_datetime(jiff::tz::TimeZone::system()).ok()?;
        u64::try_from(zoned.timestamp().as_millisecond()).ok().map(Self)
    }

    /// Parses an RFC 3339 time, which has an offset. A time before 1970 yields the epoch.
    #[must_use]
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        let time: jiff::Timestamp = text.parse().ok()?;
        Some(Self(u64::try_from(time.as_millisecond()).unwrap_or_default()))
    }

    /// Converts to the local time zone, for log files and display.
    #[must_use]
    pub fn local(self) -> jiff::ZonedDateTime {
        let millis = i64::try_from(self.0).unwrap_or(i64::MAX);
        jiff::Timestamp::from_millisecond(millis)
            .unwrap_or(jiff::Timestamp::MAX)
            .to_zoned_datetime(jiff::tz::TimeZone::system())
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// Formats as `YYYY-MM-DD HH:MM:SS±ZZZZ` in the local time zone, as in accounting files.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.local().strftime("%Y-%m-%d %H:%M:%S%z"))
    }
}

/// The current monotonic time. It comes from tokio's clock, so that tests can pause time.
#[must_use]
pub fn monotonic() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The state of this process.
static CLOCK: TrustedClock = TrustedClock::new();

/// What a node has decided about the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The current time.
    pub time: Timestamp,
    /// The system clock is used while it differs from the reference by at most this much.
    pub max_offset: Duration,
    /// Whether the node may stamp and age its state.
    pub is_confirmed: bool,
    /// The latest forward step that must not make mail older.
    pub skipped: Skipped,
}

/// A period that the node's time has stepped over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// The time just before the step.
    pub from: Timestamp,
    /// The size of the step.
    pub length: Duration,
}

struct TrustedClock {
    /// When the first reference was set.
    origin: OnceLock<Instant>,
    /// The reference time at `origin`.
    origin_ms: AtomicI64,
    max_offset_ms: AtomicU64,
    is_confirmed: AtomicBool,
    confirmation: Notify,
    skipped: Mutex<Skipped>,
}

impl TrustedClock {
    const fn new() -> Self {
        Self {
            origin: OnceLock::new(),
            origin_ms: AtomicI64::new(0),
            max_offset_ms: AtomicU64::new(0),
            is_confirmed: AtomicBool::new(true),
            confirmation: Notify::const_new(),
            skipped: Mutex::new(Skipped { from: Timestamp(0), length: Duration::ZERO }),
        }
    }

    /// The trusted time, given a reading of the system clock.
    fn check(&self, system: Timestamp) -> Timestamp {
        let Some(origin) = self.origin.get() else { return system };
        let time_ms = self.origin_ms.load(Ordering::Acquire).saturating_add(elapsed_ms(*origin));
        let time = Timestamp(u64::try_from(time_ms).unwrap_or_default());
        let is_near = system.0.abs_diff(time.0) <= self.max_offset_ms.load(Ordering::Acquire);
        if is_near { system } else { time }
    }

    fn set(&self, reference: Reference) {
        *self.skipped.lock().unwrap_or_else(PoisonError::into_inner) = reference.skipped;
        let origin = self.origin.get().copied().unwrap_or_else(monotonic);
        let time_ms = i64::try_from(reference.time.0).unwrap_or(i64::MAX);
        self.origin_ms.store(time_ms - elapsed_ms(origin), Ordering::Release);
        let max_offset_ms = u64::try_from(reference.max_offset.as_millis()).unwrap_or(u64::MAX);
        self.max_offset_ms.store(max_offset_ms, Ordering::Release);
        // Readers see the origin, and then the confirmation, only after the time that they need.
        self.origin.get_or_init(|| origin);
        self.is_confirmed.store(reference.is_confirmed, Ordering::Release);
        if reference.is_confirmed {
            self.confirmation.notify_waiters();
        }
    }

    fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    async fn confirmed(&self) {
        let notified = self.confirmation.notified();
        if !self.is_confirmed() {
            notified.await;
        }
    }

    async fn confirms_stamps(&self, timeout: Duration) -> bool {
        let (stamp, at) = (self.check(Timestamp::system()), monotonic());
        tokio::time::timeout(timeout, self.confirmed()).await.is_ok()
            && self.check(Timestamp::system()).agrees_with(stamp + (monotonic() - at))
    }

    fn skipped_since(&self, stamp: Timestamp) -> Duration {
        let skipped = *self.skipped.lock().unwrap_or_else(PoisonError::into_inner);
        if stamp <= skipped.from + TOLERANCE { skipped.length } else { Duration::ZERO }
    }
}

fn elapsed_ms(origin: Instant) -> i64 {
    i64::try_from(monotonic().saturating_duration_since(origin).as_millis()).unwrap_or(i64::MAX)
}

/// Sets the reference for [`Timestamp::now`] in the whole process.
pub fn set_reference(reference: Reference) {
    CLOCK.set(reference);
}

/// Whether the node may stamp and age its state. This is false only while a cluster member starts.
#[must_use]
pub fn is_confirmed() -> bool {
    CLOCK.is_confirmed()
}

/// Waits until [`is_confirmed`].
pub async fn confirmed() {
    CLOCK.confirmed().await;
}

/// Whether the timestamps that the caller has just taken may be stored. An unconfirmed time must
/// be confirmed within `timeout`, and without a correction.
pub async fn confirms_stamps(timeout: Duration) -> bool {
    CLOCK.is_confirmed() || CLOCK.confirms_stamps(timeout).await
}

/// How much of the time since `stamp` did not pass, but was skipped by a correction of the clock.
#[must_use]
pub fn skipped_since(stamp: Timestamp) -> Duration {
    CLOCK.skipped_since(stamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const DAY: Duration = Duration::from_secs(86_400);

    fn reference(time: Timestamp) -> Reference {
        Reference { time, max_offset: TOLERANCE, is_confirmed: true, skipped: Skipped::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_reading_after_a_jump_is_replaced_and_a_small_step_is_followed() {
        let (clock, start) = (TrustedClock::new(), Timestamp::system());
        assert_eq!(clock.check(start + DAY), start + DAY, "without a reference");
        clock.set(reference(start));
        tokio::time::advance(DAY).await;
        let now = start + DAY;
        for (system, expected) in [
            (now + TOLERANCE, now + TOLERANCE),
            (now - TOLERANCE, now - TOLERANCE),
            (now + TOLERANCE + SECOND, now),
            (Timestamp(0), now),
            (Timestamp(u64::MAX), now),
        ] {
            assert_eq!(clock.check(system), expected);
        }
        clock.set(Reference { max_offset: Duration::ZERO, ..reference(now) });
        assert_eq!(clock.check(now + SECOND), now);
    }

    #[tokio::test(start_paused = true)]
    async fn early_stamps_hold_only_if_the_time_is_confirmed_as_it_was() {
        for (delay, correction, expected) in
            [(SECOND, Duration::ZERO, true), (SECOND, DAY, false), (DAY, Duration::ZERO, false)]
        {
            let clock = TrustedClock::new();
            clock.set(Reference { is_confirmed: false, ..reference(Timestamp::system()) });
            let confirm = async {
                tokio::time::sleep(delay).await;
                clock.set(reference(Timestamp::system() - correction));
            };
            let (holds, ()) =
                futures_util::future::join(clock.confirms_stamps(5 * SECOND), confirm).await;
            assert_eq!(holds, expected, "{delay:?} {correction:?}");
        }
    }

    #[test]
    fn a_step_is_skipped_only_for_earlier_stamps() {
        let (clock, from) = (TrustedClock::new(), Timestamp::system());
        clock.set(Reference { skipped: Skipped { from, length: DAY }, ..reference(from + DAY) });
        assert_eq!(clock.skipped_since(from - SECOND), DAY);
        assert_eq!(clock.skipped_since(from + DAY), Duration::ZERO);
    }
}
