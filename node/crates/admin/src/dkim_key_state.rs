//! Describes the state of a replicated DKIM key, for replies and the action log.

use convoy_config::Config;
use convoy_config::model::domain_keys::DomainKey;
use convoy_proto::objects::DkimKey;

/// The owner and state of a key, such as `tenant acme, active`.
pub(crate) fn describe(key: &DkimKey) -> String {
    let state = key.state().as_str_name().trim_start_matches("DKIM_KEY_STATE_").to_lowercase();
    match key.tenant.as_str() {
        "" => format!("no tenant, {state}"),
        tenant => format!("tenant {tenant}, {state}"),
    }
}

/// The keys of the configuration that sign for a domain before any replicated key does, in order of
/// their positions.
pub(crate) fn preceding_keys<'a>(config: &'a Config, domain: &str) -> Vec<&'a DomainKey> {
    let first = |vmta: &String| config.domain_keys.fitting(vmta, domain).first().map(|fit| fit.key);
    let mut keys: Vec<&DomainKey> = config.vmtas.keys().filter_map(first).collect();
    keys.sort_by(|a, b| a.position.cmp(&b.position));
    keys.dedup_by(|a, b| a.position == b.position);
    keys
}
