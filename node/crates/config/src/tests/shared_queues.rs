//! Tests that a domain's own lines apply whichever queue its mail would share, and that
//! credentials stay with their route.

use convoy_base::id::{DEFAULT_VMTA, QueueName};

use crate::Config;
use crate::schema::directive::{Scope, Support};
use crate::schema::table;

const PARTNER: &str = "partner.example";
const ROLLUP: &str = "<mx-rollup-list>\nmx *.filter.example filter.rollup\n</mx-rollup-list>\n";

fn config(text: &str) -> Config {
    Config::from_text(text).unwrap_or_else(|errors| panic!("{text}\n{errors:?}"))
}

fn section(pattern: &str, lines: &str) -> String {
    format!("<domain {pattern}>\n{lines}\n</domain>\n")
}

/// The queue of a domain's mail, after a lookup that has found a host of the rollup.
fn home(config: &Config, domain: &str, vmta: &str) -> String {
    let own = config.queue_domain(domain, vmta);
    let found = config.rollups.of(&["mx.filter.example"]);
    let rollup = config.may_roll_up(&own, vmta).then(|| config.roll_up(&own, vmta, found));
    rollup.flatten().map_or(own, |rollup| rollup.name.clone())
}

fn value(config: &Config, domain: &str, vmta: &str, name: &str) -> String {
    let all = config.show_settings(&home(config, domain, vmta), vmta);
    all.into_iter().find(|row| row.0 == name).expect("the directive is shown").1
}

#[test]
fn every_line_of_a_domain_applies_whichever_queue_it_would_share() {
    let shown = config("").show_settings(PARTNER, DEFAULT_VMTA);
    let rows = table::all().filter(|row| {
        row.scopes.contains(&Scope::Domain)
            && row.support == Support::Active
            && shown.iter().any(|it| it.0 == row.name)
            && !["queue-to", "dsn-format", "deliver-local-dsn"].contains(&row.name)
    });
    let provider = "max-smtp-out 7\nretry-after 7m\nrequire-starttls yes\nmax-events-recorded 77";
    let mut count = 0;
    for row in rows {
        let name = row.name;
        let mut lines = vec![row.example.to_owned()];
        if ["yes", "no"].contains(&row.default) {
            lines = vec![format!("{name} yes"), format!("{name} no")];
        }
        let named = row.example.rsplit(' ').next().unwrap();
        let needed = match name {
            "smtp-pattern-list" => format!("<smtp-pattern-list {named}>\n</smtp-pattern-list>\n"),
            _ if name.ends_with("virtual-mta") => {
                format!("<virtual-mta {named}>\n</virtual-mta>\n")
            }
            "auth-oauth-token-url" => {
                section("*", "auth-username a\nauth-oauth-client-id b\nauth-oauth-client-secret c")
            }
            _ => String::new(),
        };
        for (line, pattern) in lines.iter().flat_map(|it| [(it, PARTNER), (it, "*.example")]) {
            let own = needed.clone() + &section(pattern, line);
            let expected = value(&config(&own), PARTNER, DEFAULT_VMTA, name);
            for sharing in [
                ROLLUP.to_owned() + &section("filter.rollup", provider),
                section("*", "queue-to {relay}")
                    + &section("{relay}", &format!("smtp-hosts relay.test\n{provider}")),
                ROLLUP.to_owned()
                    + &section("filter.rollup", provider)
                    + &section(PARTNER, "queue-to parent.test"),
            ] {
                let whole = config(&format!("{own}{sharing}"));
                // The first lookup finds the rollup of the target of `queue-to`.
                home(&whole, PARTNER, DEFAULT_VMTA);
                let is_read_before = name == "disable-mx-rollup";
                let found = value(&whole, PARTNER, DEFAULT_VMTA, name);
                assert!(found == expected || is_read_before, "{name} is {found}:\n{own}{sharing}");
                count += 1;
            }
        }
    }
    assert!(count > 800, "{count}");
}

#[test]
fn a_domain_keeps_what_it_does_not_override() {
    let rollup = section("filter.rollup", "require-starttls yes\nmax-smtp-out 7");
    let own = section(PARTNER, "max-msg-rate 60/h") + &section("same.example", "max-smtp-out 7");
    let config = config(&format!("{ROLLUP}{rollup}{own}"));
    for domain in ["same.example", "other.example"] {
        assert_eq!(home(&config, domain, DEFAULT_VMTA), "filter.rollup");
    }
    assert_eq!(home(&config, PARTNER, DEFAULT_VMTA), PARTNER);
    let settings = config.queue(PARTNER, DEFAULT_VMTA);
    assert_eq!((settings.require_starttls, settings.max_smtp_out), (true, Some(7)));
    let queue = |domain: &str| QueueName { domain: domain.into(), vmta: DEFAULT_VMTA.into() };
    assert_eq!(config.shared_queues(&queue(PARTNER)), [queue("filter.rollup")]);
    // The domain has moved to other hosts.
    assert!(config.roll_up(PARTNER, DEFAULT_VMTA, None).is_none());
    assert!(!config.queue(PARTNER, DEFAULT_VMTA).require_starttls);
}

#[test]
fn no_section_of_a_rollup_weakens_the_tls_of_a_domain() {
    let own = section(PARTNER, "require-starttls yes");
    for lines in ["require-starttls no", "use-starttls no", "require-starttls yes\nuse-starttls no"]
    {
        let weak = section("filter.rollup", lines);
        for (top, inner) in [(&*weak, ""), ("", &*weak)] {
            let config =
                config(&format!("{ROLLUP}{own}{top}<virtual-mta v>\n{inner}</virtual-mta>"));
            let settings = config.queue(&home(&config, PARTNER, "v"), "v");
            assert!(settings.use_starttls && settings.require_starttls, "{lines}");
        }
    }
}

#[test]
fn a_virtual_mta_still_overrides_the_lines_of_a_domain() {
    let own = section(PARTNER, "max-smtp-out 50\nremove-header X-A");
    let general = section("*", "max-smtp-out 2");
    let config = config(&format!("{ROLLUP}{own}<virtual-mta v>\n{general}</virtual-mta>"));
    assert_eq!(value(&config, PARTNER, "v", "max-smtp-out"), "2");
    assert_eq!(value(&config, PARTNER, "v", "remove-header"), "X-A");
}

#[test]
fn a_domain_with_its_own_queue_keeps_the_route_of_queue_to() {
    let own = section(PARTNER, "queue-to parent.example\nremove-header X-A");
    assert_eq!(config(&own).queue_domain(PARTNER, DEFAULT_VMTA), PARTNER);
    assert_eq!(config(&own).mx_domain(PARTNER, DEFAULT_VMTA), "parent.example");
    let routed = config(&(own + &section("parent.example", "smtp-hosts relay.example")));
    assert_eq!(value(&routed, PARTNER, DEFAULT_VMTA, "smtp-hosts"), "relay.example");
}

#[test]
fn credentials_go_only_to_the_hosts_beside_which_they_are_set() {
    let oauth = "auth-username a\nauth-oauth-token-url https://login.example/t\n\
                 auth-oauth-client-id b\nauth-oauth-client-secret c";
    for login in ["auth-username a\nauth-password b", oauth] {
        let relay = format!("smtp-hosts relay.example\n{login}");
        for (general, own, expected) in [
            (&*relay, "", true),
            (&relay, "smtp-hosts relay.example:587", true),
            (&relay, "smtp-hosts \"\"", false),
            (&relay, "smtp-hosts other.example", false),
            (&relay, "smtp-hosts relay.example;other.example", false),
            (&relay, "smtp-hosts other.example\nauth-username c", false),
            (login, "", true),
            (login, "</domain>\n<domain a.example>\nsmtp-hosts relay.example", false),
            (&format!("{login}\nqueue-to {PARTNER}"), "", true),
            (&format!("{login}\nqueue-to relay.example"), "queue-to \"\"", false),
            (login, "smtp-hosts relay.example", true),
            ("smtp-hosts relay.example", login, true),
            ("", login, true),
        ] {
            let config = config(&(section("*", general) + &section(PARTNER, own)));
            let settings = config.queue(PARTNER, DEFAULT_VMTA);
            let has_secret = settings.oauth.is_some()
                || settings.auth.as_ref().is_some_and(|it| !it.password.is_empty());
            assert_eq!(has_secret, expected, "{general}\n\n{own}");
        }
    }
}

#[test]
fn extra_headers_go_only_to_the_host_beside_which_they_are_set() {
    let general = "type http-delivery\nhttp-delivery-url https://a.example/\n\
                   http-delivery-extra-headers /token";
    for (url, expected) in [("https://a.example/other", true), ("https://b.example/", false)] {
        let own = section(PARTNER, &format!("http-delivery-url {url}"));
        let settings = config(&(section("*", general) + &own)).queue(PARTNER, DEFAULT_VMTA);
        let crate::settings::DeliveryType::Http(to) = &settings.delivery_type else { panic!() };
        assert_eq!(to.extra_headers.is_some(), expected, "{url}");
    }
}
