//! Alias expansion (`alias`): replaces recipients with the addresses that receive their mail.

use std::collections::HashSet;

use convoy_config::settings::Config;
use convoy_message::address::Address;
use convoy_smtp::command::RcptTo;

/// Replaces aliased recipients with their targets, without creating duplicates. The original
/// recipient is kept as `ORCPT` for DSNs (RFC 3461 5.2.1).
pub(crate) fn expand_aliases(config: &Config, recipients: &mut Vec<RcptTo>) {
    if !config.forwards() {
        return;
    }
    let targets: Vec<_> = recipients.iter().map(|rcpt| targets(config, &rcpt.address)).collect();
    let stay = recipients.iter().zip(&targets).filter(|(_, targets)| targets.is_empty());
    let mut there: HashSet<String> = stay.map(|(rcpt, _)| rcpt.address.mailbox()).collect();
    for (rcpt, targets) in std::mem::take(recipients).into_iter().zip(targets) {
        if targets.is_empty() {
            recipients.push(rcpt);
            continue;
        }
        let named = || rcpt.address.is_ascii().then(|| format!("rfc822;{}", rcpt.address));
        let orcpt = rcpt.orcpt.clone().or_else(named);
        let new = targets.into_iter().filter(|target| there.insert(target.mailbox()));
        let new = new.map(|address| RcptTo { address, notify: rcpt.notify, orcpt: orcpt.clone() });
        recipients.extend(new);
    }
}

/// The alias targets of an address. Empty if it is not an alias.
fn targets(config: &Config, address: &Address) -> Vec<Address> {
    let targets = config.forwarded(address.local(), &address.domain_key());
    // Configuration validation ensures that the targets are valid addresses.
    targets.iter().filter_map(|target| Address::parse(target).ok()).collect()
}

#[cfg(test)]
mod tests {
    use convoy_message::esmtp_params::Notify;

    use super::*;

    #[test]
    fn aliases_expand_without_duplicates() {
        let config = "host-name mx.example\nhost-name example.com\n\
            alias Info@example.com office@example.net\nalias sales@example.com office@example.net\n\
            alias office@example.net nobody@example.net\nalias root admin@example.org\n\
            alias buch@bücher.example office@example.net\n\
            alias all@example.com a@x.example, b@x.example\nalias all@example.com c@x.example\n\
            alias *@whole.example office@example.net\nalias own@whole.example b@x.example\n";
        let config = Config::from_text(config).unwrap();
        for (named, expected) in [
            ("a@x.example", "a@x.example"),
            ("info@EXAMPLE.com", "office@example.net for rfc822;info@EXAMPLE.com"),
            (
                "a@x.example sales@example.com info@example.com",
                "a@x.example, office@example.net for rfc822;sales@example.com",
            ),
            (
                "root@mx.example b@x.example",
                "admin@example.org for rfc822;root@mx.example, b@x.example",
            ),
            ("admin@example.org root@example.com", "admin@example.org"),
            ("root@example.org", "root@example.org"),
            (
                "b@x.example all@example.com",
                "b@x.example, a@x.example for rfc822;all@example.com, \
                 c@x.example for rfc822;all@example.com",
            ),
            (
                "any@whole.example own@whole.example",
                "office@example.net for rfc822;any@whole.example, \
                 b@x.example for rfc822;own@whole.example",
            ),
            ("\"admin\"@example.org root@example.com", "\"admin\"@example.org"),
            ("\"info\"@example.com", "office@example.net for rfc822;\"info\"@example.com"),
            ("buch@BÜCHER.example", "office@example.net"),
            (
                "buch@xn--bcher-kva.example",
                "office@example.net for rfc822;buch@xn--bcher-kva.example",
            ),
        ] {
            let rcpt = |address| RcptTo {
                address: Address::parse(address).unwrap(),
                notify: Notify::Unspecified,
                orcpt: None,
            };
            let mut recipients: Vec<RcptTo> = named.split(' ').map(rcpt).collect();
            expand_aliases(&config, &mut recipients);
            let shown = recipients.iter().map(|rcpt| match &rcpt.orcpt {
                Some(orcpt) => format!("{} for {orcpt}", rcpt.address),
                None => rcpt.address.to_string(),
            });
            assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{named}");
        }
    }
}
