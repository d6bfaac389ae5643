//! The log file and its rotation to `log.1` … `log.N`. The current time is passed as an argument.

use std::ffi::OsString;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_config::settings::{LogFormat, Server};
use convoy_state::durable;
use jiff::civil::Date;
use tracing::Level;

use super::json;

/// The log's destination, format and rotation settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// `log-file`; `None` means standard error.
    pub path: Option<PathBuf>,
    /// `log-format`.
    pub format: LogFormat,
    /// `log-rotate`: the number of old files to keep. 0 means that mtad does not rotate the log.
    pub kept: u32,
    /// `log-auto-rotation`: rotate at midnight, local time.
    pub at_midnight: bool,
    /// `log-file-world-readable`.
    pub world_readable: bool,
}

impl LogSettings {
    /// Takes the settings from the server configuration.
    #[must_use]
    pub fn of(server: &Server) -> Self {
        Self {
            path: server.log_file.clone(),
            format: server.log_format,
            kept: server.log_rotate,
            at_midnight: server.log_auto_rotation,
            world_readable: server.log_world_readable,
        }
    }
}

/// An open log.
pub(super) struct Target {
    settings: LogSettings,
    sink: Sink,
    /// The date of the lines in the current file.
    day: Date,
    /// The second for which `stamp` caches the formatted time.
    stamped: u64,
    stamp: String,
}

enum Sink {
    File(BufWriter<File>),
    StandardError,
}

impl Target {
    /// Opens the log. A file that was last written on an earlier day is rotated at the first line.
    pub(super) fn open(settings: LogSettings, now: Timestamp) -> io::Result<Self> {
        let today = now.local().date();
        let (sink, day) = match &settings.path {
            None => (Sink::StandardError, today),
            Some(path) => {
                let day = last_written(path).unwrap_or(today);
                (Sink::File(open(path, settings.world_readable)?), day)
            }
        };
        Ok(Self { settings, sink, day, stamped: u64::MAX, stamp: String::new() })
    }

    /// Writes one line; it may stay in a buffer until [`Self::flush`].
    pub(super) fn write(&mut self, at: Timestamp, level: Level, text: &str) -> io::Result<()> {
        match self.settings.format {
            LogFormat::Text => self.write_text(at, text),
            LogFormat::Json => self.write_json(&json::line(at, level, text)),
        }
    }

    /// Writes the line with one call, so that other output cannot land inside the object.
    fn write_json(&mut self, line: &str) -> io::Result<()> {
        match &mut self.sink {
            Sink::File(file) => file.write_all(line.as_bytes()),
            Sink::StandardError => io::stderr().write_all(line.as_bytes()),
        }
    }

    fn write_text(&mut self, at: Timestamp, text: &str) -> io::Result<()> {
        if self.stamped != at.as_secs() {
            self.stamped = at.as_secs();
            self.stamp = at.local().strftime("%Y-%m-%d %H:%M:%S").to_string();
        }
        match &mut self.sink {
            Sink::File(file) => writeln!(file, "{} {text}", self.stamp),
            Sink::StandardError => writeln!(io::stderr(), "{} {text}", self.stamp),
        }
    }

    /// Flushes the buffer.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.sink {
            Sink::File(file) => file.flush(),
            Sink::StandardError => Ok(()),
        }
    }

    /// Rotates the log if automatic rotation is on and `now` is on a later day than the lines in
    /// the file.
    pub(super) fn rotate_at_midnight(&mut self, now: Timestamp) -> io::Result<()> {
        let today = now.local().date();
        // A day in the future came from a wrong clock, and must not suspend rotation.
        if today.tomorrow().is_ok_and(|tomorrow| tomorrow < self.day) {
            self.day = today;
        }
        if today <= self.day {
            return Ok(());
        }
        self.day = today;
        if self.settings.at_midnight && self.settings.kept > 0 {
            return self.rotate();
        }
        Ok(())
    }

    /// Rotates the log unconditionally.
    pub(super) fn rotate(&mut self) -> io::Result<()> {
        let Some(path) = self.settings.path.clone() else { return Ok(()) };
        self.flush()?;
        shift(&path, self.settings.kept)?;
        self.reopen()
    }

    /// Opens the file again by its name. On error, nothing changes.
    pub(super) fn reopen(&mut self) -> io::Result<()> {
        if let Some(path) = &self.settings.path {
            self.sink = Sink::File(open(path, self.settings.world_readable)?);
        }
        Ok(())
    }

    /// Applies new settings. On error, nothing changes.
    pub(super) fn configure(&mut self, settings: LogSettings, now: Timestamp) -> io::Result<()> {
        if settings == self.settings {
            return Ok(());
        }
        // A failure to flush the old file must not prevent the switch to the new one.
        let _lost = self.flush();
        *self = Self::open(settings, now)?;
        Ok(())
    }
}

fn last_written(path: &Path) -> Option<Date> {
    let metadata = std::fs::metadata(path).ok().filter(|m| m.len() > 0)?;
    let age = metadata.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(Timestamp(u64::try_from(age.as_millis()).ok()?).local().date())
}

fn open(path: &Path, world_readable: bool) -> io::Result<BufWriter<File>> {
    let mode = if world_readable { 0o644 } else { 0o640 };
    let with_path = |error: io::Error| {
        io::Error::new(error.kind(), format!("log-file {}: {error}", path.display()))
    };
    // Create the directory if needed, as for accounting files and the store.
    // The log is not synced, but markers and accounting files may share its directory.
    durable::create_directory(path.parent().unwrap_or(path), 0o777).map_err(with_path)?;
    let file =
        OpenOptions::new().append(true).create(true).mode(mode).open(path).map_err(with_path)?;
    // This fails if another user owns the file, which is no reason not to write to it.
    let _not_ours = file.set_permissions(Permissions::from_mode(mode));
    Ok(BufWriter::with_capacity(64 * 1024, file))
}

/// Renames `path.N-1` to `path.N`, overwriting it, and so on down to `path` itself.
fn shift(path: &Path, kept: u32) -> io::Result<()> {
    for number in (1..=kept).rev() {
        let from = if number == 1 { path.to_owned() } else { numbered(path, number - 1) };
        match std::fs::rename(&from, numbered(path, number)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name: OsString = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    PathBuf::from(name)
}
