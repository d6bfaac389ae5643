//! Builds the built-in rules for receivers, which rank below all settings of a configuration.
//!
//! Back-off mode belongs to the operator's own lines, so the rules' settings for it are left out.
//! They apply only where the text is included.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use super::{Diagnostics, Macros, Scope, Setting, Settings, replies, rollups, sections};
use crate::model::rollups::RollupRule;
use crate::resolve::domain_precedence::DomainTable;
use crate::resolve::rules::BuiltInRules;
use crate::source::MemoryFiles;
use crate::syntax::parser;
use crate::{checker, providers};

/// The file name that the origin of a setting shows.
const ORIGIN: &str = "built-in provider rules";

static RULES: LazyLock<(Arc<BuiltInRules>, Vec<RollupRule>)> = LazyLock::new(|| {
    let (files, found) =
        (MemoryFiles::default().with(ORIGIN, providers::TEXT), &mut Diagnostics::default());
    let mut root = checker::check(parser::parse(Path::new(ORIGIN), &files, found), found);
    let is_for_backoff = |line: &Setting| {
        matches!(line.row.name, "smtp-pattern-list" | "adaptive-shaping")
            || line.row.name.starts_with("backoff-")
            || line.row.name == "cause" && line.text(0).is_some_and(|it| it.contains("mode="))
    };
    root.sections.iter_mut().for_each(|it| it.settings.retain(|line| !is_for_backoff(line)));
    let (macros, mut domains) = (Macros::define(&root.macros, found), DomainTable::default());
    for section in sections(&root, Scope::Domain) {
        let patterns = macros.patterns(&section.argument).expect("the built-in rules are valid");
        let mut settings = Settings::new(section.settings.iter().cloned());
        settings.is_built_in = true;
        domains.add(patterns, !section.name.contains('$'), settings);
    }
    let patterns = replies::pattern_lists(&root, found).remove(providers::FILE);
    let patterns = patterns.expect("the built-in rules have a pattern list");
    (Arc::new(BuiltInRules { domains, patterns }), rollups::lines(&root, &macros, found))
});

/// The rules and their rollups, unless `provider-rules` is off.
pub(super) fn of(global: &Settings) -> Option<&'static (Arc<BuiltInRules>, Vec<RollupRule>)> {
    super::view(Scope::Global, global).flag("provider-rules").then(|| &*RULES)
}
