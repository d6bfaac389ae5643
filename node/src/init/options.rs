//! The options of `mtad init`, and the ports that they choose.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::value_parser;

use super::names::{self, CLUSTER_PORT};

/// The options of `mtad init`.
#[derive(Debug, clap::Args)]
pub struct InitOptions {
    /// Domain of the From addresses, for which mail is signed.
    #[arg(long, value_name = "DOMAIN", value_parser = names::dns_name)]
    #[arg(required_unless_present_any = ["join", "from"], conflicts_with_all = ["join", "from"])]
    pub(super) domain: Option<String>,

    /// PowerMTA or Convoy configurations to take the settings from: this server's, and then those
    /// in copies of the other servers' configuration directories. With --join, only this server's.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    #[arg(conflicts_with_all = ["smtp_port", "submission_port", "tls_port", "console_port"])]
    pub(super) from: Vec<PathBuf>,

    /// Fully qualified name of this machine.
    #[arg(long, value_name = "HOST", value_parser = names::dns_name)]
    pub(super) host_name: String,

    /// Directory to write to. With /etc/convoy, the node uses the paths of the systemd service.
    /// With any other directory, it keeps all its files there.
    #[arg(long, value_name = "DIR")]
    pub(super) out: PathBuf,

    /// Configure a node that joins a cluster at its first start, through the member at this
    /// address. The node gets the member's sealing key and, unless you give ports, its listeners.
    #[arg(long, value_name = "HOST:PORT", value_parser = names::member, requires = "token")]
    pub(super) join: Option<String>,

    /// Join token for --join, as printed by `mtactl cluster token`. Can also be set with
    /// MTAD_TOKEN, which keeps it out of the process list.
    #[arg(long, value_name = "TOKEN", env = "MTAD_TOKEN", hide_env = true)]
    #[arg(requires = "join", conflicts_with = "domain")]
    pub(super) token: Option<String>,

    /// Listen on this address only, instead of all IPv4 addresses.
    #[arg(long, value_name = "IP")]
    pub(super) listen_address: Option<IpAddr>,

    /// Port for SMTP with STARTTLS. The default is 25, or 2525 if the node will run without
    /// privileges.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    smtp_port: Option<u16>,

    /// Port for submission with STARTTLS. The default is 587, or 2587 without privileges.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    submission_port: Option<u16>,

    /// Port for submission with implicit TLS. The default is 465, or 2465 without privileges.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    tls_port: Option<u16>,

    /// Port for the other nodes of a cluster.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_t = CLUSTER_PORT)]
    pub(super) cluster_port: u16,

    /// Port of the web console, on loopback unless `http-access` admits others. The default is the first free port from 8080 on, or
    /// from a higher one with another --cluster-port or loopback address.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub(super) console_port: Option<u16>,

    /// Port of the metrics and health checks, on loopback. The default is the free port after that.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub(super) metrics_port: Option<u16>,
}

impl InitOptions {
    /// Whether an option names the port of an SMTP listener.
    pub(super) fn has_smtp_ports(&self) -> bool {
        self.smtp_port.or(self.submission_port).or(self.tls_port).is_some()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ports {
    pub(super) smtp: u16,
    pub(super) submission: u16,
    pub(super) tls: u16,
    pub(super) cluster: u16,
}

impl Ports {
    pub(super) fn new(options: &InitOptions, is_privileged: bool) -> Result<Self> {
        let [smtp, submission, tls] =
            if is_privileged { [25, 587, 465] } else { [2525, 2587, 2465] };
        let ports = Self {
            smtp: options.smtp_port.unwrap_or(smtp),
            submission: options.submission_port.unwrap_or(submission),
            tls: options.tls_port.unwrap_or(tls),
            cluster: options.cluster_port,
        };
        let mut all = [ports.smtp, ports.submission, ports.tls, ports.cluster];
        all.sort_unstable();
        if let Some(pair) = all.windows(2).find(|pair| pair[0] == pair[1]) {
            bail!("two listeners would use port {}", pair[0]);
        }
        Ok(ports)
    }
}
