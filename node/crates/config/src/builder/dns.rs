//! Builds the settings of `<dns>`: the domains whose records are precached.

use super::{Checked, Diagnostics, Scope, Settings, sections, view};
use crate::settings::Precached;
use crate::syntax::list_file::{Row, Rows};
use crate::syntax::network::parse_host;

/// The maximum number of rows above the first domain.
const MAX_TITLE_ROWS: usize = 20;
/// Words that are taken for the name of the column rather than for a host name.
const COLUMN_NAMES: [&str; 4] = ["domain", "domains", "name", "host"];

/// Reads the domains from `precached-domains-file`, one per row. Domains beyond
/// `precached-max-domains` are ignored.
pub(super) fn precached(root: &Checked, diagnostics: &mut Diagnostics) -> Precached {
    let settings = sections(root, Scope::Dns).flat_map(|section| section.settings.iter().cloned());
    let settings = Settings::new(settings);
    let own = view(Scope::Dns, &settings);
    let most = usize::try_from(own.number("precached-max-domains")).unwrap_or(usize::MAX);
    let mut domains = Vec::new();
    for file in settings.all("precached-domains-file") {
        // A title or header precedes the first domain that has a dot.
        let has_dot = |row: &Row| domain(row).is_ok_and(|name| name.contains('.'));
        let titles = Rows::new(&file.lines).take(MAX_TITLE_ROWS).position(|row| has_dot(&row));
        for (index, row) in Rows::new(&file.lines).enumerate() {
            let found = domain(&row);
            let is_title =
                found.as_ref().map_or(true, |name| COLUMN_NAMES.contains(&name.as_str()));
            if is_title && titles.is_some_and(|titles| index < titles) {
                diagnostics.warning(&row.line, "this row has no domain and is read as a title");
            } else if domains.len() == most {
                let message = format!(
                    "precached-max-domains allows {most}: the remaining domains are ignored"
                );
                diagnostics.warning(&row.line, message);
                break;
            } else {
                match found {
                    Ok(domain) => domains.push(domain),
                    Err(_) if row.text.contains(convoy_text::INVALID) => {
                        diagnostics.push(super::Diagnostic::not_utf8(&row.line))
                    }
                    Err(message) => diagnostics.error(&row.line, message),
                }
            }
        }
    }
    Precached { domains, refresh_interval: own.time("precached-refresh-interval") }
}

/// The domain in a row: its only value, or else the first that is not a number, date or word.
fn domain(row: &Row) -> Result<String, String> {
    if let Some(only) = row.only_cell() {
        return parse_host(only);
    }
    let has_top_level = |name: &String| {
        name.rsplit_once('.').is_some_and(|(_, last)| last.starts_with(char::is_alphabetic))
    };
    let found = row.cells.iter().filter_map(|cell| parse_host(cell).ok()).find(has_top_level);
    found.ok_or_else(|| "this row has no domain".to_owned())
}
