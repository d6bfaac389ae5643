//! `type file`: delivers messages to files. A result is committed only after the file has been
//! fsynced.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path as FilePath, PathBuf};

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::settings::FileFormat;
use convoy_message::{Class, Outcome, RequireTls, Status};
use convoy_state::durable;

use super::macros::Macros;
use crate::outcome::classify;
use crate::session::outgoing::LoadedBatch;

/// Other users cannot read the mail. The umask can take away more.
const FILE_MODE: u32 = 0o640;
const DIRECTORY_MODE: u32 = 0o770;

/// Writes a message to each recipient's file and returns one outcome per recipient.
pub(crate) async fn deliver(
    loaded: &LoadedBatch,
    format: FileFormat,
    destination: &str,
    preserve_case: bool,
) -> Vec<Outcome> {
    let needs_tls = loaded.stored.envelope.require_tls == RequireTls::Required;
    if needs_tls && format == FileFormat::NewfilePickup {
        // The program that picks up the file would relay it without knowing about REQUIRETLS (RFC
        // 8689 4.2.1).
        let why = "a file for a pickup directory cannot say that the message needs REQUIRETLS";
        let outcome = classify::local_outcome(Class::Bounced, Status(5, 7, 30), why);
        return vec![outcome; loaded.waiting.len()];
    }
    let mut outcomes = Vec::new();
    for i in 0..loaded.waiting.len() {
        let place = Macros::of(loaded, i, preserve_case).expand(destination, sanitize);
        let item = FileDelivery::of(loaded, i, format, place.into());
        let written = tokio::task::spawn_blocking(move || item.write()).await;
        outcomes.push(match written {
            Ok(Ok(())) => {
                classify::local_outcome(Class::Delivered, Status(2, 0, 0), "written to file")
            }
            Ok(Err(error)) => failed(&error.to_string()),
            Err(error) => failed(&error.to_string()),
        });
    }
    outcomes
}

fn failed(error: &str) -> Outcome {
    classify::local_outcome(Class::Deferred, Status(4, 2, 0), format!("cannot write file: {error}"))
}

/// The delivery of one message to one recipient's file.
struct FileDelivery {
    format: FileFormat,
    destination: PathBuf,
    /// The file name. It is the same for every attempt, so that a repeated delivery replaces the
    /// file.
    name: String,
    sender: String,
    recipient: String,
    received_at: Timestamp,
    /// The message in two parts, the first of which ends at a line boundary.
    text: (Bytes, Bytes),
}

impl FileDelivery {
    fn of(loaded: &LoadedBatch, i: usize, format: FileFormat, destination: PathBuf) -> Self {
        let envelope = &loaded.stored.envelope;
        let number = loaded.waiting[i].recipient;
        let recipient = loaded.stored.recipient(number);
        Self {
            format,
            destination,
            name: format!("{}-{number}.eml", envelope.id),
            sender: envelope.sender.to_string(),
            recipient: recipient.address.to_string(),
            received_at: envelope.received_at,
            text: loaded.pieces(),
        }
    }

    fn write(&self) -> io::Result<()> {
        match self.format {
            FileFormat::NewfilePlain => self.new_file(b""),
            FileFormat::NewfilePickup => {
                let head =
                    format!("x-sender: {}\r\nx-receiver: {}\r\n", self.sender, self.recipient);
                self.new_file(head.as_bytes())
            }
            FileFormat::AppendMbox => self.append(),
        }
    }

    /// Writes a new file atomically: it gets its final name only when it is complete.
    fn new_file(&self, head: &[u8]) -> io::Result<()> {
        durable::create_directory(&self.destination, DIRECTORY_MODE)?;
        let pieces = [head, &self.text.0[..], &self.text.1[..]];
        durable::replace(&self.destination.join(&self.name), FILE_MODE, &pieces)
    }

    fn append(&self) -> io::Result<()> {
        if let Some(parent) = self.destination.parent() {
            durable::create_directory(parent, DIRECTORY_MODE)?;
        }
        let mut file =
            OpenOptions::new().create(true).append(true).mode(FILE_MODE).open(&self.destination)?;
        file.lock()?;
        let before = file.seek(io::SeekFrom::End(0))?;
        if before == 0 {
            // The name is synced first, so that no delivery to a file with content need do so.
            durable::sync_parent(&self.destination)?;
        }
        let separator = missing_separator(&self.destination, before);
        let written = file
            .write_all(separator)
            .and_then(|()| file.write_all(&self.mbox()))
            .and_then(|()| file.sync_all());
        if let Err(error) = written {
            // Truncate the partial message, which a reader would mistake for a complete one.
            file.set_len(before)?;
            return Err(error);
        }
        Ok(())
    }

    /// The message in mbox format: LF line endings, with `From ` lines quoted.
    fn mbox(&self) -> Vec<u8> {
        let sender = if self.sender.is_empty() { "MAILER-DAEMON" } else { &self.sender };
        let date = self.received_at.local().strftime("%a %b %e %H:%M:%S %Y").to_string();
        let mut text = format!("From {sender} {date}\n").into_bytes();
        let lines = [&self.text.0, &self.text.1].into_iter();
        for line in lines.flat_map(|piece| piece.split_inclusive(|byte| *byte == b'\n')) {
            let line = line.strip_suffix(b"\n").unwrap_or(line);
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let marks = line.iter().take_while(|byte| **byte == b'>').count();
            if line[marks..].starts_with(b"From ") {
                text.push(b'>');
            }
            text.extend_from_slice(line);
            text.push(b'\n');
        }
        text.push(b'\n');
        text
    }
}

/// What an mbox of this length lacks of its final empty line. After a crash it can end within a
/// message, of which the next one would become a part.
fn missing_separator(mbox: &FilePath, length: u64) -> &'static [u8] {
    let mut end = [0; 2];
    let read = File::open(mbox).and_then(|it| it.read_exact_at(&mut end, length.saturating_sub(2)));
    match (read, end) {
        _ if length == 0 => b"",
        (Ok(()), [b'\n', b'\n']) => b"",
        (Ok(()), [_, b'\n']) => b"\n",
        _ => b"\n\n",
    }
}

/// Sanitises an untrusted value for use in a path, so that it cannot escape its path component.
fn sanitize(value: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "@._+=-~#".contains(c);
    let value: String = value.chars().map(|c| if plain(c) { c } else { '_' }).take(200).collect();
    if value.starts_with('.') { format!("_{value}") } else { value }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::session::agent::macros::tests::expanded;

    #[test]
    fn macro_values_cannot_escape_their_path_component() {
        for (address, template, expected) in [
            ("Bob@X.example", "/m/$domain/$user", "/m/x.example/bob"),
            ("Bob@X.example", "/m/$from-$bodytype$timet", "/m/a@client.example-8BITMIME0"),
            ("\"../../etc\"@x.example", "/m/$user", "/m/_.._.._etc"),
            ("../../etc@x.example", "/m/$user", "/m/_.._.._etc"),
            ("\"..\"@x.example", "/m/$user", "/m/_.._"),
            ("\"a..b\"@x.example", "/m/$user", "/m/a..b"),
            ("b@x.example", "/m/$envid", "/m/-rf__"),
        ] {
            expanded(address, false, |macros| {
                assert_eq!(macros.expand(template, sanitize), expected)
            });
        }
        assert_eq!(sanitize(".."), "_..");
    }

    fn item(format: FileFormat, destination: PathBuf, body: &'static str) -> FileDelivery {
        FileDelivery {
            format,
            destination,
            name: "1-0.eml".to_owned(),
            sender: "a@client.example".to_owned(),
            recipient: "b@x.example".to_owned(),
            received_at: Timestamp(0),
            text: (Bytes::new(), Bytes::from_static(body.as_bytes())),
        }
    }

    #[test]
    fn a_new_file_contains_the_message_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("new");
        item(FileFormat::NewfilePlain, folder.clone(), ".x\r\n").write().unwrap();
        assert_eq!(fs::read_to_string(folder.join("1-0.eml")).unwrap(), ".x\r\n");
        item(FileFormat::NewfilePickup, folder.clone(), "x\r\n").write().unwrap();
        let text = fs::read_to_string(folder.join("1-0.eml")).unwrap();
        assert_eq!(text, "x-sender: a@client.example\r\nx-receiver: b@x.example\r\nx\r\n");
        assert_eq!(fs::read_dir(folder).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn messages_are_appended_to_an_mbox_with_from_lines_quoted() {
        let directory = tempfile::tempdir().unwrap();
        let mbox = directory.path().join("mbox");
        let write = || {
            let body = "S: x\r\n\r\nFrom here\r\n>From there";
            item(FileFormat::AppendMbox, mbox.clone(), body).write().unwrap();
        };
        write();
        write();
        let text = fs::read_to_string(&mbox).unwrap();
        assert_eq!(text.matches("\nFrom a@client.example ").count(), 1);
        assert!(text.starts_with("From a@client.example "), "{text}");
        assert!(text.contains("\n>From here\n>>From there\n\n"), "{text}");
    }

    #[test]
    fn a_message_is_not_joined_to_one_that_a_crash_has_cut_short() {
        let directory = tempfile::tempdir().unwrap();
        let mbox = directory.path().join("mbox");
        let delivery = item(FileFormat::AppendMbox, mbox.clone(), "S: x\r\n\r\ny\r\n");
        let whole = delivery.mbox();
        for cut in (1..3).chain(whole.len() - 10..=whole.len()) {
            fs::write(&mbox, &whole[..cut]).unwrap();
            delivery.write().unwrap();
            let text = fs::read(&mbox).unwrap();
            let earlier = text.strip_suffix(&whole[..]).unwrap();
            assert!(earlier.starts_with(&whole[..cut]), "{cut}");
            assert!(earlier.ends_with(b"\n\n") && !earlier.ends_with(b"\n\n\n"), "{cut}");
        }
    }
}
