//! Reads a password or its hash. A password is never an argument, because other users of the
//! machine can see arguments and shells keep them in their history.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::error::Error;

/// The maximum number of bytes that are read. The node's limits are lower.
const MAX_BYTES: u64 = 4096;

/// The ways to give a password.
#[derive(Args, Debug)]
#[group(id = "password", multiple = false)]
pub(crate) struct Password {
    /// Read the password from standard input
    #[arg(long)]
    password_stdin: bool,
    /// Read the password from this file, which has one line
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use this Argon2, bcrypt or SHA-crypt hash; - reads it from standard input
    #[arg(long, value_name = "HASH")]
    password_hash: Option<String>,
}

impl Password {
    /// The password, if one was given.
    pub(super) fn plaintext(&self) -> Result<Option<String>, Error> {
        let path = self.password_stdin.then_some(Path::new("-"));
        path.or(self.password_file.as_deref()).map(read).transpose()
    }

    /// The hash, if one was given.
    pub(super) fn hash(&self) -> Result<Option<String>, Error> {
        match self.password_hash.as_deref() {
            Some("-") => read(Path::new("-")).map(Some),
            given => Ok(given.map(str::to_owned)),
        }
    }
}

fn read(path: &Path) -> Result<String, Error> {
    if path != Path::new("-") {
        let line = File::open(path).and_then(single_line);
        return line.map_err(|why| Error::Local(format!("{}: {why}", path.display())));
    }
    if io::stdin().is_terminal() {
        let text = "the terminal would show the password: run `read -rs P`, then pipe \
                    `printf %s \"$P\"` into this command";
        return Err(Error::Local(text.to_owned()));
    }
    single_line(io::stdin()).map_err(|why| Error::Local(format!("standard input: {why}")))
}

/// The content without a byte order mark and final line breaks. Spaces belong to the password.
fn single_line(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if input.take(MAX_BYTES).read_to_end(&mut bytes)? as u64 == MAX_BYTES {
        return Err(io::Error::other("it is too long for a password"));
    }
    let text = std::str::from_utf8(&bytes).map_err(|_| io::Error::other("it is not UTF-8"))?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(io::Error::other("it is empty")),
        line if line.contains(['\r', '\n']) => Err(io::Error::other("it has more than one line")),
        line => Ok(line.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_exactly_one_line() {
        for content in [" a#b ", " a#b \n", "\u{feff} a#b \r\n\r\n"] {
            assert_eq!(single_line(content.as_bytes()).unwrap(), " a#b ");
        }
        for content in [&b"\n"[..], b"a\nb\n", b"\xff", &[b'a'; 5000]] {
            assert!(single_line(content).is_err());
        }
    }
}
