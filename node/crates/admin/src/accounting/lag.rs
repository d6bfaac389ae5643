//! How far the history and the event stream are behind the mail, from the nodes' reports.

use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::{self as proto, AcctStatusRequest};
use convoy_proto::format;
use convoy_proto::machine::MachineReport;
use convoy_state::model::RaftGroupStatus;
use tonic::Response;

use crate::ports::Ports;
use crate::rpc::fan_out::{self, Peer, Scope};

/// Rows normally reach the collector within this time.
const NORMAL: Duration = Duration::from_secs(1);
/// A longer wait of a row is in the reports that this node has.
const REPORTED_AFTER_S: u64 = 3;
/// How long a node may take to say whether rows are waiting.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// The keys of the response metadata, in which clients of release 0.4.0 expect the lag.
const SECONDS_KEY: &str = "convoy-lag-seconds";
const WARNING_KEY: &str = "convoy-warning";
const WARNING_PREFIX: &str = "recent events may be missing: ";

/// What a reader of the history or the events is told about their lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AccountingLag {
    /// How long the oldest uncollected row is known to have waited; 0 if that is normal.
    pub seconds: u64,
    /// Why recent events may be missing; empty if there is no reason.
    pub warning: String,
}

impl AccountingLag {
    /// The lag as this node knows it, without a call or a read.
    pub(crate) fn of(ports: &Ports) -> Self {
        let health = ports.meta.health();
        let others = health.answers().into_values().filter_map(|answer| answer.report);
        let waited_us = |report: MachineReport| report.latency.unwrap_or_default().accounting_us;
        let longest_us = others.chain([health.own()]).map(waited_us).max().unwrap_or(0);
        // A replica whose disk hangs still names a leader that has been replaced.
        let mut groups = ports.cluster.groups();
        groups.retain(|it| ports.meta.leader(it.group).is_none_or(|node| it.leader == Some(node)));
        Self::new(Duration::from_micros(longest_us), ports.meta.me(), &groups)
    }

    fn new(waited: Duration, me: NodeId, groups: &[RaftGroupStatus]) -> Self {
        let mut lag = Self::default();
        if waited >= NORMAL {
            lag.seconds = waited.as_secs();
            lag.add(&format!("accounting is {} behind", format::age(lag.seconds)));
        }
        // No node reports the rows of a partition without a leader.
        let is_stopped = |it: &&RaftGroupStatus| {
            it.group != GroupId::META && (it.stalled || it.leader == Some(me) && !it.is_led(me))
        };
        let stopped: Vec<_> =
            groups.iter().filter(is_stopped).map(|it| it.group.to_string()).collect();
        if !stopped.is_empty() {
            lag.add(&format!("the log of {} does not commit", stopped.join(" ")));
        }
        lag
    }

    /// For a reader who has found nothing: also warns of rows that have waited too briefly to be in
    /// the reports.
    pub(crate) async fn add_unreported(&mut self, ports: &Ports, scope: Scope) {
        if self.warning.is_empty() && may_have_waiting_rows(ports, scope).await {
            self.add(&format!("those of the last {REPORTED_AFTER_S}s are still being collected"));
        }
    }

    /// Adds a reason to the warning.
    pub(crate) fn add(&mut self, reason: &str) {
        self.warning += if self.warning.is_empty() { WARNING_PREFIX } else { "; " };
        self.warning += reason;
    }

    /// A reply's own warning, which may be empty, followed by that of the lag.
    pub(crate) fn after(&self, own: &str) -> String {
        let separator = if own.is_empty() || self.warning.is_empty() { "" } else { "; " };
        format!("{own}{separator}{}", self.warning)
    }

    /// The value of a reply's field `lag`.
    pub(crate) fn field(&self) -> Option<proto::AccountingLag> {
        let Self { seconds, warning } = self.clone();
        (!warning.is_empty()).then_some(proto::AccountingLag { seconds, warning })
    }

    /// A response that also has the lag in its metadata, if there is one.
    pub(crate) fn response<T>(&self, reply: T) -> Response<T> {
        let mut response = Response::new(reply);
        if let Some(warning) = self.warning.parse().ok().filter(|_| !self.warning.is_empty()) {
            response.metadata_mut().insert(WARNING_KEY, warning);
            response.metadata_mut().insert(SECONDS_KEY, self.seconds.into());
        }
        response
    }
}

/// Asks this node and the others in `scope` that answer its probes.
async fn may_have_waiting_rows(ports: &Ports, scope: Scope) -> bool {
    let answers = ports.meta.health().answers();
    let is_asked = |node: NodeId| scope == Scope::Everywhere && answers.contains_key(&node);
    let ask = |mut peer: Peer| async move {
        Ok(peer.acct_status(AcctStatusRequest {}).await?.into_inner().waiting_rows)
    };
    let (own, (others, missing)) = tokio::join!(
        tokio::time::timeout(ASK_TIMEOUT, ports.accounting.figures()),
        fan_out::call_some(ports, ASK_TIMEOUT, is_asked, ask)
    );
    own.ok().is_none_or(|own| own.here.waiting_rows > 0)
        || others.iter().any(|(_, rows)| *rows > 0)
        || !missing.is_empty()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use convoy_config::Config;

    use super::*;
    use crate::testing::{Accounting, Runtime, ports};

    #[tokio::test]
    async fn rows_that_no_report_has_yet_cause_a_warning() {
        let waiting = "those of the last 3s are still being collected";
        for (is_drained, hangs, expected) in
            [(true, false, ""), (false, false, waiting), (true, true, waiting)]
        {
            let accounting = Accounting { is_drained, hangs: hangs.into(), ..Default::default() };
            let runtime = Arc::new(Runtime::new(Config::from_text("").unwrap()));
            let ports = Ports { accounting: Arc::new(accounting), ..ports(runtime) };
            let mut lag = AccountingLag::default();
            lag.add_unreported(&ports, Scope::Everywhere).await;
            assert_eq!(lag.warning.trim_start_matches(WARNING_PREFIX), expected);
        }
    }

    #[test]
    fn a_reader_is_warned_of_waiting_rows_and_of_groups_that_cannot_report_theirs() {
        let status = |group, stalled| RaftGroupStatus { group, stalled, ..Default::default() };
        let partition = GroupId::partition(0);
        let deposed = RaftGroupStatus {
            leader: Some(NodeId(1)),
            voters: (1..=3).map(NodeId).collect(),
            ..status(GroupId::ACCOUNTING, false)
        };
        for (waited_ms, group, seconds, reasons) in [
            (900, status(partition, false), 0, ""),
            (0, status(GroupId::META, true), 0, ""),
            (12_400, status(partition, false), 12, "accounting is 12s behind"),
            (0, deposed, 0, "the log of accounting does not commit"),
            (
                200_000,
                status(partition, true),
                200,
                "accounting is 3m behind; the log of p0 does not commit",
            ),
        ] {
            let lag = AccountingLag::new(Duration::from_millis(waited_ms), NodeId(1), &[group]);
            let told = lag.warning.trim_start_matches(WARNING_PREFIX);
            assert_eq!((lag.seconds, told), (seconds, reasons));
            let expected =
                (!reasons.is_empty()).then(|| (seconds.to_string(), lag.warning.clone()));
            assert_eq!(lag.field().map(|it| (it.seconds.to_string(), it.warning)), expected);
            let response = lag.response(());
            let text = |key: &str| Some(response.metadata().get(key)?.to_str().ok()?.to_owned());
            assert_eq!(text("convoy-lag-seconds").zip(text("convoy-warning")), expected);
        }
    }
}
