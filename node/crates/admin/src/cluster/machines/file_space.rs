//! The task that measures the node's accounting files and log files on the spool's disk.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_config::settings::AcctTarget;
use convoy_proto::machine::FileSpace;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::ports::Ports;

/// How often the files are measured while the disk's use changes by less than a hundredth.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often the disk's use is compared with that at the last measurement.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of entries that are read from one directory.
const ENTRIES_MAX: usize = 100_000;

/// Keeps the sizes in the node's report up to date, until it is dropped.
pub async fn run(ports: Arc<Ports>) {
    let health = ports.meta.health();
    loop {
        let (before, next) = (health.own().disk.unwrap_or_default(), monotonic() + INTERVAL);
        let (config, spool) = (ports.runtime.config(), ports.runtime.spool());
        let measured = spawn_blocking(move || measure(&config, &spool)).await.ok().flatten();
        health.update(|report| report.file_space = measured);
        let used_bytes = || health.own().disk.unwrap_or_default().used_bytes;
        loop {
            sleep(CHECK_INTERVAL).await;
            let change = used_bytes().abs_diff(before.used_bytes);
            if monotonic() >= next || change > before.total_bytes / 100 {
                break;
            }
        }
    }
}

/// Returns `None` if the spool is gone. This function blocks.
fn measure(config: &Config, spool: &Path) -> Option<FileSpace> {
    let device = fs::metadata(spool).ok()?.dev();
    let base = Path::new(".").join(&config.server.acct_directory);
    let mut accounting = BTreeSet::new();
    for file in &config.acct_files {
        let AcctTarget::File(path) = &file.target else { continue };
        let path = base.join(path);
        let Some(stem) = path.file_stem() else { continue };
        accounting.insert(path.with_file_name(stem));
        accounting.extend(file.move_to.iter().map(|directory| base.join(directory).join(stem)));
    }
    let log = config.server.log_file.iter().map(|path| Path::new(".").join(path));
    Some(FileSpace {
        accounting_bytes: size_of_files(accounting, device),
        log_bytes: size_of_files(log, device),
    })
}

/// The space that the files on `device` take whose paths begin with one of `prefixes`.
fn size_of_files(prefixes: impl IntoIterator<Item = impl AsRef<Path>>, device: u64) -> u64 {
    let mut by_inode = HashMap::new();
    for prefix in prefixes {
        let prefix = prefix.as_ref();
        let start = prefix.file_name().map(OsStr::as_encoded_bytes).unwrap_or_default();
        let Some(entries) = prefix.parent().and_then(|it| fs::read_dir(it).ok()) else { continue };
        let entries = entries.take(ENTRIES_MAX).flatten();
        let named = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(start));
        let files = named.filter_map(|entry| entry.metadata().ok());
        let here = files.filter(|file| file.is_file() && file.dev() == device);
        by_inode.extend(here.map(|file| (file.ino(), file.blocks() * 512)));
    }
    by_inode.values().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_the_node_are_counted_and_each_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("done")).unwrap();
        let write = |name: &str| {
            fs::write(path(name), vec![7; 64 << 10]).unwrap();
            fs::File::open(path(name)).unwrap().sync_all().unwrap();
            fs::metadata(path(name)).unwrap().blocks() * 512
        };
        let rows = ["acct-2027-01-04-0000.csv", "acct2-2027-01-04-0000.csv", "done/acct-1.csv"];
        let accounting_bytes = rows.map(write).iter().sum();
        let log_bytes = write("mtad.log") + write("mtad.log.1");
        write("video.mp4");
        let here = directory.path().display();
        let config = Config::from_text(&format!(
            "acct-directory {here}\nlog-file {here}/mtad.log\n\
             <acct-file acct.csv>\n move-to {here}/done\n</acct-file>\n\
             <acct-file acct2.csv>\n</acct-file>\n"
        ));
        let measured = measure(&config.unwrap(), directory.path());
        assert_eq!(measured, Some(FileSpace { accounting_bytes, log_bytes }));
        assert_eq!(size_of_files([path("acct")], u64::MAX), 0, "the files are on another disk");
    }
}
