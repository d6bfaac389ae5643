//! Finds the content filters that tenants use and a configuration lacks.

use std::collections::BTreeMap;

use convoy_config::Config;
use convoy_schema::objects::Tenant;
use convoy_state::meta::directory::Directory;

/// How many tenants a warning names.
const MAX_NAMED_TENANTS: usize = 5;

/// Returns a warning for each content filter that a tenant uses and `config` does not define.
#[must_use]
pub fn missing_filters(directory: &Directory, config: &Config) -> Vec<String> {
    let tenants = directory.page::<Tenant>(None, "", usize::MAX);
    let mut users: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for tenant in tenants.iter().map(|entry| &entry.value) {
        for filter in &tenant.content_filters {
            if !config.content_filters.contains_key(filter) {
                users.entry(filter).or_default().push(&tenant.name);
            }
        }
    }
    users.iter().map(|(filter, tenants)| warning(filter, tenants)).collect()
}

fn warning(filter: &str, tenants: &[&str]) -> String {
    let noun = if tenants.len() == 1 { "tenant" } else { "tenants" };
    let names = tenants[..tenants.len().min(MAX_NAMED_TENANTS)].join(", ");
    let more = match tenants.len().saturating_sub(MAX_NAMED_TENANTS) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "the content filter {filter} is not configured, so new mail of {noun} {names}{more} is \
         deferred; add <content-filter {filter}>, or run mtactl tenant update with \
         --content-filters"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_filter_is_named_with_its_tenants() {
        let text = "<content-filter scan>\n milter 127.0.0.1:11332\n</content-filter>\n";
        let (config, directory) = (Config::from_text(text).unwrap(), Directory::default());
        let add = |name: String, filters: &[&str]| {
            let content_filters = filters.iter().map(|&filter| filter.to_owned()).collect();
            directory.insert(Tenant { name, content_filters, ..Tenant::default() }, "");
        };
        add("fine".into(), &["scan"]);
        assert!(missing_filters(&directory, &config).is_empty());
        add("acme".into(), &["scan", "policy"]);
        (1..=7).for_each(|n| add(format!("t{n}"), &["virus"]));
        let found = missing_filters(&directory, &config);
        let [one, many] = &found[..] else { panic!("{found:?}") };
        assert!(one.contains("policy is not configured, so new mail of tenant acme is"), "{one}");
        assert!(many.contains("virus") && many.contains("t4, t5 and 2 more is"), "{many}");
    }
}
