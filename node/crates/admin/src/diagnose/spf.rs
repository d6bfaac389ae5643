//! `check spf`: what receivers make of mail that a client sends for a domain, by the domain's policy.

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

/// A policy may ask a hundred questions.
const PATIENCE: Duration = Duration::from_secs(20);
/// Characters that are told of an answer.
const SHOWN_CHARS: usize = 500;

/// Judges one client.
pub(crate) async fn check(
    ports: &Ports,
    request: proto::SpfRequest,
) -> Result<proto::SpfReply, Status> {
    let proto::SpfRequest { client, helo, sender } = request;
    let address: IpAddr =
        client.parse().map_err(|_| refused(format_args!("`{client}` is not an IP address")))?;
    let sender = ReversePath::parse(&sender)
        .map_err(|error| refused(format_args!("`{sender}` is no sender: {error}")))?;
    let facts = Facts::new(address, &helo, &sender);
    let domain = facts.domain.clone();
    let mut dns = Told { dns: &*ports.dns, asked: Vec::new() };
    let judged = tokio::time::timeout(PATIENCE, judge(facts, VOIDS_MAX, &mut dns)).await;
    let late = |_| Judgement::new(Verdict::TempError, "the DNS took too long");
    let Judgement { verdict, reason } = judged.unwrap_or_else(late);
    Ok(proto::SpfReply { domain, verdict: verdict.name().to_owned(), reason, asked: dns.asked })
}

/// The DNS for a policy, and what it was asked.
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
    async fn a_client_is_judged_by_the_policy_and_the_questions_are_told() {
        for (client, sender, verdict, questions) in [
            ("192.0.2.7", "a@policy.example", Verdict::Pass, 1),
            ("127.0.0.1", "a@policy.example", Verdict::Pass, 3),
            ("198.51.100.1", "a@policy.example", Verdict::Fail, 3),
            ("192.0.2.7", "a@yahoo.com", Verdict::None, 1),
            // Without a sender the greeting counts.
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
