//! The `show tls`, `tls broken` and `tls forget` commands.

pub(crate) mod cert;
pub(crate) mod options;
pub(crate) mod sts;
pub(crate) mod tlsrpt;

use convoy_proto::admin::{
    BrokenTlsHost, BrokenTlsReply, BrokenTlsRequest, ForgetBrokenTlsRequest, TlsCount, TlsFailure,
    TlsReply, TlsRequest, TlsTally,
};
use serde_json::{Value, json};

use self::options::{ShowTls, Tls};
use super::CommandStatus;
use crate::client::Client;
use crate::format::{plain, time, time_zoned};
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Columns, Table};

pub(crate) async fn run(mut client: Client, output: &Output, what: Tls) -> CommandStatus {
    match what {
        Tls::Broken => {
            let reply = client.broken_tls(BrokenTlsRequest {}).await?.into_inner();
            Ok(output.answer(&broken(&reply))?)
        }
        Tls::Forget { host } => {
            let reply = client.forget_broken_tls(ForgetBrokenTlsRequest { host }).await?;
            let reply = reply.into_inner();
            let data = json!({
                "forgotten": reply.forgotten,
                "missing": missing::data(&reply.missing),
            });
            let message = match reply.forgotten {
                0 => "No such host is recorded as broken.".to_owned(),
                count => format!("{} forgotten: TLS is tried again.", hosts(count)),
            };
            let answer = CommandOutput { text: String::new(), data, message };
            output.change(answer, &reply.missing)
        }
    }
}

fn broken(reply: &BrokenTlsReply) -> CommandOutput {
    let table = Columns::of(&reply.hosts)
        .left("host", |host| &host.name)
        .left("address", |host| &host.address)
        .left("since", |host| time(host.at_ms))
        .left("until", |host| time(host.until_ms))
        .left("known to", |host| {
            if host.only_node == 0 { "all".to_owned() } else { format!("n{}", host.only_node) }
        })
        // Broken TLS is recorded separately for each TLS policy, because a handshake that works
        // only without certificate verification is of no use to a policy that requires
        // verification.
        .left("policy", |host| if host.verifies { "may-verify" } else { "may" })
        .left("reason", |host| &host.reason);
    let data = json!({
        "title": "broken TLS",
        "host": reply.hosts.iter().map(host).collect::<Vec<_>>(),
        "missing": missing::data(&reply.missing),
    });
    let footer = format!("{}.\n", hosts(reply.hosts.len() as u64));
    CommandOutput::data(table.text() + &footer + &missing::text(&reply.missing), data)
}

fn hosts(count: u64) -> String {
    format!("{count} host{}", if count == 1 { "" } else { "s" })
}

fn host(host: &BrokenTlsHost) -> Value {
    json!({
        "name": host.name,
        "address": host.address,
        "verifies": host.verifies,
        "since": time_zoned(host.at_ms),
        "until": time_zoned(host.until_ms),
        "reason": host.reason,
        "onlyNode": host.only_node,
    })
}

pub(crate) async fn show(mut client: Client, output: &Output, options: ShowTls) -> CommandStatus {
    let detailed = options.domain.is_some();
    let domain = options.domain.unwrap_or_default();
    let request = TlsRequest { domain, max_items: options.maxitems };
    let reply = client.tls(request).await?.into_inner();
    Ok(output.answer(&render_stats(&reply, detailed))?)
}

fn render_stats(reply: &TlsReply, detailed: bool) -> CommandOutput {
    let none = TlsTally::default();
    let total = reply.total.as_ref().unwrap_or(&none);
    let others = reply.others.as_ref().unwrap_or(&none);
    let end = reply.end.clone().unwrap_or_default();
    let known = |tally: &&TlsTally| **tally != none;
    let domains = || {
        let domain = |row: &'_ convoy_proto::admin::TlsDomain| {
            (row.domain.clone(), row.tally.clone().unwrap_or_default())
        };
        reply.domains.iter().map(domain)
    };
    let mut text = table(domains(), Some(others).filter(known), total);
    if detailed {
        for (domain, tally) in domains() {
            text += &format!("\n{}\n{}", plain(&domain), details(&tally));
        }
    } else if known(&total) {
        text += &format!("\ntotal\n{}", details(total));
    }
    text += &format!("{} of {} domains shown.\n", end.shown, end.total);
    let domain = |(domain, tally): (String, TlsTally)| {
        let mut data = data(&tally);
        data["domain"] = Value::from(domain);
        data
    };
    let json = json!({
        "title": "TLS",
        "windowSeconds": reply.window_ms / 1000,
        "total": data(total),
        "domain": domains().map(domain).collect::<Vec<_>>(),
        "others": data(others),
        "shown": end.shown,
        "of": end.total,
        "missing": missing::data(&end.missing),
    });
    CommandOutput::data(text + &missing::text(&end.missing), json)
}

fn table(
    domains: impl Iterator<Item = (String, TlsTally)>,
    others: Option<&TlsTally>,
    total: &TlsTally,
) -> String {
    let mut table = Table::new(&[
        ("domain", Align::Left),
        ("sessions", Align::Right),
        ("encrypted", Align::Right),
        ("clear", Align::Right),
        ("share", Align::Right),
        ("failed", Align::Right),
        ("last failure", Align::Left),
    ]);
    let mut row = |domain: String, tally: &TlsTally| {
        let last = tally.failures.iter().max_by_key(|failure| failure.last_ms);
        table.row([
            domain,
            (tally.encrypted + tally.clear).to_string(),
            tally.encrypted.to_string(),
            tally.clear.to_string(),
            share(tally),
            tally.failed.to_string(),
            last.map(|failure| failure.kind.clone()).unwrap_or_default(),
        ]);
    };
    domains.for_each(|(domain, tally)| row(domain, &tally));
    others.into_iter().for_each(|tally| row("(others)".to_owned(), tally));
    row("(total)".to_owned(), total);
    table.text()
}

/// The percentage of sessions that were encrypted. It is rounded down to one decimal, so 100 means
/// all.
fn share(tally: &TlsTally) -> String {
    match permille(tally) {
        Some(permille) => format!("{}.{}%", permille / 10, permille % 10),
        None => String::new(),
    }
}

fn permille(tally: &TlsTally) -> Option<u64> {
    let sessions = tally.encrypted + tally.clear;
    (tally.encrypted * 1000).checked_div(sessions)
}

/// Renders a line for each non-empty breakdown and for each kind of failure.
fn details(tally: &TlsTally) -> String {
    let mut text = String::new();
    let resumed = [TlsCount { name: "sessions".to_owned(), count: tally.resumed }];
    let resumed = resumed.into_iter().filter(|count| count.count > 0).collect();
    for (what, counts) in [
        ("protocol", &tally.protocols),
        ("cipher", &tally.ciphers),
        ("group", &tally.groups),
        ("verdict", &tally.verdicts),
        ("resumed", &resumed),
        ("in clear", &tally.clear_reasons),
    ] {
        let mut counts: Vec<&TlsCount> = counts.iter().collect();
        counts.sort_by_key(|count| std::cmp::Reverse(count.count));
        let counts: Vec<_> =
            counts.iter().map(|count| format!("{} {}", count.count, plain(&count.name))).collect();
        if !counts.is_empty() {
            text += &format!("  {what:<9} {}\n", counts.join(", "));
        }
    }
    for failure in &tally.failures {
        let (kind, last) = (plain(&failure.kind), time(failure.last_ms));
        text += &format!("  {:<9} {} {kind}, last {last}", "failure", failure.count);
        if !failure.last_reason.is_empty() {
            text += &format!(": {}", plain(&failure.last_reason));
        }
        text.push('\n');
    }
    text
}

fn data(tally: &TlsTally) -> Value {
    let counts = |counts: &[TlsCount]| {
        let count = |count: &TlsCount| (count.name.clone(), Value::from(count.count));
        Value::Object(counts.iter().map(count).collect())
    };
    let failure = |failure: &TlsFailure| {
        json!({
            "kind": failure.kind,
            "count": failure.count,
            "lastTime": time_zoned(failure.last_ms),
            "lastReason": failure.last_reason,
        })
    };
    json!({
        "sessions": tally.encrypted + tally.clear,
        "encrypted": tally.encrypted,
        "resumed": tally.resumed,
        "clear": tally.clear,
        "sharePermille": permille(tally),
        "failed": tally.failed,
        "protocol": counts(&tally.protocols),
        "cipher": counts(&tally.ciphers),
        "group": counts(&tally.groups),
        "verdict": counts(&tally.verdicts),
        "inClear": counts(&tally.clear_reasons),
        "failure": tally.failures.iter().map(failure).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{ListEnd, Missing, TlsDomain};

    use super::*;
    use crate::output::{to_json, to_text};

    fn count(name: &str, count: u64) -> Vec<TlsCount> {
        vec![TlsCount { name: name.to_owned(), count }]
    }

    fn reply() -> TlsReply {
        let tally = TlsTally {
            encrypted: 999,
            resumed: 4,
            clear: 1,
            failed: 2,
            protocols: [count("TLSv1.2", 99), count("TLSv1.3", 900)].concat(),
            ciphers: count("TLS_AES_256_GCM_SHA384", 999),
            groups: count("X25519", 999),
            verdicts: count("Verified", 999),
            clear_reasons: count("not offered", 1),
            failures: vec![TlsFailure {
                kind: "handshake failed".to_owned(),
                count: 2,
                last_ms: 0,
                last_reason: "timed out\u{1b}".to_owned(),
            }],
        };
        TlsReply {
            window_ms: 3_600_000,
            total: Some(tally.clone()),
            domains: vec![TlsDomain { domain: "yahoo.com".to_owned(), tally: Some(tally) }],
            others: Some(TlsTally::default()),
            end: Some(ListEnd {
                shown: 1,
                total: 1,
                missing: vec![Missing { node: 3, reason: "gone".to_owned() }],
            }),
        }
    }

    #[test]
    fn shares_and_details_are_shown() {
        let expected = "\
domain     sessions  encrypted  clear  share  failed  last failure
yahoo.com      1000        999      1  99.9%       2  handshake failed
(total)        1000        999      1  99.9%       2  handshake failed

total
  protocol  900 TLSv1.3, 99 TLSv1.2
  cipher    999 TLS_AES_256_GCM_SHA384
  group     999 X25519
  verdict   999 Verified
  resumed   4 sessions
  in clear  1 not offered
  failure   2 handshake failed, last : timed out?
1 of 1 domains shown.
missing: n3: gone
";
        assert_eq!(to_text(&render_stats(&reply(), false)), expected);
        assert!(to_text(&render_stats(&reply(), true)).contains("\nyahoo.com\n  protocol "));
    }

    #[test]
    fn json_output_has_every_counter() {
        let json: Value = serde_json::from_str(&to_json(&render_stats(&reply(), false))).unwrap();
        let domain = &json["data"]["domain"][0];
        assert_eq!(domain["domain"], "yahoo.com");
        assert_eq!(domain["sharePermille"], 999);
        assert_eq!(domain["protocol"]["TLSv1.3"], 900);
        assert_eq!(domain["failure"][0]["lastReason"], "timed out\u{1b}");
        assert_eq!(json["data"]["total"]["resumed"], 4);
        assert_eq!(json["data"]["others"]["sharePermille"], Value::Null);
        assert_eq!(json["data"]["missing"][0]["node"], 3);
    }

    #[test]
    fn broken_hosts_are_shown_with_the_nodes_that_know_them() {
        let host = |only_node| BrokenTlsHost {
            name: "mx1.example".to_owned(),
            address: "192.0.2.1:25".to_owned(),
            reason: "timed out".to_owned(),
            only_node,
            ..BrokenTlsHost::default()
        };
        let reply = BrokenTlsReply { hosts: vec![host(0), host(2)], missing: Vec::new() };
        let expected = "\
host         address       since  until  known to  policy  reason
mx1.example  192.0.2.1:25                all       may     timed out
mx1.example  192.0.2.1:25                n2        may     timed out
2 hosts.
";
        assert_eq!(to_text(&broken(&reply)), expected);
    }
}
