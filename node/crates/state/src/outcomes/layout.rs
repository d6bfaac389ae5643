//! The storage layout of the table of outcomes: which labels each projection keeps, its size limits
//! and retention, and the database keys.
//!
//! The parent module explains these terms. Replicas must agree on all of this, so it changes only
//! with the format.

use convoy_base::clock::Timestamp;
use convoy_proto::labels::{LABELS, OUTCOMES};
use convoy_proto::lookups::Dimension;
use convoy_proto::outcomes::{Blocks, KeyedBlock, Label, Projection, Step, TableState};
use rayon::prelude::*;

use crate::format::formats;
use crate::legacy::Feature;
use crate::machine::{MachineError, Table, View};
use crate::undecodable::{decode_or_log, get_or_log};

/// The keys of all blocks are from the first of these up to the second.
pub const BLOCKS: [&[u8]; 2] = [b"o/b", b"o/c"];
const JOURNAL: &[u8] = b"o/j";
pub(super) const STATE_KEY: &[u8] = b"o/s";

/// The default and longest retention, which covers any 13 months.
pub const MAX_DAYS: u32 = 397;
const HOURS_BY_MINUTE: u64 = 6;
const DAYS_BY_HOUR: u64 = 15;

/// The bytes that a block may have for each cell of its limit.
const CELL_BYTES: usize = 48;
/// The same for a tenant from format 6. It fits two cells for each job with the longest name.
const TENANT_CELL_BYTES: usize = 160;
const TENANT_CELLS: usize = 2048;
/// Mail without a tenant, which may be all mail, has this many times the cells of a tenant.
const NO_TENANT_FACTOR: usize = 16;

/// All projections, the smaller ones first.
pub const PROJECTIONS: [Projection; 10] = [
    Projection::Totals,
    Projection::Summary,
    Projection::Sources,
    Projection::Providers,
    Projection::Routes,
    Projection::TenantTotals,
    Projection::TenantSummary,
    Projection::TenantProviders,
    Projection::TenantJobs,
    Projection::TenantDetail,
];

/// The labels that a projection keeps, in the order in which its cells store them.
#[must_use]
pub const fn labels(projection: Projection) -> &'static [Label] {
    use Label::{
        Attempted, Category, Cause, Job, Outcome, Pool, Provider, Reply, Scope, Source, Status,
        Tenant, Transactional, Vmta,
    };
    match projection {
        Projection::Totals => &[Outcome],
        Projection::Summary => &[Outcome, Transactional, Category, Status],
        Projection::Sources => &[Outcome, Source, Category, Status],
        Projection::Providers => &[Outcome, Provider, Transactional, Category, Status],
        Projection::Routes => &[
            Outcome,
            Provider,
            Source,
            Vmta,
            Pool,
            Transactional,
            Attempted,
            Category,
            Status,
            Cause,
            Scope,
            Reply,
        ],
        Projection::TenantTotals => &[Outcome, Tenant],
        Projection::TenantSummary => &[Outcome, Tenant, Transactional, Category, Status],
        Projection::TenantProviders => &[Outcome, Tenant, Provider],
        Projection::TenantJobs => &[Outcome, Tenant, Job, Category, Status],
        Projection::TenantDetail => &LABELS,
    }
}

/// The steps of a projection, the finest first.
#[must_use]
pub const fn steps(projection: Projection) -> &'static [Step] {
    match projection {
        Projection::Totals => &[Step::Minute, Step::Quarter, Step::Hour, Step::Day],
        Projection::TenantTotals => &[Step::Quarter, Step::Hour, Step::Day],
        Projection::TenantSummary | Projection::TenantProviders | Projection::TenantJobs => {
            &[Step::Hour, Step::Day]
        }
        Projection::Summary
        | Projection::Sources
        | Projection::Providers
        | Projection::Routes
        | Projection::TenantDetail => &[Step::Minute, Step::Hour, Step::Day],
    }
}

/// The outcomes that a block of `format` can have.
pub(super) const fn outcomes(format: u32) -> &'static [&'static str] {
    let [of_format_5 @ .., _postponed] = &OUTCOMES;
    if Feature::InconclusiveAttempts.is_enabled_at(format) { &OUTCOMES } else { of_format_5 }
}

/// The most cells and bytes in a block that an entry of `format` writes.
fn limits(projection: Projection, step: Step, has_tenant: bool, format: u32) -> (usize, usize) {
    let (cells, cell_bytes) = if is_totals(projection) {
        (outcomes(format).len(), CELL_BYTES)
    } else if !Feature::OutcomeLimits.is_enabled_at(format) {
        (cells_of_format_5(projection, step, has_tenant), CELL_BYTES)
    } else if has_tenant && is_per_tenant(projection) {
        (TENANT_CELLS, TENANT_CELL_BYTES)
    } else {
        (TENANT_CELLS * NO_TENANT_FACTOR, CELL_BYTES)
    };
    (cells, cells * cell_bytes)
}

fn cells_of_format_5(projection: Projection, step: Step, has_tenant: bool) -> usize {
    // By step: minute, quarter, hour and day.
    let limits: [usize; 4] = match projection {
        Projection::Totals | Projection::TenantTotals => return outcomes(5).len(),
        Projection::Summary => [512, 0, 1024, 1024],
        Projection::Sources => [2048, 0, 16_384, 16_384],
        Projection::Providers => [2048, 0, 16_384, 32_768],
        Projection::Routes => [4096, 0, 16_384, 32_768],
        Projection::TenantSummary => [0, 0, 256, 256],
        Projection::TenantProviders => [0, 0, 512, 2048],
        Projection::TenantJobs => [0, 0, 1024, 2048],
        Projection::TenantDetail => [512, 0, 1024, 2048],
    };
    let factor = if is_per_tenant(projection) && !has_tenant { NO_TENANT_FACTOR } else { 1 };
    limits[step as usize] * factor
}

const fn is_totals(projection: Projection) -> bool {
    matches!(projection, Projection::Totals | Projection::TenantTotals)
}

/// Whether the cells of a projection have the times to delivery.
#[must_use]
pub const fn has_delays(projection: Projection) -> bool {
    !is_totals(projection)
}

/// Whether each tenant has its own blocks.
#[must_use]
pub fn is_per_tenant(projection: Projection) -> bool {
    labels(projection).contains(&Label::Tenant)
}

/// The length of a period.
#[must_use]
pub const fn length_ms(step: Step) -> u64 {
    match step {
        Step::Minute => 60_000,
        Step::Quarter => 900_000,
        Step::Hour => 3_600_000,
        Step::Day => 86_400_000,
    }
}

/// The number of the period that has this time.
pub(super) fn period_of(step: Step, time_ms: u64) -> u32 {
    u32::try_from(time_ms / length_ms(step)).unwrap_or(u32::MAX)
}

/// The days that a setting stands for, in which 0 is the default.
pub(super) fn effective_days(kept_days: u32) -> u32 {
    if kept_days == 0 { MAX_DAYS } else { kept_days.min(MAX_DAYS) }
}

/// For how many whole hours or days before the current one a step is kept.
fn retention(projection: Projection, step: Step, kept_days: u32) -> (u64, Step) {
    let days = u64::from(effective_days(kept_days));
    match step {
        Step::Minute => (HOURS_BY_MINUTE, Step::Hour),
        Step::Hour if !is_totals(projection) => (days.min(DAYS_BY_HOUR), Step::Day),
        Step::Quarter | Step::Hour | Step::Day => (days, Step::Day),
    }
}

/// The start of the oldest period that is kept. Minutes expire by whole hours and other steps by
/// whole days, so a range can continue with a finer step wherever a coarser one ends.
#[must_use]
pub fn first_kept_ms(projection: Projection, step: Step, kept_days: u32, now: Timestamp) -> u64 {
    let (units, unit) = retention(projection, step, kept_days);
    (now.0 / length_ms(unit)).saturating_sub(units) * length_ms(unit)
}

/// The size of all blocks before compression, if every one of them is full.
#[must_use]
pub fn max_bytes(tenants: u64, kept_days: u32) -> u64 {
    let mut bytes = 0;
    for projection in PROJECTIONS {
        let tenants = if is_per_tenant(projection) { tenants } else { 0 };
        for &step in steps(projection) {
            let (units, unit) = retention(projection, step, kept_days);
            let periods = (units + 1) * length_ms(unit) / length_ms(step);
            let limit =
                |has_tenant| limits(projection, step, has_tenant, formats().newest).1 as u64;
            bytes += periods * (limit(false) + tenants * limit(true));
        }
    }
    bytes
}

/// The key of a block. Its fields are stored in this order, with a zero byte after the tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key<'a> {
    /// The labels that the block has.
    pub projection: Projection,
    /// The length of its period.
    pub step: Step,
    /// The number of its period since 1970.
    pub period: u32,
    /// Empty for mail without a tenant, and in a projection that all tenants share.
    pub tenant: &'a str,
    /// When the tenant was created; 0 if that is not known.
    pub generation: u64,
    /// The id of the accounting log that counted the events. It keeps restored blocks apart from
    /// those of a new cluster.
    pub origin: u64,
}

impl<'a> Key<'a> {
    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut key = period_key(self.projection, self.step, self.period);
        key.extend_from_slice(self.tenant.as_bytes());
        key.push(0);
        key.extend(self.generation.to_be_bytes());
        key.extend(self.origin.to_be_bytes());
        key
    }

    /// Reads the stored form.
    #[must_use]
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let (&[projection, step], rest) = key.strip_prefix(BLOCKS[0])?.split_first_chunk::<2>()?;
        let (period, rest) = rest.split_first_chunk::<4>()?;
        let (rest, origin) = rest.split_last_chunk::<8>()?;
        let (rest, generation) = rest.split_last_chunk::<8>()?;
        Some(Self {
            projection: Projection::try_from(i32::from(projection)).ok()?,
            step: Step::try_from(i32::from(step)).ok()?,
            period: u32::from_be_bytes(*period),
            tenant: str::from_utf8(rest.strip_suffix(b"\0")?).ok()?,
            generation: u64::from_be_bytes(*generation),
            origin: u64::from_be_bytes(*origin),
        })
    }

    pub(super) fn start_ms(&self) -> u64 {
        u64::from(self.period) * length_ms(self.step)
    }

    pub(super) fn is_kept(&self, kept_days: u32, now: Timestamp) -> bool {
        self.start_ms() >= first_kept_ms(self.projection, self.step, kept_days, now)
    }

    pub(super) fn limits(&self, format: u32) -> (usize, usize) {
        limits(self.projection, self.step, !self.tenant.is_empty(), format)
    }
}

/// What the keys of a period begin with.
pub(super) fn period_key(projection: Projection, step: Step, period: u32) -> Vec<u8> {
    [BLOCKS[0], &[projection as u8, step as u8], &period.to_be_bytes()].concat()
}

/// The keys of a period, for one tenant or for all.
#[must_use]
pub fn range(
    projection: Projection,
    step: Step,
    period: u32,
    tenant: Option<&str>,
) -> [Vec<u8>; 2] {
    let start = period_key(projection, step, period);
    // UTF-8 has no byte 255.
    let ends = if tenant.is_some() { [0, 1] } else { [0, u8::MAX] };
    ends.map(|end| [start.as_slice(), tenant.unwrap_or_default().as_bytes(), &[end]].concat())
}

pub(super) fn journal_key(number: u64) -> Vec<u8> {
    [JOURNAL, &number.to_be_bytes()].concat()
}

/// The state of the table; `None` until it has replaced the counters of format 4.
///
/// # Errors
///
/// Fails if the store cannot be read.
pub fn state(view: &dyn View) -> Result<Option<TableState>, MachineError> {
    get_or_log(view, Table::State, STATE_KEY)
}

/// The events that are not folded yet, by minute and with all labels. Keys may repeat.
///
/// # Errors
///
/// Fails if the store cannot be read.
pub fn journal(view: &dyn View, state: &TableState) -> Result<Vec<KeyedBlock>, MachineError> {
    if state.journal_first == state.journal_next {
        return Ok(Vec::new());
    }
    let (from, to) = (journal_key(state.journal_first), journal_key(state.journal_next));
    let rows = view.scan(Table::State, &from, &to, usize::MAX)?;
    let rows = rows.par_iter().filter_map(|row| decode_or_log::<Blocks>(row.value.as_slice()));
    Ok(rows.flat_map_iter(|row| row.blocks).collect())
}

/// The projection for a dimension of the reports.
pub(crate) const fn projection_of(dimension: Dimension) -> Projection {
    match dimension {
        Dimension::Unspecified => Projection::Summary,
        Dimension::Provider => Projection::Providers,
        Dimension::Source => Projection::Sources,
        Dimension::Tenant => Projection::TenantSummary,
        Dimension::Job => Projection::TenantJobs,
    }
}
