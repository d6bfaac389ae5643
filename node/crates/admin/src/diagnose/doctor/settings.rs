//! Checks that the node can be monitored. Performs no I/O.

use convoy_config::Config;
use convoy_proto::admin::DoctorFinding;

use super::findings::Check;

pub(super) fn judge(config: &Config) -> Vec<DoctorFinding> {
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

    #[test]
    fn following_the_advice_turns_on_the_console_and_the_metrics() {
        for (text, warnings) in [
            ("", 2),
            ("health-listener 127.0.0.1:8080\n", 1),
            ("http-access 10.0.0.0/8 monitor\nhttp-mgmt-port 8081\n", 1),
            ("http-mgmt-port 0\nhealth-listener 127.0.0.1:8080\n", 0),
        ] {
            let fixes = |text: &str| -> Vec<String> {
                let all = judge(&Config::from_text(text).unwrap()).into_iter();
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
