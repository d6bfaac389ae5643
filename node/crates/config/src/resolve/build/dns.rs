//! Builds the settings of `<dns>`: the domains whose records are precached.

use super::{Checked, Diagnostics, Scope, Settings, sections, view};
use crate::settings::Precached;
use crate::syntax::network::parse_host;

/// Reads the domains from `precached-domains-file`, one per line. Lines that begin with `#` are
/// comments. Domains beyond `precached-max-domains` are ignored.
pub(super) fn precached(root: &Checked, diagnostics: &mut Diagnostics) -> Precached {
    let settings = sections(root, Scope::Dns).flat_map(|section| section.settings.iter().cloned());
    let settings = Settings::new(settings);
    let own = view(Scope::Dns, &settings);
    let most = usize::try_from(own.number("precached-max-domains")).unwrap_or(usize::MAX);
    let mut domains = Vec::new();
    let files = settings.all("precached-domains-file").iter();
    for line in files.flat_map(|setting| &setting.lines) {
        let text = line.as_str().trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if domains.len() == most {
            let message =
                format!("precached-max-domains allows {most}: the remaining domains are ignored");
            diagnostics.warning(line, message);
            break;
        }
        match parse_host(text) {
            Ok(domain) => domains.push(domain),
            Err(message) => diagnostics.error(line, message),
        }
    }
    Precached { domains, refresh_interval: own.time("precached-refresh-interval") }
}
