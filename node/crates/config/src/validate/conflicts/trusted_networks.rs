//! Networks that may relay, but inherit `require-auth` from another section.

use std::collections::{BTreeSet, HashMap};

use super::clients::enclosing;
use super::{Verdicts, is_on, report, warning};
use crate::diagnostic::Diagnostics;
use crate::resolve::layers::View;
use crate::schema::directive::Scope;
use crate::settings::Config;

const REQUIRE_AUTH: &str = "require-auth";

/// Warns about each such network, unless some listener lets it send without a login.
pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics) {
    let table = &config.rules.sources;
    let sections: HashMap<_, _> = table.networks.iter().map(|(net, own)| (*net, own)).collect();
    let names: BTreeSet<_> = config.listeners.iter().map(|it| it.source.as_deref()).collect();
    let mut verdicts = Verdicts::default();
    // For all addresses, the advice would make an open relay.
    for (network, own) in table.networks.iter().filter(|(net, _)| net.prefix_len() > 0) {
        let Some(relaying) = own.all("always-allow-relaying").last() else { continue };
        if !is_on(relaying) || own.all(REQUIRE_AUTH).iter().any(is_on) {
            continue;
        }
        for name in &names {
            let of_listener = name.and_then(|name| table.named.get(name));
            let inherited = enclosing(*network).filter_map(|net| sections.get(&net).copied());
            let layers = of_listener.into_iter().chain(inherited).chain([&table.base]);
            let source = View::new(Scope::Source, layers.collect());
            let Some(required) = source.last(REQUIRE_AUTH).filter(|line| is_on(line)) else {
                verdicts.takes_effect(relaying);
                continue;
            };
            verdicts.is_defeated(relaying, || {
                let cause = required.keyword.position();
                let message =
                    format!("{network} gets 530 without a login: require-auth at {cause} applies");
                let fix = match of_listener.is_some() && source.rank(REQUIRE_AUTH) == 0 {
                    true => "give these clients a listener without that source",
                    false => "add require-auth no beside this line",
                };
                let help = format!("{fix}, or add require-auth yes if a login is intended");
                warning(&relaying.keyword, message, help)
            });
        }
    }
    report(verdicts.into_warnings(), diagnostics);
}
