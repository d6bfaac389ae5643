//! Resolves `reroute-to-virtual-mta` and `backoff-reroute-to-virtual-mta` to the virtual MTAs that
//! finally receive a queue's mail. No I/O.

use convoy_base::id::QueueName;
use convoy_config::Config;

/// Where a queue's mail is rerouted to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RerouteTarget {
    /// The mail stays in its queue.
    Stays,
    /// The mail moves to these virtual MTAs, round-robin.
    MovesTo(Vec<String>),
    /// Every chain of reroutes leads back to a queue already visited, so the mail stays.
    Loops,
}

/// Follows the chain of reroutes from `start`. `next` returns the virtual MTA or pool to which a
/// queue reroutes, or `None` if the queue keeps its mail.
pub(crate) fn resolve_reroute(
    config: &Config,
    start: &QueueName,
    next: impl Fn(&QueueName) -> Option<String>,
) -> RerouteTarget {
    let (mut visited, mut open) = (vec![start.clone()], vec![start.clone()]);
    let (mut ends, mut stays) = (Vec::new(), false);
    while let Some(here) = open.pop() {
        let Some(name) = next(&here) else {
            ends.push(here.vmta);
            continue;
        };
        let members = config.pools.get(&name).map_or_else(|| vec![name], |p| p.members.clone());
        // If a queue reroutes to its own virtual MTA, or to a pool that contains it, the chain ends
        // at this queue unless another pool member can take the mail.
        let is_there = members.contains(&here.vmta);
        let known = ends.len();
        for vmta in members {
            let domain = config.queue_domain(&start.domain, &vmta);
            let queue = QueueName { domain, vmta };
            if next(&queue).is_none() {
                ends.push(queue.vmta);
            } else if !is_there && !visited.contains(&queue) {
                visited.push(queue.clone());
                open.push(queue);
            }
        }
        if is_there && ends.len() == known {
            stays |= here == *start;
            ends.push(here.vmta);
        }
    }
    ends.retain(|vmta| *vmta != start.vmta);
    match (ends.is_empty(), stays) {
        (false, _) => RerouteTarget::MovesTo(ends),
        (true, true) => RerouteTarget::Stays,
        (true, false) if next(start).is_none() => RerouteTarget::Stays,
        (true, false) => RerouteTarget::Loops,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reroutes_are_followed_until_a_queue_keeps_the_mail() {
        let config =
            "a b c d".split(' ').map(|name| format!("<virtual-mta {name}>\n</virtual-mta>\n"));
        let pools = [("pool", "a b"), ("heavy", "b b c")].map(|(name, members)| {
            let members = members.split(' ').map(|member| format!("virtual-mta {member}\n"));
            let members: String = members.collect();
            format!("<virtual-mta-pool {name}>\n{members}</virtual-mta-pool>\n")
        });
        let text: String = config.chain(pools).collect();
        let config = Config::from_text(&text).unwrap();
        let leads =
            |names: &str| RerouteTarget::MovesTo(names.split(' ').map(str::to_owned).collect());
        for (rules, expected) in [
            ("", RerouteTarget::Stays),
            ("a=b", leads("b")),
            ("a=b b=c c=d", leads("d")),
            ("a=a", RerouteTarget::Stays),
            ("a=b b=a", RerouteTarget::Loops),
            ("a=b b=c c=b", RerouteTarget::Loops),
            ("a=b b=b", leads("b")),
            ("a=heavy", leads("b b c")),
            ("a=heavy b=d", leads("c d")),
            // A pool member that is not in back-off mode takes over; if there is none, the mail
            // stays.
            ("a=pool", leads("b")),
            ("a=pool b=pool", RerouteTarget::Stays),
            ("a=c c=pool b=pool", leads("b")),
        ] {
            let next = |queue: &QueueName| {
                let mut rules = rules.split(' ').filter_map(|rule| rule.split_once('='));
                rules.find(|(from, _)| *from == queue.vmta).map(|(_, to)| to.to_owned())
            };
            let start = QueueName { domain: "x.example".to_owned(), vmta: "a".to_owned() };
            assert_eq!(resolve_reroute(&config, &start, next), expected, "{rules}");
        }
    }
}
