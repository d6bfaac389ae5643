//! Tracks the *suspects* of a throttled source address: the few sender or recipient domains that
//! all of its throttled mail had in common.
//!
//! The provider may be limiting those domains and not the address. To find out, queues send a
//! little other mail in addition to the address's rate, so that `evidence` has something to
//! compare.

use std::collections::BTreeSet;

use convoy_proto::shaping::Suspects;

use super::domains::Domains;

/// The most domains of one field that can be suspected together.
const MAX_SUSPECTS: usize = 4;
/// The most tenants whose mail can be suspected together.
const MAX_TENANTS: usize = 100;

const fn lists(suspects: &Suspects) -> [&Vec<String>; 3] {
    [&suspects.authors, &suspects.envelopes, &suspects.recipients]
}

/// The suspected tenants, with an empty name for mail without one.
fn tenants_of(suspects: &Suspects) -> impl Iterator<Item = &str> {
    suspects.tenants.iter().map(String::as_str).chain(suspects.tenants.is_empty().then_some(""))
}

pub(super) fn covers(suspects: &Suspects, domains: &Domains) -> bool {
    let [author, envelope, recipient] = &domains.0;
    suspects.has_tenant(domains.tenant())
        && suspects.covers(&author.domain, &envelope.domain, &recipient.domain)
}

/// Adds refused mail to the `known` suspects at `provider`. `None` if the mail is then
/// too varied to be the cause.
pub(super) fn widen(
    known: Option<&Suspects>,
    refused: &[&Domains],
    provider: &str,
) -> Option<Suspects> {
    let [authors, envelopes, mut recipients] = std::array::from_fn(|field| {
        let mut list = known.map(|known| lists(known)[field].clone()).unwrap_or_default();
        if known.is_none() || !list.is_empty() {
            list.extend(refused.iter().map(|domains| domains.0[field].domain.clone()));
        }
        list.sort();
        list.dedup();
        if list.len() > MAX_SUSPECTS || list == [""] { Vec::new() } else { list }
    });
    if recipients == [provider] {
        recipients.clear();
    }
    let mut tenants: BTreeSet<&str> = known.into_iter().flat_map(tenants_of).collect();
    tenants.extend(refused.iter().map(|domains| domains.tenant()));
    if tenants.iter().all(|tenant| tenant.is_empty()) {
        tenants.clear();
    }
    let tenants = tenants.into_iter().map(str::to_owned).collect();
    let suspects = Suspects { authors, envelopes, recipients, tenants };
    let has_domains = lists(&suspects).iter().any(|list| !list.is_empty());
    (has_domains && suspects.tenants.len() <= MAX_TENANTS).then_some(suspects)
}

#[cfg(test)]
mod tests {
    use convoy_proto::shaping::Flow;

    use super::*;

    /// `text` is the author's, the envelope's and the recipient's domain, separated by slashes.
    fn domains(text: &str) -> Domains {
        let mut names = text.split('/').map(str::to_owned);
        let [author, envelope, recipient] = std::array::from_fn(|_| names.next().unwrap());
        Domains::split_off(Flow { author, envelope, recipient, ..Flow::default() }).0
    }

    fn suspects(refused: &[&str]) -> Option<Suspects> {
        let (first, later) = refused.split_first()?;
        let first = widen(None, &[&domains(first)], "p")?;
        later.iter().try_fold(first, |known, next| widen(Some(&known), &[&domains(next)], "p"))
    }

    #[test]
    fn refused_mail_joins_the_suspects_until_it_is_too_varied() {
        let customers = ["a/e/p", "b/e/p", "c/e/p", "d/e/p", "f/e/p", "g/e/p"];
        let shared = Suspects { envelopes: vec!["e".into()], ..Suspects::default() };
        assert_eq!(suspects(&customers), Some(shared));
        assert_eq!(suspects(&["a/a/p", "b/b/p", "c/c/p", "d/d/p", "f/f/p"]), None);
        assert_eq!(suspects(&["//p"]), None);
    }

    #[test]
    fn a_tenant_is_not_suspected_with_another_that_has_the_same_domains() {
        let of = |tenant: &str| {
            let (author, envelope, tenant) = ("e".into(), "e".into(), tenant.into());
            Domains::split_off(Flow { author, envelope, tenant, ..Flow::default() }).0
        };
        let known = widen(None, &[&of("loud")], "p").unwrap();
        assert!(covers(&known, &of("loud")) && !covers(&known, &of("quiet")));
    }
}
