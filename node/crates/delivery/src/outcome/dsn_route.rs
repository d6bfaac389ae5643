//! Chooses the virtual MTA for a DSN about a tenant's mail. The DSN quotes the tenant's message and
//! goes to an address of the tenant's choice, so it must not use other senders' source addresses.

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::Config;
use convoy_proto::tenant_lists::is_closed;

/// A virtual MTA, and the pool through which the tenant may use it.
pub(super) type Route<'a> = (&'a str, Option<&'a str>);

/// The route of a DSN. `allowed` are the tenant's virtual MTAs and pools, or `None` if the tenant
/// is unknown. `own` is the virtual MTA of the message, and `turn` selects the member of a pool.
pub(super) fn choose<'a>(
    config: &'a Config,
    allowed: Option<&[String]>,
    own: &'a str,
    turn: usize,
) -> Route<'a> {
    if allowed.is_some_and(|list| !is_closed(list)) {
        return (DEFAULT_VMTA, None);
    }
    let routes: Vec<Vec<Route<'a>>> =
        allowed.unwrap_or_default().iter().map(|name| routes_of(config, name)).collect();
    let named = |name: &str| routes.iter().flatten().find(|(vmta, _)| *vmta == name).copied();
    let first = || routes.iter().find(|all| !all.is_empty()).map(|all| all[turn % all.len()]);
    // If the tenant has none left, the DSN uses the one that its message was allowed to use.
    named(DEFAULT_VMTA).or_else(|| named(own)).or_else(first).unwrap_or((own, None))
}

/// The virtual MTA called `name`, or the members of the pool. As at submission, case is ignored.
fn routes_of<'a>(config: &'a Config, name: &str) -> Vec<Route<'a>> {
    if let Some(vmta) = config.find_vmta(name) {
        return vec![(vmta.name.as_str(), None)];
    }
    let Some(pool) = config.find_pool(name) else { return Vec::new() };
    pool.members.iter().map(|member| (member.as_str(), Some(pool.name.as_str()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dsn_leaves_through_a_virtual_mta_that_the_tenant_may_use() {
        let vmtas = ["a", "b", "c"].map(|name| format!("<virtual-mta {name}>\n</virtual-mta>\n"));
        let pool = "<virtual-mta-pool bc>\n virtual-mta b\n virtual-mta c\n</virtual-mta-pool>\n";
        let config = Config::from_text(&(vmtas.concat() + pool)).unwrap();
        for (allowed, own, expected) in [
            (Some(""), "a", (DEFAULT_VMTA, None)),
            (Some("a {default}"), "a", (DEFAULT_VMTA, None)),
            (Some("b A"), "a", ("a", None)),
            (Some("a bc"), "b", ("b", Some("bc"))),
            (Some("gone b c"), "a", ("b", None)),
            (Some("BC"), DEFAULT_VMTA, ("c", Some("bc"))),
            (Some("none"), "a", ("a", None)),
            (None, "a", ("a", None)),
        ] {
            let names: Option<Vec<String>> =
                allowed.map(|text: &str| text.split_whitespace().map(str::to_owned).collect());
            assert_eq!(choose(&config, names.as_deref(), own, 1), expected, "{allowed:?} {own}");
        }
    }
}
