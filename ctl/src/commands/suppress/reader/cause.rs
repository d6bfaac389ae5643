//! Finds the cell that says whether a line is a complaint, an unsubscribe or a bounce.

use std::borrow::Cow;

use super::layout::{Header, title};
use super::rows::MAX_TITLE_BYTES;
use super::status::{CellMeaning, Kind, is_in};

/// Parts of the title of a column whose words can name a cause.
const TITLES: &str = "reason cause type kind category event status state";
const COMPLAINTS: &str = "spam spamreport spamreported reportedspam reportedasspam markedasspam \
    abuse abusereport junk fbl feedbackloop beschwerde plainte queja";
const BOUNCES: &str = "bounce bounces bounced bouncedat hardbounce hardbounces hardbounced \
    permanentbounce undeliverable";

/// Why an address is listed. Of several causes on a line, the first in this order counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Complaint,
    Unsubscribe,
    Bounce,
}

impl Cause {
    fn of(text: &str) -> Option<Self> {
        if text.len() > MAX_TITLE_BYTES || text.contains(['@', '.']) {
            return None;
        }
        let word = title(text);
        if word.contains("complain") || is_in(COMPLAINTS, &word) {
            Some(Self::Complaint)
        } else if ["unsub", "optout", "optedout"].into_iter().any(|part| word.contains(part)) {
            Some(Self::Unsubscribe)
        } else {
            is_in(BOUNCES, &word).then_some(Self::Bounce)
        }
    }

    /// The source of an entry that would otherwise have `default`. The operator's own word stays.
    pub(super) fn source(self, default: &str) -> &str {
        match self {
            _ if !matches!(default, "import" | "bounce") => default,
            Self::Complaint => "complaint",
            // Unlike the source `unsubscribe`, such a line normally stops transactional mail too.
            Self::Unsubscribe => "import",
            Self::Bounce => "bounce",
        }
    }
}

/// The columns that can name a cause, each with its title if it is a flag such as `Complained`.
/// Without a header, any column can.
pub(super) struct CauseColumns(Option<Vec<(usize, Option<String>)>>);

impl CauseColumns {
    pub(super) fn new(header: Option<&Header>) -> Self {
        let Some(header) = header else { return Self(None) };
        let mut columns = Vec::new();
        for (at, name) in header.names.iter().enumerate() {
            let word = title(name);
            let kind = if word.len() > MAX_TITLE_BYTES { None } else { Kind::of(&word) };
            let is_named = TITLES.split(' ').any(|part| word.contains(part));
            if kind.is_some() || is_named || header.reason == Some(at) {
                columns.push((at, (kind == Some(Kind::OptOut)).then(|| name.clone())));
            }
        }
        Self(Some(columns))
    }

    /// The cause of a line, and the file's words for it.
    pub(super) fn find(&self, cells: &[Cow<'_, str>]) -> Option<(Cause, String)> {
        let read = |text: &str| Cause::of(text).map(|cause| (cause, text.to_owned()));
        let Some(columns) = &self.0 else {
            return cells.iter().filter_map(|it| read(it.as_ref())).min();
        };
        let found = columns.iter().filter_map(|(at, flag)| {
            let cell: &str = cells.get(*at)?;
            let flag = flag.as_deref().filter(|_| Kind::OptOut.read(cell) == CellMeaning::Left);
            read(cell).or_else(|| flag.and_then(read))
        });
        found.min()
    }
}
