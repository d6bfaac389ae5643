//! The PROXY protocol header, versions 1 and 2 of HAProxy's specification. It precedes the
//! greeting, and is read from load balancers on inbound connections and written to proxies on
//! outbound ones.
//!
//! The parser buffers one header until it is complete. It rejects anything that a proxy must not
//! send, and consumes no bytes after the header.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use convoy_config::settings::ProxyVersion;

/// Maximum length of a version 1 header, including CRLF.
const MAX_LINE_BYTES: usize = 107;
const LINE_START: &[u8] = b"PROXY ";
/// The signature that starts a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The size of the fixed part of a version 2 header: signature, version and command, family, and
/// length.
const FIXED_BYTES: usize = 16;
/// Maximum size of the address and extension block after the fixed part. Extensions hold host names
/// and certificate subjects, so no real proxy sends more.
const MAX_BLOCK_BYTES: usize = 4096;

/// A parsed PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    /// The header has no addresses, because the proxy opened the connection on its own behalf or
    /// does not know the client. The addresses of the socket itself apply.
    NoAddresses,
    /// The header gives the addresses of the client's connection.
    Proxied {
        /// The client's address.
        source: SocketAddr,
        /// The address that the client connected to.
        destination: SocketAddr,
    },
}

/// Why the input is not a valid PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyParseError {
    /// The input belongs to another protocol.
    #[error("the connection does not begin with a PROXY header")]
    NotAHeader,
    /// The header exceeds the length limit.
    #[error("the PROXY header is too long")]
    TooLong,
    /// The input starts like a PROXY header but is invalid.
    #[error("malformed PROXY header: {0}")]
    Malformed(&'static str),
}

/// The result of feeding a piece of input to the parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseProgress {
    /// The whole piece was consumed, and the header is not yet complete.
    Incomplete,
    /// The header is complete, and ended with the first `taken` bytes of the piece.
    Complete { taken: usize, header: Header },
}

/// An incremental parser for a PROXY header.
#[derive(Default)]
pub struct Reader {
    bytes: Vec<u8>,
}

impl Reader {
    /// Consumes the next piece of input, up to the end of the header.
    ///
    /// # Errors
    ///
    /// Fails if the input can no longer become a valid header. The parser must not be fed again
    /// after that.
    pub fn feed(&mut self, piece: &[u8]) -> Result<ParseProgress, ProxyParseError> {
        for (before, byte) in piece.iter().enumerate() {
            self.bytes.push(*byte);
            if let Some(header) = try_parse(&self.bytes)? {
                return Ok(ParseProgress::Complete { taken: before + 1, header });
            }
        }
        Ok(ParseProgress::Incomplete)
    }
}

/// Encodes the header that asks a proxy for a connection from `source` to `destination`.
pub fn header(source: SocketAddr, destination: SocketAddr, version: ProxyVersion) -> Vec<u8> {
    let (from, to) = (source.ip(), destination.ip());
    let ports = [source.port(), destination.port()];
    match version {
        ProxyVersion::One => {
            let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
            format!("PROXY {family} {from} {to} {} {}\r\n", ports[0], ports[1]).into_bytes()
        }
        ProxyVersion::Two => {
            let (family, length) = if from.is_ipv4() { (0x11, 12) } else { (0x21, 36) };
            let mut bytes = SIGNATURE.to_vec();
            bytes.extend([0x21, family, 0, length]);
            for address in [from, to] {
                match address {
                    IpAddr::V4(address) => bytes.extend(address.octets()),
                    IpAddr::V6(address) => bytes.extend(address.octets()),
                }
            }
            bytes.extend(ports.into_iter().flat_map(u16::to_be_bytes));
            bytes
        }
    }
}

/// Parses the bytes received so far. Returns `None` if the header is not yet complete.
fn try_parse(bytes: &[u8]) -> Result<Option<Header>, ProxyParseError> {
    let agrees = |start: &[u8]| bytes.iter().zip(start).all(|(one, other)| one == other);
    if agrees(LINE_START) {
        parse_v1(bytes)
    } else if agrees(SIGNATURE) {
        parse_v2(bytes)
    } else {
        Err(ProxyParseError::NotAHeader)
    }
}

/// Parses a version 1 header, which is one line of text.
fn parse_v1(bytes: &[u8]) -> Result<Option<Header>, ProxyParseError> {
    if bytes.last() != Some(&b'\n') {
        let full = bytes.len() >= MAX_LINE_BYTES;
        return if full { Err(ProxyParseError::TooLong) } else { Ok(None) };
    }
    let text = bytes.strip_suffix(b"\r\n").and_then(|line| line.strip_prefix(LINE_START));
    let text = text.and_then(|line| std::str::from_utf8(line).ok());
    let text = text.ok_or(ProxyParseError::Malformed("not a line of text ending in CRLF"))?;
    let (family, rest) = text.split_once(' ').unwrap_or((text, ""));
    match family {
        "TCP4" => parse_v1_addresses::<Ipv4Addr>(rest).map(Some),
        "TCP6" => parse_v1_addresses::<Ipv6Addr>(rest).map(Some),
        // The specification says to ignore the rest of the line.
        "UNKNOWN" => Ok(Some(Header::NoAddresses)),
        _ => Err(ProxyParseError::Malformed("the protocol is not TCP4, TCP6 or UNKNOWN")),
    }
}

/// Parses the two addresses and two ports of a version 1 header.
fn parse_v1_addresses<A: std::str::FromStr + Into<IpAddr>>(
    text: &str,
) -> Result<Header, ProxyParseError> {
    let mut words = text.split(' ');
    let mut next = || words.next().ok_or(ProxyParseError::Malformed("missing address or port"));
    let (source, destination, source_port, destination_port) = (next()?, next()?, next()?, next()?);
    if next().is_ok() {
        return Err(ProxyParseError::Malformed("extra data after the ports"));
    }
    let end = |address: &str, digits: &str| {
        let address =
            address.parse::<A>().map_err(|_| ProxyParseError::Malformed("invalid address"))?;
        Ok(SocketAddr::new(address.into(), port(digits)?))
    };
    Ok(Header::Proxied {
        source: end(source, source_port)?,
        destination: end(destination, destination_port)?,
    })
}

fn port(digits: &str) -> Result<u16, ProxyParseError> {
    let only_digits = digits.bytes().all(|byte| byte.is_ascii_digit());
    let port = digits.parse().ok().filter(|_| only_digits);
    port.ok_or(ProxyParseError::Malformed("invalid port"))
}

/// Parses a version 2 header: a fixed part, followed by a block whose length it gives.
fn parse_v2(bytes: &[u8]) -> Result<Option<Header>, ProxyParseError> {
    let Some((fixed, block)) = bytes.split_first_chunk::<FIXED_BYTES>() else { return Ok(None) };
    let [.., version_and_command, family, high, low] = *fixed;
    let local = match version_and_command {
        0x20 => true,
        0x21 => false,
        _ => return Err(ProxyParseError::Malformed("unknown version or command")),
    };
    let length = usize::from(u16::from_be_bytes([high, low]));
    if length > MAX_BLOCK_BYTES {
        return Err(ProxyParseError::TooLong);
    }
    if block.len() < length {
        return Ok(None);
    }
    if local {
        // The address family is ignored for the LOCAL command.
        return Ok(Some(Header::NoAddresses));
    }
    match family {
        // The family is unspecified, or the client used a Unix socket of the proxy.
        0x00 | 0x31 => Ok(Some(Header::NoAddresses)),
        0x11 => parse_v2_addresses::<4>(block).map(Some),
        0x21 => parse_v2_addresses::<16>(block).map(Some),
        _ => Err(ProxyParseError::Malformed("the address family is not TCP over IPv4 or IPv6")),
    }
}

/// Parses two addresses of `N` bytes each and two ports. The extensions that follow are ignored.
fn parse_v2_addresses<const N: usize>(block: &[u8]) -> Result<Header, ProxyParseError>
where
    IpAddr: From<[u8; N]>,
{
    let short = ProxyParseError::Malformed("truncated addresses");
    let (source, rest) = block.split_first_chunk::<N>().ok_or(short)?;
    let (destination, rest) = rest.split_first_chunk::<N>().ok_or(short)?;
    let ([a, b, c, d], _) = rest.split_first_chunk::<4>().ok_or(short)?;
    let end =
        |address: &[u8; N], port| SocketAddr::new(IpAddr::from(*address), u16::from_be_bytes(port));
    Ok(Header::Proxied { source: end(source, [*a, *b]), destination: end(destination, [*c, *d]) })
}

#[cfg(test)]
mod tests;
