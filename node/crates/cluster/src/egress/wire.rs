//! Conversions between tunnel frames and internal types.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::id::NodeId;
use convoy_outbound::egress::{OpenTunnelError, TunnelRoute};
use convoy_proto::egress as proto;
use convoy_proto::egress::failed::Reason;
use convoy_proto::egress::frame::Frame as Kind;

/// Upper limit for the connect timeout of a tunnel.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(600);

pub(super) fn frame(kind: Kind) -> proto::Frame {
    proto::Frame { frame: Some(kind) }
}

pub(super) fn failed(reason: Reason, phrase: impl Into<String>) -> proto::Frame {
    frame(Kind::Failed(proto::Failed { reason: reason.into(), phrase: phrase.into() }))
}

pub(super) fn start(leader: NodeId, route: TunnelRoute) -> proto::Start {
    let timeout = route.timeout.min(CONNECT_TIMEOUT_MAX);
    proto::Start {
        node_id: leader.0,
        source: octets(route.source),
        destination: octets(route.destination.ip()),
        port: u32::from(route.destination.port()),
        connect_timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Parses a start frame into the requesting node and its route. Returns `None` if the frame is
/// invalid.
pub(super) fn parse_start(start: &proto::Start) -> Option<(NodeId, TunnelRoute)> {
    let source = address(&start.source)?;
    let destination = address(&start.destination)?;
    let port = u16::try_from(start.port).ok().filter(|port| *port > 0)?;
    if source.is_ipv4() != destination.is_ipv4() {
        return None;
    }
    let timeout = Duration::from_millis(start.connect_timeout_ms).min(CONNECT_TIMEOUT_MAX);
    let destination = SocketAddr::new(destination, port);
    Some((NodeId(start.node_id), TunnelRoute { source, destination, timeout }))
}

/// Whether the response says that the owner is stopping and opens no more tunnels.
pub(super) fn is_stopping(answer: &Kind) -> bool {
    matches!(answer, Kind::Failed(failed) if failed.reason() == Reason::Stopping)
}

/// Parses the owner's response to `start`: the connection's local address, or the reason for
/// failure.
pub(super) fn parse_response(kind: Kind) -> Result<SocketAddr, OpenTunnelError> {
    let invalid = || OpenTunnelError::Node("its answer makes no sense".to_owned());
    match kind {
        Kind::Connected(proto::Connected { local }) => local.parse().map_err(|_| invalid()),
        Kind::Failed(failed) => match failed.reason() {
            Reason::Server => Err(OpenTunnelError::Server(failed.phrase)),
            Reason::Source
            | Reason::Busy
            | Reason::Stopping
            | Reason::Request
            | Reason::Unspecified => Err(OpenTunnelError::Node(failed.phrase)),
        },
        Kind::Start(_)
        | Kind::Data(_)
        | Kind::Credit(_)
        | Kind::End(_)
        | Kind::Reset(_)
        | Kind::Leave(_) => Err(invalid()),
    }
}

fn octets(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(address) => address.octets().to_vec().into(),
        IpAddr::V6(address) => address.octets().to_vec().into(),
    }
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(octets) {
        return Some(four.into());
    }
    <[u8; 16]>::try_from(octets).ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_frame_round_trips() {
        for (source, destination) in [("10.0.0.7", "192.0.2.1:25"), ("::1", "[2001:db8::1]:587")] {
            let route = TunnelRoute {
                source: source.parse().unwrap(),
                destination: destination.parse().unwrap(),
                timeout: Duration::from_secs(120),
            };
            assert_eq!(parse_start(&start(NodeId(3), route)), Some((NodeId(3), route)));
        }
    }

    #[test]
    fn invalid_start_frames_are_rejected() {
        let route = TunnelRoute {
            source: IpAddr::from([10, 0, 0, 7]),
            destination: SocketAddr::from(([192, 0, 2, 1], 25)),
            timeout: Duration::MAX,
        };
        let good = start(NodeId(1), route);
        assert_eq!(parse_start(&good).unwrap().1.timeout, CONNECT_TIMEOUT_MAX);
        let six = octets("2001:db8::1".parse().unwrap());
        for bad in [
            proto::Start { port: 0, ..good.clone() },
            proto::Start { port: 70_000, ..good.clone() },
            proto::Start { source: Bytes::new(), ..good.clone() },
            proto::Start { source: six, ..good },
        ] {
            assert_eq!(parse_start(&bad), None);
        }
    }

    #[test]
    fn only_server_failures_are_attributed_to_the_server() {
        let failure = |reason| {
            let Some(kind) = failed(reason, "x").frame else { panic!("no frame") };
            parse_response(kind).unwrap_err()
        };
        assert_eq!(failure(Reason::Server), OpenTunnelError::Server("x".to_owned()));
        assert_eq!(failure(Reason::Busy), OpenTunnelError::Node("x".to_owned()));
        assert!(parse_response(Kind::Credit(1)).is_err());
        let connected = proto::Connected { local: "10.0.0.7:4".to_owned() };
        assert_eq!(parse_response(Kind::Connected(connected)).unwrap().port(), 4);
    }
}
