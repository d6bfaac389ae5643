//! The released items of `convoy_tlsrpt`.

use convoy_tlsrpt::*;

use crate::shapes::prelude::*;

structs! {
    Failure {
        result: String, sending_ip: String, mx_host: String, mx_helo: String, receiving_ip: String,
        count: u64, information: String, reason: String,
    }
    PolicyReport {
        kind: String, strings: Vec<String>, domain: String, mx_hosts: Vec<String>, successful: u64,
        failed: u64, failures: Vec<Failure>,
    }
    Report {
        organization: String, start: String, end: String, contact: String, id: String,
        policies: Vec<PolicyReport>,
    }
    mail::Letter<'static> {
        report: &Report, domain: &str, submitter: &str, from: &str, to: &str, date: &str,
        start: u64, end: u64,
    }
}

enums! {
    Unreadable {
        TooLarge(usize), Gzip(String), Json(String), Field(&'static str), NoPart,
        TooManyParts(usize),
    }
    address::Place { Mail(String), Https { host: String, port: u16, path: String } }
}

constants! {
    carry::PACKED_MAX: usize;
}

functions! {
    address::places(Vec<&str>) -> Vec<address::Place>;
    carry::open(&[u8]) -> Result<Report, Unreadable>;
    carry::pack(&Report) -> Vec<u8>;
    mail::compose(&mail::Letter<'_>) -> Vec<u8>;
    mail::file_name(&mail::Letter<'_>) -> String;
}

methods! {
    Report {
        to_json(&Self) -> serde_json::Value;
        from_json(&serde_json::Value) -> Result<Self, Unreadable>;
    }
}

implementations! {
    [Clone, Debug, Default, Eq] for Failure, PolicyReport, Report;
    [Clone, Debug, Display, Eq] for address::Place;
    [Clone, Eq, std::error::Error] for Unreadable;
    [Copy, Debug] for mail::Letter<'static>;
}
