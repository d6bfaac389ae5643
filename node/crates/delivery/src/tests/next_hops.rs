//! Tests for next hops whose names are missing from the DNS or are slow to resolve.

use std::net::IpAddr;

use super::*;

const NEVER: Duration = Duration::from_secs(3600);

fn mx(hosts: &[&str]) -> Result<Vec<Mx>, DnsError> {
    let record = |(preference, host): (u16, &&str)| Mx { preference, host: (*host).to_owned() };
    Ok((0..).zip(hosts).map(record).collect())
}

fn broken_names() -> FakeResolver {
    let domains = [
        ("null.example", mx(&[""])),
        ("bare.example", Err(DnsError::NoRecords)),
        ("dangling.example", mx(&["gone.example"])),
        ("loop.example", mx(&["mta.example"])),
    ];
    let mx = domains.into_iter().map(|(domain, found)| (domain.to_owned(), found)).collect();
    FakeResolver { mx, ..FakeResolver::default() }
}

#[actix_rt::test]
async fn a_configured_name_without_a_route_defers_and_expires_as_a_routing_error() {
    for (global, line, cause) in [
        ("", "smtp-hosts gone.example", "smart host gone.example is not in the DNS"),
        ("", "route gone.example:587;lost.example", "; smart host lost.example is not in the DNS"),
        ("", "smtp-hosts lookup-mx:gone.example", "lookup-mx:gone.example is not in the DNS"),
        ("", "smtp-hosts lookup-mx:null.example", "lookup-mx:null.example has an MX record that"),
        ("", "smtp-hosts lookup-mx:dangling.example", "dangling.example has no address"),
        ("", "smtp-hosts lookup-mx:loop.example", "loop.example leads back to this server"),
        ("", "queue-to Gone.example", "queue-to target gone.example is not in the DNS"),
        ("", "queue-to null.example", "queue-to target null.example has an MX record that"),
        ("", "queue-to bare.example", "queue-to target bare.example has no address"),
        ("", "queue-to loop.example", "queue-to target loop.example leads back"),
        ("relay-domain x.example", "", "relay domain x.example is not in the DNS"),
    ] {
        let text = format!(
            "{global}\n<domain x.example>\n {line}\n</domain>\n\
             <domain *>\n bounce-after 1h\n bounce-upon-no-mx yes\n</domain>\n"
        );
        let site = Harness::with_resolver(&text, broken_names());
        let queue = site.config.load().queue_domain("x.example", "");
        for age_s in [7200, 60] {
            site.queue.submit_to(&queue, Message { age_s, ..to(&["u@x.example"]) });
        }
        let deferred = site.queue_row().await;
        assert!(deferred.dsn_status.starts_with("4.4.3"), "{line}: {deferred:?}");
        assert!(deferred.dsn_diag.contains(cause), "{line}: {deferred:?}");
        let expired = site.queue.until(|state| state.rows().pop()).await;
        assert_eq!(expired.bounce_cat, "routing-errors", "{line}");
        assert!(expired.dsn_status.starts_with("4.4.3"), "{line}: {expired:?}");
        site.queue.inspect(|state| assert_eq!(state.messages.len(), 1, "{line}"));
    }
}

#[actix_rt::test]
async fn a_missing_domain_that_only_matches_a_relay_wildcard_bounces() {
    let site = Harness::start("relay-domain [*.]x.example\n");
    site.send(to(&["u@typo.x.example"])).await;
    site.queue.inspect(|state| assert_eq!(state.rows()[0].bounce_cat, "bad-domain"));
}

/// The operator has corrected `queue-to`, and older mail is still in the misspelt queue.
#[actix_rt::test]
async fn mail_left_in_the_queue_of_a_removed_target_moves_to_its_own_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.queue.submit_to("gone.example", to(&["u@x.example", "u@gone.example"]));
    site.queue.until_empty().await;
    let rows = site.queue.inspect(testing::State::rows);
    let mut results: Vec<_> = rows.iter().map(|row| (row.rcpt.as_str(), row.kind)).collect();
    results.sort_unstable_by_key(|(recipient, _)| *recipient);
    let expected = [("u@gone.example", RecordType::Bounce), ("u@x.example", RecordType::Delivery)];
    assert_eq!(results, expected);
}

/// Sends one message to a domain with three MX hosts, each given by whether it accepts connections
/// and how long its lookup takes. Returns the host that received the message.
async fn receiver(hosts: [(bool, Duration); 3], line: &str) -> String {
    let sink = Sink::start(Behaviour::default()).await;
    let names = ["one.example", "two.example", "three.example"];
    let mut table = FakeResolver::default();
    table.mx.insert("x.example".to_owned(), mx(&names));
    for (number, (name, (is_up, delay))) in (2..).zip(names.into_iter().zip(hosts)) {
        let address = if is_up { sink.address.ip() } else { IpAddr::from([127, 0, 0, number]) };
        table.hosts.insert(name.to_owned(), vec![address]);
        table.delays.insert(name.to_owned(), delay);
    }
    let port = sink.address.port();
    let text = format!("<domain x.example>\n default-smtp-port {port}\n {line}\n</domain>\n");
    let site = Harness::with_resolver(&text, table);
    // Until the sink is reached, delivery only waits for lookups and retries: the other hosts
    // refuse a connection at once.
    fast_forward_while(|| sink.connections() == 0, site.send(to(&["u@x.example"]))).await;
    site.queue.inspect(|state| {
        assert_eq!(state.records.len(), usize::from(line.contains("attempts")), "deferrals");
        state.rows()[0].dsn_mta.split(' ').next().unwrap().to_owned()
    })
}

#[actix_rt::test]
async fn only_the_lookups_of_the_hosts_that_are_needed_delay_mail() {
    let (now, slow) = (Duration::ZERO, Duration::from_millis(400));
    for line in ["", "smtp-hosts one.example;two.example;three.example"] {
        for (hosts, expected) in [
            ([(true, now), (true, NEVER), (true, NEVER)], "one.example"),
            ([(true, slow), (true, now), (true, NEVER)], "one.example"),
            ([(false, now), (true, slow), (true, NEVER)], "two.example"),
            ([(false, now), (false, slow), (true, slow * 2)], "three.example"),
        ] {
            assert_eq!(receiver(hosts, line).await, expected, "{line} {hosts:?}");
        }
    }
}

#[actix_rt::test]
async fn a_retry_reaches_a_slow_host_that_the_attempt_limit_left_out() {
    let (now, slow) = (Duration::ZERO, Duration::from_millis(400));
    let hosts = [(false, now), (true, slow), (false, slow)];
    assert_eq!(receiver(hosts, "mx-connection-attempts 1\n retry-after 1s").await, "two.example");
}

#[actix_rt::test]
async fn a_tenant_reaches_an_internal_host_only_by_a_configured_route() {
    let on = "";
    for (global, line, address, is_allowed) in [
        (on, "", "u@x.example", false),
        (on, "", "u@[127.0.0.1]", false),
        (on, "smtp-hosts lookup-mx:x.example", "u@x.example", true),
        ("restrict-tenant-delivery no", "", "u@x.example", true),
    ] {
        let sink = Sink::start(Behaviour::default()).await;
        let mut table = FakeResolver::default();
        table.mx.insert("x.example".to_owned(), mx(&["mx.x.example"]));
        table.hosts.insert("mx.x.example".to_owned(), vec![sink.address.ip()]);
        let port = sink.address.port();
        let text = format!(
            "{global}\n<domain *>\n default-smtp-port {port}\n max-smtp-out 1\n {line}\n</domain>\n"
        );
        let site = Harness::with_resolver(&text, table);
        site.delivery.shared.content.signer.insert_tenant("a");
        // The operator's mail is sent, and the tenant's could be pipelined after it.
        for tenant in [None, Some("a"), None, Some("a")] {
            site.queue.submit_edited(to(&[address]), |mail| mail.tenant = tenant.map(Into::into));
        }
        let all = |state: &testing::State| Some(state.outcomes()).filter(|all| all.len() == 4);
        let outcomes = site.queue.until(all).await;
        let deferred = outcomes.iter().filter(|it| it.status == Status(4, 7, 1)).count();
        let delivered = outcomes.iter().filter(|it| it.class == Class::Delivered).count();
        let expected = if is_allowed { (4, 0) } else { (2, 2) };
        assert_eq!((delivered, deferred), expected, "{global} {line} {address}");
    }
}
