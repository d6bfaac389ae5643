//! Replica-to-replica transfer of accounting files, used to repair a damaged file from a good copy.
//!
//! The receiver states the length and checksum that it expects, and the sender verifies its own
//! file against them before sending anything. The receiver overwrites its file in place, because
//! the file writer may be appending to it and other processes may be tailing it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::disk::{Disk as _, SystemDisk};
use super::integrity::ListedFile;
use crate::wire;
use crate::wire::accounting_files_client::AccountingFilesClient;
pub use crate::wire::accounting_files_server::AccountingFilesServer;

/// How long a replica may take to accept the call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a replica may take to send a chunk. It verifies the whole file before sending the first
/// one.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a replica did not supply a file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The replica is at least as up to date as this node, but its copy is missing or damaged.
    #[error("the replica has no good copy")]
    NoCopy,
    /// A temporary failure: the replica may supply the file later.
    #[error("{0}")]
    Failed(String),
}

impl From<Status> for FetchError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::NotFound => Self::NoCopy,
            Code::Unimplemented => {
                Self::Failed("the replica's version does not support file transfer".to_owned())
            }
            _ => Self::Failed(status.message().to_owned()),
        }
    }
}

fn failed(error: impl std::fmt::Display) -> FetchError {
    FetchError::Failed(error.to_string())
}

/// Overwrites `file` with the copy from the replica at `channel`. `applied` is the index of the
/// last entry in this node's files.
pub(crate) async fn fetch(
    channel: Channel,
    file: &ListedFile,
    applied: u64,
) -> Result<(), FetchError> {
    let request = wire::FetchRequest {
        path: file.series.clone(),
        name: file.name.clone(),
        length_bytes: file.length_bytes,
        checksum: file.checksum.ok_or(FetchError::NoCopy)?,
        applied,
    };
    let mut client = AccountingFilesClient::new(channel);
    let mut chunks =
        timeout(CALL_TIMEOUT, client.fetch(request)).await.map_err(failed)??.into_inner();
    let (mut at, mut opened) = (0, None);
    while let Some(chunk) = timeout(CHUNK_TIMEOUT, chunks.message()).await.map_err(failed)?? {
        let end = at + chunk.bytes.len() as u64;
        if end > file.length_bytes {
            return Err(failed("the replica sent more data than requested"));
        }
        let (file, target) = (file.clone(), opened.take());
        let writing = spawn_blocking(move || write(&file, target, at, &chunk.bytes));
        opened = Some(writing.await.map_err(failed)?.map_err(failed)?);
        at = end;
    }
    if at == file.length_bytes {
        Ok(())
    } else {
        Err(failed("the replica sent only part of the file"))
    }
}

/// Writes one chunk, and syncs after the last one. A finished file that has been removed in the
/// meantime is not recreated.
fn write(file: &ListedFile, opened: Option<File>, at: u64, bytes: &[u8]) -> io::Result<File> {
    let open = || {
        if file.is_open {
            SystemDisk.pad(&file.path, 0, file.mode)?;
        }
        OpenOptions::new().write(true).open(&file.path)
    };
    let target = opened.map_or_else(open, Ok)?;
    target.write_all_at(bytes, at)?;
    if at + bytes.len() as u64 == file.length_bytes {
        target.sync_data()?;
    }
    Ok(target)
}
