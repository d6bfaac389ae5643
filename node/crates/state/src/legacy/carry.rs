//! Migrates the counters of format 4 into the table of outcomes, and deletes them. Each log entry
//! converts only a part, so that none takes long to apply.
//!
//! Format 4 has two sets of counters. The tenants' statistics have daily totals for every day. The
//! counters of the reports cover the last 30 days, and add hours, causes, delays and source
//! addresses. Labels that neither set has get the value "others".

use std::collections::BTreeMap;

use convoy_proto::labels::{self, BOUNCED, DEFERRED, DELIVERED, LABELS, OUTCOMES, REMOTE_BOUNCE};
use convoy_proto::lookups::{
    Counts, Dimension, Figures, Grouping, Outcome, StoredCounts, StoredFigures,
};
use convoy_proto::outcomes::{KeyedBlock, Label, Projection, Step};
use prost::Message as _;

use super::daily_counters;
use super::report_counters::DIMENSIONS;
use crate::machine::{Changes, MachineError, Table, View};
use crate::outcomes::block::{self, OTHERS, Sums};
use crate::outcomes::fold;
use crate::outcomes::layout::projection_of;
use crate::outcomes::layout::{self, Key};
use crate::statistics::sums::DELAY_BOUNDS_S;
use crate::statistics::{self, reports};
use crate::undecodable::{decode_or_log, get_or_log};

/// An entry converts further hours and tenants until it has made this many cells.
const ENTRY_CELLS: usize = 100_000;
/// The ranges of keys that have the counters.
const STATISTICS: [&[u8]; 2] = [b"stats/", b"stats0"];
const REPORTS: [&[u8]; 2] = [b"reports/", b"reports0"];
const REPORT_HOURS: [&[u8]; 2] = [b"reports/h", b"reports/i"];

/// Whether any counters are left.
pub(crate) fn is_needed(view: &dyn View) -> Result<bool, MachineError> {
    Ok(first_key(view, STATISTICS)?.is_some() || first_key(view, REPORTS)?.is_some())
}

/// Converts the newest of the counters that are left.
pub(crate) fn step(
    origin: u64,
    format: u32,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    convert((origin, format), ENTRY_CELLS, changes)
}

/// A [`step`] that ends after about `cells_left` cells.
pub(crate) fn convert(
    (origin, format): (u64, u32),
    mut cells_left: usize,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    // Hours come first, because they need the statistics of their day.
    for (step, keys) in [(Step::Hour, REPORT_HOURS), (Step::Day, STATISTICS)] {
        for number in periods(changes, keys)?.into_iter().rev() {
            let mut period = Period { step, number, blocks: BTreeMap::new(), cells: 0 };
            if step == Step::Hour {
                period.take_hour(changes)?;
            } else {
                period.take_day(cells_left, changes)?;
            }
            fold::add(&period.encode(origin), format, changes)?;
            cells_left = cells_left.saturating_sub(period.cells);
            if cells_left == 0 {
                return Ok(());
            }
        }
    }
    for [from, to] in [STATISTICS, REPORTS] {
        changes.delete_range(Table::State, from, to);
    }
    Ok(())
}

fn first_key(view: &dyn View, [from, to]: [&[u8]; 2]) -> Result<Option<Vec<u8>>, MachineError> {
    Ok(view.scan(Table::State, from, to, 1)?.pop().map(|row| row.key))
}

/// The numbers that follow `prefix` in keys, in ascending order.
fn periods(view: &dyn View, [prefix, end]: [&[u8]; 2]) -> Result<Vec<u32>, MachineError> {
    let (mut numbers, mut from) = (Vec::new(), prefix.to_vec());
    while let Some(key) = first_key(view, [from.as_slice(), end])?
        && let Some(number) = key[prefix.len()..].first_chunk::<4>()
    {
        numbers.push(u32::from_be_bytes(*number));
        from = [prefix, number.as_slice(), &[u8::MAX]].concat();
    }
    Ok(numbers)
}

/// The end of the keys that begin with `prefix`.
fn after(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[u8::MAX]].concat()
}

/// A tenant's rows of statistics, each with its name.
fn statistics_of(
    view: &dyn View,
    day: u32,
    by: Grouping,
    tenant: &str,
) -> Result<Vec<(String, Counts)>, MachineError> {
    let from = daily_counters::tenant_key(day, by, tenant);
    let rows = view.scan(Table::State, &from, &after(&from), usize::MAX)?;
    let named = rows.into_iter().filter_map(|row| {
        let counts = decode_or_log::<StoredCounts>(row.value.as_slice())?.counts?;
        Some((daily_counters::names_in(&row.key).1.unwrap_or_else(|| OTHERS.to_owned()), counts))
    });
    Ok(named.collect())
}

/// The mail that a counter covers.
#[derive(Clone, Copy)]
struct Mail<'a> {
    tenant: &'a str,
    oldest_ms: u64,
    /// The provider, source address or job, according to the projection.
    name: &'a str,
    category: &'a str,
}

/// The known labels and the numbers of a cell.
struct Part {
    outcome: &'static str,
    name: String,
    /// The category and status of a failure.
    cause: Option<[String; 2]>,
    count: u64,
    delays: Vec<[u64; 2]>,
}

impl Part {
    fn value<'a>(&'a self, label: Label, projection: Projection, tenant: &'a str) -> &'a str {
        match (label, projection, &self.cause) {
            (Label::Outcome, ..) => self.outcome,
            (Label::Tenant, ..) => tenant,
            (Label::Provider, ..)
            | (Label::Source, Projection::Sources, _)
            | (Label::Job, Projection::TenantJobs, _) => self.name.as_str(),
            (Label::Category, _, Some([text, _])) | (Label::Status, _, Some([_, text])) => {
                text.as_str()
            }
            (
                Label::Category | Label::Status | Label::Cause | Label::Scope | Label::Reply,
                _,
                None,
            ) => "",
            _ => OTHERS,
        }
    }
}

/// Subtracts the smaller of two numbers from both, and returns it.
fn take(wanted: &mut u64, available: &mut u64) -> u64 {
    let taken = u64::min(*wanted, *available);
    *wanted -= taken;
    *available -= taken;
    taken
}

/// Makes the cells of one outcome, and removes the causes and delays that they use from `details`.
fn split(
    mail: Mail<'_>,
    outcome: &'static str,
    mut count: u64,
    details: &mut StoredFigures,
) -> Vec<Part> {
    let part = |count: u64, cause: Option<[&str; 2]>| {
        let cause = cause.map(|cause| cause.map(str::to_owned));
        Part { outcome, name: mail.name.to_owned(), cause, count, delays: Vec::new() }
    };
    let failure = match outcome {
        DEFERRED => Outcome::Deferred,
        BOUNCED => Outcome::Bounced,
        REMOTE_BOUNCE => Outcome::RemoteBounce,
        DELIVERED => {
            let delays = take_delays(count, details.figures.get_or_insert_default());
            return vec![Part { delays, ..part(count, None) }];
        }
        _ => return vec![part(count, None)],
    };
    let mut parts = Vec::new();
    for known in details.causes.iter_mut().filter(|known| known.outcome() == failure) {
        let cause = [known.category.as_str(), known.status.as_str()];
        if cause != ["", ""] && [OTHERS, cause[0]].contains(&mail.category) {
            parts.push(part(take(&mut count, &mut known.count), Some(cause)));
        }
    }
    parts.push(part(count, Some([mail.category, OTHERS])));
    parts.retain(|part| part.count > 0);
    parts
}

/// Each delay goes to the bucket that ends where its old one did.
fn take_delays(mut count: u64, figures: &mut Figures) -> Vec<[u64; 2]> {
    let bounds_ms = DELAY_BOUNDS_S.map(|bound| bound * 1000);
    let buckets =
        bounds_ms.into_iter().chain(bounds_ms.last().map(|last| last + 1)).map(block::bucket);
    let delays =
        buckets.zip(&mut figures.delays).map(|(bucket, known)| [bucket, take(&mut count, known)]);
    delays.filter(|[_, taken]| *taken > 0).collect()
}

/// The cells made from the counters of one hour or day.
struct Period {
    step: Step,
    number: u32,
    /// By projection and tenant: the time of the oldest mail, and the cells.
    blocks: BTreeMap<(Projection, String), (u64, Vec<Part>)>,
    cells: usize,
}

impl Period {
    fn report_key(&self, dimension: Dimension) -> Vec<u8> {
        let step = if self.step == Step::Hour { reports::HOUR } else { reports::DAY };
        step.key(self.number, dimension)
    }

    fn mail_of<'a>(&self, view: &dyn View, tenant: &'a str) -> Result<Mail<'a>, MachineError> {
        let day = statistics::day_of(u64::from(self.number) * layout::length_ms(self.step));
        let oldest_ms = daily_counters::oldest_of_day(view, day, tenant)?;
        Ok(Mail { tenant, oldest_ms, name: OTHERS, category: OTHERS })
    }

    fn take_hour(&mut self, changes: &mut dyn Changes) -> Result<(), MachineError> {
        for dimension in DIMENSIONS {
            self.add_reports(changes, dimension)?;
        }
        let [first, last] = [Dimension::Unspecified, Dimension::Job].map(|it| self.report_key(it));
        changes.delete_range(Table::State, &first, &after(&last));
        Ok(())
    }

    /// Takes whole tenants until there are `max_cells`, and after the last, the source addresses.
    fn take_day(
        &mut self,
        max_cells: usize,
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        let day = self.number;
        let (mut from, to) = daily_counters::range(day, Grouping::Day, "");
        while let Some(key) = first_key(changes, [from.as_slice(), to.as_slice()])? {
            let (tenant, _) = daily_counters::names_in(&key);
            if self.cells >= max_cells {
                for by in
                    [Grouping::Day, Grouping::Provider, Grouping::Job, Grouping::BounceCategory]
                {
                    let [first, next] =
                        ["", tenant.as_str()].map(|it| daily_counters::tenant_key(day, by, it));
                    changes.delete_range(Table::State, &first, &next);
                }
                return Ok(());
            }
            self.add_tenant(&tenant, changes)?;
            from = after(&key);
        }
        let all = daily_counters::day_key(day);
        changes.delete_range(Table::State, &all, &after(&all));
        self.add_reports(changes, Dimension::Source)
    }

    fn add_reports(&mut self, view: &dyn View, dimension: Dimension) -> Result<(), MachineError> {
        let from = self.report_key(dimension);
        for row in view.scan(Table::State, &from, &after(&from), usize::MAX)? {
            let mut stored =
                decode_or_log::<StoredFigures>(row.value.as_slice()).unwrap_or_default();
            let Some(Figures { delivered, deferred, bounced, remote_bounces, complaints, .. }) =
                stored.figures
            else {
                continue;
            };
            let counts = Counts {
                delivered,
                deferred,
                bounced,
                remote_bounces,
                complaints,
                ..Counts::default()
            };
            let subject = reports::subject_of(&row.key[from.len()..]);
            let (name, tenant) = subject
                .as_ref()
                .map_or((OTHERS, OTHERS), |it| (it.name.as_str(), it.tenant.as_str()));
            let mail =
                self.mail_of(view, if dimension == Dimension::Tenant { name } else { tenant })?;
            self.add(projection_of(dimension), Mail { name, ..mail }, &counts, &mut stored);
        }
        Ok(())
    }

    fn add_tenant(&mut self, tenant: &str, changes: &mut dyn Changes) -> Result<(), MachineError> {
        let (day, mail) = (self.number, self.mail_of(changes, tenant)?);
        let no_details = &mut StoredFigures::default();
        let mut categories = statistics_of(changes, day, Grouping::BounceCategory, tenant)?;
        for (_, counts) in statistics_of(changes, day, Grouping::Day, tenant)? {
            self.add(Projection::Totals, mail, &counts, no_details);
            self.add(Projection::TenantTotals, mail, &counts, no_details);
            let without_bounces = Counts { bounced: 0, remote_bounces: 0, ..counts };
            categories.push((OTHERS.to_owned(), without_bounces));
            let without_source = match changes
                .get(Table::State, &self.report_key(Dimension::Source))?
            {
                Some(_) => Counts { delivered: 0, deferred: 0, complaints: 0, ..without_bounces },
                None => counts,
            };
            self.add(Projection::Sources, mail, &without_source, no_details);
        }
        for (category, counts) in &categories {
            for (dimension, name) in [(Dimension::Unspecified, ""), (Dimension::Tenant, tenant)] {
                self.add_detailed(dimension, Mail { name, category, ..mail }, counts, changes)?;
            }
        }
        for (name, counts) in &statistics_of(changes, day, Grouping::Provider, tenant)? {
            self.add_detailed(Dimension::Provider, Mail { name, ..mail }, counts, changes)?;
            for projection in
                [Projection::Routes, Projection::TenantProviders, Projection::TenantDetail]
            {
                self.add(projection, Mail { name, ..mail }, counts, no_details);
            }
        }
        for (name, counts) in &statistics_of(changes, day, Grouping::Job, tenant)? {
            self.add_detailed(Dimension::Job, Mail { name, ..mail }, counts, changes)?;
        }
        Ok(())
    }

    /// Adds counts with causes and delays from a row of the reports. The row keeps the rest for the
    /// other counters that it covers, which go to the same block.
    fn add_detailed(
        &mut self,
        dimension: Dimension,
        mail: Mail<'_>,
        counts: &Counts,
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        let key =
            reports::subject_key(&self.report_key(dimension), dimension, mail.tenant, mail.name);
        let stored = get_or_log::<StoredFigures>(changes, Table::State, &key)?;
        let (exists, mut details) = (stored.is_some(), stored.unwrap_or_default());
        self.add(projection_of(dimension), mail, counts, &mut details);
        if exists {
            changes.put(Table::State, &key, &details.encode_to_vec());
        }
        Ok(())
    }

    fn add(
        &mut self,
        projection: Projection,
        mail: Mail<'_>,
        counts: &Counts,
        details: &mut StoredFigures,
    ) {
        let tenant = if layout::is_per_tenant(projection) { mail.tenant } else { "" };
        for (outcome, count) in OUTCOMES.into_iter().zip(labels::numbers(counts)) {
            if count > 0 {
                let parts = split(mail, outcome, count, details);
                self.cells += parts.len();
                let block = self.blocks.entry((projection, tenant.to_owned()));
                block.or_insert_with(|| (mail.oldest_ms, Vec::new())).1.extend(parts);
            }
        }
    }

    fn encode(&self, origin: u64) -> Vec<KeyedBlock> {
        let (step, period) = (self.step, self.number);
        let blocks = self.blocks.iter().map(|((projection, tenant), (oldest_ms, parts))| {
            let (projection, mut sums) = (*projection, Sums::default());
            for part in parts {
                let values = LABELS.map(|label| part.value(label, projection, tenant));
                sums.add(values, part.count, &part.delays);
            }
            let key = Key { projection, step, period, tenant, generation: 0, origin };
            KeyedBlock {
                key: key.encode().into(),
                block: Some(sums.encode(projection, *oldest_ms)),
            }
        });
        blocks.collect()
    }
}
