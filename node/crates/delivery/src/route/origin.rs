//! Selects the origin of a connection: its source address, and the node or proxy that has that
//! address.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use convoy_base::id::NodeId;
use convoy_config::settings::{ProxyRoute, SourceHost};
use convoy_outbound::connection::default_source;
use convoy_outbound::egress::{Egress, SourceLocation, SourceUnavailable};

use super::plan;
use super::proxies::Proxies;

/// Maximum number of addresses named in an error text.
const NAMED_MAX: usize = 3;

/// Where a connection originates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin<'a> {
    /// The source address, or `None` to let the system choose.
    pub(crate) source: Option<&'a SourceHost>,
    /// The node that has the address, or `None` for this node.
    pub(crate) node: Option<NodeId>,
    /// Whether the address is between two nodes, so that a connection from it must wait.
    pub(crate) is_moving: bool,
    /// Without `source`, the address that the system of `node` chooses.
    pub(crate) default: Option<IpAddr>,
}

impl<'a> Origin<'a> {
    /// The origin that lets the system choose the source address.
    pub(crate) const SYSTEM: Self =
        Self { source: None, node: None, is_moving: false, default: None };

    /// The proxy that has the address, if any.
    pub(crate) fn proxy(&self) -> Option<&'a ProxyRoute> {
        self.source.and_then(|source| source.way.as_ref())
    }

    /// The position in `use-proxy`. Later positions are used only when no earlier one is available.
    pub(crate) fn rank(&self) -> usize {
        self.proxy().map_or(0, |way| way.place)
    }

    /// A suffix that names the node or proxy making the connection, such as ` on n3` or
    /// ` by proxy 192.0.2.1:5000`. It is empty if this node connects directly.
    pub(crate) fn via_suffix(&self) -> String {
        match (self.proxy(), self.node) {
            (Some(way), _) => format!(" by proxy {}", way.server),
            (None, Some(node)) => format!(" on {node}"),
            (None, None) => String::new(),
        }
    }

    /// The address that the server at `to` would see.
    pub(crate) fn address_towards(&self, to: SocketAddr) -> Option<IpAddr> {
        self.address()
            .or_else(|| if self.node.is_some() { self.default } else { default_source(to) })
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.source.map(|source| source.address)
    }
}

/// The origins to try for a connection to `to`: the available source addresses of the same family,
/// rotated round-robin. Local addresses are not preferred over remote ones, so that all carry the
/// same share, and a moving address keeps its turn. If any source uses a proxy, the connection
/// never bypasses the proxies.
///
/// # Errors
///
/// Returns the reason if every address is on a node that is down, or every proxy is down.
pub(crate) fn candidates<'a>(
    sources: &'a [SourceHost],
    to: IpAddr,
    egress: &dyn Egress,
    proxies: &Proxies,
    rotation: usize,
) -> Result<VecDeque<Origin<'a>>, String> {
    let same_family = plan::of_family(sources, to);
    if sources.iter().any(|source| source.way.is_some()) {
        let usable = proxies.usable(same_family, rotation)?.into_iter();
        return Ok(usable
            .map(|source| Origin { source: Some(source), ..Origin::SYSTEM })
            .collect());
    }
    if same_family.is_empty() {
        return Ok(VecDeque::from([Origin::SYSTEM]));
    }
    let places: Vec<(&SourceHost, SourceLocation)> =
        same_family.into_iter().map(|source| (source, egress.places(source.address))).collect();
    let (mut available, nowhere): (Vec<_>, Vec<_>) = places
        .into_iter()
        .partition(|(source, places)| places.is_somewhere() || egress.fails_over(source.address));
    if available.is_empty() {
        return Err(reason(&nowhere));
    }
    let first = rotation % available.len();
    available.rotate_left(first);
    Ok(available.iter().map(|(source, places)| nearest(source, places, rotation)).collect())
}

/// The position of the origin that has `address`. Standby proxies are not considered.
pub(crate) fn position(origins: &VecDeque<Origin<'_>>, address: IpAddr) -> Option<usize> {
    let rank = origins.front()?.rank();
    origins.iter().position(|origin| origin.rank() == rank && origin.address() == Some(address))
}

/// For an address that several nodes have, picks this node if possible, and otherwise the others
/// round-robin.
fn nearest<'a>(source: &'a SourceHost, places: &SourceLocation, rotation: usize) -> Origin<'a> {
    let is_moving = !places.is_somewhere();
    let node = (!places.here && !is_moving).then(|| places.nodes[rotation % places.nodes.len()]);
    Origin { source: Some(source), node, is_moving, default: None }
}

fn reason(nowhere: &[(&SourceHost, SourceLocation)]) -> String {
    let named = nowhere.iter().take(NAMED_MAX);
    let mut texts: Vec<String> = named
        .map(|(source, places)| SourceUnavailable(source.address, places).to_string())
        .collect();
    if let Some(more) = nowhere.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
        texts.push(format!("{more} more exist nowhere either"));
    }
    texts.join("; ")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use convoy_outbound::egress::{OpenTunnelError, Tunnel, TunnelRoute};
    use futures_util::future::BoxFuture;
    use tokio::sync::watch;

    use super::*;

    /// A fake `Egress` with a fixed location for each address.
    struct FakeEgress(HashMap<IpAddr, SourceLocation>);

    impl Egress for FakeEgress {
        fn places(&self, source: IpAddr) -> SourceLocation {
            self.0.get(&source).cloned().unwrap_or_default()
        }

        fn connect(
            &self,
            _: NodeId,
            _: TunnelRoute,
        ) -> BoxFuture<'static, Result<Tunnel, OpenTunnelError>> {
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

    fn fake_egress(places: &[(u8, bool, &[u64], Option<u64>)]) -> FakeEgress {
        let of = |(last, here, nodes, had): &(u8, bool, &[u64], Option<u64>)| {
            let nodes = nodes.iter().map(|n| NodeId(*n)).collect();
            (address(*last), SourceLocation { here: *here, nodes, had: had.map(NodeId) })
        };
        FakeEgress(places.iter().map(of).collect())
    }

    /// The last octet of each origin's address, and its node (0 for this one).
    fn origins(sources: &[SourceHost], atlas: &FakeEgress, rotation: usize) -> Vec<(u8, u64)> {
        let found =
            candidates(sources, address(200), atlas, &Proxies::default(), rotation).unwrap();
        let shown = |origin: &Origin<'_>| match origin.address() {
            Some(IpAddr::V4(address)) => (address.octets()[3], origin.node.map_or(0, |n| n.0)),
            other => panic!("{other:?}"),
        };
        found.iter().map(shown).collect()
    }

    #[test]
    fn local_and_remote_addresses_are_used_evenly() {
        let atlas =
            fake_egress(&[(1, true, &[], None), (2, false, &[3], None), (4, false, &[2], None)]);
        let sources = sources(4);
        let mut first = HashMap::new();
        for rotation in 0..300 {
            let origins = origins(&sources, &atlas, rotation);
            assert_eq!(origins.len(), 3, "no node has the third address");
            *first.entry(origins[0]).or_insert(0) += 1;
        }
        assert_eq!(first, HashMap::from([((1, 0), 100), ((2, 3), 100), ((4, 2), 100)]));
    }

    #[test]
    fn an_address_on_several_nodes_is_used_locally_or_else_round_robin() {
        let atlas = fake_egress(&[(1, true, &[2, 3], None), (2, false, &[2, 3], None)]);
        let sources = sources(2);
        assert_eq!(origins(&sources, &atlas, 0), [(1, 0), (2, 2)]);
        assert_eq!(origins(&sources, &atlas, 1), [(2, 3), (1, 0)]);
    }

    #[test]
    fn the_error_names_the_addresses_and_the_nodes_that_last_had_them() {
        let lost: [(u8, bool, &[u64], Option<u64>); 2] =
            [(1, false, &[], Some(3)), (2, false, &[], None)];
        let reason = |count| {
            candidates(&sources(count), address(200), &fake_egress(&lost), &Proxies::default(), 0)
                .unwrap_err()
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
        let none = fake_egress(&[]);
        assert_eq!(
            candidates(&[], address(200), &none, &Proxies::default(), 7).unwrap(),
            [Origin::SYSTEM]
        );
        let six: IpAddr = "2001:db8::1".parse().unwrap();
        assert_eq!(
            candidates(&sources(2), six, &none, &Proxies::default(), 7).unwrap(),
            [Origin::SYSTEM]
        );
    }
}
