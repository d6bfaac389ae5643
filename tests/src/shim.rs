//! Fault injection with `LD_PRELOAD`: slow and hung disks, failing fsyncs, power cuts and clock
//! jumps. The library (`shim.c`) is preloaded into a node and controlled through files. A second
//! one (`trace.c`) records what the node does to its files, for crash images.

mod image;
mod trace;

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

pub use self::image::{Image, Lost};
pub use self::trace::{SyncCall, Trace};

/// The offsets of the values in the control file.
const DELAY: u64 = 0;
const FAILURES: u64 = 8;
const WALL: u64 = 16;
const HANGING: u64 = 24;
const HANGING_PREFIX: u64 = 32;
const MAX_PREFIX_BYTES: usize = 1024;
const SLOW_SUFFIX: u64 = HANGING_PREFIX + MAX_PREFIX_BYTES as u64;
const MAX_SUFFIX_BYTES: usize = 16;
const CONTROL: usize = SLOW_SUFFIX as usize + MAX_SUFFIX_BYTES;

/// A day, in the unit of [`Control::shift_wall`].
pub const DAY_MS: i64 = 86_400_000;

/// The environment variable that sets a constant fsync delay, in microseconds.
pub const ALWAYS_SLOW: &str = "CHAOS_DELAY_US";

/// The files in a node's directory that a power cut leaves alone: the harness's own files and the
/// logs.
const EXEMPT_FILES: [&str; 6] =
    ["config", "stderr", "mtad.log", "mtad.sock", "chaos-control", "chaos-synced"];

/// The compiled library.
#[derive(Clone, Debug)]
pub struct Shim {
    library: PathBuf,
    tracer: Option<PathBuf>,
}

impl Shim {
    pub(crate) const SOURCE: &str = include_str!("shim/shim.c");
    /// The environment variable that names a library which is compiled already.
    pub(crate) const COMPILED: &str = "CHAOS_LIBRARY";

    /// Builds the library with the system's C compiler.
    ///
    /// # Errors
    ///
    /// Fails if there is no compiler or compilation fails.
    pub fn build(directory: &Path) -> Result<Self> {
        let library = match std::env::var_os(Self::COMPILED) {
            Some(compiled) => compiled.into(),
            None => compile(&directory.join("shim.c"), Self::SOURCE)?,
        };
        Ok(Self { library, tracer: None })
    }

    /// The compiled library.
    pub(crate) fn path(&self) -> &Path {
        &self.library
    }

    /// Like [`Self::build`], but each node also writes a [`Trace`]. Its writes cannot hang, and
    /// [`Trace::image`] takes the place of [`cut_power`].
    ///
    /// # Errors
    ///
    /// As [`Self::build`].
    pub fn build_tracing(directory: &Path) -> Result<Self> {
        let tracer = compile(&directory.join("trace.c"), include_str!("shim/trace.c"))?;
        Ok(Self { tracer: Some(tracer), ..Self::build(directory)? })
    }

    /// The environment variables that add `delay` to every fsync of a program.
    #[must_use]
    pub fn always_slow(&self, delay: Duration) -> [(&'static str, String); 2] {
        let library = self.library.display().to_string();
        [("LD_PRELOAD", library), (ALWAYS_SLOW, delay.as_micros().to_string())]
    }

    /// The environment variables that preload the library into the node in `directory`.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn environment(&self, directory: &Path) -> Result<Vec<(String, String)>> {
        let control = directory.join("chaos-control");
        if !control.exists() {
            fs::write(&control, [0; CONTROL])?;
        }
        // The library of a simulation comes last, and so takes the place of the kernel.
        let inherited = std::env::var_os("LD_PRELOAD").map(PathBuf::from);
        let libraries = self.tracer.iter().chain([&self.library]).chain(&inherited);
        let libraries = std::env::join_paths(libraries)?;
        let pairs = [
            ("LD_PRELOAD", libraries.into()),
            ("CHAOS_TRACE", trace::path(directory)),
            ("CHAOS_CONTROL", control),
            ("CHAOS_SYNCED", directory.join("chaos-synced")),
        ];
        Ok(pairs.map(|(name, path)| (name.to_owned(), path.display().to_string())).to_vec())
    }

    /// Control over a node that is yet to start in `directory`, which is created if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn control(&self, directory: &Path) -> Result<Control> {
        fs::create_dir_all(directory)?;
        self.environment(directory)?;
        Control::of(directory)
    }
}

fn compile(source: &Path, text: &str) -> Result<PathBuf> {
    let library = source.with_extension("so");
    fs::write(source, text)?;
    let output = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"])
        .args([&library, source])
        .arg("-ldl")
        .output()
        .context("cannot run the C compiler")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(library)
}

/// The calls that block on a hung disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hang {
    /// `fsync` and `fdatasync`.
    Syncs = 1,
    /// Those, and every write.
    SyncsAndWrites = 3,
}

/// Control over the disk and the clock of a node that was started with the library. Its
/// settings outlast a restart of the node.
#[derive(Debug)]
pub struct Control {
    file: File,
    directory: PathBuf,
}

impl Control {
    /// Opens the control file of the node in `directory`.
    ///
    /// # Errors
    ///
    /// Fails if the node was not started with the library.
    pub fn of(directory: &Path) -> Result<Self> {
        let path = directory.join("chaos-control");
        let file = File::options()
            .write(true)
            .open(path)
            .context("the node was not started with the fault injection library")?;
        Ok(Self { file, directory: directory.canonicalize()? })
    }

    /// Adds `delay` to every fsync from now on.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn slow(&self, delay: Duration) -> Result<()> {
        self.slow_files(delay, "")
    }

    /// Like [`Self::slow`], only for the files whose path ends with `suffix`.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn slow_files(&self, delay: Duration, suffix: &str) -> Result<()> {
        ensure!(suffix.len() < MAX_SUFFIX_BYTES, "the suffix is too long");
        self.file.write_all_at(&[suffix.as_bytes(), &[0]].concat(), SLOW_SUFFIX)?;
        let micros = u64::try_from(delay.as_micros())?;
        Ok(self.file.write_all_at(&micros.to_ne_bytes(), DELAY)?)
    }

    /// Makes the next `syncs` fsyncs fail with an I/O error.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn fail(&self, syncs: u64) -> Result<()> {
        Ok(self.file.write_all_at(&syncs.to_ne_bytes(), FAILURES)?)
    }

    /// Blocks these calls until [`Self::release`], on the files in the node's directory whose
    /// relative path starts with `prefix`: `""` for all, `"spool"`, or `"acct"` for `acct*.csv`.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn hang(&self, calls: Hang, prefix: &str) -> Result<()> {
        let prefix = [self.directory.join(prefix).as_os_str().as_bytes(), &[0]].concat();
        ensure!(prefix.len() <= MAX_PREFIX_BYTES, "the path is too long");
        self.file.write_all_at(&prefix, HANGING_PREFIX)?;
        Ok(self.file.write_all_at(&(calls as u64).to_ne_bytes(), HANGING)?)
    }

    /// Lets the blocked calls continue.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn release(&self) -> Result<()> {
        Ok(self.file.write_all_at(&0_u64.to_ne_bytes(), HANGING)?)
    }

    /// Offsets the wall clock by `ms` milliseconds. The monotonic clock is not affected.
    ///
    /// # Errors
    ///
    /// Fails if the control file cannot be written.
    pub fn shift_wall(&self, ms: i64) -> Result<()> {
        Ok(self.file.write_all_at(&ms.to_ne_bytes(), WALL)?)
    }
}

/// The data lost in a simulated power cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The number of truncated files.
    pub files: usize,
    /// The number of discarded bytes.
    pub bytes: u64,
}

/// Simulates a power cut by truncating every file of a stopped node to its last synced length.
///
/// # Errors
///
/// Fails if a file cannot be read or truncated.
pub fn cut_power(directory: &Path) -> Result<Loss> {
    let log = fs::read(directory.join("chaos-synced"))
        .context("the node was not started with the fault injection library")?;
    let mut synced = HashMap::new();
    for record in log.as_chunks::<24>().0 {
        let word = |n: usize| record[n * 8..].first_chunk().map_or(0, |b| u64::from_ne_bytes(*b));
        synced.insert((word(0), word(1)), word(2));
    }
    let mut loss = Loss::default();
    cut_below(directory, &synced, &mut loss)?;
    Ok(loss)
}

fn cut_below(directory: &Path, synced: &HashMap<(u64, u64), u64>, loss: &mut Loss) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let meta = entry.metadata()?;
        let ours = EXEMPT_FILES.iter().any(|name| entry.file_name() == *name);
        if meta.is_dir() {
            cut_below(&entry.path(), synced, loss)?;
        } else if meta.is_file() && !ours {
            let kept = synced.get(&(meta.dev(), meta.ino())).copied().unwrap_or(0);
            if meta.len() > kept {
                loss.files += 1;
                loss.bytes += meta.len() - kept;
                File::options().write(true).open(entry.path())?.set_len(kept)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script with the library preloaded, as a stand-in for a node.
    pub(super) fn shell(shim: &Shim, directory: &Path, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-c", script])
            .envs(shim.environment(directory).unwrap())
            .current_dir(directory)
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[test]
    fn unsynced_data_is_lost_in_a_power_cut() {
        let directory = tempfile::tempdir().unwrap();
        let build = tempfile::tempdir().unwrap();
        let shim = Shim::build(build.path()).unwrap();
        let path = directory.path();
        let script = "printf one > a; sync a; printf two >> a; printf b > b; printf c > config";
        shell(&shim, path, script);
        assert_eq!(cut_power(path).unwrap(), Loss { files: 2, bytes: 4 });
        assert_eq!(fs::read_to_string(path.join("a")).unwrap(), "one");
        assert_eq!(fs::read_to_string(path.join("b")).unwrap(), "");
        assert_eq!(fs::read_to_string(path.join("config")).unwrap(), "c");
    }

    #[test]
    fn only_the_chosen_calls_on_the_chosen_files_hang() {
        let directory = tempfile::tempdir().unwrap();
        let shim = Shim::build(directory.path()).unwrap();
        let path = directory.path();
        let control = shim.control(path).unwrap();
        let script = "for call in 'sync acct' 'dd status=none if=shim.c of=acct' 'sync other'; do \
                      timeout 1 $call; echo $?; done";
        shell(&shim, path, "touch acct other");
        control.hang(Hang::Syncs, "acct").unwrap();
        assert_eq!(shell(&shim, path, script), "124\n0\n0\n");
        control.hang(Hang::SyncsAndWrites, "acct").unwrap();
        assert_eq!(shell(&shim, path, script), "124\n124\n0\n");
        control.release().unwrap();
        assert_eq!(shell(&shim, path, script), "0\n0\n0\n");
    }

    #[test]
    fn fsync_failures_and_clock_jumps_are_injected() {
        let directory = tempfile::tempdir().unwrap();
        let build = tempfile::tempdir().unwrap();
        let shim = Shim::build(build.path()).unwrap();
        let path = directory.path();
        shim.environment(path).unwrap();
        let control = Control::of(path).unwrap();
        control.fail(1).unwrap();
        control.shift_wall(-365 * DAY_MS).unwrap();
        let script = "printf a > a; sync a 2>&- || echo fails; sync a && echo works; date +%Y";
        let said = shell(&shim, path, script);
        let years = said.strip_prefix("fails\nworks\n").unwrap().trim().parse::<u32>().unwrap();
        let now = shell(&shim, build.path(), "date +%Y").trim().parse::<u32>().unwrap();
        assert_eq!(years, now - 1);
    }
}
