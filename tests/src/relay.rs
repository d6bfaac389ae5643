//! Third-party mail servers for interoperability tests, each acting as a relay between a node and a
//! sink.
//!
//! Mail for `MODE.in.test` goes to the node with the TLS mode MODE, and all other mail goes to the
//! sink in plaintext. The configurations and scripts are in `tests/relays/`. When a relay requests
//! a client certificate from the node, its `Received` header records whether one was presented.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::certificates::TestCa;
use crate::node::eventually;
use crate::programs::{Postfix, free_port, tools, try_run};

/// The server software.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelaySoftware {
    /// Postfix, as installed.
    Postfix,
    /// Debian's Exim, with GnuTLS.
    Exim,
    /// Debian's OpenSMTPD.
    OpenSmtpd,
    /// aiosmtpd, relaying with Python's smtplib.
    Aiosmtpd,
    /// nodemailer and its smtp-server.
    Nodemailer,
}

/// The group id of the user that Exim delivers as.
const EXIM_GROUP: u32 = 9001;

impl RelaySoftware {
    /// The text that the server writes into `Received` when it has verified the client's
    /// certificate.
    #[must_use]
    pub const fn verified(self) -> &'static str {
        match self {
            Self::Postfix => "(verified OK)",
            Self::Exim => " certificate=1",
            Self::OpenSmtpd => ":YES)",
            Self::Aiosmtpd | Self::Nodemailer => " certificate=client.example",
        }
    }

    /// The text that the server logs when a peer's certificate fails verification.
    #[must_use]
    pub const fn refusal(self) -> &'static str {
        match self {
            Self::Postfix | Self::Exim | Self::OpenSmtpd => "certificate verification failed",
            // These servers log nothing, so the text never matches. They report the failure to
            // their client immediately instead.
            Self::Aiosmtpd | Self::Nodemailer => "never",
        }
    }

    /// Why the server cannot run on this machine, for reasons that `make test` cannot fix; `None`
    /// if it can.
    ///
    /// # Errors
    ///
    /// Fails if the check itself cannot be run.
    pub async fn unavailable(self) -> Result<Option<&'static str>> {
        Ok(match self {
            Self::Exim | Self::OpenSmtpd if !try_run("unshare", &["-m", "true"]).await?.0 => {
                Some("it needs a private mount namespace, which cannot be created on this machine")
            }
            Self::Nodemailer if Command::new("node").arg("--version").output().await.is_err() => {
                Some("Node.js is not installed")
            }
            _ => None,
        })
    }
}

/// A relay's ports: TLS optional, TLS required, and TLS with a client certificate required.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// STARTTLS is offered.
    pub tls_optional: u16,
    /// Plaintext mail is rejected.
    pub tls_required: u16,
    /// Plaintext mail is rejected, and so are clients without a certificate from the test CA.
    pub certificate_required: u16,
}

impl Ports {
    /// Reserves three free ports.
    ///
    /// # Errors
    ///
    /// Fails if no ports are free.
    pub fn free() -> Result<Self> {
        Ok(Self {
            tls_optional: free_port()?,
            tls_required: free_port()?,
            certificate_required: free_port()?,
        })
    }
}

/// The ports on 127.0.0.1 to which a relay sends mail.
#[derive(Clone, Copy, Debug)]
pub struct Targets {
    /// A node listener that accepts mail from any client.
    pub node: u16,
    /// A node listener that requires a client certificate.
    pub private: u16,
    /// The sink, which receives all other mail.
    pub sink: u16,
}

enum Running {
    Postfix(Postfix),
    Other(Child),
}

/// A running relay; it is killed when dropped.
pub struct Relay {
    work: PathBuf,
    running: Running,
}

/// Writes a test's certificates: `server` for `mta.test` and 127.0.0.1, `client` for
/// `client.example`, their CA `ca.pem`, and an unrelated CA `wrong.pem`.
///
/// # Errors
///
/// Fails if they cannot be generated or written.
pub fn certificates(work: &Path) -> Result<()> {
    let ours = TestCa::new("ours")?;
    std::fs::write(work.join("ca.pem"), ours.pem())?;
    std::fs::write(work.join("wrong.pem"), TestCa::new("wrong")?.pem())?;
    let names: [(&str, &[&str]); 2] =
        [("server", &["mta.test", "127.0.0.1"]), ("client", &["client.example"])];
    for (file, names) in names {
        let identity = ours.issue(names)?;
        let key = work.join(format!("{file}.key"));
        std::fs::write(work.join(format!("{file}.crt")), &identity.certificate_pem)?;
        std::fs::write(&key, &identity.key_pem)?;
        std::fs::set_permissions(&key, PermissionsExt::from_mode(0o640))?;
        // Exim reads the client's key as its own user.
        chown(&key, None, Some(EXIM_GROUP))
            .context("tests with third-party servers require root")?;
    }
    Ok(())
}

impl Relay {
    /// Starts a server in `work`, which must contain the [`certificates`], and waits until it
    /// listens.
    ///
    /// # Errors
    ///
    /// Fails if it is not installed or does not start; the error contains its log.
    pub async fn start(
        software: RelaySoftware,
        work: &Path,
        ports: Ports,
        targets: Targets,
    ) -> Result<Self> {
        let fill = |file: &str| -> Result<String> {
            let path = crate::package_directory().join("relays").join(file);
            let mut text = std::fs::read_to_string(path)?;
            text = text.replace("@work@", &work.display().to_string());
            for (name, port) in [
                ("offers", ports.tls_optional),
                ("insists", ports.tls_required),
                ("demands", ports.certificate_required),
                ("node", targets.node),
                ("private", targets.private),
                ("sink", targets.sink),
            ] {
                text = text.replace(&format!("@{name}@"), &port.to_string());
            }
            Ok(text)
        };
        let write = |file: &str| -> Result<PathBuf> {
            let path = work.join(file);
            std::fs::write(&path, fill(file)?)?;
            Ok(path)
        };
        let running = match software {
            RelaySoftware::Postfix => {
                let (main, master) = (fill("postfix-main.cf")?, fill("postfix-master.cf")?);
                Running::Postfix(Postfix::start(work, &main, &master).await?)
            }
            RelaySoftware::Exim => {
                write("exim.conf")?;
                Running::Other(spawn_in_namespace(work, &["/usr/sbin/exim4", "-bdf"])?)
            }
            RelaySoftware::OpenSmtpd => {
                write("smtpd.conf")?;
                let words = ["/usr/sbin/smtpd", "-d", "-f", "/work/smtpd.conf"];
                Running::Other(spawn_in_namespace(work, &words)?)
            }
            RelaySoftware::Aiosmtpd => {
                let mut command = Command::new("python3");
                Running::Other(spawn(work, command.arg(write("aiosmtpd-relay.py")?))?)
            }
            RelaySoftware::Nodemailer => {
                let mut command = Command::new("node");
                command.env("NODE_PATH", tools().join("nodemailer/node_modules"));
                Running::Other(spawn(work, command.arg(write("nodemailer-relay.js")?))?)
            }
        };
        let relay = Self { work: work.to_owned(), running };
        for port in [ports.tls_optional, ports.tls_required, ports.certificate_required] {
            let connect = async || TcpStream::connect(("127.0.0.1", port)).await.ok();
            eventually("the relay", connect).await.with_context(|| relay.log())?;
        }
        Ok(relay)
    }

    /// The relay's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        if let Running::Postfix(postfix) = &self.running {
            return postfix.log();
        }
        let read = |name| std::fs::read(self.work.join(name)).unwrap_or_default();
        let parts = ["relay.log", "log/exim-main", "log/exim-panic"].map(read).concat();
        String::from_utf8_lossy(&parts).into_owned()
    }

    /// Stops the relay.
    ///
    /// # Errors
    ///
    /// Fails if stopping or waiting for the process fails.
    pub async fn stop(self) -> Result<()> {
        match self.running {
            Running::Postfix(postfix) => postfix.stop().await,
            Running::Other(mut child) => Ok(child.kill().await?),
        }
    }
}

/// Runs a program from the unpacked Debian packages, in private mount and PID namespaces.
fn spawn_in_namespace(work: &Path, words: &[&str]) -> Result<Child> {
    let root = tools().join("debian-13");
    ensure!(root.exists(), "{} is missing: `make test-external` creates it", root.display());
    let log = work.join("log");
    std::fs::create_dir_all(&log)?;
    // Each server writes its log as its own user.
    std::fs::set_permissions(&log, PermissionsExt::from_mode(0o777))?;
    std::fs::set_permissions(work, PermissionsExt::from_mode(0o755))?;
    let script = crate::package_directory().join("relays/enter.sh");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--pid", "--fork", "--kill-child", "sh"]);
    spawn(work, command.arg(script).arg(root).arg(work).args(words))
}

fn spawn(work: &Path, command: &mut Command) -> Result<Child> {
    let log = std::fs::File::create(work.join("relay.log"))?;
    let command = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.kill_on_drop(true).spawn().context("the relay cannot be started")
}
