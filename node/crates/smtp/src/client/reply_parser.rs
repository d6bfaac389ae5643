//! SMTP reply parser: reads single-line and multi-line replies (RFC 5321 4.2) from an untrusted
//! server.

use std::borrow::Cow;
use std::fmt;

use convoy_message::reply_urls;

use crate::reply::Enhanced;

/// How servers say that commands are out of order.
const SEQUENCE_PHRASES: &str = "bad sequence|out of sequence|command sequence|sequence of command|\
    out of order|nested mail|need mail|need rcpt|mail first|rcpt first|mail command first|\
    sender already|already specified|transaction already|already in a trans|must precede";
/// How many bytes of one reply line are kept. RFC 5321 4.5.3.1.5 allows 512, but some real servers
/// send more.
const KEPT_LINE_BYTES: usize = 4096;
/// Once this many lines or bytes of a reply's text have been kept, further lines are discarded.
const KEPT_LINES: usize = 100;
const KEPT_BYTES: usize = 8192;
/// Maximum bytes of one reply as it is received, including the stray lines before it.
const MAX_BYTES: usize = 256 << 10;
/// Maximum characters in the display form of a [`RemoteReply`], which is stored in the queue and in
/// accounting rows. The URLs in the rest of the reply are appended.
const MAX_TEXT_CHARS: usize = 1000;

/// A complete reply from a remote server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteReply {
    /// The three-digit code, 200 to 599.
    pub code: u16,
    /// The enhanced status code at the start of the first line, if its class matches `code`.
    pub enhanced: Option<Enhanced>,
    /// The text of each line after the reply code, including any enhanced status code. There is at
    /// least one line, and all are printable UTF-8.
    pub lines: Vec<String>,
}

impl RemoteReply {
    /// Whether a negative reply says that commands were out of order. Servers also use its code, 503,
    /// to ask for a login or for TLS, and to refuse an address.
    pub(super) fn is_about_sequence(&self) -> bool {
        let text = self.lines.join(" ").to_ascii_lowercase();
        let says = |phrases: &str| phrases.split('|').any(|phrase| text.contains(phrase));
        let names_address =
            self.enhanced.is_some_and(|it| matches!(it.1, 1 | 2)) || says("account|mailbox|user");
        (self.code == 503 && !names_address || says(SEQUENCE_PHRASES)) && !says("auth|relay|tls")
    }

    /// Reads a reply from a log, in which its lines are joined. Each line may still have its code.
    #[must_use]
    pub fn from_log(text: &str) -> Option<Self> {
        let mut text = text.replace(['\r', '\n'], " ");
        let (code, is_one_line, _) = split(text.as_bytes())?;
        if !is_one_line {
            text = text.replace(&format!(" {code}-"), "\n").replace(&format!(" {code} "), "\n");
        }
        let lines = split(text.as_bytes())?.2.split(|byte| *byte == b'\n');
        let lines: Vec<_> = lines.map(|line| sanitize(line, KEPT_LINE_BYTES)).collect();
        Some(Self { code, enhanced: enhanced(code, &lines[0]), lines })
    }

    /// Whether the code is `2xx`.
    #[must_use]
    pub const fn is_positive(&self) -> bool {
        self.code / 100 == 2
    }

    /// Whether the code is `4xx`.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        self.code / 100 == 4
    }

    /// Whether the code is `5xx`.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        self.code / 100 == 5
    }

    /// Whether the code is 421, which means that the server is closing the session (RFC 5321
    /// 4.2.3).
    #[must_use]
    pub const fn closes_service(&self) -> bool {
        self.code == 421
    }
}

/// Formats the code followed by the lines, joined by spaces. A repeated enhanced status code is
/// written only once.
impl fmt::Display for RemoteReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let repeated = self.enhanced.filter(|_| self.lines.len() > 1);
        let prefix = repeated.map(|Enhanced(c, s, d)| format!("{c}.{s}.{d}"));
        let mut text = self.code.to_string();
        for (i, line) in self.lines.iter().enumerate() {
            let line = match &prefix {
                Some(prefix) if i > 0 => line.strip_prefix(prefix.as_str()).unwrap_or(line),
                Some(_) | None => line,
            };
            let line = line.trim();
            if !line.is_empty() {
                text.push(' ');
                text.push_str(line);
            }
        }
        match text.len() > MAX_TEXT_CHARS {
            true => f.write_str(&reply_urls::shorten(&text, MAX_TEXT_CHARS)),
            false => f.write_str(&text),
        }
    }
}

/// The server's output is not a valid SMTP reply or exceeds a size limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplyParseError {
    /// A line exceeds the length limit.
    #[error("a reply line is too long")]
    LineTooLong,
    /// The reply has too many lines or bytes.
    #[error("a reply is too long")]
    TooLong,
    /// A line does not begin with a code from 200 to 599.
    #[error("not an SMTP reply: {0}")]
    NotAReply(String),
}

/// An incremental parser that assembles bytes into replies.
#[derive(Debug, Default)]
pub(super) struct ReplyParser {
    line: Vec<u8>,
    code: Option<u16>,
    lines: Vec<String>,
    /// The bytes received and kept since the last complete reply.
    size_bytes: usize,
    kept_bytes: usize,
    /// The first line without a code since the last complete reply.
    stray: Option<String>,
    has_skipped_lines: bool,
    /// Whether a line without a code is an error. Otherwise it is skipped, as Postfix does.
    pub(super) is_strict: bool,
    /// Whether `has_begun` has already returned true for the current reply.
    start_reported: bool,
}

impl ReplyParser {
    /// Whether a multi-line reply has begun but is not complete. Returns true only once per reply.
    pub(super) fn has_begun(&mut self) -> bool {
        (!self.lines.is_empty() || self.stray.is_some())
            && !std::mem::replace(&mut self.start_reported, true)
    }

    /// The error for a skipped line that no reply has followed.
    pub(super) fn stray_line(&mut self) -> Option<ReplyParseError> {
        self.stray.take().map(ReplyParseError::NotAReply)
    }

    /// Whether the server has ever sent a line without a code.
    pub(super) const fn has_skipped_lines(&self) -> bool {
        self.has_skipped_lines
    }

    /// Consumes bytes from the front of `input` until a reply is complete or `input` is empty.
    ///
    /// # Errors
    ///
    /// Fails if the reply is too long, or in strict mode if a line has no code. The stream cannot
    /// be parsed further after that.
    pub(super) fn read(
        &mut self,
        input: &mut &[u8],
    ) -> Result<Option<RemoteReply>, ReplyParseError> {
        while let Some(line) = self.next_line(input)? {
            let line = strip_line_ending(&line);
            // Some servers send empty lines between replies.
            if line.is_empty() {
                continue;
            }
            if let Some(answer) = self.add(line)? {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Returns the next line, including its line ending. The line is copied only if it arrives in
    /// pieces.
    fn next_line<'i>(
        &mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Cow<'i, [u8]>>, ReplyParseError> {
        let end = memchr::memchr(b'\n', input);
        let (taken, rest) = input.split_at(end.map_or(input.len(), |end| end + 1));
        self.size_bytes += taken.len();
        if self.size_bytes > MAX_BYTES {
            let is_one_line = self.line.len() + taken.len() > KEPT_LINE_BYTES;
            return Err(if is_one_line {
                ReplyParseError::LineTooLong
            } else {
                ReplyParseError::TooLong
            });
        }
        *input = rest;
        let taken = &taken[..taken.len().min(KEPT_LINE_BYTES - self.line.len())];
        let line = if end.is_some() && self.line.is_empty() {
            Cow::Borrowed(taken)
        } else {
            self.line.extend_from_slice(taken);
            if end.is_none() {
                return Ok(None);
            }
            Cow::Owned(std::mem::take(&mut self.line))
        };
        Ok(Some(line))
    }

    fn add(&mut self, line: &[u8]) -> Result<Option<RemoteReply>, ReplyParseError> {
        let Some((code, last, text)) = split(line) else {
            if self.is_strict {
                return Err(ReplyParseError::NotAReply(sanitize(line, 80)));
            }
            self.has_skipped_lines = true;
            self.stray.get_or_insert_with(|| sanitize(line, 80));
            return Ok(None);
        };
        // The last line's code applies, and earlier lines with a different class are discarded.
        // This happens with Postfix, which begins its greeting before it looks up the client and
        // may then reject the client within the same reply.
        if self.code.is_some_and(|earlier| earlier / 100 != code / 100) {
            self.lines.clear();
            self.kept_bytes = 0;
        }
        if self.lines.len() < KEPT_LINES && self.kept_bytes < KEPT_BYTES {
            self.kept_bytes += text.len();
            self.lines.push(sanitize(text, KEPT_LINE_BYTES));
        }
        self.code = Some(code);
        if !last {
            return Ok(None);
        }
        self.code = None;
        (self.size_bytes, self.kept_bytes, self.stray) = (0, 0, None);
        self.start_reported = false;
        let lines = std::mem::take(&mut self.lines);
        Ok(Some(RemoteReply { code, enhanced: enhanced(code, &lines[0]), lines }))
    }
}

/// Strips the line ending. A bare LF is accepted, since SMTP smuggling does not apply to replies.
fn strip_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Splits a reply line into its code, whether it is the last line, and its text. The space after
/// the code may be missing, as in `250OK`.
fn split(line: &[u8]) -> Option<(u16, bool, &[u8])> {
    let (digits, rest) = line.split_at_checked(3)?;
    let code = std::str::from_utf8(digits).ok()?.parse().ok()?;
    if !(200..600).contains(&code) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    match rest.split_first() {
        None => Some((code, true, rest)),
        Some((b' ' | b'\t', text)) => Some((code, true, text)),
        Some((b'-', text)) => Some((code, false, text)),
        // A longer number is not a reply code, unless an enhanced status code explains the digit.
        Some((b'0'..=b'9', _)) => {
            enhanced(code, &String::from_utf8_lossy(rest)).map(|_| (code, true, rest))
        }
        Some(_) => Some((code, true, rest)),
    }
}

/// Parses the enhanced status code at the start of a line (RFC 2034 4). Its class must match the
/// reply code.
fn enhanced(code: u16, line: &str) -> Option<Enhanced> {
    let word = line.split_whitespace().next()?;
    let mut parts = word.split('.');
    let (class, subject, detail) = (parts.next()?, parts.next()?, parts.next()?);
    let number = |part: &str| {
        let digits = (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
        digits.then(|| part.parse::<u16>().ok()).flatten()
    };
    let class = u8::try_from(number(class)?).ok()?;
    let agrees = matches!(class, 2 | 4 | 5) && u16::from(class) == code / 100;
    (agrees && parts.next().is_none()).then_some(Enhanced(class, number(subject)?, number(detail)?))
}

/// Truncates the text and replaces control characters, which could end a line or move the terminal
/// cursor.
fn sanitize(bytes: &[u8], max_chars: usize) -> String {
    let text = String::from_utf8_lossy(bytes);
    if text.len() <= max_chars && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.into_owned();
    }
    text.chars()
        .take(max_chars)
        .map(|c| match c {
            '\t' => ' ',
            c if c.is_control() => '?',
            c => c,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(input: &[u8]) -> Result<Option<RemoteReply>, ReplyParseError> {
        ReplyParser::default().read(&mut &input[..])
    }

    #[test]
    fn replies_in_various_forms_are_parsed() {
        fn check(input: &str, code: u16, enhanced: Option<Enhanced>, text: &str) {
            let answer = read(input.as_bytes()).unwrap().unwrap();
            assert_eq!((answer.code, answer.enhanced), (code, enhanced), "{input:?}");
            assert_eq!(answer.to_string(), text, "{input:?}");
        }
        check("250 ok\r\n", 250, None, "250 ok");
        check("250\r\n", 250, None, "250");
        check("250 ok\n", 250, None, "250 ok");
        check("250-a\r\n250-\r\n250 b\r\n", 250, None, "250 a b");
        let bad_mailbox = Some(Enhanced(5, 1, 1));
        check("550 5.1.1 <x@y> no\r\n", 550, bad_mailbox, "550 5.1.1 <x@y> no");
        check(
            "550-5.1.1 no such\r\n550 5.1.1 user\r\n",
            550,
            bad_mailbox,
            "550 5.1.1 no such user",
        );
        check("550 4.1.1 no\r\n", 550, None, "550 4.1.1 no");
        check("550 5.1 no\r\n", 550, None, "550 5.1 no");
        check("550 5.1.1000 no\r\n", 550, None, "550 5.1.1000 no");
        check("250 a\tb\x07c\r\n", 250, None, "250 a b?c");
        check("\r\n\n250 ok\r\n", 250, None, "250 ok");
        check("250OK\r\n", 250, None, "250 OK");
        check("250\tOK\r\n", 250, None, "250 OK");
        check("250-a\r\n250.\r\n", 250, None, "250 a .");
        check("5505.1.1 no\r\n", 550, bad_mailbox, "550 5.1.1 no");
        check("warning: disk\r\n2500 files\r\n451 no\r\n", 451, None, "451 no");
        check("250-a\r\n wrapped\r\n250 b\r\n", 250, None, "250 a b");
        check("250-a\r\n251 b\r\n", 251, None, "251 a b");
        let blocked = Some(Enhanced(5, 7, 1));
        check("220-mx ESMTP\r\n521 5.7.1 blocked\r\n", 521, blocked, "521 5.7.1 blocked");
    }

    #[test]
    fn a_line_without_a_code_is_an_error_only_in_strict_mode() {
        for line in ["hello", "199 x", "600 x", "+50 x", "2500 x"] {
            let input = format!("{line}\r\n");
            assert_eq!(read(input.as_bytes()), Ok(None));
            let mut strict = ReplyParser { is_strict: true, ..ReplyParser::default() };
            let error = ReplyParseError::NotAReply(line.to_owned());
            assert_eq!(strict.read(&mut input.as_bytes()), Err(error));
        }
    }

    #[test]
    fn long_replies_are_truncated_and_endless_ones_rejected() {
        let many = format!("{}250 end\r\n", "250-x\r\n".repeat(500));
        assert_eq!(read(many.as_bytes()).unwrap().unwrap().lines.len(), KEPT_LINES);
        let long = format!("250 {}\r\n", "x".repeat(20_000));
        for piece_bytes in [1, 1000, long.len()] {
            let mut reader = ReplyParser::default();
            let mut pieces = long.as_bytes().chunks(piece_bytes);
            let answer = pieces.find_map(|mut piece| reader.read(&mut piece).unwrap()).unwrap();
            assert_eq!((answer.code, answer.lines[0].len()), (250, KEPT_LINE_BYTES - 4));
        }
        for line in ["\n", "junk\r\n", "250-x\r\n", "250-x\r\n550-x\r\n"] {
            assert_eq!(read(line.repeat(MAX_BYTES + 1).as_bytes()), Err(ReplyParseError::TooLong));
        }
        assert_eq!(read(&vec![b'2'; MAX_BYTES + 1]), Err(ReplyParseError::LineTooLong));
    }

    #[test]
    fn split_input_is_joined_and_the_next_reply_is_left_unread() {
        let mut reader = ReplyParser::default();
        let mut input: &[u8] = b"250-on";
        assert_eq!(reader.read(&mut input), Ok(None));
        let mut input: &[u8] = b"e\r\n250 two\r\n354 go";
        assert_eq!(reader.read(&mut input).unwrap().unwrap().lines, ["one", "two"]);
        assert_eq!(input, b"354 go");
    }
}
