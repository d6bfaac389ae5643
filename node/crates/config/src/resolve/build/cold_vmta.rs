//! `auto-cold-virtual-mta`, the old form of `cold-virtual-mta`, which makes the cold virtual MTA by
//! itself: everything but its addresses is as in the virtual MTA that warms it up.

use std::collections::HashMap;

use super::virtual_mta::source_hosts;
use super::{Checked, Diagnostic, Diagnostics, Scope, merged};
use crate::settings::{Config, VirtualMta};

const DIRECTIVE: &str = "auto-cold-virtual-mta";
/// What the name of the cold one has behind that of the other.
const SUFFIX: &str = "-cold";

/// Adds the virtual MTAs that are made so, and notes whether there is any to warm up.
pub(super) fn add(root: &Checked, config: &mut Config, diagnostics: &mut Diagnostics) {
    for (section, settings) in merged(root, Scope::VirtualMta) {
        let Some(line) = settings.all(DIRECTIVE).iter().find(|line| line.value(0).is_some()) else {
            continue;
        };
        let cold = format!("{}{SUFFIX}", section.name);
        let is_taken = config.vmtas.contains_key(&cold) || config.pools.contains_key(&cold);
        let source_hosts = source_hosts(&settings, DIRECTIVE, diagnostics);
        let Some(warm) = config.vmtas.get_mut(&section.name) else { continue };
        warm.cold.push(cold.clone());
        if is_taken {
            let error = Diagnostic::error(&line.keyword, format!("`{cold}` exists already"));
            diagnostics.push(error.with_help(format!("write cold-virtual-mta {cold}")));
            continue;
        }
        let own = VirtualMta { name: cold.clone(), source_hosts, cold: Vec::new(), ..warm.clone() };
        config.vmtas.insert(cold.clone(), own);
        let domains = &mut config.rules.domains;
        copy(&mut domains.vmtas, &section.name, &cold);
        copy(&mut domains.pool_of, &section.name, &cold);
        copy(&mut config.domain_keys.vmtas, &section.name, &cold);
    }
    config.rules.warms_up = config.vmtas.values().any(|vmta| !vmta.cold.is_empty());
}

/// Whatever there is of one virtual MTA, the other has, too.
fn copy<T: Clone>(of_vmtas: &mut HashMap<String, T>, from: &str, to: &str) {
    if let Some(known) = of_vmtas.get(from).cloned() {
        of_vmtas.insert(to.to_owned(), known);
    }
}
