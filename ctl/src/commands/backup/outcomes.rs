//! Copies the table of outcomes between a cluster and the sections of a backup file.

use std::io::Write;

use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::backup::{Count, ExportOutcomesRequest, ImportOutcomesRequest};
use tonic::Code;

use super::lists::{ListWriter, MAX_SECTION_BYTES, Sections};
use crate::client::Connection;
use crate::error::Error;

/// What a backup has of the table.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) blocks: u64,
    /// Why outcomes may be missing; empty if there is no reason.
    pub(super) warning: String,
}

pub(super) fn count(items: u64) -> Count {
    Count { key: "outcomes".to_owned(), name: "blocks of report data".to_owned(), items }
}

pub(super) async fn save(
    connection: Connection,
    writer: &mut ListWriter<impl Write>,
) -> Result<Saved, Error> {
    let mut client = BackupsClient::new(connection).max_decoding_message_size(MAX_SECTION_BYTES);
    let (mut request, mut saved) = (ExportOutcomesRequest::default(), Saved::default());
    loop {
        let reply = match client.export_outcomes(request).await {
            // The other state must be saved even if no replica of the table answers.
            Err(status) if status.code() == Code::Unavailable && saved.blocks == 0 => {
                let warning = format!("none was saved: {}", status.message());
                return Ok(Saved { blocks: 0, warning });
            }
            reply => reply?.into_inner(),
        };
        if saved.warning.is_empty() {
            saved.warning = reply.warning;
        }
        let page = reply.page.unwrap_or_default();
        saved.blocks += page.blocks.len() as u64;
        writer.outcomes(page)?;
        if reply.next_page_token.is_empty() {
            return Ok(saved);
        }
        request = ExportOutcomesRequest { page_token: reply.next_page_token };
    }
}

/// The count of a restore, with the reason if it is below that of the backup.
fn restored_count(restored: u64, saved: u64) -> Count {
    let mut count = count(restored);
    if restored < saved {
        let rest = saved - restored;
        count.name = format!("{} ({rest} more have expired or were already present)", count.name);
    }
    count
}

/// Imports the remaining sections, and counts the blocks that changed.
pub(super) async fn restore(
    connection: Connection,
    mut sections: Sections,
) -> Result<Count, Error> {
    let failed =
        |why: &str| Error::Local(format!("The restore of the report data is incomplete: {why}"));
    let (mut client, mut restored, mut begins) = (BackupsClient::new(connection), 0, true);
    let mut saved = 0;
    while let Some(page) = sections.next_outcomes().map_err(|error| failed(&error.to_string()))? {
        saved += page.blocks.len() as u64;
        let reply =
            client.import_outcomes(ImportOutcomesRequest { page: Some(page), begins }).await;
        restored += reply.map_err(|status| failed(status.message()))?.into_inner().restored;
        begins = false;
    }
    Ok(restored_count(restored, saved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_that_were_not_restored_are_explained() {
        assert_eq!(restored_count(357, 357), count(357));
        let part = restored_count(250, 357);
        assert_eq!(part.items, 250);
        assert!(part.name.contains("107 more have expired"), "{part:?}");
    }
}
