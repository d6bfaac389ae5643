//! Messages to the visitor: why a call failed, which nodes are missing, or what an action did.

use std::collections::VecDeque;

use convoy_base::serial::Mutex;
use convoy_proto::admin::Missing;
use tonic::{Code, Status};

/// The maximum number of results that wait for a browser to follow its redirect.
const MAX_RESULTS: usize = 256;

/// One or more sentences, and the CSS class of their box.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) tone: &'static str,
    pub(crate) text: String,
}

/// The data of a part of a page, or the notice that takes its place.
pub(crate) type Loaded<T> = Result<T, Notice>;

impl Notice {
    pub(crate) fn success(text: impl Into<String>) -> Self {
        Self { tone: "ok", text: text.into() }
    }

    pub(crate) fn warning(text: impl Into<String>) -> Self {
        Self { tone: "warning", text: text.into() }
    }

    /// A warning for each node whose figures a reply lacks.
    pub(crate) fn of_missing(missing: &[Missing]) -> Vec<Self> {
        let text = |Missing { node, reason }: &Missing| {
            format!("n{node} does not answer, so these figures may be incomplete: {reason}")
        };
        missing.iter().map(text).map(Self::warning).collect()
    }
}

impl From<Status> for Notice {
    fn from(status: Status) -> Self {
        let (tone, lead) = match status.code() {
            Code::PermissionDenied => ("info", "Not permitted"),
            Code::FailedPrecondition | Code::Unimplemented => ("info", "Not available"),
            Code::NotFound => ("info", "Not found"),
            Code::InvalidArgument => ("critical", "Invalid request"),
            _ => ("critical", "Failed"),
        };
        Self { tone, text: format!("{lead}: {}", status.message()) }
    }
}

/// The results of recent actions. A URL carries only the id of a result, so that a link cannot make
/// the console show arbitrary text.
pub(crate) struct Results<T>(Mutex<VecDeque<(String, T)>>);

impl<T> Default for Results<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Results<T> {
    /// Keeps a result and returns its id.
    pub(crate) fn keep(&self, result: T) -> String {
        let id = format!("{:032x}", rand::random::<u128>());
        let mut results = self.0.lock();
        results.truncate(MAX_RESULTS - 1);
        results.push_front((id.clone(), result));
        id
    }

    pub(crate) fn take(&self, id: &str) -> Option<T> {
        let mut results = self.0.lock();
        let at = results.iter().position(|(known, _)| known == id)?;
        results.remove(at).map(|(_, result)| result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_shown_once_and_the_oldest_is_dropped() {
        let results = Results::default();
        let keep = |n: usize| results.keep(Notice::success(n.to_string()));
        let ids: Vec<_> = (0..=MAX_RESULTS).map(keep).collect();
        assert_eq!(results.take(&ids[0]), None);
        assert_eq!(results.take(&ids[1]), Some(Notice::success("1")));
        assert_eq!(results.take(&ids[1]), None);
    }
}
