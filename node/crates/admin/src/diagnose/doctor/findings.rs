//! The findings of `doctor`, and how those of several nodes are merged. Performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_proto::admin::{
    DoctorFinding, DoctorStatus, HealthFinding, HealthLevel, PreflightStatus,
};

use crate::diagnose::preflight::findings::{Finding, publish_txt};

/// The subject of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Node,
    HostName,
    ReverseDns,
    Spf,
    Dkim,
    Dmarc,
    Certificate,
    Port25,
    Addresses,
    Descriptors,
    Disk,
    Fsync,
    Clock,
    Redundancy,
    Waves,
    Monitoring,
    Webhooks,
    Configuration,
}

/// The names of the checks, in the order of [`Check`] and of the reply.
const NAMES: [&str; 18] = [
    "node",
    "host-name",
    "reverse-dns",
    "spf",
    "dkim",
    "dmarc",
    "certificate",
    "port-25",
    "addresses",
    "descriptors",
    "disk",
    "fsync",
    "clock",
    "redundancy",
    "waves",
    "monitoring",
    "webhooks",
    "configuration",
];

impl Check {
    pub(super) fn finding(
        self,
        status: DoctorStatus,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> DoctorFinding {
        DoctorFinding {
            check: NAMES[self as usize].to_owned(),
            status: status.into(),
            detail: detail.into(),
            fix: fix.into(),
            ..DoctorFinding::default()
        }
    }

    pub(super) fn ok(self, detail: impl Into<String>) -> DoctorFinding {
        self.finding(DoctorStatus::Ok, detail, "")
    }

    pub(super) fn warning(
        self,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> DoctorFinding {
        self.finding(DoctorStatus::Warning, detail, fix)
    }

    pub(super) fn not_checked(
        self,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> DoctorFinding {
        self.finding(DoctorStatus::NotChecked, detail, fix)
    }

    pub(super) fn error(self, detail: impl Into<String>, fix: impl Into<String>) -> DoctorFinding {
        self.finding(DoctorStatus::Error, detail, fix)
    }

    /// Converts a finding about health. `fix` applies if it has no next step of its own.
    pub(super) fn of_health(self, finding: &HealthFinding, fix: &str) -> DoctorFinding {
        let fix = if finding.next_step.is_empty() { fix } else { &finding.next_step };
        match finding.level() {
            HealthLevel::Ok | HealthLevel::Warning => self.warning(&finding.evidence, fix),
            HealthLevel::Critical => self.error(&finding.evidence, fix),
        }
    }

    /// Converts a finding of the preflight checks. `subject` goes before its text.
    pub(super) fn of_preflight(self, subject: &str, finding: Finding) -> DoctorFinding {
        let status = match finding.status {
            PreflightStatus::Pass => DoctorStatus::Ok,
            PreflightStatus::Warning => DoctorStatus::Warning,
            PreflightStatus::Unknown | PreflightStatus::Unspecified => DoctorStatus::NotChecked,
            PreflightStatus::Fail => DoctorStatus::Error,
        };
        self.finding(status, format!("{subject}{}", finding.detail), finding.fix)
    }
}

/// Sorts the findings by check and severity, and joins those that differ only in their nodes.
pub(super) fn merge(all: Vec<DoctorFinding>) -> Vec<DoctorFinding> {
    let mut merged: BTreeMap<_, DoctorFinding> = BTreeMap::new();
    for mut one in all {
        // A newer node may have further checks.
        let position = NAMES.iter().position(|name| *name == one.check).unwrap_or(NAMES.len());
        let fix = if one.spf_domain.is_empty() { one.fix.clone() } else { String::new() };
        let key = (position, Reverse(one.status), one.detail.clone(), fix);
        let (nodes, terms) = (std::mem::take(&mut one.nodes), std::mem::take(&mut one.spf_terms));
        let known = merged.entry(key).or_insert(one);
        known.nodes.extend(nodes);
        known.spf_terms.extend(terms);
    }
    merged.into_values().map(complete).collect()
}

fn complete(mut finding: DoctorFinding) -> DoctorFinding {
    finding.nodes.sort_unstable();
    finding.nodes.dedup();
    finding.spf_terms.sort_unstable();
    finding.spf_terms.dedup();
    if !finding.spf_domain.is_empty() {
        let terms = finding.spf_terms.iter().map(|term| format!("{term} "));
        let record = format!("v=spf1 {}~all", terms.collect::<String>());
        finding.fix = publish_txt(&finding.spf_domain, &record);
        if record.contains("RELAY") {
            finding.fix += "; ask the operator of the smart host for the name RELAY";
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_share_one_spf_record() {
        let missing = |node, term: &str| DoctorFinding {
            nodes: vec![node],
            spf_domain: "a.example".to_owned(),
            spf_terms: vec![term.to_owned()],
            ..Check::Spf.error("a.example has no SPF record", "")
        };
        let of_other = merge(vec![missing(2, "ip4:192.0.2.2")]);
        let own = vec![Check::Redundancy.ok("fine"), missing(1, "ip4:192.0.2.1")];
        let [spf, redundancy] = &merge([own, of_other].concat())[..] else { panic!() };
        assert_eq!(spf.fix, "publish a.example TXT \"v=spf1 ip4:192.0.2.1 ip4:192.0.2.2 ~all\"");
        assert_eq!((&spf.nodes, redundancy.check.as_str()), (&vec![1, 2], "redundancy"));
    }
}
