//! Tests of the counts of the circuit breakers, in simulated time.

use convoy_config::Config;
use convoy_message::RecordType;
use convoy_message::signal::ReportedCopy;
use convoy_proto::objects::Resumption;

use super::*;

const START: u64 = 1_000_000_000;
const BOUNCE: Option<Harm> = Some(Harm::HardBounce);
const NOTHING: [&str; 0] = [];

struct Site {
    counts: Counts,
    replicated: Breakers,
    now: u64,
}

impl Site {
    fn new(lines: &str) -> Self {
        let mut site =
            Self { counts: Counts::default(), replicated: Breakers::default(), now: START };
        site.configure(lines);
        site
    }

    fn configure(&mut self, lines: &str) {
        let text = format!(
            "<circuit-breaker r>\nmax-hard-bounce-rate 10%\nmax-complaint-rate 1%\n\
             min-recipients 100\nwindow 100s\n</circuit-breaker>\n\
             <circuit-breaker r>\n{lines}\n</circuit-breaker>\n"
        );
        let rules = Config::from_text(&text).unwrap().circuit_breakers;
        self.counts.set_rules(&rules, Timestamp(self.now));
    }

    /// Counts a row. `subject` is `TENANT/JOB`.
    fn row(&mut self, subject: &str, at: u64, signal: Signal) {
        let (tenant, job) = subject.split_once('/').unwrap();
        let mut row = Record::new(RecordType::Delivery, Timestamp(at));
        (row.tenant, row.job_id, row.signal) = (tenant.into(), job.into(), Some(signal));
        self.counts.count(&row, Timestamp(self.now));
    }

    fn send(&mut self, subject: &str, recipients: u64, harm: Option<Harm>) {
        (0..recipients).for_each(|_| self.row(subject, self.now, Signal::Result(harm)));
    }

    fn complain(&mut self, subject: &str, sent_at: u64, ids: &[u64]) {
        let (tenant, job) = subject.split_once('/').unwrap();
        for id in ids {
            let copy =
                ReportedCopy { sent_at: Timestamp(sent_at), job_hash: name_hash(job), id: *id };
            self.row(&format!("{tenant}/"), self.now, Signal::Report(Harm::Complaint, copy));
        }
    }

    fn resume(&mut self, tenant: &str, job: &str) {
        let (tenant, job, at) = (Some(tenant.into()), job.into(), self.now);
        self.replicated.resumptions.push(Resumption { tenant, job, at, index: at });
    }

    fn trips(&mut self) -> Vec<BreakerTrip> {
        self.counts.trips(&self.replicated, Timestamp(self.now))
    }

    fn tripped(&mut self) -> Vec<String> {
        let name = |trip: BreakerTrip| format!("{}/{}", trip.tenant, trip.job);
        let mut names: Vec<_> = self.trips().into_iter().map(name).collect();
        names.sort();
        names
    }
}

#[test]
fn a_rule_trips_above_its_share_and_its_volume() {
    let mut site = Site::new("");
    site.send("a/small", 99, BOUNCE);
    site.send("a/edge", 10, BOUNCE);
    site.send("a/edge", 90, Some(Harm::Block));
    assert_eq!(site.tripped(), NOTHING);
    site.send("a/small", 1, None);
    let trip = site.trips().remove(0);
    let expected =
        format!("99% hard bounces (99 of 100 recipients since {}), above 10%", Timestamp(START));
    assert_eq!((&trip.evidence, trip.evidence_from), (&expected, START));
    site.send("a/edge", 1, BOUNCE);
    assert_eq!(site.tripped(), ["a/edge"]);
    site.counts.check_again(&trip);
    assert_eq!(site.trips(), [trip]);
}

#[test]
fn deferrals_are_a_share_of_first_attempts_and_leave_the_other_shares_alone() {
    let mut site = Site::new("max-deferral-rate 30%");
    let (harmful, harmless) =
        (Signal::FirstDeferral { is_harm: true }, Signal::FirstDeferral { is_harm: false });
    for (subject, count, signal) in [
        ("a/small", 99, harmful),
        ("a/greylisted", 200, harmless),
        ("a/greylisted", 99, Signal::Result(BOUNCE)),
        ("a/edge", 30, harmful),
        ("a/edge", 35, harmless),
        ("a/edge", 35, Signal::FirstResult(None)),
        ("a/edge", 65, Signal::Result(None)),
    ] {
        (0..count).for_each(|_| site.row(subject, START, signal));
    }
    assert_eq!(site.tripped(), NOTHING);
    site.row("a/edge", START, harmful);
    let evidence = site.trips().remove(0).evidence;
    assert!(evidence.starts_with("30.7% deferrals (31 of 101 first attempts "), "{evidence}");
    site.row("a/small", START, harmless);
    site.row("a/greylisted", START, Signal::FirstResult(None));
    assert_eq!(site.tripped(), ["a/greylisted", "a/small"]);
}

#[test]
fn jobs_are_judged_by_tenant_and_mail_without_a_job_only_with_its_tenant() {
    for (lines, expected) in [
        ("", &["/x", "a/x"][..]),
        ("applies-to tenant", &["a/", "c/"]),
        ("exempt-job X* a", &["/x"]),
        ("exempt-job x", &[]),
        ("exempt-tenant *", &["/x"]),
        ("applies-to tenant\nexempt-tenant a", &["c/"]),
    ] {
        let mut site = Site::new(lines);
        ["a/x", "/x", "c/", "/"].into_iter().for_each(|subject| site.send(subject, 100, BOUNCE));
        site.send("b/x", 100, None);
        assert_eq!(site.tripped(), expected, "{lines}");
    }
}

#[test]
fn mail_leaves_the_window_after_at_most_one_more_step() {
    for (later, expected) in [(100_000, 1), (105_000, 0)] {
        let mut site = Site::new("");
        site.send("a/x", 50, BOUNCE);
        site.now += later;
        site.send("a/x", 100, None);
        assert_eq!(site.trips().len(), expected, "{later}");
        site.now += 200_000;
        site.trips();
        assert!(site.counts.rules[0].subjects.is_empty());
    }
}

#[test]
fn a_report_counts_once_and_only_for_counted_mail() {
    let mut site = Site::new("");
    site.send("a/x", 100, None);
    site.now += 50_000;
    site.complain("a/x", START, &[1, 1, 1]);
    site.complain("a/x", START - 1, &[2, 3]);
    site.complain("b/x", START, &[4, 5]);
    assert_eq!(site.tripped(), NOTHING);
    site.complain("a/x", START, &[6]);
    assert!(site.trips()[0].evidence.starts_with("2% complaints (2 of 100 "));
}

#[test]
fn after_a_resume_only_new_mail_counts() {
    let mut site = Site::new("");
    site.send("a/x", 100, BOUNCE);
    assert_eq!(site.tripped(), ["a/x"]);
    site.now += 1;
    site.resume("a", "");
    assert_eq!(site.tripped(), NOTHING);
    site.send("a/x", 100, None);
    site.complain("a/x", START, &[1, 2, 3]);
    // These rows are late, and their job has no counter at the time of the resumption.
    (0..100).for_each(|_| site.row("a/y", START, Signal::Result(BOUNCE)));
    assert_eq!(site.tripped(), NOTHING);
    site.send("a/x", 12, BOUNCE);
    assert!(site.trips()[0].evidence.contains("(12 of 112 "));
}

#[test]
fn a_changed_rule_keeps_its_counts_unless_it_counts_other_mail() {
    for (lines, expected) in [("", 1), ("window 101s", 0), ("exempt-job x", 0)] {
        let mut site = Site::new("min-recipients 200");
        site.send("a/x", 100, BOUNCE);
        assert_eq!(site.tripped(), NOTHING);
        site.configure(lines);
        assert_eq!(site.trips().len(), expected, "{lines}");
    }
}

#[test]
fn a_flood_of_jobs_is_bounded_and_hides_no_bad_list() {
    let mut site = Site::new("");
    site.send("a/bad", 50, BOUNCE);
    for job in 0..3 * MAX_SUBJECTS {
        site.send(&format!("b/{job}"), 1, None);
        let RuleCounts { subjects, changed, .. } = &site.counts.rules[0];
        assert!(subjects.len().max(changed.len()) <= MAX_SUBJECTS);
    }
    site.send("a/bad", 50, BOUNCE);
    assert_eq!(site.tripped(), ["a/bad"]);
}
