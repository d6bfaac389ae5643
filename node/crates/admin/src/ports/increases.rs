//! Remembers when counters of faults last rose, so that their findings end by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::finding::Kind;

/// A finding about an event, such as a loss, ends this long after the last one.
pub(crate) const QUIET: Duration = Duration::from_secs(15 * 60);

/// The rises of a counter since it last stood still for [`QUIET`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Increase {
    pub(crate) count: u64,
    pub(crate) first: Instant,
    pub(crate) last: Instant,
}

/// By kind and subject: a counter's highest reading, and its increase.
#[derive(Debug, Default)]
pub(crate) struct Increases(BTreeMap<(Kind, String), (u64, Option<Increase>)>);

impl Increases {
    /// Takes a reading of a counter that began at 0, and returns its increase if that is recent.
    pub(crate) fn read(
        &mut self,
        kind: Kind,
        subject: &str,
        total: u64,
        now: Instant,
    ) -> Option<Increase> {
        let (seen, increase) = self.0.entry((kind, subject.to_owned())).or_default();
        *increase = increase.filter(|it| now < it.last + QUIET);
        if total > *seen {
            let (before, first) = increase.map_or((0, now), |it| (it.count, it.first));
            *increase = Some(Increase { count: before + total - *seen, first, last: now });
            *seen = total;
        }
        *increase
    }
}
