//! `mtad init`: writes a working configuration for a first node, or for a node that joins a
//! cluster.
//!
//! All files are prepared in memory first. They are then written together, or not at all.

mod directory;
mod dns_records;
mod keys;
mod layout;
mod names;
mod new_node;
mod options;
mod report;
mod template;
mod web_ports;

use anyhow::{Context as _, Result, bail, ensure};
use convoy_base::clock::Timestamp;
use convoy_config::source::MemoryFiles;

use self::directory::{Access, NewFile};
use self::keys::Certificate;
use self::layout::{
    CERTIFICATE_FILE, CONFIG_FILE, DKIM_FILE, KEY_FILE, Layout, TOKEN_FILE, ZONE_FILE,
};
use self::new_node::{NewNode, Role};
pub use self::options::InitOptions;
use self::options::Ports;
use self::report::Report;
use self::web_ports::WebPorts;
use crate::runtime::print_line;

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

/// The files to write. The configuration comes last, so that it never names a missing file.
fn files(node: &NewNode, role: &Role, zone: &str) -> Result<Vec<NewFile>> {
    let certificate = Certificate::self_signed(&node.host_name, Timestamp::now())?;
    let mut files = vec![
        NewFile::new(CERTIFICATE_FILE, certificate.pem, Access::Public),
        NewFile::new(KEY_FILE, certificate.key_pem, Access::Secret),
        NewFile::new(ZONE_FILE, zone.to_owned(), Access::Public),
    ];
    match role {
        Role::First { domain, dkim, .. } => {
            files.push(NewFile::new(DKIM_FILE, template::dkim(domain, dkim), Access::Secret));
        }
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
