//! The `check spf` call: evaluates SPF (RFC 7208) for a client address and sender, as a receiver
//! would.

use std::net::IpAddr;
use std::time::Duration;

use convoy_dns::{Family, Resolve};
use convoy_mailauth::auth_results::{Judgement, Verdict};
use convoy_mailauth::spf::{Answer, Ask, Facts, Question, VOIDS_MAX, judge};
use convoy_message::address::ReversePath;
use convoy_proto::admin as proto;
use tonic::Status;

use crate::rpc::reply::refused;
use crate::service::Ports;

/// Timeout for the evaluation, which can need a hundred DNS queries.
const PATIENCE: Duration = Duration::from_secs(20);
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
    let facts = Facts::new(address, &helo, &sender);
    let domain = facts.domain.clone();
    let mut dns = Told { dns: &*ports.dns, asked: Vec::new() };
    let judged = tokio::time::timeout(PATIENCE, judge(facts, VOIDS_MAX, &mut dns)).await;
    let late = |_| Judgement::new(Verdict::TempError, "the DNS lookups timed out");
    let Judgement { verdict, reason } = judged.unwrap_or_else(late);
    Ok(proto::SpfReply { domain, verdict: verdict.name().to_owned(), reason, asked: dns.asked })
}

/// A resolver for the SPF evaluation that logs each query and its result.
struct Told<'a> {
    dns: &'a dyn Resolve,
    asked: Vec<String>,
}

impl Ask for Told<'_> {
    async fn ask(&mut self, question: Question) -> Answer {
        let (name, found) = match question {
            Question::Texts(name) => {
                (format!("TXT {name}"), self.dns.texts(name).await.map(Answer::Texts))
            }
            Question::Addresses { host, of_ipv6 } => {
                let name = format!("{} {host}", if of_ipv6 { "AAAA" } else { "A" });
                let found = self.dns.addresses_in(host, Family::of_ipv6(of_ipv6)).await;
                (name, found.map(Answer::Addresses))
            }
            Question::Exchangers(domain) => {
                (format!("MX {domain}"), self.dns.exchangers(domain).await.map(Answer::Texts))
            }
            Question::Names(address) => {
                (format!("PTR {address}"), self.dns.names(address).await.map(Answer::Texts))
            }
        };
        let answer = found.unwrap_or_else(|error| Answer::without(error.temporary()));
        let line = format!("{name}: {}", told(&answer));
        self.asked.push(line.chars().take(SHOWN_CHARS).collect());
        answer
    }
}

fn told(answer: &Answer) -> String {
    match answer {
        Answer::Texts(texts) => texts.join(", "),
        Answer::Addresses(found) => {
            found.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
        }
        Answer::Nothing => "nothing".to_owned(),
        Answer::Failed(why) => format!("failed: {why}"),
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
            let facts = Facts::new(client.parse().unwrap(), "policy.example", &sender);
            let mut dns = Told { dns: &Dns::default(), asked: Vec::new() };
            let judgement = judge(facts, VOIDS_MAX, &mut dns).await;
            let asked = dns.asked;
            assert_eq!((judgement.verdict, asked.len()), (verdict, questions), "{asked:?}");
            assert!(asked[0].starts_with("TXT "), "{asked:?}");
        }
    }
}
