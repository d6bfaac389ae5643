//! Tests of traces, DNS lookups and host probes.

use super::*;

#[tokio::test]
async fn check_sources_limits_the_number_of_blocklists() {
    let mut node = Fixture::start(0).await;
    let request = |blocklists| proto::CheckSourcesRequest { blocklists, ..Default::default() };
    let lists = |count| vec!["list.example".to_owned(); count];
    node.client.check_sources(request(lists(20))).await.unwrap();
    for too_many_or_none in [lists(21), vec![String::new()]] {
        let refused = node.client.check_sources(request(too_many_or_none)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
}

#[tokio::test]
async fn a_trace_ends_with_its_connection() {
    let mut node = Fixture::start(1).await;
    let (lines, waiting) = mpsc::channel(4);
    *node.delivery.trace.lock() = Some(waiting);
    let request =
        proto::TraceRequest { queue: "gmail.com".into(), ..proto::TraceRequest::default() };
    let traced = node.client.trace(request.clone()).await.unwrap().into_inner();
    lines.send((Timestamp(1), ">>> 220 hello".into())).await.unwrap();
    drop(lines);
    let got = all(traced).await;
    assert_eq!(got.iter().map(|l| l.text.as_str()).collect::<Vec<_>>(), [">>> 220 hello"]);
    assert_eq!(node.delivery.woken.lock()[0].to_string(), "gmail.com/{default}");

    let busy = node.client.trace(request).await.unwrap_err();
    assert_eq!(busy.code(), Code::Unavailable);
    let open = proto::TraceRequest { queue: "gmail.com/*".into(), ..Default::default() };
    assert_eq!(node.client.trace(open).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_trace_stops_when_the_client_disconnects() {
    let mut node = Fixture::start(1).await;
    let (lines, waiting) = mpsc::channel(1);
    *node.delivery.trace.lock() = Some(waiting);
    let request = proto::TraceRequest { queue: "gmail.com".into(), ..Default::default() };
    drop(node.client.trace(request).await.unwrap());
    // Delivery detects that the receiver was dropped.
    tokio::time::timeout(Duration::from_secs(20), lines.closed()).await.unwrap();
}

async fn steps(node: &mut Fixture, domain: &str, connect: bool) -> Vec<(proto::StepKind, String)> {
    let request = proto::ResolveRequest { domain: domain.into(), connect, ..Default::default() };
    let steps = all(node.client.resolve(request).await.unwrap().into_inner()).await;
    steps.into_iter().map(|step| (step.kind(), step.text)).collect()
}

#[tokio::test]
async fn resolve_reports_each_step() {
    let mut node = Fixture::start(0).await;
    use proto::StepKind::{Fact, Problem};
    let expected = [
        (Fact, "yahoo.com MX 10 mx1.yahoo.com"),
        (Fact, "yahoo.com MX 20 mx2.yahoo.com"),
        (Fact, "mx1.yahoo.com A 127.0.0.1"),
        (Problem, "mx2.yahoo.com: time-out"),
    ];
    let got = steps(&mut node, "Yahoo.com", false).await;
    assert_eq!(got, expected.map(|(kind, text)| (kind, text.to_owned())));
    let got = steps(&mut node, "null.example", false).await;
    assert!(got[0].0 == Problem && got[0].1.contains("null MX"), "{got:?}");
    let got = steps(&mut node, "none.example", false).await;
    assert_eq!(got, [(Problem, "none.example MX: no such domain".to_owned())]);
    let got = steps(&mut node, "big.rollup", false).await;
    assert!(got.len() == 1 && got[0].1.ends_with("name one of them"), "{got:?}");
    let text = "<domain yahoo.com>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "yahoo.com", false).await;
    assert_eq!(got.last(), Some(&(Fact, "smtp-hosts 127.0.0.1, port 2525".to_owned())));
}

#[tokio::test]
async fn resolve_probes_no_host_for_non_smtp_delivery() {
    let mut node = Fixture::start(0).await;
    let text = "<domain post.example>\n type http-delivery\n\
                http-delivery-url http://127.0.0.1:8000/in?key=1\n</domain>\n\
                <domain none.example>\n type discard\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    for (domain, expected) in [
        ("post.example", "type http-delivery: mail is posted to http://127.0.0.1:8000/in"),
        ("none.example", "type discard: nothing is sent, and mail counts as delivered"),
    ] {
        let got = steps(&mut node, domain, true).await;
        assert_eq!(got[0], (proto::StepKind::Fact, expected.to_owned()));
    }
    assert!(node.delivery.visits.lock().is_empty());
}

#[tokio::test]
async fn resolve_probes_hosts_as_a_delivery_would() {
    let mut node = Fixture::start(0).await;
    let text = "<domain routed.example>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "routed.example", true).await;
    use proto::StepKind::{Fact, Problem, Received, Sent};
    let last = [
        (Fact, "visited"),
        (Sent, "EHLO mx.example.com"),
        (Received, "250 x?"),
        (Problem, "nothing more"),
    ];
    let last = last.map(|(kind, text)| (kind, text.to_owned()));
    assert_eq!(got[got.len() - 4..], last);
    steps(&mut node, "yahoo.com", true).await;
    let visits = node.delivery.visits.lock().clone();
    let shown: Vec<_> = visits.iter().map(|v| (v.host.as_str(), v.domain.as_deref())).collect();
    assert_eq!(shown, [("127.0.0.1", None), ("mx1.yahoo.com", Some("yahoo.com"))]);
    assert_eq!(visits[0].address, "127.0.0.1:2525".parse().unwrap());
    assert!(visits.iter().all(|v| v.connect && !v.use_dane && !v.use_mta_sts));
}

#[tokio::test]
async fn calls_about_a_domain_use_its_shared_queue() {
    let mut node = Fixture::start(0).await;
    let vmta = || "vm1".to_owned();
    let request = proto::SettingsRequest { domain: "Firm.example".into(), vmta: vmta() };
    let reply = node.client.settings(request).await.unwrap().into_inner();
    assert_eq!(
        (reply.name.as_str(), reply.queue[1].origin.as_str()),
        ("big.rollup/vm1", "big.rollup/vm1")
    );
    let request = proto::SettingsRequest { domain: "*".into(), vmta: vmta() };
    assert_eq!(node.client.settings(request).await.unwrap().into_inner().name, "*/vm1");

    let (lines, waiting) = mpsc::channel(1);
    *node.delivery.trace.lock() = Some(waiting);
    let request = proto::TraceRequest { queue: "firm.example/vm1".into(), ..Default::default() };
    let traced = node.client.trace(request).await.unwrap().into_inner();
    drop(lines);
    let expected_text = "mail for firm.example is in the queue big.rollup/vm1";
    assert_eq!(all(traced).await[0].text, expected_text);
    assert_eq!(node.delivery.woken.lock()[0].to_string(), "big.rollup/vm1");

    let text = "<domain big.rollup>\n smtp-hosts [127.0.0.1]:2525\n</domain>\n";
    *node.runtime.config.lock() = Arc::new(Config::from_text(text).unwrap());
    let got = steps(&mut node, "firm.example", true).await;
    assert!(got[0].1.starts_with("mail for firm.example is in the queue big.rollup/"), "{got:?}");
    assert_eq!(node.delivery.visits.lock()[0].queue.domain, "big.rollup");
}

#[tokio::test]
async fn clearing_a_domain_removes_only_its_own_and_its_mx_dns_entries() {
    let mut node = Fixture::start(0).await;
    let domain = "Yahoo.com.".to_owned();
    node.client.clear_dns_cache(proto::ClearDnsCacheRequest { domain }).await.unwrap();
    assert!(!*node.dns.cleared.lock());
    let expected = [
        "_25._tcp.mx2.yahoo.com",
        "mx2.yahoo.com",
        "_25._tcp.mx1.yahoo.com",
        "mx1.yahoo.com",
        "_25._tcp.yahoo.com",
        "yahoo.com",
        "_mta-sts.yahoo.com",
        "_smtp._tls.yahoo.com",
    ];
    assert_eq!(*node.dns.forgotten.lock(), expected);
    node.client.clear_dns_cache(proto::ClearDnsCacheRequest::default()).await.unwrap();
    assert!(*node.dns.cleared.lock());
}
