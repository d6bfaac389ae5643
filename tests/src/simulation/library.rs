//! Compiles the library that a simulation preloads.

use std::path::PathBuf;

use anyhow::Result;

use crate::node::program;
use crate::programs::run;
use crate::shim::Shim;

macro_rules! sources {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("library/", $name)))),*] };
}

const SOURCES: &[(&str, &str)] = &sources![
    "buffers.c",
    "control.c",
    "descriptors.c",
    "machine.c",
    "netlink.c",
    "network.c",
    "polling.c",
    "processes.c",
    "scheduler.c",
    "sockets.c",
    "tcp.c",
    "threads.c",
    "world.h"
];
/// The library calls its own functions, and never enters the dynamic loader to bind one.
const OPTIONS: &str = "-std=gnu2x -shared -fPIC -O2 -g -Wall -Wextra -Werror -fvisibility=hidden \
                       -U_FORTIFY_SOURCE -Wl,-Bsymbolic -Wl,-z,now";

/// The compiled library. It is kept beside the programs, under a name that depends on its source.
#[derive(Clone, Debug)]
pub struct Library(PathBuf);

impl Library {
    /// Compiles the library, unless it exists.
    ///
    /// # Errors
    ///
    /// Fails if there is no C compiler, or compilation fails.
    pub async fn build() -> Result<Self> {
        let all: String =
            SOURCES.iter().map(|(_, text)| *text).chain([OPTIONS, Shim::SOURCE]).collect();
        let path = program(&format!("simulation-{:08x}.so", crc32fast::hash(all.as_bytes())));
        if path.exists() {
            return Ok(Self(path));
        }
        let directory = tempfile::tempdir_in(program(""))?;
        let within = |name: &str| directory.path().join(name).display().to_string();
        let (output, mut files) = (within("library"), Vec::new());
        for (name, text) in SOURCES {
            std::fs::write(within(name), text)?;
            files.extend(name.ends_with(".c").then(|| within(name)));
        }
        let words = OPTIONS.split(' ').chain(["-o", &output]);
        run("cc", &Vec::from_iter(words.chain(files.iter().map(String::as_str)))).await?;
        let library = Self(path);
        std::fs::rename(Shim::build(directory.path())?.path(), library.shim())?;
        std::fs::rename(output, &library.0)?;
        Ok(library)
    }

    /// The library for the faults of disks and clocks, which would take a twentieth of each run to
    /// compile.
    pub(super) fn shim(&self) -> PathBuf {
        self.0.with_extension("shim.so")
    }

    /// The argument of `env` that preloads it.
    pub(super) fn preload(&self) -> String {
        format!("LD_PRELOAD={}", self.0.display())
    }
}
