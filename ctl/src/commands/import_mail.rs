//! The `import-mail` command, which queues the mail in the files of `mtad --export-mail`.

mod replicas;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::backup::{ExportedMail, ImportMailRequest, MailSection, MailSummary};
use convoy_proto::sections::{MAIL_HEAD, MAX_MAIL_BYTES, MAX_MAIL_PER_CALL, Reader};
use prost::Message as _;
use serde_json::json;

use self::replicas::Use;
use super::CommandStatus;
use crate::client::Connection;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

/// The size at which a call takes no further message.
const CALL_BYTES: usize = 4 << 20;

/// Options of `import-mail`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl import-mail mx1.mail mx2.mail

Name the exports of all nodes in one command, so that the most recent replica of each partition
decides which recipients are finished. Each message is queued once, also if you repeat the command
within 24 hours. Mail whose tenant or virtual MTA the cluster lacks is put on hold.")]
pub(crate) struct ImportMail {
    /// Files written by `mtad --export-mail`
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// An import in progress.
struct Import {
    client: BackupsClient<Connection>,
    next: ImportMailRequest,
    next_bytes: usize,
    messages: u64,
    recipients: u64,
    /// Copies that the cluster already knew, or that a more recent replica has made unnecessary.
    skipped: u64,
    /// The recipients that were put on hold, by what the cluster lacks.
    lacking: BTreeMap<String, u64>,
}

pub(crate) async fn run(
    connection: Connection,
    output: &Output,
    options: &ImportMail,
) -> CommandStatus {
    let check = |path: &PathBuf| verify(path).map_err(|error| Error::file(path, error));
    let summaries = options.files.iter().map(check).collect::<Result<Vec<_>, _>>()?;
    let mut import = Import {
        client: BackupsClient::new(connection).max_decoding_message_size(MAX_MAIL_BYTES),
        next: ImportMailRequest { mail: Vec::new(), begins: true },
        next_bytes: 0,
        messages: 0,
        recipients: 0,
        skipped: 0,
        lacking: BTreeMap::new(),
    };
    // A call without mail shows whether the cluster can import at all.
    import.send().await?;
    let sent = import.send_all(&options.files, &summaries).await;
    let mut warnings = replicas::gaps(&summaries);
    warnings.extend(replicas::minorities(&summaries));
    let answer = import.answer(&warnings);
    match sent {
        Ok(()) => Ok(output.answer(&answer)?),
        Err(error) => {
            let message = format!(
                "The import stopped after {} message(s): {error}. Repeat the command within 24 \
                 hours; it skips what is already imported.",
                import.messages
            );
            Err(output.fail_with(&CommandOutput { message: String::new(), ..answer }, &message))
        }
    }
}

impl Import {
    /// The cluster keeps the first copy of a message, so the most recent replicas go first.
    async fn send_all(
        &mut self,
        files: &[PathBuf],
        summaries: &[MailSummary],
    ) -> Result<(), Error> {
        let plan = replicas::plan(summaries);
        for is_best in [true, false] {
            for (path, uses) in files.iter().zip(&plan) {
                if uses.iter().any(|it| it.is_best == is_best) {
                    self.send_file(path, uses, is_best).await?;
                }
            }
        }
        Ok(())
    }

    async fn send_file(&mut self, path: &Path, uses: &[Use], is_best: bool) -> Result<(), Error> {
        let failed = |error: io::Error| Error::file(path, error);
        let mut file = open(path).map_err(failed)?;
        while let Some(section) = file.section().map_err(failed)? {
            let section = MailSection::decode(section.as_slice());
            let section = section.map_err(|error| failed(io::Error::other(error)))?;
            let Some(mail) = section.mail else { continue };
            let unlisted = || failed(io::Error::other("a message belongs to no partition"));
            let replica = *uses.get(mail.replica as usize).ok_or_else(unlisted)?;
            if replica.is_best != is_best {
                continue;
            }
            if mail.index <= replica.superseded {
                self.skipped += 1;
            } else {
                self.add(mail).await?;
            }
        }
        self.send().await
    }

    async fn add(&mut self, mail: ExportedMail) -> Result<(), Error> {
        let bytes = mail.encoded_len();
        if self.next.mail.len() == MAX_MAIL_PER_CALL || self.next_bytes + bytes > CALL_BYTES {
            self.send().await?;
        }
        self.next_bytes += bytes;
        self.next.mail.push(mail);
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Error> {
        self.next_bytes = 0;
        let reply = self.client.import_mail(std::mem::take(&mut self.next)).await?.into_inner();
        self.messages += reply.messages;
        self.recipients += reply.recipients;
        self.skipped += reply.known;
        for what in reply.lacking {
            *self.lacking.entry(what).or_default() += 1;
        }
        Ok(())
    }

    fn answer(&self, gaps: &[String]) -> CommandOutput {
        let Self { messages, recipients, skipped, lacking, .. } = self;
        let mut text: String = gaps.iter().map(|gap| format!("Warning: {gap}.\n")).collect();
        for (what, count) in lacking {
            text += &format!("On hold: {count} recipient(s); there is no {}.\n", plain(what));
        }
        if !lacking.is_empty() {
            text += "Create what is missing, then release the mail with `mtactl list --release`.\n";
        }
        let done = match messages {
            0 => "Nothing was imported".to_owned(),
            _ => format!("Imported {messages} message(s) with {recipients} recipient(s)"),
        };
        let held: Vec<_> = lacking
            .iter()
            .map(|(what, count)| json!({"lacks": what, "recipients": count}))
            .collect();
        let data = json!({
            "messages": messages,
            "recipients": recipients,
            "skipped": skipped,
            "held": held,
            "warning": gaps,
        });
        let message = format!("{done}. Skipped {skipped} copies of known or finished messages.");
        CommandOutput { text, data, message }
    }
}

fn open(path: &Path) -> io::Result<Reader<BufReader<File>>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("an export must be a regular file, because it is read twice"));
    }
    let (mut file, mut head) = (BufReader::new(File::open(path)?), Vec::new());
    (&mut file).take(MAIL_HEAD.len() as u64).read_to_end(&mut head)?;
    if head != MAIL_HEAD {
        return Err(io::Error::other("not a mail export, or one of a newer version"));
    }
    Ok(Reader::new(file, MAIL_HEAD, "export", MAX_MAIL_BYTES))
}

/// Reads a whole file, so that a damaged one changes nothing, and returns its summary.
fn verify(path: &Path) -> io::Result<MailSummary> {
    let (mut file, mut last) = (open(path)?, Vec::new());
    while let Some(section) = file.section()? {
        last = section;
    }
    let summary = MailSection::decode(last.as_slice()).ok().and_then(|section| section.summary);
    summary.ok_or_else(|| io::Error::other("the export has no summary"))
}
