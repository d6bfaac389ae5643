//! `mtad address-service`: reads the machine's own configuration, and runs the privileged process
//! that changes floating addresses for a node without rights.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use convoy_config::{Files, SystemFiles};
use convoy_interfaces::Direct;
use convoy_interfaces::service::check_only_root_can_change;
use convoy_interfaces::service::server::Server;
use sd_notify::NotifyState;

/// Serves until the process is killed.
///
/// # Errors
///
/// Fails if the configuration cannot be trusted or allows no network, if the process lacks the
/// rights, or if the socket cannot be created.
pub fn run(path: &Path) -> Result<Infallible> {
    let loaded = convoy_config::load_for_address_service(path, &RootFiles);
    let Some(config) = loaded.config else {
        let errors = loaded.diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
        errors.for_each(|error| eprintln!("{error}\n"));
        bail!("{} is refused", path.display());
    };
    let (socket, networks) = (&config.floating.socket, &config.floating.networks);
    ensure!(
        !networks.is_empty(),
        "{} has no floating-address-network, so the address service would refuse every address",
        path.display()
    );
    let direct = Direct::new().map_err(|reason| anyhow!("the address service {reason}"))?;
    let server = Server::bind(socket, networks.clone(), Arc::new(direct))
        .with_context(|| format!("cannot listen on {}", socket.display()))?;

    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).with_target(false).init();
    let networks: Vec<_> = networks.iter().map(ToString::to_string).collect();
    tracing::info!("listening on {} for addresses in {}", socket.display(), networks.join(", "));
    sd_notify::notify(&[NotifyState::Ready]).context("cannot notify the service manager")?;
    server.run()
}

/// The files that only root can change. A node that could edit the configuration or an included
/// file could allow itself any address.
struct RootFiles;

impl Files for RootFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        check_only_root_can_change(path)?;
        SystemFiles.read(path)
    }

    fn check_included(&self, path: &Path) -> io::Result<()> {
        SystemFiles.check_included(path)
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        SystemFiles.glob(pattern)
    }

    fn host_name(&self) -> String {
        SystemFiles.host_name()
    }
}
