//! Parser for files of extra HTTP headers, with one `Name: value` per line. Empty lines and lines
//! that begin with `#` are skipped.

use std::path::{Path, PathBuf};

use convoy_config::source::read_text;
use convoy_config::text::is_invisible;
use hyper::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue,
    TRANSFER_ENCODING,
};

/// Maximum size of a header file.
const FILE_MAX_BYTES: usize = 64 << 10;
/// Headers that the client sets itself and that the file may not override.
const RESERVED: [HeaderName; 5] =
    [CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, HOST, TRANSFER_ENCODING];

/// An error in a header file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderFileError {
    /// The file cannot be read.
    #[error("{}: {why}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        why: String,
    },
    /// A line is not a valid or permitted header.
    #[error("{}:{line}: {why}", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The line's number.
        line: usize,
        /// The problem with the line.
        why: String,
    },
}

/// Reads a header file.
///
/// # Errors
///
/// Fails if the file cannot be read, or if a line is not a valid or permitted header.
pub fn load(path: &Path) -> Result<HeaderMap, HeaderFileError> {
    let unreadable = |why: String| HeaderFileError::Unreadable { path: path.to_owned(), why };
    let text = read_text(path, FILE_MAX_BYTES as u64).map_err(|error| {
        unreadable(match error.kind() {
            std::io::ErrorKind::FileTooLarge => {
                "the file is too large for a header file".to_owned()
            }
            _ => error.to_string(),
        })
    })?;
    let wrong = |(line, why)| HeaderFileError::Line { path: path.to_owned(), line, why };
    parse(&text).map_err(wrong)
}

/// Parses the headers. An error includes the line number but never a value, which may be a secret.
fn parse(text: &str) -> Result<HeaderMap, (usize, String)> {
    let mut headers = HeaderMap::new();
    for (index, line) in text.lines().enumerate() {
        // A control character in a value remains an error.
        let is_blank = |c: char| c.is_whitespace() || (is_invisible(c) && !c.is_control());
        let line = line.trim_matches(is_blank);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.contains(convoy_config::text::INVALID) {
            return Err((index + 1, "this line is not UTF-8: save the file as UTF-8".to_owned()));
        }
        let wrong = |why: &str| (index + 1, why.to_owned());
        let (name, value) =
            line.split_once(':').ok_or_else(|| wrong("`Name: value` is expected"))?;
        let name: HeaderName = name.trim_end().parse().map_err(|_| wrong("invalid header name"))?;
        if RESERVED.contains(&name) {
            return Err((
                index + 1,
                format!("{name} is set automatically and cannot be overridden"),
            ));
        }
        let value = HeaderValue::from_str(value.trim())
            .map_err(|_| wrong("the value contains characters that are not allowed in a header"))?;
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_parsed_as_a_header() {
        let text = "Authorization: Bearer a:b\n\n# for the proxy\r\nX-Tag:one\nx-tag: two\n";
        let headers = parse(text).unwrap();
        let all = |name: &str| headers.get_all(name).iter().collect::<Vec<_>>();
        assert_eq!(all("authorization"), ["Bearer a:b"]);
        assert_eq!(all("X-Tag"), ["one", "two"]);
        assert_eq!(headers.len(), 3);
    }

    #[test]
    fn errors_include_the_line_number() {
        for (text, line, why) in [
            ("A: b\nsecret", 2, "`Name: value` is expected"),
            ("a b: c", 1, "invalid header name"),
            (": c", 1, "invalid header name"),
            ("\n\nA: \u{1}", 3, "the value contains characters that are not allowed in a header"),
            ("Host: x", 1, "host is set automatically and cannot be overridden"),
            (
                "content-length: 1",
                1,
                "content-length is set automatically and cannot be overridden",
            ),
        ] {
            assert_eq!(parse(text), Err((line, why.to_owned())), "{text}");
        }
    }
}
