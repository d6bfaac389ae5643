//! The other machines on which the benchmark runs nodes: their addresses, and a shell on each that
//! has this build's programs.

mod shell;

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use tokio::net::lookup_host;

use self::shell::Shell;
pub(super) use self::shell::quoted;
use crate::node::program;
use crate::programs::run;

const FUNCTIONS: &str = include_str!("hosts/functions.sh");
const MAX_HOSTS: usize = 16;

/// A machine as the command line names it: `[USER@]NAME[=ADDRESS]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The part that the remote shell gets.
    pub login: String,
    address: Option<Ipv4Addr>,
}

impl FromStr for Host {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (login, address) = match text.split_once('=') {
            Some((login, address)) => (login, Some(address.parse::<Ipv4Addr>()?)),
            None => (text, None),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_word =
            |word: &str| !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed);
        ensure!(login.splitn(2, '@').all(is_word), "a host is [USER@]NAME[=ADDRESS]");
        Ok(Self { login: login.to_owned(), address })
    }
}

impl Host {
    fn name(&self) -> &str {
        self.login.rsplit('@').next().unwrap_or_default()
    }

    async fn resolve(&self) -> Result<IpAddr> {
        if let Some(address) = self.address {
            return Ok(address.into());
        }
        let name = self.name();
        let found = lookup_host((name, 0)).await.into_iter().flatten();
        let address = found.map(|socket| socket.ip()).find(IpAddr::is_ipv4);
        address.with_context(|| format!("{name} has no IPv4 address; give one with {name}=ADDRESS"))
    }
}

/// The machines of a benchmark, ready to run a node each.
#[derive(Debug)]
pub struct Hosts {
    /// The address of this machine from which they are reached.
    pub(super) local: IpAddr,
    pub(super) machines: Vec<Machine>,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) address: IpAddr,
    /// A shell that has the functions of `functions.sh`.
    pub(super) shell: Shell,
}

impl Hosts {
    /// Starts a shell on each host, and copies the programs into a new directory in `directory`.
    ///
    /// # Errors
    ///
    /// Fails if a host is given twice, cannot be reached, or cannot store or run the programs.
    pub async fn connect(hosts: &[Host], remote_shell: &str, directory: &str) -> Result<Self> {
        let addresses = addresses(hosts).await?;
        let local = local_address(&addresses)?;
        let mut machines = Vec::new();
        for (host, address) in hosts.iter().zip(addresses) {
            let shell = Shell::start(remote_shell, &host.login)?;
            shell.run(FUNCTIONS).await.context("cannot log in")?;
            let made = shell.run(&format!("make_home {}", quoted(directory))).await;
            made.with_context(|| format!("cannot work in {directory}"))?;
            machines.push(Machine { address, shell });
        }
        for name in ["mtad", "mtactl"] {
            let content = stripped(name).await?;
            for Machine { shell, .. } in &machines {
                shell.upload(name, &content).await?;
                let tried = shell.run(&format!("chmod 700 {name} && ./{name} --version")).await;
                tried.with_context(|| format!("cannot run {name}"))?;
            }
        }
        Ok(Self { local, machines })
    }

    /// Waits until each host has ended its node and removed its directory. After a drop, the hosts
    /// do the same in the background.
    pub async fn close(&self) {
        for machine in &self.machines {
            machine.shell.close().await;
        }
    }
}

async fn addresses(hosts: &[Host]) -> Result<Vec<IpAddr>> {
    ensure!(hosts.len() <= MAX_HOSTS, "at most {MAX_HOSTS} hosts can be given");
    let mut found = Vec::new();
    for (at, host) in hosts.iter().enumerate() {
        let (name, address) = (host.name(), host.resolve().await?);
        ensure!(hosts[..at].iter().all(|other| other.name() != name), "{name} is given twice");
        ensure!(!found.contains(&address), "two hosts have the address {address}");
        found.push(address);
    }
    Ok(found)
}

/// The address from which this machine reaches all of these.
fn local_address(addresses: &[IpAddr]) -> Result<IpAddr> {
    let mut found = Vec::new();
    for &address in addresses {
        // This only chooses a route, and sends nothing.
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((address, 9)).with_context(|| format!("cannot reach {address}"))?;
        found.push(socket.local_addr()?.ip());
    }
    found.dedup();
    ensure!(found.len() == 1, "the hosts must be reached from one local address, not {found:?}");
    Ok(found[0])
}

/// One of this build's programs, without its symbols if `strip` is installed.
async fn stripped(name: &str) -> Result<Vec<u8>> {
    let scratch = tempfile::tempdir()?;
    let [original, copy] =
        [program(name), scratch.path().join(name)].map(|path| path.display().to_string());
    let is_stripped = run("strip", &["-o", &copy, &original]).await.is_ok();
    let path = if is_stripped { copy } else { original };
    tokio::fs::read(&path).await.with_context(|| format!("cannot read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects to hosts with `remote_shell`, and returns the error.
    async fn refusal(hosts: &str, remote_shell: &str, directory: &str) -> String {
        let hosts: Vec<Host> = hosts.split(' ').map(|host| host.parse().unwrap()).collect();
        format!("{:#}", Hosts::connect(&hosts, remote_shell, directory).await.unwrap_err())
    }

    #[test]
    fn a_host_has_a_name_and_may_have_a_user_and_an_address() {
        let host: Host = "ann@mx-1.example=192.0.2.1".parse().unwrap();
        assert_eq!((host.login.as_str(), host.name()), ("ann@mx-1.example", "mx-1.example"));
        assert_eq!(host.address, Some(Ipv4Addr::new(192, 0, 2, 1)));
        for wrong in ["", "ann@", "a@b@c", "-v", "a b", "a=b", "a=::1"] {
            assert!(wrong.parse::<Host>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn unusable_hosts_are_refused_with_the_reason() {
        let twice = refusal("a=127.0.0.1 ann@a=127.0.0.2", "false", "/").await;
        assert_eq!(twice, "a is given twice");
        let alias = refusal("a=127.0.0.1 b=127.0.0.1", "false", "/").await;
        assert_eq!(alias, "two hosts have the address 127.0.0.1");
        let down = refusal("a=127.0.0.1", "false", "/").await;
        assert!(down.starts_with("cannot log in: host a: the remote shell has ended"), "{down}");
        // `env -u NAME sh` is a shell on this machine.
        let unwritable = refusal("a=127.0.0.1", "env -u", "/proc").await;
        assert!(unwritable.starts_with("cannot work in /proc: host a: mktemp"), "{unwritable}");
    }

    #[tokio::test]
    async fn an_interrupted_shell_removes_its_directory() -> Result<()> {
        let (disk, shell) = (tempfile::tempdir()?, Shell::start("env -u", "a")?);
        shell.run(FUNCTIONS).await?;
        shell.run(&format!("make_home {}", quoted(&disk.path().to_string_lossy()))).await?;
        shell.upload("it's", b"exit 1\n").await?;
        assert_eq!(shell.run("cat it*").await?.trim(), "exit 1");
        run("kill", &["-TERM", &shell.process.to_string()]).await?;
        shell.close().await;
        assert_eq!(std::fs::read_dir(&disk)?.count(), 0);
        Ok(())
    }
}
