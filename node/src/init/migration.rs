//! `mtad init --from`: the files of a node that takes the place of an existing server.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Result, anyhow, ensure};
use convoy_base::clock::Timestamp;
use convoy_cluster::membership::token::JoinToken;
use convoy_config::migration::{Findings, Server, Shared};
use convoy_config::settings::AcctTarget;
use convoy_config::split::CLUSTER_FILE;
use convoy_config::{Config, Diagnostic};

use super::directory::{Access, NewFile};
use super::layout::{CONFIG_FILE, Layout, SEALING_KEY_FILE};
use super::new_node::{NewNode, Role};
use super::server_files::ServerFiles;
use super::{sealing, template};

/// The most names that a line of the report lists.
const NAMED_MAX: usize = 20;

/// The result of reading the servers' configurations.
pub(super) struct Migration {
    pub(super) files: Vec<NewFile>,
    /// What the operator should know, in paragraphs.
    pub(super) notes: String,
    /// The names of the other servers.
    pub(super) others: Vec<String>,
}

fn refusal(mut errors: Vec<Diagnostic>) -> anyhow::Error {
    let mut seen = BTreeSet::new();
    errors.retain(|error| seen.insert(error.message.clone()));
    let count = errors.len();
    errors.into_iter().for_each(|error| eprintln!("{error}\n"));
    anyhow!("the configurations have {count} error(s)")
}

/// Prepares all files but the token. A server that runs Convoy keeps its spool.
pub(super) fn migrate(from: &[ServerFiles], node: &mut NewNode, role: &Role) -> Result<Migration> {
    let is_first = matches!(role, Role::Migrating);
    ensure!(is_first || from.len() == 1, "with --join, give only this server's configuration");
    let mut found = Findings::new(&node.layout.directory);
    let servers = from.iter().map(|it| Server::read(&it.main, it, &mut found));
    let mut servers = servers.collect::<Result<Vec<_>, _>>().map_err(refusal)?;
    let (shared, lacking) = if is_first {
        (Shared::merge(&mut servers, &mut found).map_err(refusal)?, Vec::new())
    } else {
        let shared = role.shared().unwrap_or_default();
        let lacking = servers[0].lacking_in(&shared);
        (shared, lacking)
    };
    let own = &mut servers[0];
    own.copy_own_files(&mut found).map_err(refusal)?;
    if let Some(address) = node.address {
        own.move_listeners(&|it| if it.is_unspecified() { address } else { it });
    }
    let spool = from[0].place(&own.config.server.spool);
    if spool.join("store/CURRENT").exists() {
        node.layout.spool = spool;
        node.layout.accounting = accounting_directory(&from[0], &own.config);
    }
    let earlier_key = own.config.sealing.file.as_ref().map(|it| from[0].place(it));
    let (key, key_file) = sealing::sealing_key(&node.layout, role, earlier_key)?;
    let text = template::migrated((node, role), &own.own_text(&shared), key.as_deref(), &|it| {
        own.sets(it)
    });
    let mut config = NewFile::new(CONFIG_FILE, text, Access::Secret);
    config.is_successor = from[0].main == node.layout.file(CONFIG_FILE);

    let (others, mut files) = other_nodes(&servers, node, &shared);
    let notes = notes(from, &servers[0], &node.layout, &found, lacking);
    files
        .extend(found.copies.into_iter().map(|(name, it)| NewFile::new(&name, it, Access::Secret)));
    files.extend(key_file);
    files.extend(is_first.then(|| NewFile::new(CLUSTER_FILE, shared.text(), Access::Secret)));
    files.push(config);
    Ok(Migration { files, notes, others })
}

/// The directory of a running node's accounting files with relative paths. They must stay there,
/// because its store records their lengths. Without `acct-directory`, that is where it was started.
fn accounting_directory(files: &ServerFiles, config: &Config) -> Option<PathBuf> {
    let has_file = |directory: &PathBuf| {
        config.acct_files.iter().any(|it| {
            let AcctTarget::File(path) = &it.target else { return false };
            let Some(path) = path.is_relative().then(|| directory.join(path)) else { return false };
            let stem = path.file_stem().unwrap_or_default().as_encoded_bytes();
            let mut all =
                path.parent().and_then(|it| it.read_dir().ok()).into_iter().flatten().flatten();
            all.any(|file| file.file_name().as_encoded_bytes().starts_with(stem))
        })
    };
    let written = &config.server.acct_directory;
    let here = std::env::current_dir().map(|it| it.join(written));
    [files.place(written)].into_iter().chain(here).find(has_file)
}

/// The names and files of the other nodes, for the same directory on their own machines.
fn other_nodes(
    servers: &[Server<'_>],
    first: &NewNode,
    shared: &Shared,
) -> (Vec<String>, Vec<NewFile>) {
    let member = format!("{}:{}", first.host_name, first.ports.cluster);
    let (token, cluster) = (JoinToken::generate([0; 32], Timestamp(0)), Box::default());
    let (role, key) =
        (Role::Joining { member, token, cluster }, first.layout.file(SEALING_KEY_FILE));
    let layout = Layout::new(&first.layout.directory).unwrap_or_else(|_| first.layout.clone());
    let file = |(number, server): (usize, &Server<'_>)| {
        let name = &server.config.server.host_name;
        let is_unique =
            servers.iter().filter(|it| it.config.server.host_name == *name).count() == 1;
        let host_name = match server.sets("host-name") && is_unique {
            true => name.clone(),
            false => format!("server{}", number + 1),
        };
        let node = NewNode { host_name, address: None, layout: layout.clone(), ..first.clone() };
        let own = server.own_text(shared);
        let text = template::migrated((&node, &role), &own, Some(&key), &|it| server.sets(it));
        let file = NewFile::new(&format!("nodes/{}.conf", node.host_name), text, Access::Secret);
        (node.host_name, file)
    };
    servers.iter().enumerate().skip(1).map(file).unzip()
}

fn notes(
    from: &[ServerFiles],
    own: &Server<'_>,
    layout: &Layout,
    found: &Findings,
    lacking: Vec<String>,
) -> String {
    let mut text = String::new();
    let mut list = |title: &str, mut lines: Vec<String>| {
        if let Some(more @ 1..) = lines.len().checked_sub(NAMED_MAX) {
            lines.splice(NAMED_MAX.., [format!("and {more} more")]);
        }
        if !lines.is_empty() {
            let _infallible = writeln!(text, "{title}:\n  {}\n", lines.join("\n  "));
        }
    };
    let grouped = |(why, names): (&&str, &BTreeSet<String>)| {
        format!("{}: {why}", Vec::from_iter(names.iter().cloned()).join(", "))
    };
    list("These directives have no effect", found.without_effect.iter().map(grouped).collect());
    let moved = |(old, new): (&String, &String)| {
        format!("{old} -> {}", layout.accounting().join(new).display())
    };
    list("The accounting files move", found.moved.iter().map(moved).collect());
    let title = "Only some servers had these settings, which now apply to the mail of all";
    list(title, found.widened.iter().cloned().collect());
    let borrowed = from.iter().flat_map(|it| it.borrowed.take()).map(|it| it.display().to_string());
    list("Another server names these files, which were read from this machine", borrowed.collect());
    let title = "The cluster lacks these settings of this server, or has them otherwise. Add those \
                 that you need\nwith `mtactl config put` before you start the node";
    list(title, lacking);
    let pickup = own.config.server.pickup.iter().filter(|_| layout.is_service);
    let title = "Stop PowerMTA from reading its pickup directory. Let the user convoy write there, \
                 and add it to\nReadWritePaths= with `systemctl edit mtad`";
    list(title, pickup.map(|it| it.directory.display().to_string()).collect());
    text
}
