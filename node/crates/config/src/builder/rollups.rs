//! Builds the MX rollup rules from `<mx-rollup-list>` sections.

use super::{Checked, Diagnostic, Diagnostics, Macros, Scope, Setting, sections};
use crate::model::rollups::{ENDING, RollupRule, is_rollup};

/// The lines of all `<mx-rollup-list>` sections.
pub(super) fn lines(
    root: &Checked,
    macros: &Macros,
    diagnostics: &mut Diagnostics,
) -> Vec<RollupRule> {
    let settings = sections(root, Scope::MxRollupList).flat_map(|section| &section.settings);
    let lines = settings.filter(|setting| setting.row.name == "mx");
    lines.filter_map(|setting| diagnostics.keep(line(setting, macros))).collect()
}

fn line(setting: &Setting, macros: &Macros) -> Result<RollupRule, Diagnostic> {
    let name = setting.text(1).unwrap_or_default().to_owned();
    if !is_rollup(&name) {
        let message = format!("`{name}`: the name of a rollup must end in {ENDING}");
        let help = format!("write {name}{ENDING}, also in its <domain> section");
        return Err(Diagnostic::error(setting.at(1), message).with_help(help));
    }
    let patterns = macros.patterns(setting.at(0))?;
    let has = |option| (2..setting.values.len()).any(|index| setting.text(index) == Some(option));
    Ok(RollupRule {
        patterns,
        name,
        by_ip: has("rollup-by-ip"),
        is_multi_domain: has("multi-domain"),
        has_separate_hosts: has("separate-hosts"),
    })
}
