//! Repair of PEM files that were copied, concatenated or saved on another system. PEM parsers skip
//! a block whose `BEGIN` line they do not recognise, so a damaged bundle would silently lose a
//! certificate.

use zeroize::Zeroizing;

use crate::decode::decode;
use crate::invisible::is_invisible;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Returns the file as UTF-8 with LF line ends, without indentation and invisible characters, and
/// with each `BEGIN` and `END` marker on a line of its own. Returns `None` if the file is not PEM.
#[must_use]
pub fn repaired_pem(bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let text = Zeroizing::new(decode(bytes).ok()?.into_owned());
    // Both buffers get their full capacity at once, so that no reallocation leaves a copy of a key.
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    let space = |c: char| if c != '\n' && c.is_whitespace() { ' ' } else { c };
    plain.extend(text.chars().filter(|c| !is_invisible(*c)).map(space));
    if !plain.contains(BEGIN) {
        return None;
    }
    let mut repaired = Zeroizing::new(Vec::with_capacity(plain.len() * 2));
    let mut follows_header = false;
    // A key from a JSON file or an environment variable has `\n` in place of its line ends.
    for line in plain.lines().flat_map(|line| line.split("\\n")).map(str::trim) {
        // The only empty line that means something ends the headers of an encrypted key.
        if line.is_empty() && follows_header {
            repaired.push(b'\n');
        }
        follows_header = line.starts_with("DEK-Info:");
        let mut rest = line;
        while !rest.is_empty() {
            let (part, after) = rest.split_at(part_length(rest));
            repaired.extend_from_slice(part.trim_end().as_bytes());
            repaired.push(b'\n');
            rest = after.trim_start();
        }
    }
    Some(repaired)
}

/// The length of the marker, or of the Base64 text before a marker, at the start of a line. Any
/// other line, such as a comment, is one part.
fn part_length(line: &str) -> usize {
    if line.starts_with(BEGIN) || line.starts_with(END) {
        let label = line[DASHES.len()..].find(DASHES);
        return label.map_or(line.len(), |length| length + 2 * DASHES.len());
    }
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/= ".contains(c);
    let length = line.find(|c| !is_base64(c));
    length.filter(|at| line[*at..].starts_with(END)).unwrap_or(line.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN X Y-----\nQUJD\n-----END X Y-----\n";

    #[test]
    fn damaged_framing_is_repaired() {
        let two = BLOCK.repeat(2);
        for text in [
            two.clone(),
            format!("\u{feff}{BLOCK}\u{feff}{BLOCK}\x1a"),
            BLOCK.trim_end().repeat(2),
            two.replace('\n', "\r"),
            two.replace('\n', " \n\n\t "),
            two.replace('\n', " "),
            two.replace('\n', "\\n"),
            two.replace(' ', "\u{a0}").replace('Q', "Q\u{200b}"),
        ] {
            assert_eq!(*repaired_pem(text.as_bytes()).unwrap(), two.as_bytes(), "{text:?}");
        }
    }

    #[test]
    fn comments_and_the_headers_of_encrypted_keys_are_kept() {
        let text = "# -----BEGIN X-----\n# -----END X-----\n-----BEGIN K-----\n\
                    Proc-Type: 4,ENCRYPTED\nDEK-Info: A-B,00\n\nQUJD\n-----END K-----\n";
        assert_eq!(*repaired_pem(text.as_bytes()).unwrap(), text.as_bytes());
        assert!(repaired_pem(b"\x30\x82\x01\x0a").is_none());
    }
}
