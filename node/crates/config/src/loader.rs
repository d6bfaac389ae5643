//! Runs the stages that turn files into a [`Config`].

use std::path::Path;

use crate::builder::acme;
use crate::builder::config::build;
use crate::bundle::{self, Bundle};
use crate::checker::{self, Checked};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::settings::{Config, SmtpListener};
use crate::source::{self, Files};
use crate::syntax::parser;
use crate::validate::{conflicts, cross_section, dangling_names, oauth, references};
use crate::{combine, copies, secrets};

/// The result of loading a configuration, with its diagnostics.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration, or `None` if there was an error.
    pub config: Option<Config>,
    /// Errors and warnings, in file order.
    pub diagnostics: Vec<Diagnostic>,
}

/// Reads and validates the configuration in `path`. Files that directives refer to are not checked:
/// see [`Config::file_positions`].
#[must_use]
pub fn load(path: &Path, files: &dyn Files) -> Loaded {
    let mut diagnostics = Diagnostics::default();
    let items = parser::parse(path, files, &mut diagnostics);
    if items.is_empty() && diagnostics.has_errors() {
        // The file could not be read, so errors about missing directives would only be noise.
        return Loaded { config: None, diagnostics: diagnostics.into_sorted() };
    }
    let mut root = checker::check(items, &mut diagnostics);
    finish(&mut root, files, diagnostics)
}

fn finish(root: &mut Checked, files: &dyn Files, mut diagnostics: Diagnostics) -> Loaded {
    // A secret from a file becomes a setting of the plain directive, which may be a shared one.
    let is_local = combine::is_local(root);
    secrets::resolve(root, files, &mut diagnostics);
    references::normalize_reference_case(root);
    let mut config = build(root, files.host_name(), &mut diagnostics);
    cross_section::check(root, &config, &mut diagnostics);
    dangling_names::check(root, &config, &mut diagnostics);
    oauth::check(root, &config, &mut diagnostics);
    acme::check(root, &config, &mut diagnostics);
    // `is_part` is also set when the file was merged with an empty shared configuration, because
    // then too no client would be allowed to send mail.
    config.is_part = config.server.cluster_listener.is_some() && is_local;
    if !config.is_part && !diagnostics.has_errors() {
        conflicts::all::check(root, &config, &mut diagnostics);
        config.warnings_without_replicated_keys =
            conflicts::all::without_replicated_keys(root, &config);
    }
    let is_valid = !diagnostics.has_errors();
    let diagnostics = diagnostics.into_sorted();
    config.warnings.clone_from(&diagnostics);
    Loaded { config: is_valid.then_some(config), diagnostics }
}

/// Like [`load`], but if the file is one node's part of a cluster configuration, loads only its
/// node-local directives. Such a file may refer to names that only the shared part defines.
#[must_use]
pub fn load_own(path: &Path, files: &dyn Files) -> Loaded {
    let whole = load(path, files);
    if whole.config.is_some() {
        return whole;
    }
    let mut ignored = Diagnostics::default();
    let items = parser::parse(path, files, &mut ignored);
    let root = checker::check(items, &mut ignored);
    let mut own = load_local(path, files);
    match &mut own.config {
        Some(config) if config.server.cluster_listener.is_some() && combine::is_local(&root) => {
            config.is_part = true;
            config.listeners.retain(has_required_tls_files);
            own
        }
        Some(_) | None => whole,
    }
}

/// Whether the listener has the certificate and CA file that its TLS settings require. A listener
/// without them cannot be opened until the shared configuration, which may supply them, has
/// arrived.
fn has_required_tls_files(listener: &SmtpListener) -> bool {
    listener.tls.as_ref().map_or(!listener.immediate_tls, |tls| {
        tls.ca_file.is_some() || !(tls.require_client_certificate || tls.crl_file.is_some())
    })
}

/// Reads a node's own file and merges it with the cluster's shared configuration. `version` is the
/// version number of the shared configuration, if one has been assigned.
#[must_use]
pub fn load_with(path: &Path, files: &dyn Files, shared: &Bundle, version: Option<u64>) -> Loaded {
    let prefix = version.map(|version| format!("cluster@{version}")).unwrap_or_default();
    let bundle = bundle::BundleFiles::new(shared, Path::new(&prefix));
    load_parts((path, files), (&bundle.main(), &bundle), version, shared)
}

/// Like [`load_with`], but leaves out the settings that have errors. The result serves only to find
/// the other files that a refused configuration names.
#[must_use]
pub fn load_draft(path: &Path, files: &dyn Files, shared: &Bundle, version: Option<u64>) -> Config {
    let prefix = version.map(|version| format!("cluster@{version}")).unwrap_or_default();
    let bundle = bundle::BundleFiles::new(shared, Path::new(&prefix));
    let mut ignored = Diagnostics::default();
    let own = parser::parse(path, files, &mut ignored);
    let mut common = parser::parse(&bundle.main(), &bundle, &mut ignored);
    let copies = copies::substitute((&own, files), (&mut common, shared), &mut ignored);
    let mut root = combine::join(own, common, version, shared.is_shared_part(), &mut ignored);
    secrets::resolve(&mut root, files, &mut ignored);
    references::normalize_reference_case(&mut root);
    Config { copies, ..build(&root, files.host_name(), &mut ignored) }
}

/// Reads a node's own file and merges it with the shared configuration in the file `shared`.
#[must_use]
pub fn load_both(path: &Path, shared: &Path, files: &dyn Files) -> Loaded {
    load_parts((path, files), (shared, files), None, &Bundle::default())
}

fn load_parts(
    (node, node_files): (&Path, &dyn Files),
    (shared, shared_files): (&Path, &dyn Files),
    version: Option<u64>,
    bundle: &Bundle,
) -> Loaded {
    let mut diagnostics = Diagnostics::default();
    let own = parser::parse(node, node_files, &mut diagnostics);
    let mut common = parser::parse(shared, shared_files, &mut diagnostics);
    let unread = own.is_empty() || common.is_empty();
    if unread && diagnostics.has_errors() {
        return Loaded { config: None, diagnostics: diagnostics.into_sorted() };
    }
    let copies = copies::substitute((&own, node_files), (&mut common, bundle), &mut diagnostics);
    let mut root = combine::join(own, common, version, bundle.is_shared_part(), &mut diagnostics);
    let Loaded { config, diagnostics } = finish(&mut root, node_files, diagnostics);
    Loaded { config: config.map(|config| Config { copies, ..config }), diagnostics }
}

/// Reads only the node-local directives of a node's own file, which is enough to open its store.
/// References that the shared configuration could satisfy are not checked.
#[must_use]
pub fn load_local(path: &Path, files: &dyn Files) -> Loaded {
    let mut diagnostics = Diagnostics::default();
    let items = parser::parse(path, files, &mut diagnostics);
    let mut root = combine::check_local_only(items, &mut diagnostics);
    secrets::resolve(&mut root, files, &mut diagnostics);
    let config = build(&root, files.host_name(), &mut diagnostics);
    let config = (!diagnostics.has_errors()).then_some(config);
    Loaded { config, diagnostics: diagnostics.into_sorted() }
}

/// Reads only the directives of the address service from a node's own file. The service has neither
/// the node's environment nor its secrets.
#[must_use]
pub fn load_for_address_service(path: &Path, files: &dyn Files) -> Loaded {
    let mut diagnostics = Diagnostics::default();
    let items = parser::parse(path, files, &mut diagnostics);
    let mut root = combine::check_local_only(items, &mut diagnostics);
    root.settings.retain(|setting| setting.row.name.starts_with("floating-address-"));
    root.sections.clear();
    let config = build(&root, files.host_name(), &mut diagnostics);
    let config = (!diagnostics.has_errors()).then_some(config);
    Loaded { config, diagnostics: diagnostics.into_sorted() }
}

impl Config {
    /// Parses a configuration from a string. `include` is not available.
    ///
    /// # Errors
    /// Returns all errors and warnings if there is at least one error.
    pub fn from_text(text: &str) -> Result<Self, Vec<Diagnostic>> {
        let files = source::MemoryFiles::default().with("config", text);
        let loaded = load(Path::new("config"), &files);
        loaded.config.ok_or(loaded.diagnostics)
    }
}
