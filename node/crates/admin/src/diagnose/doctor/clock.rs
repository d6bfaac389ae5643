//! Checks that the clock is synchronised, and compares it with those of the other nodes.

use std::process::Stdio;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_proto::admin::{CertShowRequest, DoctorFinding, DoctorStatus};
use convoy_state::health::Answer;
use tokio::process::Command;
use tonic::Status;

use super::findings::Check;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Peer, Scope};

/// A larger difference between two nodes is a warning.
const WARNING_SKEW: Duration = Duration::from_secs(1);
/// A larger difference is an error. The message history allows for this much.
const ERROR_SKEW: Duration = Duration::from_secs(60);
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const ENABLE_NTP: &str =
    "run an NTP client such as chrony or systemd-timesyncd on the machine";
/// The units that hold back `time-sync.target` until the clock is synchronised.
const WAIT_SERVICES: [&str; 4] = [
    "systemd-time-wait-sync.service",
    "chrony-wait.service",
    "ntp-wait.service",
    "ntpsec-wait.service",
];
const ENABLE_WAIT_SERVICE: &str = "enable the wait service of the NTP client, such as \
                                   systemd-time-wait-sync or chrony-wait; without one, \
                                   After=time-sync.target has no effect";

/// Asks systemd for the kernel's synchronisation state, which every NTP client sets. The service
/// may not call adjtimex(2) itself (`ProtectClock=yes`).
pub(super) async fn synchronisation() -> DoctorFinding {
    let (state, services) = tokio::join!(
        show("timedatectl", "--property=NTPSynchronized", &[]),
        show("systemctl", "--property=UnitFileState", &WAIT_SERVICES)
    );
    judge_synchronisation(state.as_deref(), services.as_deref())
}

/// The values of a property, one per line; `None` if systemd does not answer.
async fn show(program: &str, property: &str, units: &[&str]) -> Option<String> {
    let mut command = Command::new(program);
    command.args(["show", property, "--value"]).args(units);
    let asking =
        command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(SYSTEMD_TIMEOUT, asking).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn judge_synchronisation(state: Option<&str>, services: Option<&str>) -> DoctorFinding {
    let starts_early = services.is_some_and(|all| !all.lines().any(|line| line == "enabled"));
    match state.map(str::trim) {
        Some("yes") if starts_early => Check::Clock.warning(
            "the clock is synchronised, but mtad does not wait for that after a boot",
            ENABLE_WAIT_SERVICE,
        ),
        Some("yes") => Check::Clock.ok("the clock is synchronised"),
        Some("no") if starts_early => Check::Clock.warning(
            "the clock is not synchronised",
            format!("{ENABLE_NTP}, and {ENABLE_WAIT_SERVICE}"),
        ),
        Some("no") => Check::Clock.warning("the clock is not synchronised", ENABLE_NTP),
        Some(_) | None => Check::Clock.warning(
            "timedatectl does not answer, so the clock may not be synchronised",
            format!("{ENABLE_NTP}; a container has the clock of its host"),
        ),
    }
}

/// Another machine's time, read between two readings of this machine's clock.
struct Reading {
    sent_at: Timestamp,
    round_trip: Duration,
    theirs: Timestamp,
}

/// Compares this node's clock with that of each other node that answers.
pub(super) async fn skew(ports: &Ports) -> Vec<DoctorFinding> {
    let (readings, missing) =
        fan_out::call_all(ports, Scope::Everywhere, 2 * fan_out::DEADLINE, read).await;
    let (me, answers) = (ports.cluster.me(), ports.meta.health().answers());
    let judged = readings.into_iter().map(|(node, reading)| {
        let reading = answers.get(&node).and_then(Reading::of_probe).unwrap_or(reading);
        reading.judge(&format!("the clocks of {me} and {node}"))
    });
    let unread = missing.iter().map(|gone| {
        let detail = format!("the clock of n{} was not read: {}", gone.node, gone.reason);
        Check::Clock.not_checked(detail, "resolve the finding on that node")
    });
    judged.chain(unread).collect()
}

/// Uses `cert show`, whose reply has the time in every version. The first call may have to connect,
/// so the second is measured.
async fn read(mut peer: Peer) -> Result<Reading, Status> {
    peer.cert_show(CertShowRequest {}).await?;
    let (sent_at, start) = (Timestamp::system(), monotonic());
    let reply = peer.cert_show(CertShowRequest {}).await?.into_inner();
    let round_trip = monotonic().saturating_duration_since(start);
    let node = reply.nodes.first().ok_or_else(|| Status::internal("its reply has no time"))?;
    Ok(Reading { sent_at, round_trip, theirs: Timestamp(node.now_ms) })
}

impl Reading {
    /// A node that sends reports corrects its time, so only a report has its machine's clock.
    fn of_probe(answer: &Answer) -> Option<Self> {
        let theirs = Timestamp(answer.report.as_ref()?.system_time_ms);
        let ago = monotonic().saturating_duration_since(answer.received) + answer.round_trip;
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let sent_at = Timestamp(Timestamp::system().as_millis().saturating_sub(ago_ms));
        Some(Self { sent_at, round_trip: answer.round_trip, theirs })
    }

    fn judge(&self, clocks: &str) -> DoctorFinding {
        let margin = self.round_trip / 2;
        let own = self.sent_at + margin;
        let skew = own.since(self.theirs).max(self.theirs.since(own));
        let status = match skew.saturating_sub(margin) {
            at_least if at_least > ERROR_SKEW => DoctorStatus::Error,
            at_least if at_least > WARNING_SKEW => DoctorStatus::Warning,
            _ if margin > WARNING_SKEW => {
                let detail = format!("{clocks} cannot be compared over so slow a connection");
                return Check::Clock.not_checked(detail, "check the network and the nodes' load");
            }
            _ => DoctorStatus::Ok,
        };
        let detail = format!("{clocks} differ by {:.1} s", skew.as_secs_f64());
        let fix =
            if status == DoctorStatus::Ok { "" } else { "run an NTP client on both machines" };
        Check::Clock.finding(status, detail, fix)
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus::{Error, NotChecked, Ok, Warning};
    use convoy_proto::machine::MachineReport;

    use super::*;

    #[test]
    fn a_machine_with_systemd_needs_a_wait_service() {
        for (state, services, expected, names_service) in [
            (Some("yes\n"), Some("disabled\n\nenabled\n"), Ok, false),
            (Some("yes\n"), Some("disabled\n\n\n"), Warning, true),
            (Some("yes\n"), None, Ok, false),
            (Some("no\n"), Some("disabled\n"), Warning, true),
            (Some("no\n"), Some("enabled\n"), Warning, false),
            (None, None, Warning, false),
        ] {
            let found = judge_synchronisation(state, services);
            let found = (found.status(), found.fix.contains("time-sync.target"));
            assert_eq!(found, (expected, names_service), "{state:?} {services:?}");
        }
    }

    #[test]
    fn the_age_of_a_report_is_not_taken_for_skew() {
        for (behind_ms, expected) in [(4000, Ok), (90_000, Error)] {
            let system_time_ms = Timestamp::system().as_millis() - behind_ms;
            let answer = Answer {
                report: Some(MachineReport { system_time_ms, ..MachineReport::default() }),
                received: monotonic() - Duration::from_secs(4),
                round_trip: Duration::from_millis(2),
            };
            assert_eq!(Reading::of_probe(&answer).unwrap().judge("both").status(), expected);
        }
    }

    #[test]
    fn the_round_trip_is_not_taken_for_skew() {
        for (theirs, round_trip_ms, expected) in [
            (100_010, 20, Ok),
            (101_800, 1800, Ok),
            (98_000, 20, Warning),
            (102_000, 20, Warning),
            (30_000, 3000, Error),
            (101_500, 3000, NotChecked),
        ] {
            let round_trip = Duration::from_millis(round_trip_ms);
            let reading =
                Reading { sent_at: Timestamp(100_000), round_trip, theirs: Timestamp(theirs) };
            assert_eq!(reading.judge("both").status(), expected, "{theirs}");
        }
    }
}
