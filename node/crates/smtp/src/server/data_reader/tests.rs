use proptest::prelude::*;

use super::BareLineEnds::{Convert, Reject};
use super::*;

const NO_LIMIT: u64 = u64::MAX;

fn text(body: Body) -> Result<Vec<u8>, DataError> {
    match body {
        Body::Kept { buffer, .. } => Ok(buffer.into_whole()[HEADROOM_BYTES..].to_vec()),
        Body::Dropped(fault) => Err(fault),
    }
}

/// Reads the input both at once and octet by octet, and asserts that the results agree.
fn read_data(input: &[u8]) -> (usize, bool, Result<Vec<u8>, DataError>) {
    read_data_with(input, Reject)
}

fn read_data_with(input: &[u8], bare: BareLineEnds) -> (usize, bool, Result<Vec<u8>, DataError>) {
    let mut whole = DataReader::new(Body::new(NO_LIMIT, None), bare);
    let (taken, ended) = whole.read(input);
    let mut pieces = DataReader::new(Body::new(NO_LIMIT, None), bare);
    for byte in &input[..taken] {
        assert_eq!(pieces.read(&[*byte]).0, 1);
    }
    let content = text(whole.body);
    assert_eq!(text(pieces.body), content);
    (taken, ended, content)
}

#[test]
fn only_crlf_dot_crlf_ends_a_message() {
    fn check(input: &[u8], expected: &[u8]) {
        let (taken, ended, content) = read_data(input);
        assert!(ended && taken == input.len(), "{input:?}");
        assert_eq!(content.as_deref(), Ok(expected), "{input:?}");
    }
    check(b"a\r\n.\r\n", b"a\r\n");
    check(b".\r\n", b"");
    check(b"\r\n.\r\n", b"\r\n");
    check(b"..\r\n.\r\n", b".\r\n");
    check(b".a\r\n...\r\n.\r\n", b"a\r\n..\r\n");
    check(b"a.\r\nb.c\r\n.\r\n", b"a.\r\nb.c\r\n");
    check(b"\0.\r\n.\r\n", b"\0.\r\n");
}

#[test]
fn other_endings_are_content_and_cause_rejection() {
    for ending in [
        &b"\n.\n"[..],
        b"\n.\r\n",
        b"\r.\r",
        b"\r.\r\n",
        b"\r\n.\r",
        b"\r\n.\n",
        b"\r\n.\r\r\n",
        b"\r\r\n.\r\r\n",
        b"\n\n.\r\n",
    ] {
        let input = [b"a", ending, b"b\r\n.\r\n"].concat();
        let (taken, ended, content) = read_data(&input);
        assert!(ended, "{ending:?}");
        assert_eq!((taken, content), (input.len(), Err(DataError::BareLineEnd)), "{ending:?}");
    }
}

#[test]
fn input_after_the_end_of_data_is_not_consumed() {
    let (taken, ended, content) = read_data(b"a\r\n.\r\nMAIL FROM:<>\r\n");
    assert_eq!((taken, ended, content.as_deref()), (6, true, Ok(&b"a\r\n"[..])));
}

#[test]
fn an_oversized_message_is_discarded_but_read_to_its_end() {
    let mut reader = DataReader::new(Body::new(3, Some(u64::MAX)), Reject);
    assert_eq!(reader.read(b"a\r\n"), (3, false));
    assert_eq!(reader.body.held_bytes(), HEADROOM_BYTES + 3);
    assert_eq!(reader.read(b"b"), (1, false));
    assert_eq!(reader.body.held_bytes(), 0);
    assert_eq!(reader.read(b"\r\n.\r\n"), (5, true));
    assert_eq!(text(reader.body), Err(DataError::TooLarge));
}

#[test]
fn preallocation_is_capped_by_the_size_limit() {
    let mut body = Body::new(100_000, Some(u64::MAX));
    body.push(&[b'x'; 90_000]);
    let Body::Kept { buffer, .. } = body else { panic!("dropped") };
    let bytes = buffer.into_whole();
    assert!(bytes.capacity() < 2 * 100_000, "{}", bytes.capacity());
}

#[test]
fn chunks_keep_dots_and_must_have_valid_line_endings() {
    fn check(chunks: &[&[u8]], expected: Result<&[u8], DataError>) {
        let mut reader = ChunkReader::new(Body::new(NO_LIMIT, None), Reject);
        for chunk in chunks {
            reader.read(chunk);
        }
        let body = reader.finish();
        assert_eq!(text(body), expected.map(<[u8]>::to_vec), "{chunks:?}");
    }
    check(&[b"a\r\n.\r\nb\r\n"], Ok(b"a\r\n.\r\nb\r\n"));
    check(&[b"a\r", b"\nb"], Ok(b"a\r\nb\r\n"));
    check(&[b"a\r\n", b"", b"b\r\n"], Ok(b"a\r\nb\r\n"));
    check(&[], Ok(b""));
    check(&[b"a\r", b"b\r\n"], Err(DataError::BareLineEnd));
    check(&[b"a\nb\r\n"], Err(DataError::BareLineEnd));
    check(&[b"a\r\n\n"], Err(DataError::BareLineEnd));
    check(&[b"\n"], Err(DataError::BareLineEnd));
    check(&[b"a\r"], Err(DataError::BareLineEnd));
    check(&[b"a\r\r\n"], Err(DataError::BareLineEnd));
}

#[test]
fn command_lines_must_end_with_crlf() {
    assert_eq!(first_line(b"NOOP\r\nx", 10, Reject), Line::Whole(b"NOOP", 6));
    assert_eq!(first_line(b"\r\n", 10, Reject), Line::Whole(b"", 2));
    assert_eq!(first_line(b"NOOP\r", 10, Reject), Line::Partial);
    assert_eq!(first_line(b"NOOP\n", 10, Reject), Line::BareLf);
    assert_eq!(first_line(b"\n", 10, Reject), Line::BareLf);
    assert_eq!(first_line(b"12345678\r\n", 10, Reject), Line::Whole(b"12345678", 10));
    assert_eq!(first_line(b"123456789\r\nx", 10, Reject), Line::TooLong(10));
    assert_eq!(first_line(b"1234567890", 10, Reject), Line::TooLong(10));
}

#[test]
fn bare_line_ends_are_converted_but_never_end_the_message() {
    for (input, expected) in [
        ("a\nb\n\nc", "a\r\nb\r\n\r\nc"),
        ("a\n..b\n.c\n..\nd", "a\r\n.b\r\n.c\r\n.\r\nd"),
        ("a\rb\r\r\nc", "a b\r\nc"),
        ("a\n.\nb", "a\r\n.\r\nb"),
        ("a\n.\r\nb", "a\r\n.\r\nb"),
        ("a\r\n.\nb", "a\r\n.\r\nb"),
        ("a\r\n.\r\r\nb", "a\r\n.\r\nb"),
        ("a\r.\rb", "a . b"),
        ("a\r\n.\rb", "a\r\n. b"),
    ] {
        let input = format!("{input}\r\n.\r\n");
        let expected = (input.len(), true, Ok(format!("{expected}\r\n").into_bytes()));
        assert_eq!(read_data_with(input.as_bytes(), Convert), expected, "{input:?}");
    }
    assert_eq!(first_line(b"NOOP\nx", 10, Convert), Line::Whole(b"NOOP", 5));
    assert_eq!(first_line(b"NOOP\r\r\n", 10, Convert), Line::Whole(b"NOOP", 7));
}

#[test]
fn converted_chunks_do_not_depend_on_where_they_are_split() {
    let input = b"a\n.\nb\r\n..\r\r\nc\rd\r";
    for at in 0..input.len() {
        let mut reader = ChunkReader::new(Body::new(NO_LIMIT, None), Convert);
        reader.read(&input[..at]);
        reader.read(&input[at..]);
        assert_eq!(text(reader.finish()).unwrap(), b"a\r\n.\r\nb\r\n..\r\nc d\r\n", "{at}");
    }
}

proptest! {
    /// Whole input is scanned in blocks, whereas single octets are not.
    #[test]
    fn long_input_is_read_alike_whole_and_by_octets(
        input in "((a{1,90}\r\n){0,12}[\r\n.a]{0,4}){0,3}",
    ) {
        for bare in [Reject, Convert] {
            let data = format!("{input}\r\n.\r\n");
            prop_assert!(read_data_with(data.as_bytes(), bare).1);
            let read = |length| {
                let mut reader = ChunkReader::new(Body::new(NO_LIMIT, None), bare);
                input.as_bytes().chunks(length).for_each(|chunk| reader.read(chunk));
                text(reader.finish())
            };
            prop_assert_eq!(read(usize::MAX), read(1));
        }
    }

    #[test]
    fn conversion_keeps_the_end_and_leaves_no_bare_line_end(input in "[\r\n.a]{0,40}") {
        let (taken, ended, content) = read_data_with(input.as_bytes(), Convert);
        let strict = read_data(input.as_bytes());
        prop_assert_eq!((taken, ended), (strict.0, strict.1));
        let content = String::from_utf8(content.unwrap()).unwrap();
        prop_assert!(!content.replace("\r\n", "").contains(['\r', '\n']));
    }

    /// Compares the reader with a naive reference: with a CRLF prepended, the first CRLF `.` CRLF
    /// ends the message.
    #[test]
    fn the_reader_agrees_with_a_naive_search(input in "[\r\n.a]{0,40}") {
        let framed = format!("\r\n{input}");
        let end = framed.find("\r\n.\r\n");
        let (taken, ended, content) = read_data(input.as_bytes());
        prop_assert_eq!(ended, end.is_some());
        if let Some(end) = end {
            prop_assert_eq!(taken, end + 3);
            let raw = &framed[..end + 2];
            let sound = raw.replace("\r\n", "").chars().all(|c| !"\r\n".contains(c));
            let plain = raw.replace("\r\n.", "\r\n")[2..].to_owned();
            let expected = if sound { Ok(plain.into_bytes()) } else { Err(DataError::BareLineEnd) };
            prop_assert_eq!(content, expected);
        }
    }
}

/// A test build does not vectorise the scan, so most of this count is one pass over the bytes.
#[test]
fn reading_a_message_costs_no_more_than_it_did() {
    let text = "0123456789abcdef0123456789abcde\r\n".repeat(128) + ".\r\n";
    convoy_base::testing::instruction_budget::check(
        concat!(module_path!(), "::reading_a_message_costs_no_more_than_it_did"),
        215_000,
        || assert!(DataReader::new(Body::new(NO_LIMIT, None), Reject).read(text.as_bytes()).1),
    );
}
