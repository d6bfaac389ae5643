//! `mtad init`: writes a working configuration for a first node, for one that replaces an existing
//! server, or for one that joins a cluster.
//!
//! All files are prepared in memory first. They are then written together, or not at all.

mod directory;
mod dns_records;
mod keys;
mod layout;
mod migration;
mod names;
mod new_node;
mod options;
mod report;
mod sealing;
mod server_files;
mod template;
mod web_ports;

use anyhow::{Context as _, Result, bail, ensure};
use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_config::source::MemoryFiles;

use self::directory::{Access, NewFile};
use self::keys::Certificate;
use self::layout::{
    CERTIFICATE_FILE, CONFIG_FILE, DKIM_FILE, KEY_FILE, Layout, TOKEN_FILE, ZONE_FILE,
};
use self::migration::Migration;
use self::new_node::{Ask, NewNode, Role};
pub use self::options::InitOptions;
use self::options::Ports;
use self::report::Report;
use self::server_files::ServerFiles;
use self::template::Own;
use self::web_ports::WebPorts;
use crate::runtime::print_line;

/// Writes the files, and prints the DNS records and the next commands.
///
/// # Errors
///
/// Fails if an option is unusable, or if a file exists or cannot be written. The directory is then
/// unchanged.
pub fn run(options: &InitOptions) -> Result<()> {
    let report = initialize(options, new_node::ask).context("nothing was written")?;
    print_line(report.trim_end());
    Ok(())
}

fn initialize(options: &InitOptions, ask: Ask) -> Result<String> {
    let layout = Layout::new(&options.out)?;
    let is_privileged = layout.is_service || rustix::process::geteuid().is_root();
    let ports = Ports::new(options, is_privileged)?;
    let mut node = NewNode {
        host_name: options.host_name.clone(),
        address: options.listen_address.filter(|address| !address.is_unspecified()),
        ports,
        web: WebPorts::new(options, ports, web_ports::is_free)?,
        layout,
    };
    let role = Role::new(options, ask)?;
    let from = options.from.iter().enumerate().map(|(n, path)| ServerFiles::new(path, n == 0));
    let from = from.collect::<Result<Vec<_>, _>>()?;
    // An existing server has its DNS records.
    let (zone, Migration { mut files, notes, others }) = if from.is_empty() {
        let zone = dns_records::zone(&node, &role, &dns_records::machine_addresses());
        let files = files(&node, &role, &zone, options.has_smtp_ports())?;
        (zone, Migration { files, notes: String::new(), others: Vec::new() })
    } else {
        (String::new(), migration::migrate(&from, &mut node, &role)?)
    };
    if let Role::Joining { token, .. } = &role {
        files.insert(0, NewFile::new(TOKEN_FILE, format!("{}\n", token.text()), Access::Secret));
    }
    let config = check_config(&node.layout, &files)?;
    let group = node.layout.is_service.then(directory::service_group).transpose()?;
    let changes = directory::plan(&node.layout.directory, &files, group)?;
    check_spool(&node.layout)?;
    directory::write(&node.layout.directory, &files, &changes, group)?;
    let (node, role, config) = (&node, &role, &config);
    let report = Report {
        node,
        role,
        config,
        zone: &zone,
        notes: &notes,
        others: &others,
        changes: &changes,
    };
    Ok(report.to_string())
}

/// The files of a new server. The configuration comes last, so that it never names a missing file.
fn files(node: &NewNode, role: &Role, zone: &str, has_ports: bool) -> Result<Vec<NewFile>> {
    let (sealing_key, key_file) = sealing::sealing_key(&node.layout, role, None)?;
    let has_certificate = role.shared().is_none_or(|it| !it.sets("smtp-server-tls-certificate"));
    let mut own = Own { listeners: None, has_certificate, sealing_key };
    let mut files = vec![NewFile::new(ZONE_FILE, zone, Access::Public)];
    files.extend(key_file);
    if has_certificate {
        let certificate = Certificate::self_signed(&node.host_name, Timestamp::now())?;
        files.push(NewFile::new(CERTIFICATE_FILE, certificate.pem, Access::Public));
        files.push(NewFile::new(KEY_FILE, certificate.key_pem, Access::Secret));
    }
    if let Role::First { domain, dkim, .. } = role {
        files.push(NewFile::new(DKIM_FILE, template::dkim(domain, dkim), Access::Secret));
    } else if let Role::Joining { cluster, .. } = role
        && let Some(text) = cluster.listeners.as_deref().filter(|_| !has_ports)
    {
        let theirs = MemoryFiles::default().with(CONFIG_FILE, text);
        let place = |address| node.place(address, &cluster.floating_addresses);
        own.listeners =
            Some(convoy_config::migration::listeners(CONFIG_FILE.as_ref(), &theirs, &place));
    }
    files.push(NewFile::new(CONFIG_FILE, template::config(node, role, &own), Access::Secret));
    Ok(files)
}

/// Loads the new configuration, and checks that the paths in it are read as they were meant.
fn check_config(layout: &Layout, files: &[NewFile]) -> Result<Config> {
    let add = |all: MemoryFiles, file: &NewFile| all.with(layout.file(&file.name), &*file.text);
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
    Ok(config)
}

/// Refuses a spool with which the new configuration would not work as the report describes it.
fn check_spool(layout: &Layout) -> Result<()> {
    let spool = layout.spool.display();
    ensure!(
        !layout.spool.join("cluster/identity.json").exists(),
        "{spool} belongs to a member of a cluster and may contain mail: restore that node's \
         configuration, or remove the node from its cluster and empty the spool"
    );
    Ok(())
}

#[cfg(test)]
mod tests;
