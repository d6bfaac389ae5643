//! The warnings about settings without effect that need a running node, because they depend on
//! replicated objects.

use convoy_base::clock::Timestamp;
use convoy_config::{Config, Diagnostic, Severity};
use convoy_proto::objects::{ApiKey, DkimKey, DkimKeyState, Tenant};
use convoy_state::meta::directory::Directory;

use crate::dkim_key_state::preceding_keys;
use crate::text_codec::Warning;

/// The maximum number of objects of one kind that are read.
const OBJECTS_MAX: usize = 10_000;
/// The maximum number of replicated keys that are named.
const NAMED_MAX: usize = 5;

/// Corrects the diagnostics of a configuration, which were made without the replicated objects.
#[must_use]
pub fn with_objects(
    diagnostics: &[Diagnostic],
    config: Option<&Config>,
    directory: &Directory,
) -> Vec<Diagnostic> {
    let applies = |one: &&Diagnostic| !Warning::NoApiKey.is(one) || !has_api_key(directory);
    let mut found: Vec<Diagnostic> = diagnostics.iter().filter(applies).cloned().collect();
    if !found.is_empty() {
        for tenant in directory.page::<Tenant>(None, "", usize::MAX) {
            for name in &tenant.value.content_filters {
                found.retain(|one| !Warning::UnusedFilter(name).is(one));
            }
        }
    }
    if let Some(config) = config {
        let keys = directory.page::<DkimKey>(None, "", OBJECTS_MAX);
        if keys.iter().all(|entry| entry.value.state() != DkimKeyState::Active) {
            found.extend_from_slice(&config.warnings_without_replicated_keys);
        }
        found.extend(shadowed_keys(config, directory));
    }
    found
}

fn has_api_key(directory: &Directory) -> bool {
    let now = Timestamp::now();
    let is_valid = |key: &ApiKey| !key.revoked && key.expires_at.is_none_or(|end| now.0 < end);
    directory.page::<ApiKey>(None, "", OBJECTS_MAX).iter().any(|entry| is_valid(&entry.value))
}

/// Finds the active keys that a key of the configuration precedes in every virtual MTA.
fn shadowed_keys(config: &Config, directory: &Directory) -> Vec<Diagnostic> {
    if config.domain_keys.all().next().is_none() || config.may_choose_later_key() {
        return Vec::new();
    }
    let warning = |key: &DkimKey| {
        let has_own = |vmta: &String| !config.domain_keys.fitting(vmta, &key.domain).is_empty();
        if key.state() != DkimKeyState::Active || !config.vmtas.keys().all(has_own) {
            return None;
        }
        Some(Diagnostic {
            severity: Severity::Warning,
            message: format!("this key signs instead of the replicated DKIM key {}", key.name),
            position: Some(preceding_keys(config, &key.domain).first()?.position.clone()),
            width: 1,
            help: Some(format!("remove this line, or run `mtactl dkim delete {}`", key.name)),
        })
    };
    let keys = directory.page::<DkimKey>(Some(""), "", OBJECTS_MAX);
    keys.iter().filter_map(|entry| warning(&entry.value)).take(NAMED_MAX).collect()
}

#[cfg(test)]
mod tests {

    use convoy_config::validate::NO_API_KEY;

    use super::*;

    const SIGN: &str = "<domain *>\ndkim-sign yes\n</domain>\n";

    /// Whether a warning about the configuration has these words.
    fn says(text: &str, directory: &Directory, words: &str) -> bool {
        let config = Config::from_text(text).unwrap();
        let found = with_objects(&config.warnings, Some(&config), directory);
        found.iter().any(|one| one.message.contains(words))
    }

    fn dkim_key(tenant: &str, selector: &str) -> DkimKey {
        DkimKey {
            name: format!("a.example/{selector}"),
            tenant: tenant.into(),
            domain: "a.example".into(),
            selector: selector.into(),
            state: DkimKeyState::Active.into(),
            ..DkimKey::default()
        }
    }

    #[test]
    fn a_valid_api_key_object_replaces_the_directive() {
        let warning = [Diagnostic {
            severity: Severity::Warning,
            message: NO_API_KEY.to_owned(),
            position: None,
            width: 0,
            help: None,
        }];
        let directory = Directory::default();
        assert_eq!(with_objects(&warning, None, &directory).len(), 1);
        directory.insert(ApiKey { name: "old".into(), revoked: true, ..ApiKey::default() }, "1");
        assert_eq!(with_objects(&warning, None, &directory).len(), 1);
        directory.insert(ApiKey { name: "new".into(), ..ApiKey::default() }, "2");
        assert!(with_objects(&warning, None, &directory).is_empty());
    }

    #[test]
    fn a_key_file_shadows_only_a_replicated_key_without_a_tenant() {
        let (directory, words) = (Directory::default(), "instead of the replicated DKIM key");
        let text = format!("domain-key f,a.example,/k\n{SIGN}");
        directory.insert(dkim_key("acme", "t"), "");
        assert!(!says(&text, &directory, words));
        directory.insert(dkim_key("", "r"), "");
        assert!(says(&text, &directory, words));
        assert!(!says(&format!("domain-key f,b.example,/k\n{SIGN}"), &directory, words));
    }

    #[test]
    fn a_filter_that_a_tenant_uses_is_not_reported() {
        let text = "<content-filter scan>\n milter 127.0.0.1:11332\n</content-filter>\n";
        let directory = Directory::default();
        assert!(says(text, &directory, "no source uses it"));
        let content_filters = vec!["scan".to_owned()];
        directory.insert(Tenant { name: "acme".into(), content_filters, ..Tenant::default() }, "");
        assert!(!says(text, &directory, "no source uses it"));
    }

    #[test]
    fn a_sealing_key_alone_signs_nothing() {
        let text = format!(
            "sealing-key-file /s\n{SIGN}<virtual-mta old>\ndomain-key f,b.example,/k\n\
             </virtual-mta>\n<virtual-mta new>\n</virtual-mta>\n"
        );
        let directory = Directory::default();
        assert!(says(&text, &directory, "`new` has no DKIM key"));
        let pending = DkimKey { state: DkimKeyState::Pending.into(), ..dkim_key("", "p") };
        directory.insert(pending, "");
        assert!(says(&text, &directory, "`new` has no DKIM key"));
        directory.insert(dkim_key("", "r"), "");
        assert!(!says(&text, &directory, "`new` has no DKIM key"));
    }
}
