//! Names in `${}` in the operator's words for notices of failure (`dsn-failed-…`): what stands for
//! nothing is left as it is, so that senders would read it.

use std::path::Path;
use std::sync::Arc;

use convoy_message::dsn::TEMPLATE_NAMES;

use crate::diagnostic::{Diagnostic, did_you_mean};
use crate::syntax::position::{SourceLine, Text};

/// Of one text, no more are told.
const TOLD_MAX: usize = 20;

/// Tells of such names in the text of a file, where they stand in it.
#[must_use]
pub fn unknown_in_file(path: &Path, text: &str) -> Vec<Diagnostic> {
    let file: Arc<Path> = path.into();
    let placed = |(number, line): (u32, &str)| {
        Text::of_line(Arc::new(SourceLine { file: Arc::clone(&file), number, text: line.into() }))
    };
    let lines = (1..).zip(text.lines()).filter(|(_, line)| line.contains("${")).map(placed);
    lines.flat_map(|line| unknown(&line)).take(TOLD_MAX).collect()
}

/// The same of a template that stands in the configuration.
pub(crate) fn unknown(template: &Text) -> Vec<Diagnostic> {
    let text = template.as_str();
    let mut found = Vec::new();
    for (start, _) in text.match_indices("${") {
        let Some((name, _)) = text[start + 2..].split_once('}') else { break };
        let is_known = TEMPLATE_NAMES.iter().any(|known| known.eq_ignore_ascii_case(name));
        // Where another one begins before the end, only that one can be meant.
        if is_known || name.contains("${") {
            continue;
        }
        let at = template.part(start, start + "${}".len() + name.len());
        let message = format!("`{}` stands for nothing, and is left as it is", at.as_str());
        let warning = Diagnostic::warning(&at, message);
        found.push(warning.with_optional_help(did_you_mean(name, TEMPLATE_NAMES)));
    }
    found
}
