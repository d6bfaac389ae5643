//! The servers that are measured. Each is started afresh in a directory of its own, takes mail over
//! TLS on loopback and passes it on over TLS to the target.

mod convoy;
mod exim;
mod haraka;
mod kumomta;
mod postfix;
mod program;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::Instant;

use self::program::Program;
use crate::cluster::Cluster;
use crate::programs::Postfix;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    /// The source talks to the target itself: what the bench can do at most. Where handshakes are
    /// counted, a server that does nothing but send back what it gets.
    Straight,
    /// One node.
    Convoy,
    /// Three nodes that share the machine; every message is on the disks of two before its 250.
    Convoy3,
    /// Five nodes on the machine.
    Convoy5,
    /// Nine nodes on the machine.
    Convoy9,
    /// Postfix, as Debian packages it.
    Postfix,
    /// Haraka, from npm.
    Haraka,
    /// Exim, as Debian packages it.
    Exim,
    /// KumoMTA, if its package is installed.
    Kumomta,
}

/// Where the packages of KumoMTA have their server.
const KUMOD: &str = "/opt/kumomta/sbin/kumod";

/// What a system is to work with.
#[derive(Clone, Debug)]
pub struct Setting {
    /// An empty directory.
    pub directory: PathBuf,
    /// PEM file of key and certificate.
    pub certificate: PathBuf,
    /// Where all mail goes.
    pub target: SocketAddr,
    /// The same with TLS from the first byte.
    pub target_encrypted: SocketAddr,
    /// Where Haraka and Exim are.
    pub peers: PathBuf,
    /// More lines for Convoy's configuration.
    pub lines: Vec<String>,
}

/// A running system.
pub struct Running {
    /// Where it takes mail.
    pub listeners: Vec<SocketAddr>,
    /// Where it takes mail with TLS from the first byte; not all are set up for that.
    pub encrypted: Vec<SocketAddr>,
    /// Its processes; their children belong to it too.
    pub processes: Vec<u32>,
    kind: Kind,
}

/// How a system ends that is started again.
#[derive(Clone, Copy, Debug)]
pub enum End {
    /// By `SIGTERM`.
    Orderly,
    /// By `SIGKILL`.
    Killed,
}

enum Kind {
    Straight,
    Convoy(Box<Cluster>),
    Postfix(Postfix),
    Program(Program),
}

impl System {
    /// Its name in tables.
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
        }
    }

    /// How many nodes it has, if it is Convoy.
    #[must_use]
    pub const fn nodes(self) -> Option<u8> {
        match self {
            Self::Convoy => Some(1),
            Self::Convoy3 => Some(3),
            Self::Convoy5 => Some(5),
            Self::Convoy9 => Some(9),
            Self::Straight | Self::Postfix | Self::Haraka | Self::Exim | Self::Kumomta => None,
        }
    }

    /// The file whose absence keeps it from being measured; `peers` is where `make bench` puts
    /// those that are not installed for everybody.
    #[must_use]
    pub fn missing(self, peers: &Path) -> Option<PathBuf> {
        let file = match self {
            Self::Straight | Self::Convoy | Self::Convoy3 | Self::Convoy5 | Self::Convoy9 => {
                return None;
            }
            Self::Postfix => "/usr/sbin/postfix",
            Self::Haraka => "haraka/node_modules/Haraka/bin/haraka",
            Self::Exim => "exim/usr/sbin/exim4",
            Self::Kumomta => KUMOD,
        };
        // An absolute path stays as it is.
        Some(peers.join(file)).filter(|path| !path.exists())
    }

    /// Starts it.
    ///
    /// # Errors
    ///
    /// When it is not installed or does not start.
    pub async fn start(self, setting: &Setting) -> Result<Running> {
        match self {
            Self::Straight => {
                let listeners = vec![setting.target];
                let (encrypted, processes) = (vec![setting.target_encrypted], Vec::new());
                Ok(Running { listeners, encrypted, processes, kind: Kind::Straight })
            }
            Self::Convoy => convoy::start(setting, 1).await,
            Self::Convoy3 => convoy::start(setting, 3).await,
            Self::Convoy5 => convoy::start(setting, 5).await,
            Self::Convoy9 => convoy::start(setting, 9).await,
            Self::Postfix => postfix::start(setting).await,
            Self::Haraka => haraka::start(setting, &setting.peers.join("haraka")).await,
            Self::Exim => exim::start(setting, &setting.peers.join("exim")).await,
            Self::Kumomta => kumomta::start(setting, Path::new(KUMOD)).await,
        }
    }
}

impl Running {
    /// Starts a server that stays in the foreground and has one listener.
    async fn of_program(command: Command, directory: &Path, listener: SocketAddr) -> Result<Self> {
        let program = Program::start(command, directory, listener).await?;
        let process = program.pid().context("the server has ended")?;
        Ok(Self {
            listeners: vec![listener],
            encrypted: Vec::new(),
            processes: vec![process],
            kind: Kind::Program(program),
        })
    }

    /// Ends it in an orderly way.
    ///
    /// # Errors
    ///
    /// When it does not end so.
    pub async fn stop(self) -> Result<()> {
        match self.kind {
            Kind::Straight => Ok(()),
            Kind::Convoy(cluster) => convoy::stop(*cluster).await,
            Kind::Postfix(postfix) => postfix.stop().await,
            Kind::Program(program) => program.stop().await,
        }
    }

    /// Ends it and starts it on the same queue; gives the moment of the start.
    ///
    /// # Errors
    ///
    /// When it does not end or start, or is not made for this.
    pub async fn restart(&mut self, end: End) -> Result<Instant> {
        let Kind::Convoy(cluster) = &mut self.kind else { bail!("it is not started again here") };
        let (began, processes) = convoy::restart(cluster, end).await?;
        self.processes = processes;
        Ok(began)
    }

    /// The ends of its logs, for a failure.
    #[must_use]
    pub fn log(&self) -> String {
        match &self.kind {
            Kind::Straight => String::new(),
            Kind::Convoy(cluster) => cluster.logs(),
            Kind::Postfix(postfix) => last(&postfix.log()),
            Kind::Program(program) => last(&program.said()),
        }
    }
}

fn last(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}
