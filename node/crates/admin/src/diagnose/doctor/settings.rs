//! Finds what a configuration lacks that `mtad init` writes. Performs no I/O.

use std::net::Ipv4Addr;

use convoy_config::Config;
use convoy_config::settings::{AddDate, SourceSettings};
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;

/// The maximum number of sources that a finding names.
const NAMED_MAX: usize = 5;

pub(super) fn judge(config: &Config) -> Vec<DoctorFinding> {
    headers(config).into_iter().chain(blind_copies(config)).chain(monitoring(config)).collect()
}

/// The sources that may relay by SMTP, and that of the pickup directory if there is one.
fn submitting_sources(config: &Config) -> Vec<SourceSettings> {
    let pickup = |_| SourceSettings { name: "{pickup}".to_owned(), ..config.pickup_source() };
    config.relaying_sources().into_iter().chain(config.server.pickup.as_ref().map(pickup)).collect()
}

/// The recipients of a message must not learn of its blind copies (RFC 5322 3.6.3).
fn blind_copies(config: &Config) -> Option<DoctorFinding> {
    let removes_both = |source: &SourceSettings| {
        let removes = |field| source.remove_headers.iter().any(|it| it.eq_ignore_ascii_case(field));
        removes("bcc") && removes("resent-bcc")
    };
    let api = config.api_source(Ipv4Addr::LOCALHOST.into());
    (!submitting_sources(config).iter().chain([&*api]).all(removes_both)).then(|| {
        Check::Headers.warning(
            "a Bcc or Resent-Bcc field in submitted mail can reach every recipient",
            "set `remove-bcc-headers yes` at the top level, and let no <source> turn it off",
        )
    })
}

/// A submission server adds `Date` and `Message-ID` (RFC 6409 8.2, 8.3).
fn headers(config: &Config) -> Option<DoctorFinding> {
    let adds_both =
        |it: &SourceSettings| it.add_message_id_header && it.add_date_header != AddDate::No;
    let sources = submitting_sources(config);
    let lacking = sources.iter().filter(|source| !adds_both(source));
    let names = Vec::from_iter(lacking.map(|source| format!("<source {}>", source.name)));
    if names.is_empty() {
        let detail = "mail without a Message-ID or Date gets one";
        return (!sources.is_empty()).then(|| Check::Headers.ok(detail));
    }
    let more = if names.len() > NAMED_MAX { " and others" } else { "" };
    let names = names[..names.len().min(NAMED_MAX)].join(", ");
    Some(Check::Headers.warning(
        format!(
            "mail from {names}{more} can leave without Message-ID or Date, which Gmail rejects"
        ),
        "set `add-message-id-header yes` and `add-date-header yes` there",
    ))
}

fn monitoring(config: &Config) -> Vec<DoctorFinding> {
    let (web, health) = (&config.server.web, config.server.health_listener);
    let port = if web.port == 8081 { 8082 } else { 8081 };
    let metrics = match health {
        Some(address) => Check::Monitoring.ok(format!("metrics are on port {}", address.port())),
        None => Check::Monitoring.warning(
            "the node serves no metrics, so no alert can fire",
            format!("add `health-listener 127.0.0.1:{port}` to the node's file, and restart mtad"),
        ),
    };
    let is_remote = web.addresses().iter().any(|address| !address.ip().is_loopback());
    let is_port_taken = health.is_some_and(|address| address.port() == web.port);
    let console = match (web.port, web.addresses().is_empty(), is_port_taken) {
        // The operator has turned the console off.
        (0, ..) => return vec![metrics],
        (_, false, false) if is_remote && web.tls.is_some() && !web.redirect_to_https => {
            Check::Monitoring.warning(
                "remote clients can use the console in plaintext",
                "set `http-redirect-to-https yes`, unless a proxy terminates TLS",
            )
        }
        (_, false, false) => Check::Monitoring.ok(format!("the console is on port {}", web.port)),
        (_, is_closed, _) => {
            let access = is_closed.then(|| "`http-access 127.0.0.1 monitor`".to_owned());
            let other_port = is_port_taken.then(|| format!("`http-mgmt-port {port}`"));
            let lines = Vec::from_iter(access.into_iter().chain(other_port)).join(" and ");
            Check::Monitoring.warning("the console is off", format!("add {lines}"))
        }
    };
    vec![metrics, console]
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus;

    use super::*;

    const BOTH: &str = "add-message-id-header yes\nadd-date-header yes\n";

    #[test]
    fn every_source_that_may_relay_must_add_both_headers() {
        let source = |name: &str, lines: &str| format!("<source {name}>\n{lines}</source>\n");
        let relay =
            |name: &str, lines: &str| source(name, &format!("always-allow-relaying yes\n{lines}"));
        for (text, expected) in [
            (source("0/0", ""), None),
            (relay("{auth}", ""), Some("<source {auth}> can")),
            (relay("10.0.0.0/8", "add-date-header yes\n"), Some("<source 10.0.0.0/8> can")),
            (relay("{auth}", BOTH) + &relay("::1", ""), Some("from <source ::1/128> can")),
            (source("0/0", BOTH) + "pickup /in /bad\n", Some("from <source {pickup}> can")),
            (source("0/0", BOTH) + &relay("{auth}", "") + &relay("10.0.0.1", ""), Some("gets one")),
        ] {
            let found = headers(&Config::from_text(&text).unwrap()).map(|it| it.detail);
            assert_eq!(found.is_some(), expected.is_some(), "{text}");
            assert!(found.iter().zip(expected).all(|(all, part)| all.contains(part)), "{found:?}");
        }
    }

    #[test]
    fn every_way_of_submission_must_remove_the_bcc_fields() {
        let source = |name: &str, line: &str| {
            format!("<source {name}>\nalways-allow-relaying yes\n{line}\n</source>\n")
        };
        assert!(blind_copies(&Config::from_text("").unwrap()).is_none());
        let (on, by_name) = ("remove-bcc-headers yes\n", "remove-header BCC, Resent-Bcc");
        for (text, warns) in [
            (String::new(), true),
            (format!("{on}pickup /in /bad\n{}", source("{auth}", "remove-header X-A")), false),
            (format!("{on}{}", source("10/8", "remove-bcc-headers no")), true),
            (source("127.0.0.1", by_name), false),
            (source("127.0.0.1", "remove-header Bcc"), true),
            (source("127.0.0.1", by_name) + "pickup /in /bad\n", true),
            (
                source("127.0.0.1", by_name) + &source("{transmissions-api}", "remove-header A"),
                true,
            ),
        ] {
            let text = format!("remove-bcc-headers no\n{text}");
            assert_eq!(blind_copies(&Config::from_text(&text).unwrap()).is_some(), warns, "{text}");
        }
    }

    #[test]
    fn following_the_advice_turns_on_the_console_and_the_metrics() {
        for (text, warnings) in [
            ("", 2),
            ("health-listener 127.0.0.1:8080\n", 1),
            ("http-access 10.0.0.0/8 monitor\nhttp-mgmt-port 8081\n", 1),
            ("http-mgmt-port 0\nhealth-listener 127.0.0.1:8080\n", 0),
        ] {
            let fixes = |text: &str| -> Vec<String> {
                let all = monitoring(&Config::from_text(text).unwrap()).into_iter();
                all.filter(|it| it.status() != DoctorStatus::Ok).map(|it| it.fix).collect()
            };
            let advice = fixes(text);
            assert_eq!(advice.len(), warnings, "{text}");
            let lines = advice.iter().flat_map(|fix| fix.split('`').skip(1).step_by(2));
            let fixed = format!("{text}{}\n", Vec::from_iter(lines).join("\n"));
            assert!(fixes(&fixed).is_empty(), "{fixed}");
        }
    }
}
