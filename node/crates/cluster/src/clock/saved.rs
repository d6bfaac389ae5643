//! The file `SPOOL/clock`, in which a node remembers its time, and the boot that it belongs to.
//!
//! The file is one line of numbers with a checksum. It is synced, because it is needed most after a
//! power cut. If it is damaged, the node warns and starts without it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use convoy_base::clock::{Skipped, Timestamp};
use convoy_state::durable;

use super::keeper::Memory;

/// The path of the file.
pub(super) fn path(spool: &Path) -> PathBuf {
    spool.join("clock")
}

/// The kernel's id of the current boot.
pub(super) fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// The time since boot. Unlike the monotonic clock, it includes the time spent suspended.
pub(super) fn uptime() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split(' ').next()?.parse().ok()?).ok()
}

/// Reads the remembered time and the id of its boot.
pub(super) fn read(path: &Path) -> Option<(Memory, String)> {
    let problem = match std::fs::read_to_string(path).map(|text| parse(&text)) {
        Ok(Some(saved)) => return Some(saved),
        Ok(None) => "the file is damaged".to_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => error.to_string(),
    };
    tracing::warn!(
        "cannot read {}: {problem}; the node may not notice that its clock has jumped",
        path.display()
    );
    None
}

fn parse(text: &str) -> Option<(Memory, String)> {
    let (line, checksum) = text.trim_end().rsplit_once(' ')?;
    if checksum.parse() != Ok(crc32fast::hash(line.as_bytes())) {
        return None;
    }
    let (boot, numbers) = line.split_once(' ')?;
    let numbers: Vec<u64> = numbers.split(' ').map(|n| n.parse().ok()).collect::<Option<_>>()?;
    let [time, steady, is_agreed, from, length] = numbers[..] else { return None };
    let memory = Memory {
        time: Timestamp(time),
        steady: Duration::from_millis(steady),
        is_agreed: is_agreed != 0,
        skipped: Skipped { from: Timestamp(from), length: Duration::from_millis(length) },
    };
    Some((memory, boot.to_owned()))
}

/// Replaces the file. Blocks on disk I/O.
pub(super) fn write(path: &Path, memory: Memory, boot: &str) -> io::Result<()> {
    let line = format!(
        "{boot} {} {} {} {} {}",
        memory.time.0,
        memory.steady.as_millis(),
        u8::from(memory.is_agreed),
        memory.skipped.from.0,
        memory.skipped.length.as_millis()
    );
    let text = format!("{line} {}\n", crc32fast::hash(line.as_bytes()));
    durable::replace(path, 0o666, &[text.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_read_back_unless_the_file_is_damaged() {
        let spool = tempfile::tempdir().unwrap();
        let path = path(spool.path());
        assert_eq!(read(&path), None);
        let memory = Memory {
            time: Timestamp(1_800_000_000_000),
            steady: Duration::from_millis(1234),
            is_agreed: true,
            skipped: Skipped { from: Timestamp(5), length: Duration::from_secs(6) },
        };
        write(&path, memory, "boot").unwrap();
        assert_eq!(read(&path), Some((memory, "boot".to_owned())));
        let text = std::fs::read_to_string(&path).unwrap();
        for damaged in [text.replacen("18", "19", 1), text[..20].to_owned(), String::new()] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(read(&path), None);
        }
    }
}
