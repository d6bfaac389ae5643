//! The `check spf` call: evaluates SPF (RFC 7208) for a client address and sender, as a receiver
//! would.

use std::net::IpAddr;
use std::time::Duration;

use convoy_dns::{Family, Resolve};
use convoy_mailauth::auth_results::{AuthCheckResult, Verdict};
use convoy_mailauth::spf::{SpfAnswer, SpfInput, SpfQuery, SpfResolver, VOIDS_MAX, evaluate};
use convoy_message::address::ReversePath;
use convoy_proto::admin as proto;
use tonic::Status;

use crate::ports::Ports;
use crate::rpc::reply::refused;

/// Timeout for the evaluation, which can need a hundred DNS queries.
const EVALUATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of characters shown of a DNS query and its result.
const SHOWN_CHARS: usize = 500;

/// Evaluates SPF for one client address.
pub(crate) async fn check(
    ports: &Ports,
    request: proto::SpfRequest,
) -> Result<proto::SpfReply, Status> {
    let proto::SpfRequest { client, helo, sender } = request;
    let address: IpAddr =
        client.parse().map_err(|_| refused(format_args!("`{client}` is not an IP address")))?;
    let sender = ReversePath::parse(&sender)
        .map_err(|error| refused(format_args!("`{sender}` is not a valid sender: {error}")))?;
    let facts = SpfInput::new(address, &helo, &sender);
    let domain = facts.domain.clone();
    let dns = ports.runtime.fresh_resolver()?;
    let (AuthCheckResult { verdict, reason }, asked) = evaluate_logged(&*dns, facts).await;
    Ok(proto::SpfReply { domain, verdict: verdict.name().to_owned(), reason, asked })
}

/// The SPF result, and a line for each DNS query.
pub(super) async fn evaluate_logged(
    dns: &dyn Resolve,
    facts: SpfInput,
) -> (AuthCheckResult, Vec<String>) {
    let mut dns = LoggingResolver { dns, asked: Vec::new() };
    let judged =
        tokio::time::timeout(EVALUATION_TIMEOUT, evaluate(facts, VOIDS_MAX, &mut dns)).await;
    let late = |_| AuthCheckResult::new(Verdict::TempError, "the DNS lookups timed out");
    (judged.unwrap_or_else(late), dns.asked)
}

/// A resolver for the SPF evaluation that logs each query and its result.
struct LoggingResolver<'a> {
    dns: &'a dyn Resolve,
    asked: Vec<String>,
}

impl SpfResolver for LoggingResolver<'_> {
    async fn ask(&mut self, question: SpfQuery) -> SpfAnswer {
        let (name, found) = match question {
            SpfQuery::Texts(name) => {
                (format!("TXT {name}"), self.dns.texts(name).await.map(SpfAnswer::Texts))
            }
            SpfQuery::Addresses { host, of_ipv6 } => {
                let name = format!("{} {host}", if of_ipv6 { "AAAA" } else { "A" });
                let found = self.dns.addresses_in(host, Family::of_ipv6(of_ipv6)).await;
                (name, found.map(SpfAnswer::Addresses))
            }
            SpfQuery::Exchangers(domain) => {
                (format!("MX {domain}"), self.dns.exchangers(domain).await.map(SpfAnswer::Texts))
            }
            SpfQuery::Names(address) => {
                (format!("PTR {address}"), self.dns.names(address).await.map(SpfAnswer::Texts))
            }
        };
        let answer = found.unwrap_or_else(|error| SpfAnswer::without(error.temporary()));
        let line = format!("{name}: {}", format_answer(&answer));
        self.asked.push(line.chars().take(SHOWN_CHARS).collect());
        answer
    }
}

fn format_answer(answer: &SpfAnswer) -> String {
    match answer {
        SpfAnswer::Texts(texts) => texts.join(", "),
        SpfAnswer::Addresses(found) => {
            found.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
        }
        SpfAnswer::Nothing => "nothing".to_owned(),
        SpfAnswer::Failed(why) => format!("failed: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Dns;

    #[tokio::test]
    async fn spf_is_evaluated_and_its_dns_queries_are_reported() {
        for (client, sender, verdict, questions) in [
            ("192.0.2.7", "a@policy.example", Verdict::Pass, 1),
            ("127.0.0.1", "a@policy.example", Verdict::Pass, 3),
            ("198.51.100.1", "a@policy.example", Verdict::Fail, 3),
            ("192.0.2.7", "a@yahoo.com", Verdict::None, 1),
            // Without a sender, the HELO name is checked.
            ("192.0.2.7", "", Verdict::Pass, 1),
        ] {
            let sender = ReversePath::parse(sender).unwrap();
            let facts = SpfInput::new(client.parse().unwrap(), "policy.example", &sender);
            let mut dns = LoggingResolver { dns: &Dns::default(), asked: Vec::new() };
            let judgement = evaluate(facts, VOIDS_MAX, &mut dns).await;
            let asked = dns.asked;
            assert_eq!((judgement.verdict, asked.len()), (verdict, questions), "{asked:?}");
            assert!(asked[0].starts_with("TXT "), "{asked:?}");
        }
    }
}
