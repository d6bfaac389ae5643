//! Selection of the shared configuration's version at startup.
//!
//! The shared configuration is kept in the store, but the store's location is set in the node's own
//! file. Startup therefore first reads that file on its own. If the file is valid, or at least its
//! node-local settings are, startup opens the store and then loads the complete configuration.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use convoy_admin::ports::Refusal;
use convoy_config::{ActiveConfigVersion, Bundle, Config, Diagnostic};
use convoy_ingress::smtp::listener::is_foreign;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Cluster, Configuration};
use tracing::{error, warn};

use super::check::{self, Checked, Shared};

/// A node's own configuration file, as loaded before the store is open.
pub(crate) struct LocalConfig {
    pub(crate) path: PathBuf,
    /// The file loaded on its own: either a complete configuration, or the node's part in a cluster
    /// that has no shared configuration yet.
    pub(crate) standalone: Checked,
    /// The node-local settings needed to open the store.
    pub(crate) local: Config,
}

/// Loads the node's own file for startup. Returns `None` if no shared configuration could make it
/// valid; the diagnostics have then been printed.
pub(crate) fn open(path: &Path, joining: bool) -> Option<LocalConfig> {
    let alone = check::read(path, None);
    let local = alone.config.clone().or_else(|| {
        // The file is not valid on its own, but the missing settings may be in the shared
        // configuration, which is unknown until the store is open. That is possible only if the
        // node is joining, or already has a store or cluster files.
        let possible = |config: &Config| {
            let exists = |name| config.server.spool.join(name).is_dir();
            let joins = joining || config.server.cluster_join.is_some();
            joins || exists("store") || exists("cluster")
        };
        check::read_local(path).filter(possible)
    });
    if local.is_none() {
        print(&alone.diagnostics);
    }
    Some(LocalConfig { path: path.to_owned(), standalone: alone, local: local? })
}

/// The listeners whose address is neither on this machine nor a floating address.
pub(crate) fn foreign_listeners(config: &Config) -> impl Iterator<Item = SocketAddr> {
    let smtp = config.listeners.iter().map(|listener| listener.address);
    let api = config.api.listeners.iter().map(|listener| listener.address);
    smtp.chain(api).filter(|address| is_foreign(address.ip(), config))
}

pub(crate) async fn newest_usable(
    path: &Path,
    cluster: &Cluster,
    active: u64,
    meta: &dyn Meta,
) -> Result<(Config, ActiveConfigVersion)> {
    let mut refused = String::new();
    for version in cluster.history.iter().rev().map(|note| note.version) {
        let Some(configuration) = meta.configuration(version).await else { continue };
        let shared = shared(configuration)?;
        let path = path.to_owned();
        let checked = check::on_blocking_thread(move || check::read(&path, Some(&shared))).await?;
        print(&checked.diagnostics);
        if let Some(config) = checked.config {
            if version != active {
                warn!("version {version} of the configuration is in effect instead of {active}");
            }
            return Ok((config, ActiveConfigVersion { version, tried: active, refused }));
        }
        error!("version {version} of the configuration is refused");
        if version == active {
            refused = reason(&checked.diagnostics);
        }
    }
    bail!("{} is refused with every version of the cluster's configuration", path.display())
}

/// The active version of the shared configuration, if there is one.
pub(crate) async fn active(meta: &dyn Meta) -> Result<Option<Shared>, Refusal> {
    let active = meta.active_configuration().await;
    check::on_blocking_thread(move || active.map(shared).transpose()).await?
}

fn shared(configuration: Configuration) -> Result<Shared, Refusal> {
    let version = configuration.version;
    let bundle = Bundle::new(configuration.files)
        .map_err(|error| Refusal::Failed(format!("configuration, version {version}: {error}")))?;
    Ok(Shared { bundle, version: Some(version) })
}

/// The first error, with the number of further errors.
pub(crate) fn reason(diagnostics: &[Diagnostic]) -> String {
    let mut errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
    let first = errors.next().map(first_line).unwrap_or_default();
    match errors.count() {
        0 => first,
        more => format!("{first} (and {more} more)"),
    }
}

pub(crate) fn first_line(diagnostic: &Diagnostic) -> String {
    diagnostic.to_string().lines().next().unwrap_or_default().to_owned()
}

pub(crate) fn print(diagnostics: &[Diagnostic]) {
    for diagnostic in convoy_config::diagnostic::condensed(diagnostics) {
        eprintln!("{diagnostic}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_node_may_refer_to_sources_that_will_be_shared_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.conf");
        let (spool, log) = (directory.path().join("spool"), directory.path().join("mtad.log"));
        let own = format!(
            "spool {}\nlog-file {}\nsmtp-listener 127.0.0.1:2525 source=customers\n",
            spool.display(),
            log.display()
        );
        let founder = format!("{own}cluster-listener 127.0.0.1:2526\n");
        // Whether the file is accepted and, if so, whether it still needs the shared part.
        let begins = |text: &str| {
            std::fs::write(&path, text).unwrap();
            open(&path, false).map(|opening| opening.standalone.config.map(|config| config.is_part))
        };
        assert_eq!(begins(&founder), Some(Some(true)));
        let named = "<source customers>\n always-allow-relaying yes\n</source>\n";
        assert_eq!(begins(&format!("{founder}{named}")), Some(Some(false)));
        assert_eq!(begins(&own), None, "without a cluster there is no shared part");
    }
}
