//! `mtad --export-mail` and `--export-pickup`: write the queued mail of a stopped node to a private
//! file or directory.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::BufWriter;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, absolute};

use anyhow::{Context as _, Result, ensure};
use convoy_proto::backup::{MailSection, MailSummary};
use convoy_proto::sections::{MAIL_HEAD, Writer};
use convoy_store::salvage::export;
use prost::Message as _;

use super::pickup_files::PickupFiles;
use crate::runtime::config::versions;
use crate::runtime::open_files::raise_open_file_limit;
use crate::runtime::output::print_line;
use crate::runtime::repair;

/// The unfinished file, and the copies of the store and of one that a rebuild has set aside.
const SCRATCH_ENTRIES: [&str; 3] = ["mail", "0", "1"];

/// Exports the mail of the node that is configured in `config` to the new file `target`, or with
/// `as_pickup` to a new directory of pickup files. Returns
/// false if the configuration is rejected or something could not be read; that has been printed.
///
/// # Errors
///
/// Fails if the node is running or the file cannot be written. There is then no file.
pub fn export_mail(config: &Path, target: &Path, as_pickup: bool) -> Result<bool> {
    let (config, target) = (absolute(config)?, absolute(target)?);
    convoy_base::resources::follow_memory_limit();
    let Some(opening) = versions::open(&config, false) else {
        eprintln!("mtad: {} is refused", config.display());
        return Ok(false);
    };
    let resolve = |path: &Path| {
        fs::canonicalize(path).with_context(|| format!("cannot open {}", path.display()))
    };
    let spool = resolve(&opening.local.server.spool)?;
    let directory = resolve(target.parent().unwrap_or(&target))?;
    ensure!(!directory.starts_with(&spool), "choose a file outside the spool");
    ensure!(target.symlink_metadata().is_err(), "{} already exists", target.display());
    raise_open_file_limit();

    let mut scratch = target.clone().into_os_string();
    scratch.push(".partial");
    let scratch = Path::new(&scratch);
    let _lock = create_scratch(scratch)
        .with_context(|| format!("cannot create the directory {}", scratch.display()))?;
    let written = write(&repair::store_dir(&spool), scratch, &target, as_pickup);
    if let Err(error) = fs::remove_dir_all(scratch) {
        eprintln!("mtad: cannot remove {}: {error}", scratch.display());
    }
    let (summary, is_complete) =
        written.with_context(|| format!("cannot export the mail in {}", spool.display()))?;
    File::open(&directory)?.sync_all()?;
    print_line(describe(&summary, &target));
    if !is_complete {
        eprintln!(
            "mtad: the export is incomplete; {} message(s) are known to be missing. The file can \
             be imported, and the export of another replica may have the rest",
            summary.unreadable
        );
    }
    Ok(is_complete)
}

/// Creates a private directory in place of one that an interrupted export has left, and locks it.
fn create_scratch(scratch: &Path) -> Result<File> {
    let lock = || {
        let directory = File::open(scratch)?;
        // Some network file systems cannot lock a directory. The store's lock still applies.
        let is_used = matches!(directory.try_lock(), Err(TryLockError::WouldBlock));
        ensure!(!is_used, "another export is using it");
        Ok(directory)
    };
    if scratch.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        let _lock = lock()?;
        for entry in fs::read_dir(scratch)? {
            let name = entry?.file_name();
            let is_ours = SCRATCH_ENTRIES.iter().any(|ours| name == *ours);
            ensure!(is_ours, "it exists, and {} in it is not part of an export", name.display());
        }
        fs::remove_dir_all(scratch)?;
    }
    DirBuilder::new().mode(0o700).create(scratch)?;
    lock()
}

/// Also returns whether everything could be read.
fn write(
    store: &Path,
    scratch: &Path,
    target: &Path,
    as_pickup: bool,
) -> Result<(MailSummary, bool)> {
    let (partial, mut is_complete) = (scratch.join("mail"), true);
    let mut warn = |line: String| {
        eprintln!("mtad: {line}");
        is_complete = false;
    };
    let summary = if as_pickup {
        let mut files = PickupFiles::create(&partial)?;
        let summary = export(store, scratch, &mut |mail| files.add(&mail), &mut warn)?;
        files.finish()?;
        summary
    } else {
        let file = File::options().write(true).create_new(true).mode(0o600).open(&partial)?;
        let mut writer = Writer::new(BufWriter::new(&file), MAIL_HEAD)?;
        let mut add =
            |mail, summary| writer.section(&MailSection { mail, summary }.encode_to_vec());
        let summary = export(store, scratch, &mut |mail| add(Some(mail), None), &mut warn)?;
        add(None, Some(summary.clone()))?;
        writer.finish()?;
        file.sync_all()?;
        summary
    };
    fs::rename(&partial, target)?;
    Ok((summary, is_complete))
}

fn describe(summary: &MailSummary, target: &Path) -> String {
    let MailSummary { messages, recipients, partitions, .. } = summary;
    let present: BTreeSet<u32> = summary.replicas.iter().map(|it| it.partition).collect();
    format!(
        "mtad: exported {messages} message(s) with {recipients} recipient(s), from {} of \
         {partitions} partitions, to {}. The spool is unchanged: if you send the export, do not \
         start this node with it again",
        present.len(),
        target.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leftover_of_an_interrupted_export_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let scratch = root.path().join("queue.mail.partial");
        let running = create_scratch(&scratch).unwrap();
        fs::create_dir_all(scratch.join("0/rows")).unwrap();
        fs::write(scratch.join("mail"), "half").unwrap();
        assert!(create_scratch(&scratch).unwrap_err().to_string().contains("another export"));
        drop(running);
        drop(create_scratch(&scratch).unwrap());
        assert_eq!(fs::read_dir(&scratch).unwrap().count(), 0);
        fs::write(scratch.join("notes"), "the operator's").unwrap();
        assert!(create_scratch(&scratch).unwrap_err().to_string().contains("notes"));
        assert!(scratch.join("notes").exists());
    }
}
