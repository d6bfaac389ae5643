//! Builds the typed, effective settings from the type-checked sections.
//!
//! This file has what all subjects need to read sections. [`config`] assembles their results.

mod acct_file;
pub(crate) mod acme;
mod address_file;
mod api;
mod blocklists;
mod circuit_breakers;
mod cluster_timing;
mod cold_vmta;
pub(crate) mod config;
mod content_filter;
mod dns;
pub(crate) mod domain;
mod domain_keys;
mod dummy_smtp;
mod egress;
mod esp;
mod event_stream;
mod floating;
mod history;
mod host_limits;
mod included_headers;
mod learning;
pub(crate) mod listener;
mod notify;
pub(crate) mod pattern_list;
mod privacy;
mod processors;
mod providers;
mod refusal_waves;
mod replies;
mod rewriting;
mod rollups;
mod server;
pub(crate) mod signature;
mod smart_host;
pub(crate) mod source;
mod user;
mod virtual_mta;
mod web;
mod webhook;

use std::collections::HashMap;

use crate::checker::{Checked, Setting};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::model::address_list::{AddressSet, address_key};
use crate::resolve::layers::{Settings, View};
use crate::schema::directive::Scope;
use crate::syntax::macros::Macros;
use crate::syntax::value;

/// The sections with this tag, in file order.
pub(crate) fn sections(of: &Checked, scope: Scope) -> impl Iterator<Item = &Checked> {
    of.sections.iter().filter(move |section| section.scope == scope)
}

/// The sections with this tag, in order of first appearance. Sections that have the same name are
/// merged.
fn merged(root: &Checked, scope: Scope) -> Vec<(&Checked, Settings)> {
    let mut all: Vec<(&Checked, Settings)> = Vec::new();
    let mut indexes: HashMap<&str, usize> = HashMap::new();
    for section in sections(root, scope) {
        let index = *indexes.entry(section.name.as_str()).or_insert(all.len());
        if index == all.len() {
            all.push((section, Settings::default()));
        }
        all[index].1.extend(section.settings.iter().cloned());
    }
    all
}

/// Builds an address set from directives that give domains and directives that give an address or a
/// regular expression.
fn address_set(
    domains: &[Setting],
    addresses: &[Setting],
    macros: &Macros,
    diagnostics: &mut Diagnostics,
) -> AddressSet {
    let mut set = AddressSet::default();
    for setting in domains.iter().filter(|setting| setting.value(0).is_some()) {
        let patterns = diagnostics.keep(macros.patterns(setting.at(0)));
        set.domains.extend(patterns.unwrap_or_default());
    }
    for setting in addresses {
        let Some(text) = setting.text(0) else { continue };
        if !setting.at(0).as_str().starts_with('/') {
            if text.starts_with("*@") {
                let message = format!("the * in `{text}` is not a wildcard");
                let warning = Diagnostic::warning(setting.at(0), message);
                diagnostics.push(warning.with_help("use relay-domain or a /REGEX/"));
            }
            set.single.insert(address_key(text));
            continue;
        }
        let wrong = |message| Diagnostic::error(setting.at(0), message);
        set.patterns.extend(diagnostics.keep(value::compile(text).map_err(wrong)));
    }
    set
}

/// A view of a single section, without inherited settings.
fn view(scope: Scope, settings: &Settings) -> View<'_> {
    View::new(scope, vec![settings])
}
