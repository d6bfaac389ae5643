//! Conversion of TLS reports to and from JSON (RFC 8460 4.4).

use serde_json::{Map, Value, json};

use crate::{Failure, PolicyReport, Report, Unreadable};

/// Maximum number of entries to read from each list in a report. Further entries are ignored.
const LIST_MAX: usize = 10_000;

impl Report {
    /// The report as JSON.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({
            "organization-name": self.organization,
            "date-range": { "start-datetime": self.start, "end-datetime": self.end },
            "contact-info": self.contact,
            "report-id": self.id,
            "policies": self.policies.iter().map(policy_json).collect::<Vec<_>>(),
        })
    }

    /// Reads a report from JSON.
    ///
    /// # Errors
    ///
    /// Fails if an essential field (`policies` or `policy`) is missing.
    pub fn from_json(value: &Value) -> Result<Self, Unreadable> {
        let range = &value["date-range"];
        let policies = value["policies"].as_array().ok_or(Unreadable::Field("policies"))?;
        Ok(Self {
            organization: text(&value["organization-name"]),
            start: text(&range["start-datetime"]),
            end: text(&range["end-datetime"]),
            contact: text(&value["contact-info"]),
            id: text(&value["report-id"]),
            policies: policies.iter().take(LIST_MAX).map(policy).collect::<Result<_, _>>()?,
        })
    }
}

/// Converts one policy to JSON, omitting empty optional fields.
fn policy_json(policy: &PolicyReport) -> Value {
    let mut about = Map::new();
    about.insert("policy-type".to_owned(), json!(policy.kind));
    if !policy.strings.is_empty() {
        about.insert("policy-string".to_owned(), json!(policy.strings));
    }
    about.insert("policy-domain".to_owned(), json!(policy.domain));
    if !policy.mx_hosts.is_empty() {
        about.insert("mx-host".to_owned(), json!(policy.mx_hosts));
    }
    let mut whole = json!({
        "policy": about,
        "summary": {
            "total-successful-session-count": policy.successful,
            "total-failure-session-count": policy.failed,
        },
    });
    if !policy.failures.is_empty() {
        whole["failure-details"] = policy.failures.iter().map(failure_json).collect();
    }
    whole
}

fn failure_json(failure: &Failure) -> Value {
    let texts = [
        ("result-type", &failure.result),
        ("sending-mta-ip", &failure.sending_ip),
        ("receiving-mx-hostname", &failure.mx_host),
        ("receiving-mx-helo", &failure.mx_helo),
        ("receiving-ip", &failure.receiving_ip),
        ("additional-information", &failure.information),
        ("failure-reason-code", &failure.reason),
    ];
    let said = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut whole: Map<String, Value> =
        said.map(|(name, text)| (name.to_owned(), json!(text))).collect();
    whole.insert("failed-session-count".to_owned(), json!(failure.count));
    Value::Object(whole)
}

fn policy(value: &Value) -> Result<PolicyReport, Unreadable> {
    let about = value["policy"].as_object().ok_or(Unreadable::Field("policy"))?;
    let field = |name: &str| about.get(name).unwrap_or(&Value::Null);
    let summary = &value["summary"];
    let details = value["failure-details"].as_array().map_or(&[][..], Vec::as_slice);
    Ok(PolicyReport {
        kind: text(field("policy-type")),
        strings: texts(field("policy-string")),
        domain: text(field("policy-domain")),
        mx_hosts: match texts(field("mx-host")) {
            none if none.is_empty() => texts(field("mx-host-pattern")),
            hosts => hosts,
        },
        successful: number(&summary["total-successful-session-count"]),
        failed: number(&summary["total-failure-session-count"]),
        failures: details.iter().take(LIST_MAX).map(failure).collect(),
    })
}

fn failure(value: &Value) -> Failure {
    let sending = [&value["sending-mta-ip"], &value["sending-mta-ip-address"]];
    Failure {
        result: text(&value["result-type"]),
        sending_ip: sending.into_iter().map(text).find(|text| !text.is_empty()).unwrap_or_default(),
        mx_host: text(&value["receiving-mx-hostname"]),
        mx_helo: text(&value["receiving-mx-helo"]),
        receiving_ip: text(&value["receiving-ip"]),
        count: number(&value["failed-session-count"]),
        information: text(&value["additional-information"]),
        reason: text(&value["failure-reason-code"]),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    }
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(values) => values.iter().take(LIST_MAX).map(text).collect(),
        Value::String(one) => vec![one.clone()],
        _ => Vec::new(),
    }
}

/// Reads a count leniently: some senders write `4.0` or put the number in quotes.
fn number(value: &Value) -> u64 {
    let text = text(value);
    let whole = text.trim().trim_end_matches('0').strip_suffix('.');
    whole.unwrap_or(text.trim()).parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 8460 appendix B, including its deviations from the schema.
    const EXAMPLE: &str = r#"{
      "organization-name": "Company-X",
      "date-range": {
        "start-datetime": "2016-04-01T00:00:00Z", "end-datetime": "2016-04-01T23:59:59Z"
      },
      "contact-info": "sts-reporting@company-x.example",
      "report-id": "5065427c-23d3-47ca-b6e0-946ea0e8c4be",
      "policies": [{
        "policy": {
          "policy-type": "sts",
          "policy-string": ["version: STSv1","mode: testing",
            "mx: *.mail.company-y.example","max_age: 86400"],
          "policy-domain": "company-y.example",
          "mx-host": "*.mail.company-y.example"
        },
        "summary": {
          "total-successful-session-count": 5326, "total-failure-session-count": "303"
        },
        "failure-details": [
          { "result-type": "certificate-expired", "sending-mta-ip": "2001:db8:abcd:0012::1",
            "receiving-mx-hostname": "mx1.mail.company-y.example",
            "failed-session-count": 100 },
          { "result-type": "starttls-not-supported", "sending-mta-ip": "2001:db8:abcd:0013::1",
            "receiving-mx-hostname": "mx2.mail.company-y.example",
            "receiving-ip": "203.0.113.56", "failed-session-count": 200,
            "additional-information": "https://reports.company-x.example/report_info?id=5065427" },
          { "result-type": "validation-failure", "sending-mta-ip": "198.51.100.62",
            "receiving-ip": "203.0.113.58",
            "receiving-mx-hostname": "mx-backup.mail.company-y.example",
            "failed-session-count": 3,
            "failure-reason-code": "X509_V_ERR_PROXY_PATH_LENGTH_EXCEEDED" }
        ]
      }]
    }"#;

    #[test]
    fn the_rfc_example_is_parsed() {
        let value = serde_json::from_str(EXAMPLE).unwrap();
        let report = Report::from_json(&value).unwrap();
        let policy = &report.policies[0];
        assert_eq!((policy.successful, policy.failed), (5326, 303));
        assert_eq!(policy.mx_hosts, ["*.mail.company-y.example"]);
        assert_eq!(policy.strings.len(), 4);
        let counts: Vec<_> = policy.failures.iter().map(|f| f.count).collect();
        assert_eq!(counts, [100, 200, 3]);
        assert_eq!(Report::from_json(&report.to_json()).unwrap(), report);
    }

    #[test]
    fn counts_are_read_in_every_form() {
        for (value, expected) in [
            (json!(40), 40),
            (json!("40"), 40),
            (json!(40.0), 40),
            (json!(" 7.00 "), 7),
            (json!(0), 0),
            (json!(0.0), 0),
            (json!(-1), 0),
            (json!(1.5), 0),
            (json!(null), 0),
        ] {
            assert_eq!(number(&value), expected, "{value}");
        }
    }

    #[test]
    fn json_without_policies_is_rejected() {
        let check = |text: &str, field| {
            let value = serde_json::from_str(text).unwrap();
            assert_eq!(Report::from_json(&value), Err(Unreadable::Field(field)), "{text}");
        };
        check("{}", "policies");
        check("[]", "policies");
        check(r#"{"policies": 1}"#, "policies");
        check(r#"{"policies": [1]}"#, "policy");
        check(r#"{"policies": [{"policy": []}]}"#, "policy");
    }
}
