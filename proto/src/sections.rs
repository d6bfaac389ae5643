//! Files that are written and read in sections, such as backups and mail exports.
//!
//! After a head, each section has a length (4 bytes, big-endian) and its content. A length of 0 and
//! the SHA-256 of everything before it end the file.

use std::io::{self, ErrorKind, Read, Write};

use sha2::{Digest as _, Sha256};

use crate::backup_file::CHECKSUM_BYTES;

/// The head of a mail export, whose sections are `MailSection`s. The last byte is its version.
pub const MAIL_HEAD: &[u8] = b"Convoy mail\n\x01";
/// The maximum size of a section of a mail export, which holds one message.
pub const MAX_MAIL_BYTES: usize = 1 << 30;
/// The maximum number of messages in one call of `ImportMail`.
pub const MAX_MAIL_PER_CALL: usize = 256;

/// A writer of sections.
pub struct Writer<W> {
    file: W,
    checksum: Sha256,
}

impl<W: Write> Writer<W> {
    /// Writes the head.
    pub fn new(file: W, head: &[u8]) -> io::Result<Self> {
        let mut writer = Self { file, checksum: Sha256::new() };
        writer.write(head)?;
        Ok(writer)
    }

    /// Writes a section, unless it is empty.
    pub fn section(&mut self, content: &[u8]) -> io::Result<()> {
        if content.is_empty() {
            return Ok(());
        }
        self.write(&u32::try_from(content.len()).map_err(io::Error::other)?.to_be_bytes())?;
        self.write(content)
    }

    /// Writes the end of the file, and flushes it.
    pub fn finish(mut self) -> io::Result<()> {
        self.write(&0u32.to_be_bytes())?;
        self.file.write_all(&self.checksum.finalize())?;
        self.file.flush()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes)
    }
}

/// A reader of sections. They are known to be intact only once the end has been read.
pub struct Reader<R> {
    file: R,
    checksum: Sha256,
    /// What errors call the file.
    what: &'static str,
    max_bytes: usize,
}

impl<R: Read> Reader<R> {
    /// Continues after `head`, which has been read from `file`. `max_bytes` limits a section.
    pub fn new(file: R, head: &[u8], what: &'static str, max_bytes: usize) -> Self {
        Self { file, checksum: Sha256::new_with_prefix(head), what, max_bytes }
    }

    /// The next section; `None` at the end of an intact file.
    pub fn section(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.read().map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => io::Error::other(format!("the {} is truncated", self.what)),
            ErrorKind::InvalidData => io::Error::other(format!(
                "the {} is damaged: its checksum does not match",
                self.what
            )),
            _ => error,
        })
    }

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut length = [0; 4];
        self.file.read_exact(&mut length)?;
        self.checksum.update(length);
        let length = u32::from_be_bytes(length) as usize;
        if length > self.max_bytes {
            return Err(ErrorKind::InvalidData.into());
        }
        if length > 0 {
            let mut section = vec![0; length];
            self.file.read_exact(&mut section)?;
            self.checksum.update(&section);
            return Ok(Some(section));
        }
        let mut stored = [0; CHECKSUM_BYTES];
        self.file.read_exact(&mut stored)?;
        if self.checksum.finalize_reset()[..] == stored && self.file.read(&mut [0])? == 0 {
            Ok(None)
        } else {
            Err(ErrorKind::InvalidData.into())
        }
    }
}
