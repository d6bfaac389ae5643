//! The parser for the SMTP transcripts in `tests/transcripts/*.txt`, which list what a client sends
//! and what the server must reply.
//!
//! ```text
//! # A comment.
//! @config                  lines of configuration up to @end
//! @end
//! S: 250 2.1.0 MAIL ok     the server's next line
//! S: ~^250-SIZE \d+$       the server's next line, as a regular expression
//! C: MAIL FROM:<a@b.c>     a line from the client; CRLF is added
//! C< TEXT                  raw bytes from the client, with backslash escapes; nothing is added
//! @repeat 100 C: NOOP      one step, repeated
//! ```
//!
//! The escapes of `C<` are `\r\n` (CR and LF, also separately), `\0`, `\t`, `\\` and `\xHH`.
//!
//! Consecutive client steps are sent in one write, and also split in many other ways, unless the
//! transcript contains `@once`. The remaining steps are described at [`Step`].

use std::fs::DirEntry;

use anyhow::{Context, Result, bail, ensure};

/// A parsed transcript file.
#[derive(Clone, Debug)]
pub struct Transcript {
    /// The file name, for error messages.
    pub name: String,
    /// The configuration that the transcript needs.
    pub config: String,
    /// Whether the result depends on how the client's bytes are split, so that each group must be
    /// sent in one write.
    pub once: bool,
    /// Steps with their line numbers.
    pub steps: Vec<(usize, Step)>,
}

/// One step of a transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// `C:` and `C<`: bytes that the client sends.
    Client(Vec<u8>),
    /// `S:`: the exact line that the server must send.
    Server(String),
    /// `S: ~`: a regular expression that the server's next line must match.
    ServerPattern(String),
    /// `@early`: the client sends its next bytes before the banner. Must be the first step.
    Early,
    /// `@tls [user]`: the TLS handshake, optionally with this user's client certificate.
    Tls(Option<String>),
    /// `@cram-md5 user password`: the response to the challenge in the last line.
    CramMd5 {
        /// The user name.
        user: String,
        /// The user's password.
        password: String,
    },
    /// `@messages n`: asserts that `n` messages have been stored.
    Messages(usize),
    /// `@body text`: asserts the content of the last stored message, in the notation of `C<`.
    Body(Vec<u8>),
    /// `@closed`: asserts that the server has closed the connection.
    Closed,
    /// `@wait n`: advances the clock by `n` seconds. Requires the simulated server.
    Wait(u64),
    /// `@overload on|off`: makes the node stop or resume accepting new messages. Requires the
    /// simulated server.
    Overload(bool),
    /// `@shed`: no memory is left for the message being received. Requires the simulated server.
    Shed,
    /// `@refuse text`: storing the next message fails, or its sender is rejected. Requires the
    /// simulated server.
    Refuse(String),
    /// `@drain`: the node starts to shut down. Requires the simulated server.
    Drain,
}

/// Loads all transcripts.
///
/// # Errors
///
/// Fails if a file cannot be read or has an invalid line.
pub fn all() -> Result<Vec<Transcript>> {
    let directory = crate::package_directory().join("transcripts");
    let read = |entry: std::io::Result<DirEntry>| {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Transcript::parse(&name, &std::fs::read_to_string(&path)?)
    };
    std::fs::read_dir(directory)?.map(read).collect()
}

/// Merges consecutive client steps into one.
#[must_use]
pub fn grouped(steps: &[(usize, Step)]) -> Vec<(usize, Step)> {
    let mut groups: Vec<(usize, Step)> = Vec::new();
    for (n, step) in steps {
        match (groups.last_mut(), step) {
            (Some((_, Step::Client(bytes))), Step::Client(more)) => bytes.extend_from_slice(more),
            _ => groups.push((*n, step.clone())),
        }
    }
    groups
}

impl Transcript {
    /// Parses a transcript.
    ///
    /// # Errors
    ///
    /// Fails on an invalid line, which the error quotes.
    pub fn parse(name: &str, text: &str) -> Result<Self> {
        let mut read =
            Self { name: name.to_owned(), config: String::new(), once: false, steps: Vec::new() };
        let mut lines = text.lines().enumerate();
        while let Some((n, line)) = lines.next() {
            if line == "@config" {
                let block = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "@end");
                block.for_each(|line| {
                    read.config.push_str(line);
                    read.config.push('\n');
                });
            } else if line == "@once" {
                read.once = true;
            } else if !line.is_empty() && !line.starts_with('#') {
                let at = || format!("{name}:{}: {line}", n + 1);
                read.add(n + 1, line).with_context(at)?;
            }
        }
        ensure!(!read.steps.is_empty(), "{name}: no steps");
        Ok(read)
    }

    /// Whether the transcript needs a simulated server, whose clock, memory and store the test
    /// controls.
    #[must_use]
    pub fn needs_simulation(&self) -> bool {
        self.steps.iter().any(|(_, step)| match step {
            Step::Wait(_) | Step::Overload(_) | Step::Shed | Step::Refuse(_) | Step::Drain => true,
            Step::Client(_)
            | Step::Server(_)
            | Step::ServerPattern(_)
            | Step::Early
            | Step::Tls(_)
            | Step::CramMd5 { .. }
            | Step::Messages(_)
            | Step::Body(_)
            | Step::Closed => false,
        })
    }

    fn add(&mut self, n: usize, line: &str) -> Result<()> {
        let Some(repeated) = line.strip_prefix("@repeat ") else {
            self.steps.push((n, step(line)?));
            return Ok(());
        };
        let (times, line) = repeated.split_once(' ').context("@repeat needs a step")?;
        let (times, step) = (times.parse()?, step(line)?);
        self.steps.extend(std::iter::repeat_n((n, step), times));
        Ok(())
    }
}

fn step(line: &str) -> Result<Step> {
    if let Some(text) = line.strip_prefix("C: ") {
        return Ok(Step::Client(format!("{text}\r\n").into_bytes()));
    }
    if let Some(text) = line.strip_prefix("C< ") {
        return Ok(Step::Client(unescape(text)?));
    }
    if let Some(pattern) = line.strip_prefix("S: ~") {
        return Ok(Step::ServerPattern(pattern.to_owned()));
    }
    if let Some(text) = line.strip_prefix("S: ") {
        return Ok(Step::Server(text.to_owned()));
    }
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    Ok(match word {
        "@early" => Step::Early,
        "@tls" => Step::Tls((!rest.is_empty()).then(|| rest.to_owned())),
        "@cram-md5" => {
            let (user, password) =
                rest.split_once(' ').context("@cram-md5 needs a user and a password")?;
            Step::CramMd5 { user: user.to_owned(), password: password.to_owned() }
        }
        "@messages" => Step::Messages(rest.parse()?),
        "@body" => Step::Body(unescape(rest)?),
        "@closed" => Step::Closed,
        "@wait" => Step::Wait(rest.parse()?),
        "@overload" => Step::Overload(rest == "on"),
        "@shed" => Step::Shed,
        "@refuse" => Step::Refuse(rest.to_owned()),
        "@drain" => Step::Drain,
        _ => bail!("unknown step"),
    })
}

fn unescape(text: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'\\' {
            bytes.push(byte);
            continue;
        }
        bytes.push(match rest.next() {
            Some(b'r') => b'\r',
            Some(b'n') => b'\n',
            Some(b't') => b'\t',
            Some(b'0') => 0,
            Some(b'\\') => b'\\',
            Some(b'x') => {
                let digits = [rest.next(), rest.next()].map(Option::unwrap_or_default);
                u8::from_str_radix(std::str::from_utf8(&digits)?, 16)?
            }
            _ => bail!("invalid escape sequence"),
        });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_steps_and_configuration() -> Result<()> {
        let text = "# x\n@config\n<source 0/0>\n</source>\n@end\n@once\n\nS: ~^220 \nC: NOOP\n\
                    C< a\\r\\x00\\\\\n@repeat 2 C: RSET\n@tls robot\n@wait 5\n";
        let transcript = Transcript::parse("t", text)?;
        assert_eq!(transcript.config, "<source 0/0>\n</source>\n");
        assert!(transcript.once && transcript.needs_simulation());
        let steps: Vec<Step> = transcript.steps.into_iter().map(|(_, step)| step).collect();
        let reset = Step::Client(b"RSET\r\n".to_vec());
        assert_eq!(
            steps,
            [
                Step::ServerPattern("^220 ".to_owned()),
                Step::Client(b"NOOP\r\n".to_vec()),
                Step::Client(b"a\r\0\\".to_vec()),
                reset.clone(),
                reset,
                Step::Tls(Some("robot".to_owned())),
                Step::Wait(5),
            ]
        );
        Ok(())
    }

    #[test]
    fn a_parse_error_names_the_line() {
        let error = Transcript::parse("t", "C: x\n@what\n").unwrap_err();
        assert!(format!("{error:#}").starts_with("t:2: @what"), "{error:#}");
    }
}
