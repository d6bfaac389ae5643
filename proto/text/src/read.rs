//! Reading with a size limit. The limit applies to the bytes read, because devices and pipes report
//! no size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::decode::decode;

/// Reads up to the end of the input.
///
/// # Errors
/// Fails on an I/O error, or if there are more than `max_bytes`.
pub fn read_limited(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)? as u64 <= max_bytes {
        return Ok(bytes);
    }
    let limit = match max_bytes {
        0x10_0000.. => format!("{} MiB", max_bytes >> 20),
        0x400.. => format!("{} KiB", max_bytes >> 10),
        _ => format!("{max_bytes} bytes"),
    };
    Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("larger than {limit}")))
}

/// Reads and [`decode`]s a file.
///
/// # Errors
/// Fails if the file cannot be read, is larger than `max_bytes`, or is not text.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<String> {
    Ok(decode(&read_limited(File::open(path)?, max_bytes)?)?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_refused_with_the_limit() {
        assert_eq!(read_limited(&b"abc"[..], 3).unwrap(), b"abc");
        let error = read_limited(io::repeat(0), 64 << 10).unwrap_err();
        assert_eq!(error.to_string(), "larger than 64 KiB");
    }
}
