//! Lanes: the parts of a queue that take turns. A lane holds the recipients of one priority, tenant
//! and job.

use bytes::{BufMut as _, Bytes};
use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_message::priority::{self, Given};
use convoy_proto::objects::Tenant;

use crate::legacy::Feature;
use crate::meta::directory::Directory;

/// Job ids of one form are hashed to this many values, so that a sender that gives each message its
/// own job id has a bounded number of lanes.
const JOB_LANES: u32 = 1024;
/// The position of the form above the hash. Format 4.
const FORM_SHIFT: u32 = 10;
/// The lowest form. Lower values are the top of a hash that has no form.
const FIRST_FORM: u16 = 2;
/// Longer first words give a job id the same form.
const MAX_WORD_LETTERS: usize = 9;

/// The weight of mail without a tenant, and of a tenant whose weight is not set.
pub const DEFAULT_WEIGHT: u32 = 10;

/// The bit above a job's hash that confines the lane's priority to its tenant. Format 3.
const WITHIN_TENANT: u8 = 0x80;

/// The bytes of an encoded lane besides the tenant's name.
const FIXED_BYTES: usize = 4;

/// A lane, in its stored form: priority (1 byte), length of the tenant's name (1), the name, and
/// the job's form and hash (2). The default lane, with the default priority and no tenant or job,
/// is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lane(Bytes);

impl Lane {
    /// The lane of a recipient. An empty name means no tenant or no job.
    #[must_use]
    pub fn new(priority: u8, tenant: &str, job: &str) -> Self {
        if priority == priority::DEFAULT && tenant.is_empty() && job.is_empty() {
            return Self::default();
        }
        Self::with_job(priority, tenant, job_hash(job))
    }

    fn with_job(priority: u8, tenant: &str, job: u16) -> Self {
        let length = u8::try_from(tenant.len()).unwrap_or(u8::MAX);
        let mut bytes = Vec::with_capacity(FIXED_BYTES + usize::from(length));
        bytes.extend([priority, length]);
        bytes.extend(&tenant.as_bytes()[..usize::from(length)]);
        bytes.put_u16(job);
        Self(bytes.into())
    }

    /// Like [`Self::new`], with the form of the job id if `format` has it.
    #[must_use]
    pub fn in_format(format: u32, priority: u8, tenant: &str, job: &str) -> Self {
        if job.is_empty() || !Feature::JobForms.is_enabled_at(format) {
            return Self::new(priority, tenant, job);
        }
        Self::with_job(priority, tenant, (job_form(job) << FORM_SHIFT) | (job_hash(job) - 1))
    }

    /// The lane of a recipient that is submitted in `format`, with the priority `given`.
    #[must_use]
    pub fn of_new_recipient(
        format: u32,
        given: Option<Given>,
        is_transactional: bool,
        tenant: &str,
        job: &str,
    ) -> Self {
        if !Feature::Lanes.is_enabled_at(format) {
            return Self::default();
        }
        let priority = priority::effective(given, is_transactional).min(priority::MAX);
        let lane = Self::in_format(format, priority, tenant, job);
        let ranks = matches!(given, Some(Given::ByOperator(_)))
            || !Feature::TenantPriorities.is_enabled_at(format);
        if ranks { lane } else { lane.within_tenant() }
    }

    /// The same lane with a priority that orders only the mail of its tenant, if it has one.
    #[must_use]
    pub fn within_tenant(self) -> Self {
        if self.priority() == priority::DEFAULT || self.tenant().is_empty() {
            return self;
        }
        let mut bytes = self.0.to_vec();
        bytes[self.0.len() - 2] |= WITHIN_TENANT;
        Self(bytes.into())
    }

    /// The lane that a recipient's row names.
    #[must_use]
    pub const fn from_stored(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The value for a recipient's row.
    #[must_use]
    pub const fn stored(&self) -> &Bytes {
        &self.0
    }

    /// Splits a lane other than the default lane off the start of `bytes`.
    pub(crate) fn split_off(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (lane, rest) = bytes.split_at_checked(FIXED_BYTES + usize::from(*bytes.get(1)?))?;
        Some((Self(Bytes::copy_from_slice(lane)), rest))
    }

    /// Whether this is the default lane.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    /// The priority of the lane's recipients.
    #[must_use]
    pub fn priority(&self) -> u8 {
        self.0.first().copied().unwrap_or(priority::DEFAULT)
    }

    /// The priority with which the lane competes with the lanes of other tenants.
    #[must_use]
    pub fn rank(&self) -> u8 {
        match *self.0 {
            [given, .., high, _] if high & WITHIN_TENANT == 0 => given,
            _ => priority::DEFAULT,
        }
    }

    /// The form of the job id; 0 without a job, and for a lane that was stored without a form.
    #[must_use]
    pub fn job_form(&self) -> u16 {
        let [.., high, low] = *self.0 else { return 0 };
        let form = u16::from_be_bytes([high & !WITHIN_TENANT, low]) >> FORM_SHIFT;
        if form < FIRST_FORM { 0 } else { form }
    }

    /// The name of the tenant; empty if there is none.
    #[must_use]
    pub fn tenant(&self) -> &str {
        let name = self.0.get(2..self.0.len().saturating_sub(2)).unwrap_or_default();
        std::str::from_utf8(name).unwrap_or_default()
    }

    /// The weight of the tenant.
    #[must_use]
    pub fn weight(&self, directory: &Directory) -> u32 {
        let weight = directory.get::<Tenant>(self.tenant()).map(|tenant| tenant.value.weight);
        weight.filter(|weight| *weight > 0).unwrap_or(DEFAULT_WEIGHT)
    }
}

/// FNV-1a, folded to 1 to [`JOB_LANES`]; 0 for no job. Every replica stores the result, so it must
/// be the same in all versions.
fn job_hash(job: &str) -> u16 {
    if job.is_empty() {
        return 0;
    }
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = job.bytes().fold(0x811c_9dc5, step);
    u16::try_from((hash ^ (hash >> 16)) % JOB_LANES + 1).unwrap_or(1)
}

/// One of 30 values, of which the ids that one program generates have very few: the length of the
/// word with which the id begins, and whether nothing, text or text with digits follows. Like the
/// hash, it must be the same in all versions.
fn job_form(job: &str) -> u16 {
    let first = job.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    let is_letter =
        |(at, c): (usize, char)| c.is_ascii_lowercase() || (at == 0 && c.is_alphabetic());
    let word = if first.char_indices().all(is_letter) { first.len() } else { 0 };
    let has_digit = job.bytes().any(|byte| byte.is_ascii_digit());
    let rest = usize::from(word < job.len()) + usize::from(has_digit);
    FIRST_FORM + u16::try_from(3 * word.min(MAX_WORD_LETTERS) + rest).unwrap_or(0)
}

/// The lanes of a queue that have recipients due in some period, without the default lane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueLanes {
    /// Each lane with its earliest due time in the period.
    pub lanes: Vec<(Lane, Timestamp)>,
    /// The earliest due time after the period, outside the default lane.
    pub later: Option<Timestamp>,
}

/// A request for one page of a lane other than the default lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaneRead {
    /// The lane.
    pub lane: Lane,
    /// Where the page starts.
    pub from: DueCursor,
    /// The maximum number of recipients.
    pub limit: usize,
}

/// The position at which a read of the due index starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueCursor {
    /// Recipients due before this time are skipped.
    pub at: Timestamp,
    /// The first message to read among those due exactly at `at`; `None` to read all of them.
    pub message: Option<Locator>,
}

impl From<Timestamp> for DueCursor {
    fn from(at: Timestamp) -> Self {
        Self { at, message: None }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_lane_keeps_its_priority_and_tenant() {
        assert!(Lane::new(50, "", "").is_default());
        for (priority, tenant, job) in [(50, "", ""), (0, "", ""), (50, "a", ""), (99, "ab", "j")] {
            let lane = Lane::new(priority, tenant, job);
            assert_eq!((lane.priority(), lane.tenant()), (priority, tenant));
        }
    }

    #[test]
    fn from_format_3_only_the_operators_priority_ranks_a_tenant() {
        let merged = Some(Given::ByClient(90));
        // The format, the given priority, whether transactional, the tenant; the priority and rank.
        for (format, given, is_transactional, tenant, expected) in [
            (3, None, true, "a", (75, 50)),
            (3, merged, true, "a", (90, 50)),
            (3, Some(Given::ByClient(1)), false, "a", (1, 50)),
            (3, Some(Given::ByOperator(90)), true, "a", (90, 90)),
            (3, Some(Given::ByOperator(0)), false, "a", (0, 0)),
            (3, None, true, "", (75, 75)),
            (3, None, false, "", (50, 50)),
            (2, None, true, "a", (75, 75)),
            (2, merged, false, "a", (90, 90)),
        ] {
            for job in ["", "j"] {
                let lane = Lane::of_new_recipient(format, given, is_transactional, tenant, job);
                assert_eq!(((lane.priority(), lane.rank()), lane.tenant()), (expected, tenant));
            }
        }
        assert_eq!(Lane::new(50, "a", "j").within_tenant(), Lane::new(50, "a", "j"));
        assert!(
            Lane::of_new_recipient(1, Some(Given::ByOperator(90)), true, "a", "j").is_default()
        );
    }

    #[test]
    fn job_ids_share_a_fixed_number_of_lanes() {
        let hashes: HashSet<u16> = (0..50_000).map(|n| job_hash(&format!("job-{n}"))).collect();
        assert_eq!(hashes, (1..=1024).collect());
        // The FNV-1a hash of "a" is 0xe40c292c.
        assert_eq!([job_hash(""), job_hash("a")], [0, 0x121]);
    }

    #[test]
    fn from_format_4_a_lane_has_the_form_of_its_job_id() {
        for (job, form) in [
            ("", 0),
            ("resets", 20),
            ("Resets", 20),
            ("spring.readers", 21),
            ("spring.readers.s00017", 22),
            ("newsletters-17", 31),
            ("4f0c2a9e-77aa", 4),
            ("17", 4),
            ("xKfqPz", 3),
            ("é", 3),
        ] {
            let lane = Lane::of_new_recipient(4, None, true, "a", job);
            assert_eq!((lane.job_form(), lane.rank(), lane.tenant()), (form, 50, "a"), "{job}");
            assert_eq!(Lane::in_format(4, 90, "a", job).rank(), 90, "{job}");
            assert_eq!(Lane::in_format(3, 90, "a", job), Lane::new(90, "a", job), "{job}");
        }
        assert!((0..50_000).all(|n| Lane::new(50, "", &format!("job-{n}")).job_form() == 0));
    }
}
