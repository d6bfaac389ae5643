//! Keeps a block (one stored row) of the table of outcomes within its size limits.
//!
//! The rarest values of its labels are replaced by "others", so that their counts merge. That loses
//! detail, but the totals of events and of times to delivery stay the same.

use std::cmp::Reverse;

use convoy_proto::labels::{ACCEPTED, DELIVERED};
use convoy_proto::outcomes::{Block, Label, Projection};
use prost::Message as _;

use super::block::{EMPTY_ID, Ids, OTHERS_ID, Sum, Sums};
use super::layout::{Key, labels};

/// The order in which rare cells lose their values.
const STAGES: [&[Label]; 6] = [
    &[Label::Job],
    &[Label::Sender, Label::EnvelopeSender],
    &[Label::Reply],
    &[Label::Vmta, Label::Pool],
    &[Label::Category, Label::Status, Label::Cause, Label::Scope],
    &[Label::Source],
];
/// These labels have only a few values in a block, and always keep them.
pub(super) const EXACT: [Label; 4] =
    [Label::Outcome, Label::Tenant, Label::Transactional, Label::Attempted];
/// Failures are rarer than deliveries, and their details are asked for more often.
const FAILURE_WEIGHT: u64 = 10;

/// Encodes the block of `key`, within the limits of cells and bytes that `format` has.
pub(super) fn encode(mut sums: Sums<'_>, key: &Key<'_>, oldest_ms: u64, format: u32) -> Block {
    let (mut limit, max_bytes) = key.limits(format);
    loop {
        reduce(&mut sums, key.projection, limit);
        let block = sums.encode(key.projection, oldest_ms);
        if limit == 0 || block.encoded_len() <= max_bytes {
            return block;
        }
        limit /= 2;
    }
}

/// Whether the projection exists for this label, which it therefore keeps through all stages.
const fn is_subject(projection: Projection, label: Label) -> bool {
    matches!(
        (projection, label),
        (Projection::Sources, Label::Source) | (Projection::TenantJobs, Label::Job)
    )
}

fn reduce(sums: &mut Sums<'_>, projection: Projection, limit: usize) {
    let (own, mut lost) = (labels(projection), Vec::<Label>::new());
    for stage in STAGES {
        if sums.cell_count() <= limit {
            return;
        }
        let before = lost.len();
        lost.extend(stage.iter().filter(|it| own.contains(it) && !is_subject(projection, **it)));
        if lost.len() > before {
            merge_rare(sums, projection, limit, |label, id| {
                id != EMPTY_ID && lost.contains(&label)
            });
        }
    }
    if sums.cell_count() > limit {
        merge_rare(sums, projection, limit, |label, _| !EXACT.contains(&label));
    }
}

/// Replaces the values that `is_lost` selects with others, in all but the heaviest `limit / 2`
/// cells. There must be more cells than that.
fn merge_rare(
    sums: &mut Sums<'_>,
    projection: Projection,
    limit: usize,
    is_lost: impl Fn(Label, u32) -> bool,
) {
    let names = &sums.names;
    let weighed = |(ids, sum): (Ids, Sum)| {
        let is_success = matches!(names.get(ids[Label::Outcome as usize]), ACCEPTED | DELIVERED);
        (Reverse(sum.count.saturating_mul(if is_success { 1 } else { FAILURE_WEIGHT })), ids, sum)
    };
    let mut cells: Vec<_> = sums.cells.drain().map(weighed).collect();
    cells.select_nth_unstable_by(limit / 2, |a, b| {
        a.0.cmp(&b.0).then_with(|| names.compare(projection, &a.1, &b.1))
    });
    for (_, ids, _) in &mut cells[limit / 2..] {
        for &label in labels(projection) {
            if is_lost(label, ids[label as usize]) {
                ids[label as usize] = OTHERS_ID;
            }
        }
    }
    for (_, ids, sum) in cells {
        sums.cells.entry(ids).and_modify(|it| it.add(sum.count, &sum.delays)).or_insert(sum);
    }
}
