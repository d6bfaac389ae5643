//! `check-spf-outbound`: sends a message only from a source address that the SPF policy of its
//! sender's domain allows.

use std::net::IpAddr;
use std::time::Duration;

use convoy_dns::{Family, Resolve};
use convoy_mailauth::auth_results::{Judgement, Verdict};
use convoy_mailauth::spf::{Answer, Ask, Facts, Question, VOIDS_MAX, judge};
use convoy_message::{Class, Outcome, Status};

use super::prepare::Loaded;
use super::transfer;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::outcome::classify;
use crate::outcome::record::Path;
use crate::route::plan;
use crate::session::Spec;

/// An SPF check that takes longer than this is a `temperror` (RFC 7208 4.6.4).
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Checks SPF for sending from `source`. If the check does not pass, defers or bounces the message;
/// otherwise returns `None`. Mail with a null sender, mostly this server's DSNs, is not checked.
pub(crate) async fn refused(
    spec: &Spec,
    batch: &Batch,
    loaded: &Loaded,
    source: Option<IpAddr>,
    path: &Path,
) -> Option<BatchEnd> {
    let sender = &loaded.stored.envelope.sender;
    let (source, domain) = (source?, sender.address()?.domain_key());
    let hosts = plan::sources(&spec.config, &spec.queue.vmta).unwrap_or_default();
    let host = hosts.iter().find(|host| host.address == source);
    let helo = plan::helo(&spec.config, &spec.queue.vmta, host);
    let mut dns = Dns(&*spec.env.resolver);
    let checking = judge(Facts::new(source, &helo, sender), VOIDS_MAX, &mut dns);
    let late = |_| Judgement::new(Verdict::TempError, "the DNS took too long");
    let judgement = tokio::time::timeout(CHECK_TIMEOUT, checking).await.unwrap_or_else(late);
    let outcome = outcome(&judgement, &domain, source)?;
    let all = (0..loaded.waiting.len()).map(|i| (i, outcome.clone(), true)).collect();
    Some(transfer::report(spec, batch, loaded, path, all).await)
}

/// Adapts the resolver for SPF evaluation.
struct Dns<'a>(&'a dyn Resolve);

impl Ask for Dns<'_> {
    async fn ask(&mut self, question: Question) -> Answer {
        let found = match question {
            Question::Texts(name) => self.0.texts(name).await.map(Answer::Texts),
            Question::Addresses { host, of_ipv6 } => {
                let found = self.0.addresses_in(host, Family::of_ipv6(of_ipv6)).await;
                found.map(Answer::Addresses)
            }
            Question::Exchangers(domain) => self.0.exchangers(domain).await.map(Answer::Texts),
            Question::Names(address) => self.0.names(address).await.map(Answer::Texts),
        };
        found.unwrap_or_else(|error| Answer::without(error.temporary()))
    }
}

/// The outcome for an SPF result, or `None` if the message may be sent. The check exists to stop
/// mail that receivers cannot authenticate, so a domain without a policy does not pass.
fn outcome(judgement: &Judgement, domain: &str, source: IpAddr) -> Option<Outcome> {
    let Judgement { verdict, reason } = judgement;
    let (class, status) = match verdict {
        Verdict::Pass => return None,
        Verdict::TempError => (Class::Deferred, Status(4, 4, 3)),
        Verdict::None
        | Verdict::Fail
        | Verdict::SoftFail
        | Verdict::Neutral
        | Verdict::Policy
        | Verdict::PermError => (Class::Bounced, Status(5, 7, 23)),
    };
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let text = format!("SPF of {domain} for {source} is {}{why}", verdict.name());
    Some(classify::own(class, status, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_spf_pass_allows_sending() {
        let source = IpAddr::from([192, 0, 2, 1]);
        for (judgement, expected) in [
            (Verdict::Pass.into(), None),
            (Judgement::new(Verdict::TempError, "no answer"), Some("4.4.3 temperror: no answer")),
            (Verdict::Fail.into(), Some("5.7.23 fail")),
            (Verdict::SoftFail.into(), Some("5.7.23 softfail")),
            (Verdict::None.into(), Some("5.7.23 none")),
        ] {
            let told = outcome(&judgement, "x.example", source).map(|outcome| {
                let Outcome { class, status, reason, .. } = outcome;
                assert_eq!(class == Class::Deferred, status.0 == 4);
                let said = reason.strip_prefix("SPF of x.example for 192.0.2.1 is ");
                format!("{status} {}", said.unwrap_or_default())
            });
            assert_eq!(told.as_deref(), expected);
        }
    }
}
