//! Effective settings of a queue as text, for `mtactl show settings`.

use crate::checker::Setting;
use crate::diagnostic::first_secret;
use crate::position::Position;
use crate::schema::directive::{Directive, Scope, Support};
use crate::schema::table::{self, rate_of};
use crate::settings::{Config, Rate, SourceHost};
use crate::syntax::network::DomainPattern;
use crate::syntax::value::Value;
use crate::url_secrets;

/// The mask that replaces a secret value.
const HIDDEN: &str = "********";
/// How the absence of a value is shown.
const NOTHING: &str = "\"\"";

impl Config {
    /// All directives of the queue `domain/vmta`, sorted by name. Each entry has the name, the
    /// effective value (`""` for none), and the position where it was set (`None` for a default).
    /// Passwords are masked.
    #[must_use]
    pub fn show_settings(
        &self,
        domain: &str,
        vmta: &str,
    ) -> Vec<(String, String, Option<Position>)> {
        let view = self.view(domain, vmta);
        let mut shown: Vec<_> = table::all()
            .filter(|row| is_shown(row))
            .map(|row| {
                let settings = view.all(row.name);
                let value = match settings {
                    [] if view.yields(row.name) => NOTHING.to_owned(),
                    [] => default(row),
                    _ => values(settings),
                };
                let position = settings.last().map(|setting| setting.keyword.position());
                (row.name.to_owned(), value, position)
            })
            .collect();
        shown.sort();
        shown
    }

    /// The names and effective values of a virtual MTA's own directives, without its DKIM keys.
    #[must_use]
    pub fn show_vmta(&self, name: &str) -> Vec<(&'static str, String)> {
        let Some(vmta) = self.vmtas.get(name) else { return Vec::new() };
        let hosts = vmta.source_hosts.iter().map(|SourceHost { address, host_name, way }| {
            let name = host_name.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
            let by = way.as_ref().map(|way| format!(" by proxy {}", way.server));
            format!("{address}{name}{}", by.unwrap_or_default())
        });
        let rate = |rate: Rate| format!("{}/{}s", rate.events, rate.period.as_secs());
        vec![
            ("cold-virtual-mta", vmta.cold.join(", ")),
            ("host-name", vmta.host_name.clone().unwrap_or_default()),
            ("max-smtp-out", limit(vmta.max_smtp_out)),
            ("max-smtp-data-volume-rate", limit(vmta.max_smtp_data_volume_rate.map(rate))),
            ("max-smtp-msg-rate", limit(vmta.max_smtp_msg_rate.map(rate))),
            ("rewrite-list", vmta.rewrite_list.clone().unwrap_or_default()),
            ("smtp-source-host", hosts.collect::<Vec<_>>().join(", ")),
        ]
    }

    /// The host name and the connection limits that apply to all queues, in no particular order.
    #[must_use]
    pub fn show_outbound(&self) -> Vec<(String, String)> {
        let mut shown = vec![
            ("host-name".to_owned(), self.server.host_name.clone()),
            ("total-max-smtp-out".to_owned(), self.server.total_max_smtp_out.to_string()),
        ];
        for (pattern, most) in &self.host_limits.by_name {
            let hosts = match pattern {
                DomainPattern::Any => "*".to_owned(),
                DomainPattern::Subdomains(base) => format!("*.{base}"),
                DomainPattern::DomainAndSubdomains(base) => format!("[*.]{base}"),
                DomainPattern::Exact(host) => host.clone(),
                DomainPattern::Literal(network) => format!("[{network}]"),
            };
            shown.push((format!("mx-connection-limit {hosts}"), limit(*most)));
        }
        for (network, most) in &self.host_limits.by_address.0 {
            shown.push((format!("ip-connection-limit {network}"), limit(*most)));
        }
        shown
    }
}

fn limit(most: Option<impl ToString>) -> String {
    most.map_or_else(|| "unlimited".to_owned(), |most| most.to_string())
}

fn is_shown(row: &Directive) -> bool {
    let old = matches!(row.support, Support::Alias(_)) || rate_of(row, Scope::Domain).is_some();
    row.scopes.contains(&Scope::Domain)
        && !old
        && row.name != "include"
        && !table::is_indirect(row.name)
}

fn default(row: &Directive) -> String {
    if row.default.is_empty() { NOTHING.to_owned() } else { row.default.to_owned() }
}

/// The values of a directive; several if it repeats.
fn values(settings: &[Setting]) -> String {
    settings.iter().map(value).collect::<Vec<_>>().join(", ")
}

fn value(setting: &Setting) -> String {
    let indirect = table::is_indirect(setting.keyword.as_str()).then_some(1);
    let secret = indirect.or_else(|| first_secret(setting.row.name));
    let mut words = Vec::new();
    for (index, (value, text)) in setting.values.iter().zip(&setting.texts).enumerate() {
        let hidden = secret.is_some_and(|first| index + 1 >= first);
        words.push(match value {
            Value::Empty => NOTHING.to_owned(),
            _ if hidden => HIDDEN.to_owned(),
            Value::Bool(true) => "yes".to_owned(),
            Value::Bool(false) => "no".to_owned(),
            Value::Rate(Some(rate)) if !text.as_str().contains('/') => format!("{}/h", rate.events),
            _ => url_secrets::masked(text.as_str()),
        });
    }
    words.join(" ")
}
