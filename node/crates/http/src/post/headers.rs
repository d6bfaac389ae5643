//! Files of further headers: one `Name: value` on each line. Empty lines, and those that begin with
//! `#`, are skipped.

use std::path::{Path, PathBuf};

use hyper::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue,
    TRANSFER_ENCODING,
};

/// Nobody wants to send more.
const FILE_MAX_BYTES: usize = 64 << 10;
/// What follows from the request and the connection.
const OURS: [HeaderName; 5] =
    [CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, HOST, TRANSFER_ENCODING];

/// Why a file of headers cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadersFault {
    /// It cannot be read.
    #[error("{}: {why}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system says.
        why: String,
    },
    /// A line is no header.
    #[error("{}:{line}: {why}", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The line's number.
        line: usize,
        /// What is wrong with it.
        why: String,
    },
}

/// Reads a file of headers.
///
/// # Errors
/// When it cannot be read, or a line is no header that may be given.
pub fn load(path: &Path) -> Result<HeaderMap, HeadersFault> {
    let unreadable = |why: String| HeadersFault::Unreadable { path: path.to_owned(), why };
    let text = std::fs::read_to_string(path).map_err(|error| unreadable(error.to_string()))?;
    if text.len() > FILE_MAX_BYTES {
        return Err(unreadable("the file is too large for headers".to_owned()));
    }
    let wrong = |(line, why)| HeadersFault::Line { path: path.to_owned(), line, why };
    parse(&text).map_err(wrong)
}

/// An error has the number of its line. Values are not repeated: they may be secrets.
fn parse(text: &str) -> Result<HeaderMap, (usize, String)> {
    let mut headers = HeaderMap::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &str| (index + 1, why.to_owned());
        let (name, value) =
            line.split_once(':').ok_or_else(|| wrong("`Name: value` is expected"))?;
        let name: HeaderName =
            name.trim_end().parse().map_err(|_| wrong("this is no name of a header"))?;
        if OURS.contains(&name) {
            return Err((
                index + 1,
                format!("{name} follows from the request and cannot be given"),
            ));
        }
        let value = HeaderValue::from_str(value.trim())
            .map_err(|_| wrong("the value has characters that a header cannot have"))?;
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_headers() {
        let text = "Authorization: Bearer a:b\n\n# for the proxy\r\nX-Tag:one\nx-tag: two\n";
        let headers = parse(text).unwrap();
        let all = |name: &str| headers.get_all(name).iter().collect::<Vec<_>>();
        assert_eq!(all("authorization"), ["Bearer a:b"]);
        assert_eq!(all("X-Tag"), ["one", "two"]);
        assert_eq!(headers.len(), 3);
    }

    #[test]
    fn what_is_wrong_is_told_with_its_line() {
        for (text, line, why) in [
            ("A: b\nsecret", 2, "`Name: value` is expected"),
            ("a b: c", 1, "this is no name of a header"),
            (": c", 1, "this is no name of a header"),
            ("\n\nA: \u{1}", 3, "the value has characters that a header cannot have"),
            ("Host: x", 1, "host follows from the request and cannot be given"),
            ("content-length: 1", 1, "content-length follows from the request and cannot be given"),
        ] {
            assert_eq!(parse(text), Err((line, why.to_owned())), "{text}");
        }
    }
}
