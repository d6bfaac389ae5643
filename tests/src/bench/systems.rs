//! The systems under test. Each one starts fresh in its own directory, accepts mail over TLS on
//! loopback, and relays it over TLS to the target.

mod convoy;
mod exim;
mod haraka;
mod kumomta;
mod opendkim;
mod postfix;
mod process;
mod remote;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::Instant;

use self::process::ServerProcess;
use super::campaign::Form;
use super::flow::{Content, Receivers, Workload};
use super::hosts::Hosts;
use crate::cluster::Cluster;
use crate::programs::Postfix;

/// A system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    /// No server: the source sends directly to the target, which shows the highest rate that the
    /// benchmark can measure. In the handshake scenario, this is a minimal server that only replies
    /// to one line.
    Straight,
    /// A single Convoy node.
    Convoy,
    /// Three nodes on this machine; every message is on the disks of two nodes before the 250
    /// reply.
    Convoy3,
    /// Five nodes on this machine.
    Convoy5,
    /// Nine nodes on this machine.
    Convoy9,
    /// Postfix, as Debian packages it.
    Postfix,
    /// Haraka, from npm.
    Haraka,
    /// Exim, as Debian packages it.
    Exim,
    /// KumoMTA, if its package is installed.
    Kumomta,
    /// A single node of the earlier release that --release names.
    Release,
    /// Three nodes of that release on this machine.
    Release3,
    /// One node on each machine that --host names.
    #[value(skip)]
    Remote,
}

/// The path of the server binary in KumoMTA's packages.
const KUMOD: &str = "/opt/kumomta/sbin/kumod";

/// The settings with which a system is started.
#[derive(Clone, Debug)]
pub struct SystemSetup {
    /// An empty working directory for the system.
    pub directory: PathBuf,
    /// The PEM file with the server's key and certificate.
    pub certificate: PathBuf,
    /// The address to which all mail is relayed.
    pub target: SocketAddr,
    /// The target's address for implicit TLS.
    pub target_encrypted: SocketAddr,
    /// The next hop of each domain, in the order of their numbers; empty if all use `target`.
    pub hops: Vec<SocketAddr>,
    /// The file with the private key, if the system must sign the mail.
    pub dkim_key: Option<PathBuf>,
    /// How long the target may take to accept a message.
    pub reply_delay: Duration,
    /// Convoy's `max-msg-rate` for each domain, in messages per second.
    pub rate_limit: Option<u32>,
    /// Whether Convoy's nodes connect to each other through proxies.
    pub has_proxies: bool,
    /// The time that is added to each fsync of Convoy's nodes.
    pub sync_delay: Option<Duration>,
    /// The directory in which Haraka and Exim are installed.
    pub peers: PathBuf,
    /// The directory with the programs of an earlier release.
    pub release: Option<PathBuf>,
    /// The other machines on which Convoy runs.
    pub hosts: Option<Arc<Hosts>>,
    /// The settings of `mtad init`, if Convoy's configuration builds on them. The nodes then also
    /// have a source address.
    pub init_settings: Option<String>,
    /// Extra lines for Convoy's configuration.
    pub lines: Vec<String>,
}

/// A running system.
pub struct Running {
    /// The addresses on which it accepts mail.
    pub listeners: Vec<SocketAddr>,
    /// The addresses on which it accepts mail with implicit TLS; empty for some systems.
    pub encrypted: Vec<SocketAddr>,
    /// Its process ids. Their child processes also count as part of the system. For nodes on other
    /// machines, these are the remote shells.
    pub processes: Vec<u32>,
    /// The cluster listeners, if it has several nodes.
    pub peers: Vec<SocketAddr>,
    kind: Kind,
}

/// How a system is stopped before a restart.
#[derive(Clone, Copy, Debug)]
pub enum Shutdown {
    /// A graceful shutdown with `SIGTERM`.
    Graceful,
    /// A crash, with `SIGKILL`.
    Killed,
}

enum Kind {
    Straight,
    Convoy(Box<Cluster>),
    Remote(Arc<Hosts>),
    /// Postfix, with OpenDKIM if it signs.
    Postfix(Postfix, Option<Box<ServerProcess>>),
    Program(ServerProcess),
}

impl System {
    /// The system's name in tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Straight => "source to target",
            Self::Convoy => "convoy",
            Self::Convoy3 => "convoy, 3 nodes",
            Self::Convoy5 => "convoy, 5 nodes",
            Self::Convoy9 => "convoy, 9 nodes",
            Self::Postfix => "postfix",
            Self::Haraka => "haraka",
            Self::Exim => "exim",
            Self::Kumomta => "kumomta",
            Self::Release => "release",
            Self::Release3 => "release, 3 nodes",
            Self::Remote => "convoy, remote",
        }
    }

    /// The number of nodes, if the system is Convoy on this machine.
    #[must_use]
    pub const fn nodes(self) -> Option<u8> {
        match self {
            Self::Convoy | Self::Release => Some(1),
            Self::Convoy3 | Self::Release3 => Some(3),
            Self::Convoy5 => Some(5),
            Self::Convoy9 => Some(9),
            Self::Straight
            | Self::Postfix
            | Self::Haraka
            | Self::Exim
            | Self::Kumomta
            | Self::Remote => None,
        }
    }

    /// Whether the system runs the programs that `--release` names.
    #[must_use]
    pub const fn is_release(self) -> bool {
        matches!(self, Self::Release | Self::Release3)
    }

    /// The system of the earlier release with as many nodes, if there is one.
    #[must_use]
    pub fn in_release(self) -> Option<Self> {
        let pairs = [(Self::Convoy, Self::Release), (Self::Convoy3, Self::Release3)];
        pairs.into_iter().find_map(|(own, release)| (own == self).then_some(release))
    }

    /// Why the system cannot be measured with a workload; `None` if it can. `peers` is where
    /// `make bench` unpacks the servers that are not installed system-wide.
    #[must_use]
    pub fn obstacle(self, workload: &Workload, peers: &Path) -> Option<String> {
        if let Some(file) = self.missing(peers) {
            return Some(format!("{} does not exist", file.display()));
        }
        let is_convoy = self.nodes().is_some();
        let has_routes = !matches!(self, Self::Haraka | Self::Exim | Self::Kumomta);
        let signer = match (self, workload.content) {
            (Self::Postfix, Content::Campaign(_)) => Some(PathBuf::from(opendkim::PROGRAM)),
            (Self::Haraka, Content::Campaign(_)) => Some(peers.join(haraka::DKIM_PLUGIN)),
            _ => None,
        };
        if workload.content == Content::Campaign(Form::Merge) && !is_convoy {
            Some("it has no mail merge".to_owned())
        } else if workload.rate_limit.is_some() && !is_convoy {
            Some("the benchmark sets no rate limit for it".to_owned())
        } else if (workload.sync_delay.is_some() || workload.has_features) && !is_convoy {
            Some("it does not report its serial parts".to_owned())
        } else if workload.round_trip.is_some() && self.nodes() < Some(2) {
            Some("it has no links between nodes to delay".to_owned())
        } else if workload.receivers == Receivers::EachWithRsa && !has_routes {
            Some("the benchmark gives it only one next hop".to_owned())
        } else {
            let missing = signer.filter(|file| !file.exists())?;
            Some(format!("it cannot sign campaigns: {} does not exist", missing.display()))
        }
    }

    /// The path of the system's binary, if that is missing.
    fn missing(self, peers: &Path) -> Option<PathBuf> {
        let file = match self {
            Self::Straight
            | Self::Convoy
            | Self::Convoy3
            | Self::Convoy5
            | Self::Convoy9
            | Self::Release
            | Self::Release3
            | Self::Remote => {
                return None;
            }
            Self::Postfix => "/usr/sbin/postfix",
            Self::Haraka => "haraka/node_modules/Haraka/bin/haraka",
            Self::Exim => "exim/usr/sbin/exim4",
            Self::Kumomta => KUMOD,
        };
        // `join` leaves an absolute path unchanged.
        Some(peers.join(file)).filter(|path| !path.exists())
    }

    /// Starts the system.
    ///
    /// # Errors
    ///
    /// Fails if it is not installed or does not start.
    pub async fn start(self, setting: &SystemSetup) -> Result<Running> {
        match self {
            Self::Straight => {
                let listeners = vec![setting.target];
                let (encrypted, processes) = (vec![setting.target_encrypted], Vec::new());
                Ok(Running {
                    listeners,
                    encrypted,
                    processes,
                    peers: Vec::new(),
                    kind: Kind::Straight,
                })
            }
            Self::Convoy => convoy::start(setting, 1, None).await,
            Self::Convoy3 => convoy::start(setting, 3, None).await,
            Self::Convoy5 => convoy::start(setting, 5, None).await,
            Self::Convoy9 => convoy::start(setting, 9, None).await,
            Self::Release | Self::Release3 => {
                let programs = setting.release.as_ref().context("--release was not given")?;
                let nodes = self.nodes().unwrap_or(1);
                convoy::start(setting, nodes, Some(programs.join("mtad"))).await
            }
            Self::Remote => remote::start(setting).await,
            Self::Postfix => postfix::start(setting).await,
            Self::Haraka => haraka::start(setting, &setting.peers.join("haraka")).await,
            Self::Exim => exim::start(setting, &setting.peers.join("exim")).await,
            Self::Kumomta => kumomta::start(setting, Path::new(KUMOD)).await,
        }
    }
}

impl Running {
    /// The directory of the first node, if the system is Convoy.
    #[must_use]
    pub fn node_directory(&self) -> Option<&Path> {
        let Kind::Convoy(cluster) = &self.kind else { return None };
        Some(&cluster.member(0).directory)
    }

    /// Starts a server that stays in the foreground and has one listener.
    async fn of_program(command: Command, directory: &Path, listener: SocketAddr) -> Result<Self> {
        let program = ServerProcess::start(command, directory, listener).await?;
        let process = program.pid().context("the server has exited")?;
        Ok(Self {
            listeners: vec![listener],
            encrypted: Vec::new(),
            processes: vec![process],
            peers: Vec::new(),
            kind: Kind::Program(program),
        })
    }

    /// Shuts the system down gracefully.
    ///
    /// # Errors
    ///
    /// Fails if it does not exit cleanly.
    pub async fn stop(self) -> Result<()> {
        match self.kind {
            Kind::Straight => Ok(()),
            Kind::Convoy(cluster) => convoy::stop(*cluster).await,
            Kind::Remote(hosts) => remote::on_all(&hosts, "stop_node").await.map(drop),
            Kind::Postfix(postfix, milter) => {
                let stopped = postfix.stop().await;
                // OpenDKIM holds no mail, and would take five seconds to notice SIGTERM.
                drop(milter);
                stopped
            }
            Kind::Program(program) => program.stop().await,
        }
    }

    /// Stops the system and restarts it on the same queue. Returns the time of the restart.
    ///
    /// # Errors
    ///
    /// Fails if it does not stop or start, or does not support restarts.
    pub async fn restart(&mut self, end: Shutdown) -> Result<Instant> {
        let Kind::Convoy(cluster) = &mut self.kind else { bail!("only Convoy can be restarted") };
        let (began, processes) = convoy::restart(cluster, end).await?;
        self.processes = processes;
        Ok(began)
    }

    /// Sets the round-trip time between the nodes.
    ///
    /// # Errors
    ///
    /// Fails if the system is not a cluster with proxies.
    pub fn set_round_trip(&self, time: Duration) -> Result<()> {
        let Kind::Convoy(cluster) = &self.kind else { bail!("only Convoy has several nodes") };
        cluster.set_round_trip(time)
    }

    /// The number of queued recipients.
    ///
    /// # Errors
    ///
    /// Fails if the system is not Convoy, or does not respond.
    pub async fn queued(&self) -> Result<u32> {
        let Kind::Convoy(cluster) = &self.kind else { bail!("only Convoy's queue can be counted") };
        Ok(u32::try_from(cluster.queued().await?)?)
    }

    /// The metrics of each node in the Prometheus text format; none if the system is not Convoy.
    ///
    /// # Errors
    ///
    /// Fails if a node does not respond.
    pub async fn metrics(&self) -> Result<Vec<String>> {
        match &self.kind {
            Kind::Convoy(cluster) => convoy::metrics(cluster).await,
            Kind::Remote(hosts) => remote::on_all(hosts, "metrics").await,
            Kind::Straight | Kind::Postfix(..) | Kind::Program(_) => Ok(Vec::new()),
        }
    }

    /// The last lines of the system's logs, for failure reports.
    pub async fn log(&self) -> String {
        match &self.kind {
            Kind::Straight => String::new(),
            Kind::Convoy(cluster) => cluster.logs(),
            Kind::Remote(hosts) => {
                remote::on_all(hosts, "show_logs").await.unwrap_or_default().concat()
            }
            Kind::Postfix(postfix, _) => log_tail(&postfix.log()),
            Kind::Program(program) => log_tail(&program.output_text()),
        }
    }
}

fn log_tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}
