//! `check-spf-outbound`: sends a message only from a source address that the SPF policy of its
//! sender's domain allows.

use std::net::IpAddr;
use std::time::Duration;

use convoy_dns::{Family, Resolve};
use convoy_mailauth::auth_results::{AuthCheckResult, Verdict};
use convoy_mailauth::spf::{SpfAnswer, SpfInput, SpfQuery, SpfResolver, VOIDS_MAX, evaluate};
use convoy_message::{Class, Outcome, Status};

use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::{classify, judge};
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record;

/// An SPF check that takes longer than this is a `temperror` (RFC 7208 4.6.4).
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Checks SPF for sending from `source`. If the check does not pass, defers or bounces the message;
/// otherwise returns `None`. Mail with a null sender, mostly this server's DSNs, is not checked.
pub(crate) async fn reject_unless_pass(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    source: Option<IpAddr>,
    path: &DeliveryPath,
) -> Option<BatchEnd> {
    let sender = &loaded.stored.envelope.sender;
    let (source, domain) = (source?, sender.address()?.domain_key());
    let helo = session.helo(Some(source));
    let mut dns = Dns(&*session.shared.routing.resolver);
    let checking = evaluate(SpfInput::new(source, &helo, sender), VOIDS_MAX, &mut dns);
    let late = |_| AuthCheckResult::new(Verdict::TempError, "the DNS took too long");
    let judgement = tokio::time::timeout(CHECK_TIMEOUT, checking).await.unwrap_or_else(late);
    let verdict = judge::Verdict::from(outcome(&judgement, &domain, source)?).untried();
    Some(record::report_all(session, batch, loaded, path, verdict).await)
}

/// Adapts the resolver for SPF evaluation.
struct Dns<'a>(&'a dyn Resolve);

impl SpfResolver for Dns<'_> {
    async fn ask(&mut self, question: SpfQuery) -> SpfAnswer {
        let found = match question {
            SpfQuery::Texts(name) => self.0.texts(name).await.map(SpfAnswer::Texts),
            SpfQuery::Addresses { host, of_ipv6 } => {
                let found = self.0.addresses_in(host, Family::of_ipv6(of_ipv6)).await;
                found.map(SpfAnswer::Addresses)
            }
            SpfQuery::Exchangers(domain) => self.0.exchangers(domain).await.map(SpfAnswer::Texts),
            SpfQuery::Names(address) => self.0.names(address).await.map(SpfAnswer::Texts),
        };
        found.unwrap_or_else(|error| SpfAnswer::without(error.temporary()))
    }
}

/// The outcome for an SPF result, or `None` if the message may be sent. The check exists to stop
/// mail that receivers cannot authenticate, so a domain without a policy does not pass.
fn outcome(judgement: &AuthCheckResult, domain: &str, source: IpAddr) -> Option<Outcome> {
    let AuthCheckResult { verdict, reason } = judgement;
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
    Some(classify::local_outcome(class, status, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_spf_pass_allows_sending() {
        let source = IpAddr::from([192, 0, 2, 1]);
        for (judgement, expected) in [
            (Verdict::Pass.into(), None),
            (
                AuthCheckResult::new(Verdict::TempError, "no answer"),
                Some("4.4.3 temperror: no answer"),
            ),
            (Verdict::Fail.into(), Some("5.7.23 fail")),
            (Verdict::SoftFail.into(), Some("5.7.23 softfail")),
            (Verdict::None.into(), Some("5.7.23 none")),
        ] {
            let actual = outcome(&judgement, "x.example", source).map(|outcome| {
                let Outcome { class, status, reason, .. } = outcome;
                assert_eq!(class == Class::Deferred, status.0 == 4);
                let said = reason.strip_prefix("SPF of x.example for 192.0.2.1 is ");
                format!("{status} {}", said.unwrap_or_default())
            });
            assert_eq!(actual.as_deref(), expected);
        }
    }
}
