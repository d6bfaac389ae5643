//! `mtad init`: writes a working configuration for a first node, or for a node that joins a
//! cluster.
//!
//! All files are prepared in memory first. They are then written together, or not at all.

mod directory;
mod dns_records;
mod keys;
mod layout;
mod names;
mod report;
mod template;
mod web_ports;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use clap::value_parser;
use convoy_base::clock::Timestamp;
use convoy_cluster::membership::join_client::JoinError;
use convoy_cluster::membership::token::JoinToken;
use convoy_config::source::MemoryFiles;
use convoy_secret::password::PasswordHash;
use convoy_secret::token::generate_password;

use self::directory::{Access, NewFile};
use self::keys::{Certificate, DkimKey};
use self::layout::{
    CERTIFICATE_FILE, CONFIG_FILE, DKIM_FILE, KEY_FILE, Layout, PROVIDERS_FILE, TOKEN_FILE,
    ZONE_FILE,
};
use self::report::Report;
use self::web_ports::WebPorts;
use crate::runtime::print_line;

/// The name of the first SMTP user.
const USER: &str = "app";
const PROVIDERS: &str = include_str!("../../deploy/sample/providers");
const CLUSTER_PORT: u16 = 2526;

/// The options of `mtad init`.
#[derive(Debug, clap::Args)]
pub struct InitOptions {
    /// Domain of the From addresses, for which mail is signed.
    #[arg(long, value_name = "DOMAIN", value_parser = names::dns_name)]
    #[arg(required_unless_present = "join", conflicts_with = "join")]
    domain: Option<String>,

    /// Fully qualified name of this machine.
    #[arg(long, value_name = "HOST", value_parser = names::dns_name)]
    host_name: String,

    /// Directory to write to. With /etc/convoy, the node uses the paths of the systemd service.
    /// With any other directory, it keeps all its files there.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,

    /// Configure a node that joins a cluster at its first start, through the member at this
    /// address.
    #[arg(long, value_name = "HOST:PORT", value_parser = names::member, requires = "token")]
    join: Option<String>,

    /// Join token for --join, as printed by `mtactl cluster token`. Can also be set with
    /// MTAD_TOKEN, which keeps it out of the process list.
    #[arg(long, value_name = "TOKEN", env = "MTAD_TOKEN", hide_env = true)]
    #[arg(requires = "join", conflicts_with = "domain")]
    token: Option<String>,

    /// Listen on this address only, instead of all IPv4 addresses.
    #[arg(long, value_name = "IP")]
    listen_address: Option<IpAddr>,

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
    cluster_port: u16,

    /// Port of the web console, on loopback. The default is the first free port from 8080 on, or
    /// from a higher one with another --cluster-port or loopback address.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    console_port: Option<u16>,

    /// Port of the metrics and health checks, on loopback. The default is the free port after that.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    metrics_port: Option<u16>,
}

/// The name, addresses and paths of the new node.
struct NewNode {
    host_name: String,
    /// `None` stands for all IPv4 addresses.
    address: Option<IpAddr>,
    ports: Ports,
    web: WebPorts,
    layout: Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ports {
    smtp: u16,
    submission: u16,
    tls: u16,
    cluster: u16,
}

/// Where the new node gets the shared settings from.
enum Role {
    /// It has them in its own file.
    First { domain: String, dkim: DkimKey, password: String, password_hash: PasswordHash },
    /// It joins the cluster of `member`.
    Joining { member: String, token: JoinToken },
}

/// Writes the files, and prints the DNS records and the next commands.
///
/// # Errors
///
/// Fails if an option is unusable, or if a file exists or cannot be written. The directory is then
/// unchanged.
pub fn run(options: &InitOptions) -> Result<()> {
    let report = initialize(options).context("nothing was written")?;
    print_line(report.trim_end());
    Ok(())
}

fn initialize(options: &InitOptions) -> Result<String> {
    let layout = Layout::new(&options.out)?;
    let is_privileged = layout.is_service || rustix::process::geteuid().is_root();
    let ports = Ports::new(options, is_privileged)?;
    let node = NewNode {
        host_name: options.host_name.clone(),
        address: options.listen_address.filter(|address| !address.is_unspecified()),
        ports,
        web: WebPorts::new(options, ports, web_ports::is_free)?,
        layout,
    };
    let role = Role::new(options)?;
    let zone = dns_records::zone(&node, &role, &dns_records::machine_addresses());
    let files = files(&node, &role, &zone)?;
    check_config(&node.layout, &files)?;
    let group = node.layout.is_service.then(directory::service_group).transpose()?;
    let changes = directory::plan(&node.layout.directory, &files, group)?;
    check_spool(&node.layout, &role)?;
    directory::write(&node.layout.directory, &files, &changes, group)?;
    Ok(Report { node: &node, role: &role, zone: &zone, changes: &changes }.to_string())
}

impl Ports {
    fn new(options: &InitOptions, is_privileged: bool) -> Result<Self> {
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

impl Role {
    fn new(options: &InitOptions) -> Result<Self> {
        if let (Some(member), Some(token)) = (&options.join, &options.token) {
            let token: JoinToken = token.parse()?;
            ensure!(token.expires_at > Timestamp::now(), JoinError::Expired(token.expires_at));
            ensure!(
                options.listen_address.is_some()
                    || *member != format!("{}:{}", options.host_name, options.cluster_port),
                "--join names this node itself: give the address of a member, and the new node's \
                 name as --host-name"
            );
            return Ok(Self::Joining { member: member.clone(), token });
        }
        let domain = options.domain.clone().context("--domain or --join is required")?;
        let password = generate_password();
        let password_hash = PasswordHash::new(&password)?;
        Ok(Self::First { dkim: DkimKey::generate(&domain)?, domain, password, password_hash })
    }
}

/// The files to write. The configuration comes last, so that it never names a missing file.
fn files(node: &NewNode, role: &Role, zone: &str) -> Result<Vec<NewFile>> {
    let certificate = Certificate::self_signed(&node.host_name, Timestamp::now())?;
    let mut files = vec![
        NewFile::new(CERTIFICATE_FILE, certificate.pem, Access::Public),
        NewFile::new(KEY_FILE, certificate.key_pem, Access::Secret),
        NewFile::new(ZONE_FILE, zone.to_owned(), Access::Public),
    ];
    match role {
        Role::First { domain, dkim, .. } => files.extend([
            NewFile::new(PROVIDERS_FILE, PROVIDERS.to_owned(), Access::Public),
            NewFile::new(DKIM_FILE, template::dkim(domain, dkim), Access::Secret),
        ]),
        Role::Joining { token, .. } => {
            files.push(NewFile::new(TOKEN_FILE, format!("{}\n", token.text()), Access::Secret));
        }
    }
    files.push(NewFile::new(CONFIG_FILE, template::config(node, role), Access::Secret));
    Ok(files)
}

/// Loads the new configuration, and checks that the paths in it are read as they were meant.
fn check_config(layout: &Layout, files: &[NewFile]) -> Result<()> {
    let add = |all: MemoryFiles, file: &NewFile| all.with(layout.file(file.name), &*file.text);
    let files = files.iter().fold(MemoryFiles::default(), add);
    let loaded = convoy_config::load_own(&layout.file(CONFIG_FILE), &files);
    let Some(config) = loaded.config else {
        let error = loaded.diagnostics.iter().find(|diagnostic| diagnostic.is_error());
        bail!("the configuration would be refused: {}", error.map_or("", |error| &error.message));
    };
    ensure!(
        config.server.spool == layout.spool,
        "{:?} has a character that a configuration file cannot hold: choose another directory",
        layout.directory
    );
    Ok(())
}

/// Refuses a spool with which the new configuration would not work as the report describes it.
fn check_spool(layout: &Layout, role: &Role) -> Result<()> {
    let spool = layout.spool.display();
    ensure!(
        !layout.spool.join("cluster/identity.json").exists(),
        "{spool} belongs to a member of a cluster and may contain mail: restore that node's \
         configuration, or remove the node from its cluster and empty the spool"
    );
    let has_queue = layout.spool.join("store").read_dir().is_ok_and(|mut all| all.next().is_some());
    ensure!(
        !(has_queue && matches!(role, Role::Joining { .. })),
        "{spool} holds the queue of a node and may contain mail, but a node joins only with an \
         empty spool: stop the node, and move the spool away"
    );
    Ok(())
}

#[cfg(test)]
mod tests;
