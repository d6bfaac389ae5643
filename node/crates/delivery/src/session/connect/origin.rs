//! Selects the origin of a connection: its source address, and the node or proxy that has that
//! address.

use std::collections::VecDeque;
use std::net::IpAddr;

use convoy_base::id::NodeId;
use convoy_config::settings::{ByProxy, SourceHost};

use crate::route::egress::{Egress, Nowhere, Places};
use crate::route::plan;
use crate::route::proxies::Proxies;

/// Maximum number of addresses named in an error text.
const NAMED_MAX: usize = 3;

/// Where a connection originates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin<'a> {
    /// The source address, or `None` to let the system choose.
    pub(crate) source: Option<&'a SourceHost>,
    /// The node that has the address, or `None` for this node.
    pub(crate) node: Option<NodeId>,
}

impl<'a> Origin<'a> {
    /// The origin that lets the system choose the source address.
    pub(crate) const SYSTEM: Self = Self { source: None, node: None };

    /// The proxy that has the address, if any.
    pub(crate) fn way(&self) -> Option<&'a ByProxy> {
        self.source.and_then(|source| source.way.as_ref())
    }

    /// The position in `use-proxy`. Later positions are used only when no earlier one is available.
    pub(crate) fn place(&self) -> usize {
        self.way().map_or(0, |way| way.place)
    }

    /// A suffix that names the node or proxy making the connection, such as ` on n3` or ` by proxy
    /// 192.0.2.1:5000`. Empty for this node.
    pub(crate) fn by(&self) -> String {
        match (self.way(), self.node) {
            (Some(way), _) => format!(" by proxy {}", way.server),
            (None, Some(node)) => format!(" on {node}"),
            (None, None) => String::new(),
        }
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.source.map(|source| source.address)
    }
}

/// The origins to try for a connection to `to`: the available source addresses of the same family,
/// rotated round-robin. Local addresses are not preferred over remote ones, so that all carry the
/// same share. If any source uses a proxy, the connection never bypasses the proxies.
///
/// # Errors
///
/// Returns the reason if every address is on a node that is down, or every proxy is down.
pub(crate) fn of<'a>(
    sources: &'a [SourceHost],
    to: IpAddr,
    egress: &dyn Egress,
    proxies: &Proxies,
    turn: usize,
) -> Result<VecDeque<Origin<'a>>, String> {
    let fitting = plan::of_family(sources, to);
    if sources.iter().any(|source| source.way.is_some()) {
        let usable = proxies.usable(fitting, turn)?.into_iter();
        return Ok(usable.map(|source| Origin { source: Some(source), node: None }).collect());
    }
    if fitting.is_empty() {
        return Ok(VecDeque::from([Origin::SYSTEM]));
    }
    let places: Vec<(&SourceHost, Places)> =
        fitting.into_iter().map(|source| (source, egress.places(source.address))).collect();
    let (mut living, nowhere): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|(_, places)| places.is_somewhere());
    if living.is_empty() {
        return Err(reason(&nowhere));
    }
    let first = turn % living.len();
    living.rotate_left(first);
    Ok(living.iter().map(|(source, places)| nearest(source, places, turn)).collect())
}

/// For an address that several nodes have, picks this node if possible, and otherwise the others
/// round-robin.
fn nearest<'a>(source: &'a SourceHost, places: &Places, turn: usize) -> Origin<'a> {
    let node = (!places.here).then(|| places.nodes[turn % places.nodes.len()]);
    Origin { source: Some(source), node }
}

fn reason(nowhere: &[(&SourceHost, Places)]) -> String {
    let named = nowhere.iter().take(NAMED_MAX);
    let mut texts: Vec<String> =
        named.map(|(source, places)| Nowhere(source.address, places).to_string()).collect();
    if let Some(more) = nowhere.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
        texts.push(format!("{more} more exist nowhere either"));
    }
    texts.join("; ")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use futures_util::future::BoxFuture;
    use tokio::sync::watch;

    use super::*;
    use crate::route::egress::{NoTunnel, Route, Tunnel};

    /// A fake `Egress` with a fixed location for each address.
    struct Atlas(HashMap<IpAddr, Places>);

    impl Egress for Atlas {
        fn places(&self, source: IpAddr) -> Places {
            self.0.get(&source).cloned().unwrap_or_default()
        }

        fn connect(&self, _: NodeId, _: Route) -> BoxFuture<'static, Result<Tunnel, NoTunnel>> {
            unreachable!("this test opens no connection")
        }

        fn missing(&self, _: IpAddr) -> bool {
            true
        }

        fn changes(&self) -> watch::Receiver<u64> {
            unreachable!("this test does not watch for changes")
        }
    }

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn sources(count: u8) -> Vec<SourceHost> {
        (1..=count)
            .map(|n| SourceHost { address: address(n), host_name: None, way: None })
            .collect()
    }

    fn atlas(places: &[(u8, bool, &[u64], Option<u64>)]) -> Atlas {
        let of = |(last, here, nodes, had): &(u8, bool, &[u64], Option<u64>)| {
            let nodes = nodes.iter().map(|n| NodeId(*n)).collect();
            (address(*last), Places { here: *here, nodes, had: had.map(NodeId) })
        };
        Atlas(places.iter().map(of).collect())
    }

    /// The last octet of each origin's address, and its node (0 for this one).
    fn origins(sources: &[SourceHost], atlas: &Atlas, turn: usize) -> Vec<(u8, u64)> {
        let found = of(sources, address(200), atlas, &Proxies::default(), turn).unwrap();
        let shown = |origin: &Origin<'_>| match origin.address() {
            Some(IpAddr::V4(address)) => (address.octets()[3], origin.node.map_or(0, |n| n.0)),
            other => panic!("{other:?}"),
        };
        found.iter().map(shown).collect()
    }

    #[test]
    fn local_and_remote_addresses_are_used_evenly() {
        let atlas = atlas(&[(1, true, &[], None), (2, false, &[3], None), (4, false, &[2], None)]);
        let sources = sources(4);
        let mut first = HashMap::new();
        for turn in 0..300 {
            let origins = origins(&sources, &atlas, turn);
            assert_eq!(origins.len(), 3, "no node has the third address");
            *first.entry(origins[0]).or_insert(0) += 1;
        }
        assert_eq!(first, HashMap::from([((1, 0), 100), ((2, 3), 100), ((4, 2), 100)]));
    }

    #[test]
    fn an_address_on_several_nodes_is_used_locally_or_else_round_robin() {
        let atlas = atlas(&[(1, true, &[2, 3], None), (2, false, &[2, 3], None)]);
        let sources = sources(2);
        assert_eq!(origins(&sources, &atlas, 0), [(1, 0), (2, 2)]);
        assert_eq!(origins(&sources, &atlas, 1), [(2, 3), (1, 0)]);
    }

    #[test]
    fn the_error_names_the_addresses_and_the_nodes_that_last_had_them() {
        let lost: [(u8, bool, &[u64], Option<u64>); 2] =
            [(1, false, &[], Some(3)), (2, false, &[], None)];
        let reason = |count| {
            of(&sources(count), address(200), &atlas(&lost), &Proxies::default(), 0).unwrap_err()
        };
        assert_eq!(reason(1), "source address 10.0.0.1 exists on no node that is up; n3 had it");
        assert_eq!(
            reason(5),
            "source address 10.0.0.1 exists on no node that is up; n3 had it; \
             source address 10.0.0.2 exists on no node that is up; \
             source address 10.0.0.3 exists on no node that is up; 2 more exist nowhere either"
        );
    }

    #[test]
    fn the_system_chooses_when_no_source_has_the_right_family() {
        let none = atlas(&[]);
        assert_eq!(of(&[], address(200), &none, &Proxies::default(), 7).unwrap(), [Origin::SYSTEM]);
        let six: IpAddr = "2001:db8::1".parse().unwrap();
        assert_eq!(of(&sources(2), six, &none, &Proxies::default(), 7).unwrap(), [Origin::SYSTEM]);
    }
}
