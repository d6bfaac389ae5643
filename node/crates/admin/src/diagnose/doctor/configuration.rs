//! Repeats the warnings about the configuration in effect, which a push or a reload shows only
//! once.

use convoy_config::diagnostic::{Diagnostic, condensed};
use convoy_proto::admin::DoctorFinding;

use super::call::Call;
use super::findings::Check;
use crate::config::ineffective;
use crate::objects::commit;
use crate::text_codec::Warning;

/// The maximum number of warnings that are listed.
const LISTED_MAX: usize = 20;

pub(super) fn check(call: &Call<'_>) -> Vec<DoctorFinding> {
    let config = &*call.config;
    let directory = commit::directory(call.ports);
    judge(ineffective::with_objects(&config.warnings, Some(config), &directory))
}

fn judge(mut warnings: Vec<Diagnostic>) -> Vec<DoctorFinding> {
    warnings.retain(|one| !Warning::NoLogFile.is(one));
    let warnings = condensed(&warnings);
    let mut found: Vec<_> = warnings.iter().take(LISTED_MAX).map(finding).collect();
    if warnings.len() > LISTED_MAX {
        let detail = format!("there are {} more warnings", warnings.len() - LISTED_MAX);
        found.push(Check::Configuration.warning(detail, "run `mtactl config check` to see all"));
    }
    found
}

fn finding(warning: &Diagnostic) -> DoctorFinding {
    let place = warning.position.as_ref().map(|at| format!("{at}: ")).unwrap_or_default();
    let fix = warning.help.as_deref().unwrap_or("correct or remove the setting");
    Check::Configuration.warning(format!("{place}{}", warning.message), fix)
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;

    use super::*;

    #[test]
    fn a_warning_becomes_a_finding_with_its_line_and_remedy() {
        let findings = |text: &str| {
            judge(
                Config::from_text(&format!("smtp-listener 127.0.0.1:25\n{text}")).unwrap().warnings,
            )
        };
        assert!(findings("").is_empty());
        let found =
            findings("<domain a.example>\nuse-starttls no\nrequire-starttls yes\n</domain>\n");
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].check, "configuration");
        assert!(found[0].detail.starts_with("config:4:1: require-starttls"), "{found:?}");
        assert!(found[0].fix.contains("use-starttls"), "{found:?}");
    }
}
