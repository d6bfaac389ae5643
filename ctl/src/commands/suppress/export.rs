//! The `suppress list` and `suppress export` commands.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use convoy_proto::objects::Suppression;
use serde_json::json;

use super::entry;
use super::entry::{counted, list_name};
use super::transfer::{Download, MAX_ENTRIES};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::new_file::NewFile;
use crate::output::{CommandOutput, Output};
use crate::progress::Progress;

/// Prints up to `maxitems` entries, or all if that is 0. In text, each page is a table.
pub(super) async fn list(mut download: Download, output: &Output, maxitems: u64) -> CommandStatus {
    let mut items = output.items("entry");
    let (limit, mut shown) = (if maxitems == 0 { u64::MAX } else { maxitems }, 0);
    while shown < limit {
        let size = u32::try_from(limit - shown).unwrap_or(u32::MAX).min(MAX_ENTRIES);
        let entries = match download.next_selected(size).await {
            Ok(Some(entries)) => entries,
            Ok(None) => break,
            Err(status) if shown > 0 && output.is_machine_readable() => {
                let fault = Error::from(status).to_string();
                output.raw(&items.end(&json!({}), Some(&fault)))?;
                return Err(Error::Found(fault));
            }
            Err(status) => return Err(status.into()),
        };
        shown += entries.len() as u64;
        output.raw(&if output.is_machine_readable() {
            entries.iter().map(|entry| items.next(&entry::selected_data(entry))).collect()
        } else {
            entry::table(&entries)
        })?;
    }
    let end = match download.continues_after() {
        after if output.is_machine_readable() => {
            items.end(&json!({"more": after.is_some(), "after": after.unwrap_or_default()}), None)
        }
        Some(after) => format!("More entries follow: add --after {}\n", plain(&after)),
        None if shown == 0 => format!("No entries found on {}.\n", list_name(&download.tenant)),
        None => String::new(),
    };
    Ok(output.raw(&end)?)
}

pub(super) async fn export(
    mut download: Download,
    output: &Output,
    file: Option<PathBuf>,
) -> CommandStatus {
    let Some(path) = file.filter(|file| file != Path::new("-")) else {
        if output.is_machine_readable() {
            download.filter.since_ms = Some(0);
            return list(download, output, 0).await;
        }
        return write_csv(&mut download, &mut io::stdout(), |_| {}).await.map(drop);
    };
    let written = write_file(&mut download, &path).await?;
    let list = list_name(&download.tenant);
    let message = format!("Wrote {} from {list} to {}.", written.text(), path.display());
    let data = json!({"file": path.to_string_lossy(), "entries": written.entries});
    Ok(output.answer(&CommandOutput { text: String::new(), data, message })?)
}

pub(super) async fn export_all(
    connection: Connection,
    output: &Output,
    directory: &Path,
) -> CommandStatus {
    if directory == Path::new("-") {
        return Err(Error::Local("--all-lists needs a directory".to_owned()));
    }
    std::fs::create_dir_all(directory).map_err(|error| Error::file(directory, error))?;
    let (mut text, mut files) = (String::new(), Vec::new());
    for tenant in super::removal::lists(&connection).await? {
        let name = if tenant.is_empty() { "global".to_owned() } else { format!("tenant-{tenant}") };
        let path = directory.join(format!("{}.csv", name.replace('/', "-")));
        let mut download = Download::new(connection.clone(), tenant.clone(), String::new());
        let written = write_file(&mut download, &path).await?;
        text += &plain(&format!("{}: {}", path.display(), written.text()));
        text.push('\n');
        files.push(
            json!({"file": path.to_string_lossy(), "tenant": tenant, "entries": written.entries}),
        );
    }
    let message = format!("Wrote {} list(s).", files.len());
    Ok(output.answer(&CommandOutput { text, data: json!({"list": files}), message })?)
}

async fn write_file(download: &mut Download, path: &Path) -> Result<Written, Error> {
    let failed = |error: io::Error| Error::file(path, error);
    let (mut file, mut progress) = (NewFile::create(path).map_err(failed)?, Progress::new());
    let report = move |count| progress.update(|| format!("{} written", counted(count)));
    let written = match write_csv(download, &mut file, report).await {
        Err(Error::Output(error)) => Err(failed(error)),
        written => written,
    }?;
    file.commit().map_err(failed)?;
    Ok(written)
}

/// The size of an export. An address can have several entries.
#[derive(Default)]
struct Written {
    addresses: u64,
    entries: u64,
}

impl Written {
    /// Counts a page. The entries of an address are adjacent, and on one page.
    fn add(&mut self, page: &[Suppression]) {
        self.addresses += page.chunk_by(|a, b| a.address == b.address).count() as u64;
        self.entries += page.len() as u64;
    }

    fn text(&self) -> String {
        let addresses = counted(self.addresses);
        if self.entries == self.addresses {
            return addresses;
        }
        format!("{addresses} ({} entries)", self.entries)
    }
}

/// Writes a list, and reports the number of addresses after each page.
async fn write_csv(
    download: &mut Download,
    out: &mut impl Write,
    mut report: impl FnMut(u64),
) -> Result<Written, Error> {
    let (mut text, mut written) = (entry::CSV_HEADER.to_owned(), Written::default());
    while let Some(entries) = download.next(MAX_ENTRIES).await? {
        entries.iter().for_each(|entry| entry::push_csv(&mut text, entry));
        out.write_all(text.as_bytes())?;
        text.clear();
        written.add(&entries);
        report(written.addresses);
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_with_two_entries_counts_once() {
        let entry = |address: &str| Suppression { address: address.into(), ..Default::default() };
        let mut written = Written::default();
        written.add(&["a@x"].map(entry));
        assert_eq!(written.text(), "1 address");
        written.add(&["b@x", "b@x", "c@x"].map(entry));
        assert_eq!(written.text(), "3 addresses (4 entries)");
    }
}
