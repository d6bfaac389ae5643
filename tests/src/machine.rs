//! Clean Debian machines that run systemd, for tests of installed packages. `tests/machine.sh`
//! starts each as a container, and removes it when this process drops it or is killed.

use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::programs::{tools, try_run};

/// A booted machine.
#[derive(Debug)]
pub struct Machine {
    script: Child,
    /// The process id of the machine's systemd.
    init: String,
}

impl Machine {
    /// Boots a machine in the network namespace that the command prefix `namespace` enters. Its
    /// console goes to a file in `directory`.
    ///
    /// # Errors
    ///
    /// Fails if the base system is missing or does not start.
    pub fn boot(
        directory: &Path,
        namespace: &[String],
        host_name: &str,
        name_server: IpAddr,
    ) -> Result<Self> {
        let root = tools().join("base-system");
        ensure!(root.exists(), "{} is missing: `make test-external` creates it", root.display());
        let console = directory.join(format!("{host_name}.console"));
        let (program, arguments) = namespace.split_first().context("no namespace was given")?;
        let mut script = Command::new(program)
            .args(arguments)
            .arg(crate::package_directory().join("machine.sh"))
            .arg(root)
            .args([host_name, &name_server.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(&console)?)
            // The script must outlive a signal to the test's process group, to clean up.
            .process_group(0)
            .spawn()?;
        let output = script.stdout.take().context("the script has no standard output")?;
        let init = BufReader::new(output).lines().next().transpose()?.unwrap_or_default();
        let machine = Self { script, init };
        let console = std::fs::read_to_string(console).unwrap_or_default();
        ensure!(!machine.init.is_empty(), "{host_name} did not boot:\n{console}");
        Ok(machine)
    }

    /// The path at which this process reaches a file of the machine. It must not lead through an
    /// absolute symbolic link.
    #[must_use]
    pub fn path(&self, absolute: &str) -> PathBuf {
        format!("/proc/{}/root{absolute}", self.init).into()
    }

    /// Runs a shell command as root, in the environment of a new login. Returns whether it
    /// succeeded, and its standard output followed by its standard error.
    ///
    /// # Errors
    ///
    /// Fails if `nsenter` cannot be started.
    pub async fn try_run(&self, command: &str) -> Result<(bool, String)> {
        let enter = ["--target", &self.init, "--all"];
        let login = ["/usr/bin/env", "-i", "HOME=/root", "/bin/bash", "--login", "-c", command];
        try_run("nsenter", &[&enter[..], &login].concat()).await
    }

    /// Like [`Self::try_run`], for a command that must succeed.
    ///
    /// # Errors
    ///
    /// Fails if the command does; the error contains its output.
    pub async fn run(&self, command: &str) -> Result<String> {
        let (success, output) = self.try_run(command).await?;
        ensure!(success, "`{command}` failed:\n{output}");
        Ok(output)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // `wait` closes the script's standard input, which stops the machine. If waiting fails,
        // there is no process left to stop.
        let _ = self.script.wait();
    }
}
