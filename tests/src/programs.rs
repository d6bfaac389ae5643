//! Runs third-party programs for tests.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::{Child, Command};

use crate::node::eventually;
use crate::simulation::control::is_simulated;

/// Runs a program to completion and returns its standard output followed by its standard error.
///
/// # Errors
///
/// Fails if it cannot be started or exits with an error; the error contains its output.
pub async fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let (success, text) = try_run(program, arguments).await?;
    ensure!(success, "{program} {} failed:\n{text}", arguments.join(" "));
    Ok(text)
}

/// Runs a program to completion and returns whether it succeeded, and its output.
///
/// # Errors
///
/// Fails if it cannot be started.
pub async fn try_run(program: &str, arguments: &[&str]) -> Result<(bool, String)> {
    let output = Command::new(program)
        .args(ignore_user_configuration(program))
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .await
        .with_context(|| {
            format!("cannot run {program}: `make setup-external` installs all tools")
        })?;
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok((output.status.success(), text))
}

/// The leading arguments that keep `program` from reading a configuration file of the user.
fn ignore_user_configuration(program: &str) -> &'static [&'static str] {
    match program {
        "curl" => &["--disable"],
        "swaks" => &["--config", "/dev/null"],
        _ => &[],
    }
}

/// A free port on 127.0.0.1 for a program that cannot pick one itself. No other test gets it while
/// this process runs.
///
/// # Errors
///
/// Fails if no port is free.
pub fn free_port() -> Result<u16> {
    crate::ports::reserve([127, 0, 0, 1].into())
}

/// The directory in which `make test` installs the programs that the system's package manager does
/// not provide.
#[must_use]
pub fn tools() -> PathBuf {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || set("HOME").unwrap_or_default().join(".cache");
    set("XDG_CACHE_HOME").unwrap_or_else(home).join("convoy/tools")
}

/// A private Postfix instance with its own directory, queue and port. It is stopped when dropped.
#[derive(Debug)]
pub struct Postfix {
    directory: PathBuf,
    child: Child,
}

impl Postfix {
    /// Starts Postfix in `directory`. `settings` are added to the isolating defaults in `main.cf`,
    /// and `services` to the internal ones in `master.cf`.
    ///
    /// # Errors
    ///
    /// Fails if Postfix is not installed or does not start.
    pub async fn start(directory: &Path, settings: &str, services: &str) -> Result<Self> {
        let config = directory.join("postfix");
        for part in ["postfix", "postfix/queue", "postfix/data"] {
            std::fs::create_dir_all(directory.join(part))?;
        }
        let here = config.display();
        let main = format!(
            "compatibility_level = 3.6\nqueue_directory = {here}/queue\n\
             data_directory = {here}/data\nmail_owner = postfix\nsetgid_group = postdrop\n\
             maillog_file = {here}/log\nmaillog_file_prefixes = {here}\n\
             inet_interfaces = 127.0.0.1\ninet_protocols = ipv4\nmydestination =\n\
             myhostname = postfix.example\nlocal_recipient_maps =\nalias_maps =\n\
             mynetworks = 127.0.0.0/8\nsmtp_host_lookup = native\ndisable_dns_lookups = yes\n\
             {settings}\n"
        );
        std::fs::write(config.join("main.cf"), main)?;
        // Services start listening in this order, so the last one signals that all are ready.
        let master = format!("{MASTER}{services}\nready unix - - n - - discard\n");
        std::fs::write(config.join("master.cf"), master)?;
        run("chown", &["postfix", &format!("{here}/data")]).await?;
        // Postfix accesses its queue as its own user, so the directory must be traversable.
        run("chmod", &["755", &directory.display().to_string()]).await?;
        let child = Command::new("postfix")
            .args(["-c", &here.to_string(), "start-fg"])
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(config.join("stderr"))?)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start postfix: `make test` installs it")?;
        let postfix = Self { directory: config, child };
        let ready = postfix.directory.join("queue/private/ready");
        eventually("postfix", async || ready.exists().then_some(()))
            .await
            .with_context(|| postfix.log())?;
        Ok(postfix)
    }

    /// The id of the parent process of all Postfix daemons.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Postfix's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        let read = |name| std::fs::read_to_string(self.directory.join(name)).unwrap_or_default();
        format!("{}{}", read("log"), read("stderr"))
    }

    /// Stops Postfix gracefully.
    ///
    /// # Errors
    ///
    /// Fails if stopping or waiting for the process fails.
    pub async fn stop(mut self) -> Result<()> {
        run("postfix", &["-c", &self.directory.display().to_string(), "stop"]).await?;
        self.child.wait().await?;
        Ok(())
    }
}

/// A private HAProxy instance in the foreground. It is killed when dropped.
#[derive(Debug)]
pub struct Haproxy {
    output: PathBuf,
    _child: Child,
}

impl Haproxy {
    /// Starts HAProxy with TCP defaults plus these sections, and waits until it listens on
    /// `addresses`.
    ///
    /// # Errors
    ///
    /// Fails if it is not installed, rejects its configuration, or does not listen.
    pub async fn start(directory: &Path, sections: &str, addresses: &[SocketAddr]) -> Result<Self> {
        let config = directory.join("haproxy.cfg");
        let defaults = "defaults\n mode tcp\n timeout connect 5s\n timeout client 30s\n \
                        timeout server 30s\n retries 3\n option redispatch 1\n";
        std::fs::write(&config, format!("{defaults}{sections}\n"))?;
        let output = directory.join("haproxy.out");
        let file = std::fs::File::create(&output)?;
        let child = Command::new("haproxy")
            .arg("-db")
            // A simulation has poll, but no level-triggered epoll.
            .args(is_simulated().then_some("-de"))
            .arg("-f")
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start haproxy: `make test` installs it")?;
        let haproxy = Self { output, _child: child };
        for address in addresses {
            let connect = async || tokio::net::TcpStream::connect(address).await.ok();
            eventually("haproxy", connect).await.with_context(|| haproxy.output_text())?;
        }
        Ok(haproxy)
    }

    /// HAProxy's output so far.
    #[must_use]
    pub fn output_text(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }
}

/// The services that every Postfix needs; nothing runs in a chroot.
const MASTER: &str = "\
pickup    unix  n - n 1 1 pickup
cleanup   unix  n - n - 0 cleanup
qmgr      unix  n - n 1 1 qmgr
tlsmgr    unix  - - n 1 1 tlsmgr
rewrite   unix  - - n - - trivial-rewrite
bounce    unix  - - n - 0 bounce
defer     unix  - - n - 0 bounce
trace     unix  - - n - 0 bounce
verify    unix  - - n - 1 verify
smtp      unix  - - n - - smtp
discard   unix  - - n - - discard
error     unix  - - n - - error
retry     unix  - - n - - error
proxymap  unix  - - n - - proxymap
anvil     unix  - - n - 1 anvil
scache    unix  - - n - 1 scache
postlog   unix-dgram n - n - 1 postlogd
";
