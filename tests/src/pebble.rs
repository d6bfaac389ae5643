//! Pebble, the ACME test CA of Let's Encrypt. It validates challenges by really connecting.

pub mod renewal_info;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::certificates::TestCa;
use crate::node::eventually;
use crate::programs::{free_port, run};

/// A private Pebble instance on loopback. It is killed when dropped.
#[derive(Debug)]
pub struct Pebble {
    /// The directives that make a node order from this CA.
    pub directives: String,
    /// The file with the root of the certificates that it issues.
    pub root: PathBuf,
    /// The directory with its configuration, its log and the files of its web server.
    directory: PathBuf,
    /// The address of its ACME server.
    address: String,
    child: Child,
}

impl Pebble {
    /// Starts a CA in the new `directory`. It looks names up at `dns`, connects to `http_port` to
    /// validate them, and issues certificates with this `lifetime`.
    ///
    /// # Errors
    ///
    /// Fails if it is not installed or does not listen.
    pub async fn start(
        directory: &Path,
        dns: SocketAddr,
        http_port: u16,
        lifetime: Duration,
    ) -> Result<Self> {
        std::fs::create_dir(directory)?;
        let path = |name: &str| directory.join(name);
        let authority = TestCa::new("the web server of Pebble")?;
        std::fs::write(path("web-ca.pem"), authority.pem())?;
        let identity = authority.issue(&["127.0.0.1"])?.write(&path("web.pem"))?;
        let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
        let (acme, management) = (address()?, address()?);
        let config = json!({"pebble": {
            "listenAddress": acme, "managementListenAddress": management,
            "certificate": identity, "privateKey": identity,
            "httpPort": http_port, "tlsPort": free_port()?,
            "certificateValidityPeriod": lifetime.as_secs(),
        }});
        std::fs::write(path("config.json"), config.to_string())?;
        let log = std::fs::File::create(path("log"))?;
        let child = Command::new("pebble")
            .args(["-strict", "-dnsserver", &dns.to_string(), "-config"])
            .arg(path("config.json"))
            // Turn off random delays and faults, and proxies.
            .env_clear()
            .envs([("PATH", "/usr/bin"), ("PEBBLE_VA_NOSLEEP", "1")])
            .envs([("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start pebble: `make test` installs it")?;
        let web_ca = path("web-ca.pem").display().to_string();
        let directives = format!(
            "acme-directory https://{acme}/dir\nacme-ca-file {web_ca}\nacme-agree-to-terms yes\n"
        );
        let pebble = Self {
            directives,
            root: path("root.pem"),
            directory: directory.to_owned(),
            address: acme.clone(),
            child,
        };
        for address in [&acme, &management] {
            let connect = async || TcpStream::connect(address).await.ok();
            eventually("pebble", connect).await.with_context(|| pebble.log())?;
        }
        let url = format!("https://{management}/roots/0");
        let root = run("curl", &["-sSf", "--noproxy", "*", "--cacert", &web_ca, &url]).await?;
        std::fs::write(&pebble.root, root)?;
        Ok(pebble)
    }

    /// The CA's output so far.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    /// How many orders the CA has accepted, and how many certificates it has issued.
    #[must_use]
    pub fn orders_and_certificates(&self) -> (usize, usize) {
        let log = self.log();
        (log.matches("Added order ").count(), log.matches("Issued certificate serial").count())
    }

    /// Stops the CA.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be killed.
    pub async fn stop(&mut self) -> Result<()> {
        Ok(self.child.kill().await?)
    }
}
