//! The rates of deferrals, bounces and complaints.

use convoy_proto::lookups::{Counts, LabelFilter};
use convoy_proto::outcomes::Label;

use super::question::Plan;

/// One kind of failure as a share of the mail that could have had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rate {
    /// Of all attempts.
    Deferrals,
    /// Of the recipients that were delivered or bounced.
    Bounces,
    /// Of the deliveries.
    Complaints,
}

impl Rate {
    pub const ALL: [Self; 3] = [Self::Deferrals, Self::Bounces, Self::Complaints];

    #[must_use]
    pub const fn heading(self) -> &'static str {
        ["defer%", "bounce%", "complaint%"][self as usize]
    }

    /// The part and the whole.
    #[must_use]
    pub const fn terms(self, it: &Counts) -> (u64, u64) {
        let finished = it.delivered + it.bounced;
        match self {
            Self::Deferrals => (it.deferred, finished + it.deferred),
            Self::Bounces => (it.bounced, finished),
            Self::Complaints => (it.complaints, it.delivered),
        }
    }

    /// The percentage, unless there was no such mail.
    #[must_use]
    pub fn percent(self, counts: &Counts) -> Option<f64> {
        let (part, whole) = self.terms(counts);
        (whole > 0).then(|| part as f64 * 100.0 / whole as f64)
    }

    /// Providers act on complaint rates from 0.1%.
    fn decimals(self) -> usize {
        if self == Self::Complaints { 2 } else { 1 }
    }

    /// The percentage, or a dash if there was no such mail.
    #[must_use]
    pub fn text(self, counts: &Counts) -> String {
        let text = |percent| format!("{percent:.*}%", self.decimals());
        self.percent(counts).map_or_else(|| "-".to_owned(), text)
    }

    /// The difference in percentage points, or a dash if a period has no rate.
    #[must_use]
    pub fn change(self, counts: &Counts, previous: &Counts) -> String {
        let text = |(now, before): (f64, f64)| format!("{:+.*}", self.decimals(), now - before);
        self.percent(counts).zip(self.percent(previous)).map_or_else(|| "-".to_owned(), text)
    }
}

impl Plan {
    /// The rates whose two counts have all the labels of the filters and of the grouping.
    #[must_use]
    pub fn rates(&self) -> &'static [Rate] {
        use Label::{EnvelopeSender, Job, Pool, Provider, Sender, Source, Tenant};
        let used = || self.request.by().chain(self.request.filters.iter().map(LabelFilter::label));
        let of_complaints = [Tenant, Provider, Source, Job, Sender, EnvelopeSender];
        let of_deliveries = [Label::Vmta, Pool, Label::Transactional];
        if used().all(|label| of_complaints.contains(&label)) {
            &Rate::ALL
        } else if used().all(|it| of_complaints.contains(&it) || of_deliveries.contains(&it)) {
            &[Rate::Deferrals, Rate::Bounces]
        } else {
            &[]
        }
    }
}
