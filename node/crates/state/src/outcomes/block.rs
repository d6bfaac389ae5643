//! A block, which is one stored row of the table of outcomes: how its counts (cells) are summed,
//! encoded and read. The parent module explains the layout.

use std::cmp::Ordering;
use std::collections::HashMap;

use convoy_proto::labels::LABELS;
use convoy_proto::outcomes::{Block, Label, Projection};
use prost::Message as _;

use super::layout::{Key, has_delays, labels, outcomes, steps};

/// Stands for the values that are not counted separately. Real values have no control characters.
pub const OTHERS: &str = "\u{1}";
const SEPARATOR: char = '\0';

/// They include the bounds that `Lookups.Report` returns, so its buckets are exact sums.
const DELAY_ANCHORS_MS: [u64; 24] = [
    0,
    100,
    200,
    500,
    1000,
    2000,
    5000,
    10_000,
    30_000,
    60_000,
    120_000,
    300_000,
    600_000,
    1_800_000,
    3_600_000,
    7_200_000,
    14_400_000,
    28_800_000,
    86_400_000,
    172_800_000,
    345_600_000,
    691_200_000,
    1_382_400_000,
    2_764_800_000,
];
/// The equal buckets between two anchors. From 100 ms up, a delay is within 17 % of the middle of
/// its bucket.
const PARTS: u64 = 6;
const LAST_BUCKET: u64 = (DELAY_ANCHORS_MS.len() as u64 - 1) * PARTS - 1;

/// The bucket of a time to delivery. The last one also has the delays beyond its bounds.
#[must_use]
pub fn bucket(delay_ms: u64) -> u64 {
    let first = DELAY_ANCHORS_MS[1..].partition_point(|anchor| *anchor < delay_ms) as u64 * PARTS;
    (first..LAST_BUCKET).find(|it| delay_ms <= bucket_bounds(*it)[1]).unwrap_or(LAST_BUCKET)
}

/// A bucket has the delays above the first of these milliseconds, up to and including the second.
#[must_use]
pub fn bucket_bounds(bucket: u64) -> [u64; 2] {
    let bucket = bucket.min(LAST_BUCKET);
    let (anchor, part) = ((bucket / PARTS) as usize, bucket % PARTS);
    let (low, high) = (DELAY_ANCHORS_MS[anchor], DELAY_ANCHORS_MS[anchor + 1]);
    [part, part + 1].map(|part| low + (high - low) * part / PARTS)
}

/// The value of each label, by its number. Labels outside the projection are empty.
pub type Values<'a> = [&'a str; LABELS.len()];

/// The events that have the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell<'a> {
    /// Their values.
    pub values: Values<'a>,
    /// Their number.
    pub count: u64,
    /// Each [`bucket`] that has deliveries, with their number, in ascending order.
    pub delays: &'a [[u64; 2]],
}

/// The cells of a block, up to the first one that is malformed.
pub fn cells(block: &Block, projection: Projection) -> impl Iterator<Item = Cell<'_>> {
    let names: Vec<&str> = block.names.split(SEPARATOR).collect();
    let (labels, mut unread) = (labels(projection), block.cells.as_slice());
    std::iter::from_fn(move || {
        let (positions, rest) = unread.split_at_checked(labels.len())?;
        let (&[count, buckets], rest) = rest.split_first_chunk::<2>()?;
        let delays = rest.as_chunks::<2>().0.get(..usize::try_from(buckets).ok()?)?;
        let mut values = [""; LABELS.len()];
        for (label, position) in labels.iter().zip(positions) {
            values[*label as usize] = *names.get(usize::try_from(*position).ok()?)?;
        }
        unread = &rest[2 * delays.len()..];
        Some(Cell { values, count, delays })
    })
}

fn is_storable(name: &str) -> bool {
    name == OTHERS || !name.bytes().any(|byte| byte.is_ascii_control())
}

/// Whether a block is well-formed, within the limits of `format`, and belongs to its key.
#[must_use]
pub fn is_valid(key: &Key<'_>, block: &Block, format: u32) -> bool {
    let (max_cells, max_bytes) = key.limits(format);
    let fits = |cell: &Cell<'_>| {
        outcomes(format).contains(&cell.values[Label::Outcome as usize])
            && cell.values[Label::Tenant as usize] == key.tenant
            && cell.delays.iter().all(|delay| delay[0] <= LAST_BUCKET)
    };
    let length = |cell: Cell<'_>| labels(key.projection).len() + 2 + 2 * cell.delays.len();
    let good = cells(block, key.projection).take(max_cells).take_while(fits);
    steps(key.projection).contains(&key.step)
        && block.encoded_len() <= max_bytes
        && block.names.split(SEPARATOR).all(is_storable)
        && good.map(length).sum::<usize>() == block.cells.len()
}

/// [`Values`] as positions in [`Names`], which are much cheaper to hash and compare.
pub(super) type Ids = [u32; LABELS.len()];
pub(super) const EMPTY_ID: u32 = 0;
pub(super) const OTHERS_ID: u32 = 1;

/// The distinct values of some cells.
pub(super) struct Names<'a> {
    by_id: Vec<&'a str>,
    ids: HashMap<&'a str, u32>,
}

impl Default for Names<'_> {
    fn default() -> Self {
        Self { by_id: vec!["", OTHERS], ids: HashMap::new() }
    }
}

impl<'a> Names<'a> {
    pub(super) fn get(&self, id: u32) -> &'a str {
        self.by_id[id as usize]
    }

    fn id_of(&mut self, name: &'a str) -> u32 {
        match name {
            "" => EMPTY_ID,
            OTHERS => OTHERS_ID,
            _ => *self.ids.entry(name).or_insert_with(|| match u32::try_from(self.by_id.len()) {
                Ok(id) if is_storable(name) => {
                    self.by_id.push(name);
                    id
                }
                _ => OTHERS_ID,
            }),
        }
    }

    /// Orders cells by their values, which, unlike their ids, do not depend on what came first.
    pub(super) fn compare(&self, projection: Projection, a: &Ids, b: &Ids) -> Ordering {
        let mut pairs = labels(projection).iter().map(|it| (a[*it as usize], b[*it as usize]));
        let difference = pairs.find(|(a, b)| a != b);
        difference.map_or(Ordering::Equal, |(a, b)| self.get(a).cmp(self.get(b)))
    }
}

/// The numbers of a [`Cell`].
#[derive(Default)]
pub(super) struct Sum {
    pub(super) count: u64,
    pub(super) delays: Vec<[u64; 2]>,
}

impl Sum {
    pub(super) fn add(&mut self, count: u64, delays: &[[u64; 2]]) {
        self.count = self.count.saturating_add(count);
        for &[bucket, more] in delays {
            match self.delays.binary_search_by_key(&bucket, |delay| delay[0]) {
                Ok(at) => self.delays[at][1] = self.delays[at][1].saturating_add(more),
                Err(at) => self.delays.insert(at, [bucket, more]),
            }
        }
    }
}

/// The cells of a block while it is built. The block does not depend on the order of additions.
#[derive(Default)]
pub struct Sums<'a> {
    pub(super) names: Names<'a>,
    pub(super) cells: HashMap<Ids, Sum>,
    /// The cell that was added last. The next one usually has most of its values.
    last: Ids,
}

impl<'a> Sums<'a> {
    /// Adds events to the cell of `values`. A value with a control character becomes [`OTHERS`].
    pub fn add(&mut self, values: Values<'a>, count: u64, delays: &[[u64; 2]]) {
        self.add_cell(Projection::TenantDetail, &values, count, delays);
    }

    /// Adds what the projection `onto` keeps of a block of the projection `from`.
    pub(super) fn add_block(&mut self, block: &'a Block, from: Projection, onto: Projection) {
        for cell in cells(block, from) {
            self.add_cell(onto, &cell.values, cell.count, cell.delays);
        }
    }

    fn add_cell(&mut self, onto: Projection, values: &Values<'a>, count: u64, delays: &[[u64; 2]]) {
        if count == 0 {
            return;
        }
        let mut ids = Ids::default();
        for at in labels(onto).iter().map(|label| *label as usize) {
            let is_repeated = self.names.get(self.last[at]) == values[at];
            ids[at] = if is_repeated { self.last[at] } else { self.names.id_of(values[at]) };
        }
        self.last = ids;
        self.cells.entry(ids).or_default().add(count, delays);
    }

    /// The number of distinct cells.
    #[must_use]
    pub fn cell_count(&self) -> usize {
        self.cells.len()
    }

    /// A block with what `projection` keeps of the cells, sorted, and without a limit.
    #[must_use]
    pub fn encode(&self, projection: Projection, oldest_ms: u64) -> Block {
        let mut sorted: Vec<(&Ids, &Sum)> = self.cells.iter().collect();
        sorted.sort_unstable_by(|a, b| self.names.compare(projection, a.0, b.0));
        let mut positions: Vec<Option<u64>> = vec![None; self.names.by_id.len()];
        let (mut names, mut cells) = (Vec::<&str>::new(), Vec::<u64>::new());
        for equal in sorted.chunk_by(|a, b| self.names.compare(projection, a.0, b.0).is_eq()) {
            for label in labels(projection) {
                let id = equal[0].0[*label as usize];
                cells.push(*positions[id as usize].get_or_insert_with(|| {
                    names.push(self.names.get(id));
                    names.len() as u64 - 1
                }));
            }
            let mut sum = Sum::default();
            for (_, part) in equal {
                sum.add(
                    part.count,
                    if has_delays(projection) { part.delays.as_slice() } else { &[] },
                );
            }
            cells.extend([sum.count, sum.delays.len() as u64]);
            cells.extend_from_slice(sum.delays.as_flattened());
        }
        Block { names: names.join(SEPARATOR.to_string().as_str()), cells, oldest_ms }
    }
}
