//! Runs the checks of all subjects.

use super::{
    clients, encryption, host_address, logins, queues, report, signing, submission,
    trusted_networks, unused,
};
use crate::checker::Checked;
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::settings::Config;

/// Warns about each conflict. The configuration must be complete and free of errors.
pub(crate) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    if let Some(clients) = clients::all(config) {
        encryption::check(root, config, &clients, diagnostics);
        logins::check(root, config, &clients, diagnostics);
        trusted_networks::check(config, diagnostics);
    }
    submission::check(root, config, diagnostics);
    report(host_address::check(root, config), diagnostics);
    signing::check(root, config, diagnostics);
    queues::check(root, config, diagnostics);
    unused::check(root, config, diagnostics);
}

/// The warnings that [`check`] leaves out because it assumes that replicated DKIM keys exist.
pub(crate) fn without_replicated_keys(root: &Checked, config: &Config) -> Vec<Diagnostic> {
    let mut diagnostics = Diagnostics::default();
    if config.sealing.file.is_some() {
        report(signing::keyless_vmtas(root, config), &mut diagnostics);
    }
    diagnostics.into_sorted()
}
