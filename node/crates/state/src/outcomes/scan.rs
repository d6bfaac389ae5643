//! Answers a query on the table of outcomes. It reads the stored blocks that the query's plan names
//! and the journal of recent counts, and filters and groups them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use convoy_proto::labels::{self, OUTCOMES};
use convoy_proto::lookups::{
    DelayBucket, LabelValue, OutcomeGroup, OutcomesReply, OutcomesRequest, PeriodSum,
};
use convoy_proto::outcomes::{Block, KeyedBlock, Label};
use rayon::prelude::*;

use super::block::{self, OTHERS, Values};
use super::layout::{self, Key};
use super::plan::Plan;
use super::rollups::Rollups;
use crate::machine::{MachineError, Row, Table, View};
use crate::search_error::SearchError;
use crate::undecodable::decode_or_log;

/// Returns the creation time of the tenant that has a name now, or 0.
pub type Created = Arc<dyn Fn(&str) -> u64 + Send + Sync>;

/// The size of the blocks that are read before they are summed in parallel.
const BATCH_BYTES: usize = 4 << 20;
/// The most memory for the sums of one query, enough for about a million.
const MAX_SUMS_BYTES: usize = 256 << 20;
/// The approximate memory of a sum, without its name and delays.
const SUM_BYTES: usize = 192;
/// A group's name has its values, each followed by a zero byte. For a former tenant, this follows.
const FORMER: char = 'f';

/// Returns a reply with only its groups, totals and undecided events.
pub(super) fn sum(
    view: &dyn View,
    journal: &[KeyedBlock],
    (request, plan): (&OutcomesRequest, &Plan),
    created: &Created,
) -> Result<Result<OutcomesReply, SearchError>, MachineError> {
    let filters = request.filters.iter().map(|it| (it.label(), it.values.as_slice())).collect();
    let rollups = Rollups::of_query(view, request)?;
    let query = Query { request, plan, created, filters, by: request.by().collect(), rollups };
    let mut groups = Groups::default();
    for keyed in journal {
        query.add_block(&keyed.key, keyed.block.as_ref(), &mut groups);
    }
    let (mut batch, mut batch_bytes) = (Vec::new(), 0);
    for [mut from, to] in query.ranges() {
        loop {
            let page = view.page(Table::State, &from, &to, usize::MAX, BATCH_BYTES)?;
            let Some(last) = page.last() else { break };
            from = [last.key.as_slice(), &[0]].concat();
            batch_bytes += page.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>();
            batch.extend(page);
            if batch_bytes >= BATCH_BYTES {
                query.add_rows(&std::mem::take(&mut batch), &mut groups);
                batch_bytes = 0;
            }
            if groups.size_bytes > MAX_SUMS_BYTES {
                let text =
                    "the report is too large: add a filter, group by less or shorten the range";
                return Ok(Err(SearchError::Invalid(text.to_owned())));
            }
        }
    }
    query.add_rows(&batch, &mut groups);
    Ok(Ok(groups.into_reply(request)))
}

struct Query<'a> {
    request: &'a OutcomesRequest,
    plan: &'a Plan,
    created: &'a Created,
    filters: Vec<(Label, &'a [String])>,
    by: Vec<Label>,
    rollups: Rollups,
}

impl Query<'_> {
    /// The values of the narrowest filter of tenants.
    fn tenants(&self) -> Option<&[String]> {
        let filters = self.filters.iter().filter(|(label, _)| *label == Label::Tenant);
        filters.map(|(_, names)| *names).min_by_key(|names| names.len())
    }

    /// The ranges of keys to read, which do not overlap.
    fn ranges(&self) -> impl Iterator<Item = [Vec<u8>; 2]> {
        let tenants: BTreeSet<Option<&str>> = match self.tenants() {
            // In a key, a zero byte ends the name.
            Some(names) => {
                names.iter().filter(|it| !it.contains('\0')).map(|it| Some(it.as_str())).collect()
            }
            None => BTreeSet::from([None]),
        };
        let plan = self.plan;
        tenants.into_iter().flat_map(move |tenant| {
            plan.steps
                .iter()
                .map(move |&(step, number)| layout::range(plan.projection, step, number, tenant))
        })
    }

    fn add_rows(&self, rows: &[Row], groups: &mut Groups) {
        let add = |mut part: Groups, row: &Row| {
            let block = decode_or_log::<Block>(row.value.as_slice());
            self.add_block(&row.key, block.as_ref(), &mut part);
            part
        };
        let parts: Vec<Groups> = rows.par_iter().fold(Groups::default, add).collect();
        for part in parts {
            groups.merge(part);
        }
    }

    /// The period in which a block lies, unless it is outside the range.
    fn period(&self, key: &Key<'_>) -> Option<u32> {
        let passed = self.plan.bounds_ms.partition_point(|bound| *bound <= key.start_ms());
        u32::try_from(passed.checked_sub(1)?).ok().filter(|_| passed < self.plan.bounds_ms.len())
    }

    /// Whether a cell meets the filters; `None` if that depends on values summed as others.
    fn matches(&self, values: &Values<'_>) -> Option<bool> {
        let mut verdict = Some(true);
        for &(label, wanted) in &self.filters {
            let value = values[label as usize];
            if value == OTHERS {
                verdict = None;
            } else if !wanted.iter().any(|it| it == value) {
                return Some(false);
            }
        }
        verdict
    }

    fn add_block(&self, key: &[u8], block: Option<&Block>, groups: &mut Groups) {
        let (Some(key), Some(block)) = (Key::parse(key), block) else { return };
        let Some(period) = self.period(&key) else { return };
        let tenants = self.tenants();
        let is_former = (tenants.is_some() || self.by.contains(&Label::Tenant))
            && block.oldest_ms < (self.created)(key.tenant).max(self.request.not_before_ms);
        if tenants.is_some_and(|names| is_former || !names.iter().any(|it| it == key.tenant)) {
            return;
        }
        let (sums, mut name) = (groups.periods.entry(period).or_default(), String::new());
        let start_ms = key.start_ms();
        for mut cell in block::cells(block, key.projection) {
            cell.values[Label::Provider as usize] = self.rollups.provider(&cell.values, start_ms);
            match self.matches(&cell.values) {
                Some(true) => {
                    name.clear();
                    name.extend(
                        self.by.iter().flat_map(|label| [cell.values[*label as usize], "\0"]),
                    );
                    name.extend(is_former.then_some(FORMER));
                    let outcome = cell.values[Label::Outcome as usize];
                    let numbers = OUTCOMES.map(|it| if it == outcome { cell.count } else { 0 });
                    let delays = if self.request.with_delays { cell.delays } else { &[] };
                    match sums.get_mut(&name) {
                        Some(sum) => sum.add(numbers, delays),
                        None => sums.entry(name.clone()).or_default().add(numbers, delays),
                    }
                }
                Some(false) => {}
                None => groups.undecided = groups.undecided.saturating_add(cell.count),
            }
        }
    }
}

/// The events of one group in one period.
#[derive(Default)]
struct Sum {
    numbers: [u64; OUTCOMES.len()],
    /// Buckets in ascending order, each with its count.
    delays: Vec<[u64; 2]>,
}

impl Sum {
    fn add(&mut self, numbers: [u64; OUTCOMES.len()], delays: &[[u64; 2]]) {
        for (sum, more) in self.numbers.iter_mut().zip(numbers) {
            *sum = sum.saturating_add(more);
        }
        for &[bucket, count] in delays {
            match self.delays.binary_search_by_key(&bucket, |known| known[0]) {
                Ok(at) => self.delays[at][1] = self.delays[at][1].saturating_add(count),
                Err(at) => self.delays.insert(at, [bucket, count]),
            }
        }
    }

    fn in_period(&self, period: u32) -> PeriodSum {
        let delays = self.delays.iter().map(|&[bucket, count]| {
            let [above_ms, upto_ms] = block::bucket_bounds(bucket);
            DelayBucket { above_ms, upto_ms, count }
        });
        PeriodSum { period, counts: Some(labels::counts(self.numbers)), delays: delays.collect() }
    }
}

/// A group's number of events, and its sum in each period that has any.
type Series = (u64, Vec<(u32, Sum)>);

#[derive(Default)]
struct Groups {
    /// The sums by period and by the group's name.
    periods: BTreeMap<u32, HashMap<String, Sum>>,
    undecided: u64,
    /// The memory that merging has added.
    size_bytes: usize,
}

impl Groups {
    fn merge(&mut self, part: Self) {
        self.undecided = self.undecided.saturating_add(part.undecided);
        for (period, named) in part.periods {
            let sums = self.periods.entry(period).or_default();
            for (name, more) in named {
                let sum = sums.entry(name).or_insert_with_key(|name| {
                    self.size_bytes += SUM_BYTES + name.len();
                    Sum::default()
                });
                let buckets = sum.delays.len();
                sum.add(more.numbers, &more.delays);
                self.size_bytes += size_of_val(&sum.delays[buckets..]);
            }
        }
    }

    fn into_reply(self, request: &OutcomesRequest) -> OutcomesReply {
        let (mut named, mut total) = (HashMap::<String, Series>::new(), OutcomeGroup::default());
        if request.by.is_empty() {
            named.insert(String::new(), Series::default());
        }
        for (period, sums) in self.periods.into_iter().filter(|(_, sums)| !sums.is_empty()) {
            let mut all = Sum::default();
            for (name, sum) in sums {
                all.add(sum.numbers, &sum.delays);
                let (events, periods) =
                    named.entry(name).or_insert_with(|| (0, Vec::with_capacity(1)));
                *events = sum.numbers.into_iter().fold(*events, u64::saturating_add);
                periods.push((period, sum));
            }
            total.periods.push(all.in_period(period));
        }
        let mut groups: Vec<(String, Series)> = named.into_iter().collect();
        groups.sort_unstable_by(|(a, (of_a, _)), (b, (of_b, _))| (of_b, a).cmp(&(of_a, b)));
        let total_groups = groups.len() as u64;
        if request.max_items > 0 {
            groups.truncate(request.max_items as usize);
        }
        let value = |it: &str| LabelValue { name: (it != OTHERS).then(|| it.to_owned()) };
        let groups = groups.into_iter().map(|(name, (_, periods))| OutcomeGroup {
            values: name.split('\0').take(request.by.len()).map(value).collect(),
            is_former_tenant: name.ends_with(FORMER),
            periods: periods.iter().map(|(period, sum)| sum.in_period(*period)).collect(),
        });
        OutcomesReply {
            groups: groups.collect(),
            total_groups,
            total: Some(total),
            undecided: self.undecided,
            ..OutcomesReply::default()
        }
    }
}
