//! The node's latest overview of the cluster, for readers that must not make calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_proto::admin::{FindingStart, HealthFinding, OverviewReply};

/// The most findings of one name that have an entry of their own in a list, or at a target.
pub(crate) const NAMED_MAX: usize = 50;
/// The findings of an older overview, as on a node that was suspended, may have ended in between.
const MAX_AGE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Latest {
    made_at: Option<Instant>,
    overview: Arc<OverviewReply>,
    unlisted: Vec<HealthFinding>,
    /// By name and subject: the start, and the nodes that were missing when it was last seen.
    starts: BTreeMap<(String, String), (u64, Vec<String>)>,
}

impl Latest {
    fn age(&self) -> Duration {
        self.made_at.map_or(Duration::MAX, |at| monotonic().saturating_duration_since(at))
    }
}

/// The latest overview, and when it was made.
#[derive(Debug, Default)]
pub(crate) struct Findings(Mutex<Latest>);

impl Findings {
    /// A finding that vanishes together with a node's report keeps its start until that is back.
    pub(crate) fn publish(&self, overview: &OverviewReply, unlisted: Vec<HealthFinding>) {
        let mut latest = self.0.lock();
        let is_recent = latest.age() <= MAX_AGE;
        latest.starts.retain(|_, (_, missing)| {
            is_recent && overview.missing.iter().any(|node| !missing.contains(node))
        });
        for one in overview.all_findings.iter().chain(&unlisted) {
            let key = (one.name.clone(), one.subject.clone());
            latest.starts.insert(key, (one.since_ms, overview.missing.clone()));
        }
        latest.made_at = Some(monotonic());
        (latest.overview, latest.unlisted) = (Arc::new(overview.clone()), unlisted);
    }

    /// The findings of the latest overview, with those that its list only counts, and the nodes
    /// whose findings are missing.
    pub(crate) fn all(&self) -> (Vec<HealthFinding>, Vec<String>) {
        let latest = self.0.lock();
        let all = latest.overview.all_findings.iter().chain(&latest.unlisted);
        (all.cloned().collect(), latest.overview.missing.clone())
    }

    /// The latest overview. It is empty until one has been published.
    pub(crate) fn latest(&self) -> Arc<OverviewReply> {
        Arc::clone(&self.0.lock().overview)
    }

    pub(crate) fn age(&self) -> Duration {
        self.0.lock().age()
    }

    /// The start times of the findings that are not known to have ended.
    pub(crate) fn starts(&self) -> Vec<FindingStart> {
        let latest = self.0.lock();
        if latest.age() > MAX_AGE {
            return Vec::new();
        }
        let starts = latest.starts.iter().map(|((name, subject), (since_ms, _))| FindingStart {
            name: name.clone(),
            subject: subject.clone(),
            since_ms: *since_ms,
        });
        starts.collect()
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::finding::Kind;

    use super::*;

    #[test]
    fn a_start_outlasts_the_absence_of_a_node_but_not_the_end_of_the_finding() {
        let findings = Findings::default();
        for (present, missing, expected) in
            [("n1 n2", "", "n1 n2"), ("n1", "n2", "n1 n2"), ("", "n2", "n2"), ("", "", "")]
        {
            let overview = OverviewReply {
                all_findings: Vec::from_iter(
                    present.split_whitespace().map(|node| Kind::DiskFilling.of(node, "")),
                ),
                missing: missing.split_whitespace().map(str::to_owned).collect(),
                ..OverviewReply::default()
            };
            findings.publish(&overview, Vec::new());
            let known: Vec<_> = findings.starts().into_iter().map(|it| it.subject).collect();
            assert_eq!(known.join(" "), expected);
        }
    }
}
