//! Tests of the PROXY header parser: table-driven, with split input, and with random input.

use proptest::prelude::*;

use super::*;

/// Feeds all input at once, and returns the header's length and the header.
fn read(bytes: &[u8]) -> Result<Option<(usize, Header)>, ProxyParseError> {
    Ok(match Reader::default().feed(bytes)? {
        ParseProgress::Incomplete => None,
        ParseProgress::Complete { taken, header } => Some((taken, header)),
    })
}

fn named(source: &str, destination: &str) -> Header {
    let end = |text: &str| text.parse().unwrap();
    Header::Proxied { source: end(source), destination: end(destination) }
}

/// Builds a version 2 header.
fn binary(version_and_command: u8, family: u8, block: &[u8]) -> Vec<u8> {
    let length = u16::try_from(block.len()).unwrap().to_be_bytes();
    [&SIGNATURE[..], &[version_and_command, family], &length[..], block].concat()
}

fn ends_block(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let octets = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let ports = [source.port().to_be_bytes(), destination.port().to_be_bytes()].concat();
    [octets(source.ip()), octets(destination.ip()), ports].concat()
}

#[test]
fn version_1_headers_are_parsed() {
    let four = named("192.0.2.7:56324", "198.51.100.1:25");
    let six = named("[2001:db8::7]:1", "[2001:db8::25]:465");
    let longest = "PROXY UNKNOWN ffff:f...f:ffff ffff:f...f:ffff 65535 65535\r\n";
    for (line, expected) in [
        ("PROXY TCP4 192.0.2.7 198.51.100.1 56324 25\r\n", Ok(four)),
        ("PROXY TCP6 2001:db8::7 2001:db8::25 1 465\r\n", Ok(six)),
        ("PROXY UNKNOWN\r\n", Ok(Header::NoAddresses)),
        (longest, Ok(Header::NoAddresses)),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 56324\r\n", Err("missing address or port")),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2 3\r\n", Err("extra data after the ports")),
        ("PROXY TCP4 192.0.2.7  198.51.100.1 1 2\r\n", Err("extra data after the ports")),
        ("PROXY TCP4 2001:db8::7 2001:db8::25 1 2\r\n", Err("invalid address")),
        ("PROXY TCP6 192.0.2.7 198.51.100.1 1 2\r\n", Err("invalid address")),
        ("PROXY TCP4 192.0.2.007 198.51.100.1 1 2\r\n", Err("invalid address")),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 +1 2\r\n", Err("invalid port")),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 65536 2\r\n", Err("invalid port")),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2\n", Err("not a line of text ending in CRLF")),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2\r\r\n", Err("invalid port")),
        ("PROXY UNKNOWN1\r\n", Err("the protocol is not TCP4, TCP6 or UNKNOWN")),
        (
            "PROXY UDP4 192.0.2.7 198.51.100.1 1 2\r\n",
            Err("the protocol is not TCP4, TCP6 or UNKNOWN"),
        ),
        ("PROXY \r\n", Err("the protocol is not TCP4, TCP6 or UNKNOWN")),
    ] {
        let expected = expected.map(|header| Some((line.len(), header)));
        assert_eq!(read(line.as_bytes()), expected.map_err(ProxyParseError::Malformed), "{line:?}");
    }
}

#[test]
fn other_protocols_are_rejected_at_the_first_wrong_byte() {
    for text in
        ["EHLO client.example\r\n", "\x16\x03\x01", "PROXX", "proxy TCP4", "\r\n\r\nQUIT", " "]
    {
        assert_eq!(read(text.as_bytes()), Err(ProxyParseError::NotAHeader), "{text:?}");
    }
    for text in ["", "P", "PROXY ", "\r\n\r\n\0\r\nQUIT\n", "PROXY TCP4 192.0.2.7"] {
        assert_eq!(read(text.as_bytes()), Ok(None), "{text:?}");
    }
}

#[test]
fn a_line_has_at_most_107_bytes() {
    let line = |bytes: usize| {
        let padding = "x".repeat(bytes - "PROXY UNKNOWN \r\n".len());
        format!("PROXY UNKNOWN {padding}\r\n").into_bytes()
    };
    assert_eq!(read(&line(107)), Ok(Some((107, Header::NoAddresses))));
    assert_eq!(read(&line(108)), Err(ProxyParseError::TooLong));
    let endless = [LINE_START, &[b'x'; 1000][..]].concat();
    let mut reader = Reader::default();
    assert_eq!(reader.feed(&endless), Err(ProxyParseError::TooLong));
    assert_eq!(reader.bytes.len(), MAX_LINE_BYTES, "the buffer must not exceed the header limit");
}

#[test]
fn version_2_headers_are_parsed() {
    let (source, destination) = ("192.0.2.7:56324", "198.51.100.1:25");
    let four = ends_block(source.parse().unwrap(), destination.parse().unwrap());
    let six = ends_block("[2001:db8::7]:1".parse().unwrap(), "[::1]:465".parse().unwrap());
    let extended = [&four[..], &[0x04, 0, 1, 0], &[0xe0; 300][..]].concat();
    let whole_named = Ok(named(source, destination));
    let family = "the address family is not TCP over IPv4 or IPv6";
    for (bytes, expected) in [
        (binary(0x21, 0x11, &four), whole_named),
        (binary(0x21, 0x11, &extended), whole_named),
        (binary(0x21, 0x21, &six), Ok(named("[2001:db8::7]:1", "[::1]:465"))),
        (binary(0x20, 0x00, &[]), Ok(Header::NoAddresses)),
        (binary(0x20, 0x11, &[]), Ok(Header::NoAddresses)),
        (binary(0x20, 0xff, &[1, 2, 3]), Ok(Header::NoAddresses)),
        (binary(0x21, 0x00, &[]), Ok(Header::NoAddresses)),
        (binary(0x21, 0x31, &[0; 216]), Ok(Header::NoAddresses)),
        (binary(0x21, 0x11, &four[..11]), Err("truncated addresses")),
        (binary(0x21, 0x21, &four), Err("truncated addresses")),
        (binary(0x21, 0x12, &four), Err(family)),
        (binary(0x21, 0x10, &four), Err(family)),
        (binary(0x11, 0x11, &four), Err("unknown version or command")),
        (binary(0x22, 0x11, &four), Err("unknown version or command")),
    ] {
        let expected = expected.map(|header| Some((bytes.len(), header)));
        assert_eq!(read(&bytes), expected.map_err(ProxyParseError::Malformed), "{bytes:?}");
    }
}

#[test]
fn a_block_has_at_most_4_kib() {
    let bytes = binary(0x20, 0, &[0; MAX_BLOCK_BYTES]);
    assert_eq!(read(&bytes), Ok(Some((bytes.len(), Header::NoAddresses))));
    let fixed = &binary(0x20, 0, &[0; MAX_BLOCK_BYTES + 1])[..FIXED_BYTES];
    assert_eq!(
        read(fixed),
        Err(ProxyParseError::TooLong),
        "the length is rejected before the block arrives"
    );
}

fn any_end() -> impl Strategy<Value = (IpAddr, u16)> {
    let address = prop_oneof![
        any::<[u8; 4]>().prop_map(IpAddr::from),
        any::<[u8; 16]>().prop_map(IpAddr::from),
    ];
    (address, any::<u16>())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// However the input is split, the parser yields the same header and consumes no byte after it.
    #[test]
    fn splitting_the_input_does_not_change_the_result(
        source in any_end(),
        port in any::<u16>(),
        binary_form in any::<bool>(),
        extensions in proptest::collection::vec(any::<u8>(), 0..200),
        behind in proptest::collection::vec(any::<u8>(), 0..50),
        piece_len in 1usize..80,
    ) {
        let client = SocketAddr::from(source);
        let server = match client.ip() {
            IpAddr::V4(_) => SocketAddr::from(([198, 51, 100, 1], port)),
            IpAddr::V6(_) => SocketAddr::from(([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1], port)),
        };
        let bytes = if binary_form {
            let family = if client.is_ipv4() { 0x11 } else { 0x21 };
            binary(0x21, family, &[ends_block(client, server), extensions].concat())
        } else {
            let family = if client.is_ipv4() { "TCP4" } else { "TCP6" };
            let (from, to) = (client.ip(), server.ip());
            format!("PROXY {family} {from} {to} {} {}\r\n", client.port(), port).into_bytes()
        };
        let stream = [&bytes[..], &behind].concat();
        let mut reader = Reader::default();
        let mut before = 0;
        let whole = stream.chunks(piece_len).find_map(|piece| match reader.feed(piece).unwrap() {
            ParseProgress::Incomplete => { before += piece.len(); None }
            ParseProgress::Complete { taken, header } => Some((before + taken, header)),
        });
        let header = Header::Proxied { source: client, destination: server };
        prop_assert_eq!(whole, Some((bytes.len(), header)));
    }

    /// An encoded header parses back to the same addresses.
    #[test]
    fn encoded_headers_round_trip(source in any_end(), port in any::<u16>(), two in any::<bool>()) {
        let source = SocketAddr::from(source);
        let destination = SocketAddr::new(source.ip(), port);
        let version = if two { ProxyVersion::Two } else { ProxyVersion::One };
        let bytes = header(source, destination, version);
        let expected = Header::Proxied { source, destination };
        prop_assert_eq!(read(&bytes), Ok(Some((bytes.len(), expected))));
    }

    /// Arbitrary input causes no panic, and the buffer stays bounded.
    #[test]
    fn arbitrary_input_does_not_panic(
        start in prop_oneof![Just(LINE_START.to_vec()), Just(SIGNATURE.to_vec()), Just(Vec::new())],
        rest in proptest::collection::vec(any::<u8>(), 0..6000),
    ) {
        let mut reader = Reader::default();
        let _ = reader.feed(&[start, rest].concat());
        prop_assert!(reader.bytes.len() <= FIXED_BYTES + MAX_BLOCK_BYTES);
    }
}
