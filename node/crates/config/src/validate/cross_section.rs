//! Cross-section validation: referenced names must exist, and settings that depend on each other
//! must be consistent.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use convoy_base::id::Role;
use convoy_mailauth::dkim::is_field_name;
use convoy_message::RecordType;

use super::references::{Target, names, target};
use super::{NO_API_KEY, NO_LOG_FILE};
use crate::builder::listener::tls_errors;
use crate::builder::pattern_list::{PatternAction, pattern_actions};
use crate::builder::signature::identity;
use crate::checker::{Checked, Setting};
use crate::combine;
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::model::address_list::is_complete;
use crate::model::pseudo_queues::sends_nothing;
use crate::model::smtp_hosts::parse_smtp_hosts;
use crate::model::warm_up::parse_schedule;
use crate::position::Text;
use crate::resolve::layers::View;
use crate::schema::directive::Scope;
use crate::settings::{BY_SOURCE_IP, Config, DeliveryType, VirtualMta};
use crate::syntax::command_line;
use crate::syntax::network::network_contains;
use crate::syntax::url::WebUrl;
use crate::syntax::value::Value;

/// The highest allowed `connection-idle-timeout`.
const MAX_IDLE: Duration = Duration::from_secs(600);
/// A network with at least this prefix length is taken for one that the operator knows.
const KNOWN_NETWORK_PREFIX: u8 = 8;
/// A sample address of an untrusted client. The sections of known networks do not apply to it.
const UNTRUSTED_CLIENT: std::net::IpAddr =
    std::net::IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

/// A hint that names the host to which PowerMTA sends the mail of its `{sparkpost}` queue.
const SPARKPOST_HINT: &str = "for SparkPost, use smtp.sparkpostmail.com:587";
/// The accounting record types that can be disabled per queue.
const PER_QUEUE_RECORD_TYPES: [RecordType; 4] =
    [RecordType::Delivery, RecordType::Bounce, RecordType::Transient, RecordType::TransientQueue];
/// The only DKIM query method for retrieving public keys.
const DNS_TXT: &str = "dns/txt";
/// The warm-up directives: the daily message quota of cold virtual MTAs, and the directive that
/// names them.
const MOST_COLD: &str = "max-cold-virtual-mta-msg";
const COLD: &str = "cold-virtual-mta";

/// Reports the problems that cannot be detected within a single section.
pub(crate) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    let mut check = Check { root, config, diagnostics };
    check.references();
    check.order_of_pattern_lists();
    check.results_of_pattern_lists();
    check.pools();
    check.each_setting(root);
    check.cold_virtual_mtas();
    check.tls();
    check.server();
    check.source_groups();
    check.web();
    check.api();
}

struct Check<'a> {
    root: &'a Checked,
    config: &'a Config,
    diagnostics: &'a mut Diagnostics,
}

impl<'a> Check<'a> {
    fn names(&self, target: Target) -> HashSet<&'a str> {
        let of = |scope| {
            let sections = self.root.sections.iter().filter(move |s| s.scope == scope);
            sections.map(|s| s.name.as_str())
        };
        // Unlike the list of sections, `config.vmtas` also contains the default virtual MTA and
        // automatically created ones.
        let made = self.config.vmtas.keys().map(String::as_str);
        match target {
            Target::Vmta => of(Scope::VirtualMta).chain(made).collect(),
            Target::VmtaOrPool => {
                let pools = of(Scope::VirtualMtaPool);
                of(Scope::VirtualMta).chain(pools).chain(made).collect()
            }
            Target::Section(scope) => of(scope).collect(),
        }
    }

    fn references(&mut self) {
        let mut known = HashMap::new();
        let mut pending = vec![self.root];
        while let Some(section) = pending.pop() {
            pending.extend(&section.sections);
            for setting in &section.settings {
                let Some(target) = target(section.scope, setting.row.name) else { continue };
                let known = known.entry(target).or_insert_with(|| self.names(target));
                // Only `default-virtual-mta` accepts the keyword for selection by source IP.
                let takes_address = setting.row.name == "default-virtual-mta";
                let is_name =
                    |name: &&str| !takes_address || !name.eq_ignore_ascii_case(BY_SOURCE_IP);
                for name in names(setting).into_iter().filter(is_name) {
                    if !known.contains(name) {
                        let error =
                            unknown(&setting.item(name), name, target, known, self.diagnostics);
                        self.diagnostics.push(error);
                    }
                }
            }
        }
    }

    /// Warns about a pattern list below the source that uses it, which PowerMTA's manual forbids.
    fn order_of_pattern_lists(&mut self) {
        let all = self.names(Target::Section(Scope::PatternList));
        let mut above = HashSet::new();
        for section in &self.root.sections {
            if section.scope == Scope::PatternList {
                above.insert(section.name.as_str());
            }
            if section.scope != Scope::Source {
                continue;
            }
            for setting in section.settings.iter().filter(|s| s.row.name == "pattern-list") {
                let Some(name) = setting.text(0).filter(|n| !above.contains(n)) else { continue };
                // A missing list is reported by the reference check.
                if all.contains(name) {
                    let message = format!("<pattern-list {name}> is defined below this source");
                    let warning = Diagnostic::warning(setting.at(0), message);
                    let help = "the list is used, but it belongs above the source";
                    self.diagnostics.push(warning.with_help(help));
                }
            }
        }
    }

    /// Checks that the virtual MTAs, pools and lists that pattern lists select exist.
    fn results_of_pattern_lists(&mut self) {
        let lists = Target::Section(Scope::PatternList);
        let (vmtas, known_lists) = (self.names(Target::VmtaOrPool), self.names(lists));
        let mut pending: Vec<&Checked> =
            self.root.sections.iter().filter(|s| s.scope == Scope::PatternList).collect();
        while let Some(list) = pending.pop() {
            pending.extend(&list.sections);
            // Lines that do not parse have already been reported.
            for order in
                list.settings.iter().filter_map(|line| pattern_actions(line).ok()).flatten()
            {
                let (name, target, known) = match &order {
                    PatternAction::Vmta(name) => (name, Target::VmtaOrPool, &vmtas),
                    PatternAction::List(name) => (name, lists, &known_lists),
                    PatternAction::Nested(_) | PatternAction::Priority(_) => continue,
                };
                let is_known = |known: &&str| known.eq_ignore_ascii_case(name.as_str());
                if !known.contains(name.as_str()) && !known.iter().any(is_known) {
                    let error = unknown(name, name.as_str(), target, known, self.diagnostics);
                    self.diagnostics.push(error);
                }
            }
        }
    }

    /// Checks that no pool has the same name as a virtual MTA, that every pool has members, and
    /// that each virtual MTA inherits `<domain>` settings from at most one pool.
    fn pools(&mut self) {
        let vmtas = self.names(Target::Vmta);
        let mut member_of: HashMap<&str, &str> = HashMap::new();
        let mut errors = Vec::new();
        let pools = self.root.sections.iter().filter(|s| s.scope == Scope::VirtualMtaPool);
        for pool in pools {
            if vmtas.contains(pool.name.as_str()) {
                let message = format!("`{}` is also the name of a virtual MTA", pool.name);
                errors.push(Diagnostic::error(&pool.argument, message));
            }
            if self.config.pools.get(&pool.name).is_some_and(|p| p.members.is_empty()) {
                errors.push(Diagnostic::error(&pool.argument, "this pool has no members"));
            }
            if !pool.sections.iter().any(|s| s.scope == Scope::Domain) {
                continue;
            }
            for member in pool.settings.iter().filter(|s| s.row.name == "virtual-mta") {
                let Some(name) = member.text(0) else { continue };
                let first = *member_of.entry(name).or_insert(&pool.name);
                if first != pool.name {
                    let message = format!("`{name}` already has settings from pool `{first}`");
                    let help = "only one of a virtual MTA's pools may contain <domain> sections";
                    errors.push(Diagnostic::error(member.at(0), message).with_help(help));
                }
            }
        }
        errors.into_iter().for_each(|error| self.diagnostics.push(error));
    }

    fn each_setting(&mut self, section: &Checked) {
        if section.scope == Scope::Domain {
            section.settings.iter().for_each(|setting| self.domain_setting(setting));
        }
        if section.scope == Scope::Source {
            section
                .settings
                .iter()
                .filter(|s| s.row.name == "bcc")
                .for_each(|s| self.bcc_address(s));
        }
        for inner in &section.sections {
            self.each_setting(inner);
        }
    }

    fn domain_setting(&mut self, setting: &Setting) {
        match (setting.row.name, setting.value(0)) {
            ("smtp-hosts", Some(Value::Text(hosts))) => {
                if let Err(message) = parse_smtp_hosts(hosts) {
                    self.diagnostics.error(setting.at(0), message);
                }
            }
            ("connection-idle-timeout", Some(Value::Time(time))) if *time > MAX_IDLE => {
                self.diagnostics
                    .error(setting.at(0), "connection-idle-timeout must be at most 10m");
            }
            ("adaptive-interval", Some(Value::Time(time)))
                if !(1..=3600).contains(&time.as_secs()) =>
            {
                self.diagnostics.error(setting.at(0), "adaptive-interval must be from 1s to 1h");
            }
            ("bcc-upon-delivery", _) => self.bcc_address(setting),
            ("queue-to", Some(Value::Text(name))) if sends_nothing(&name.to_lowercase()) => {
                self.diagnostics
                    .error(setting.at(0), format!("no mail is sent from the queue `{name}`"));
            }
            ("queue-to", Some(Value::Text(name))) if !self.is_deliverable(&name.to_lowercase()) => {
                let message = format!("`{name}` is not a domain: all mail routed to it bounces");
                let error = Diagnostic::error(setting.at(0), message);
                let help = format!("<domain {name}> needs smtp-hosts; {SPARKPOST_HINT}");
                self.diagnostics.push(error.with_help(help));
            }
            (MOST_COLD, Some(Value::Text(schedule))) => {
                if let Err(message) = parse_schedule(schedule) {
                    self.diagnostics.error(setting.at(0), message);
                }
            }
            ("disable-acct-records", Some(Value::Records(kinds))) => {
                if let Some(kind) = kinds.iter().find(|kind| !PER_QUEUE_RECORD_TYPES.contains(kind))
                {
                    let kind = kind.short();
                    let message = format!(
                        "records of type {kind} do not belong to a queue and are still written"
                    );
                    self.diagnostics.warning(setting.at(0), message);
                }
            }
            ("type", Some(Value::Text(kind))) => self.delivery_type(setting, kind),
            ("command", Some(Value::Text(line))) => {
                if let Err(message) = command_line::split(line) {
                    self.diagnostics.error(setting.at(0), message);
                }
            }
            ("http-delivery-url", Some(Value::Text(url))) => {
                if let Err(message) = url.parse::<WebUrl>() {
                    self.diagnostics.error(setting.at(0), message);
                }
            }
            (name, Some(value)) if name.contains("dkim-") => self.signature(setting, name, value),
            _ => {}
        }
    }

    /// Whether mail in the queue can be delivered. A queue name in braces cannot be resolved in
    /// DNS, so its `<domain>` section must say where the mail goes.
    fn is_deliverable(&self, queue: &str) -> bool {
        let leads = |vmta: &String| {
            let settings = self.config.queue(queue, vmta);
            !settings.smtp_hosts.is_empty() || settings.delivery_type != DeliveryType::Smtp
        };
        !queue.starts_with('{') || self.config.vmtas.keys().any(leads)
    }

    /// Checks that the target of `bcc` or `bcc-upon-delivery` is a complete address.
    fn bcc_address(&mut self, setting: &Setting) {
        let Some(to) = setting.text(0) else { return };
        let wrong = if !is_complete(to) {
            "is not a complete address: USER@DOMAIN is expected"
        } else if setting.row.name == "bcc" && !to.is_ascii() {
            "contains non-ASCII characters, which not every server accepts"
        } else {
            return;
        };
        self.diagnostics.error(setting.at(0), format!("`{to}` {wrong}"));
    }

    /// Checks the warm-up directives. `cold-virtual-mta` and `max-cold-virtual-mta-msg` each have
    /// no effect without the other.
    fn cold_virtual_mtas(&mut self) {
        let vmtas = self.root.sections.iter().filter(|s| s.scope == Scope::VirtualMta);
        let mut unused_quota = None;
        for vmta in vmtas {
            for cold in vmta.settings.iter().filter(|s| s.row.name == COLD) {
                if cold.text(0) == Some(&vmta.name) {
                    self.diagnostics.error(cold.at(0), "a virtual MTA cannot warm itself up");
                }
            }
            let warms_up = |of: &VirtualMta| !of.cold.is_empty();
            if unused_quota.is_none() && !self.config.vmtas.get(&vmta.name).is_some_and(warms_up) {
                let quota = vmta.sections.iter().flat_map(|domain| &domain.settings);
                unused_quota =
                    quota.filter(|s| s.row.name == MOST_COLD).find(|s| s.text(0).is_some());
            }
        }
        // Many configurations set `max-cold-virtual-mta-msg` in every virtual MTA, so warn only
        // once.
        if let Some(quota) = unused_quota {
            let message = format!("{MOST_COLD} has no effect in a virtual MTA without {COLD}");
            let warning = Diagnostic::warning(&quota.keyword, message);
            self.diagnostics.push(
                warning.with_help("use max-msg-rate N/d to limit what the virtual MTA sends"),
            );
        }
        let named = self.root.sections.iter().flat_map(|s| &s.settings);
        let cold = named.filter(|s| s.row.name == COLD).find(|s| s.text(0).is_some());
        if let Some(cold) = cold.filter(|_| !is_given(self.root, MOST_COLD)) {
            let message = format!("this virtual MTA gets no mail without {MOST_COLD}");
            self.diagnostics.warning(cold.at(0), message);
        }
    }

    /// Checks the `dkim-…` and `second-dkim-…` directives.
    fn signature(&mut self, setting: &Setting, name: &str, value: &Value) {
        match value {
            Value::Text(text) if name.contains("dkim-identity") => {
                if let Err(message) = identity(text) {
                    self.diagnostics.error(setting.at(0), message);
                }
            }
            Value::Text(text)
                if name.ends_with("dkim-query-method") && !has_dns_query_method(text) =>
            {
                let message = format!("receivers cannot retrieve a key with `{text}` (RFC 6376)");
                let warning = Diagnostic::warning(setting.at(0), message);
                self.diagnostics
                    .push(warning.with_help(format!("{DNS_TXT} is the only query method")));
            }
            Value::Text(text) if text == "rsa-sha1" => {
                let message = "receivers reject rsa-sha1 (RFC 8301): rsa-sha256 is used instead";
                self.diagnostics.warning(setting.at(0), message);
            }
            Value::List(names) => {
                for name in names {
                    let at = setting.item(name);
                    if !is_field_name(name) {
                        let message = format!("`{name}` is not a valid header name");
                        self.diagnostics.error(&at, message);
                    } else if name.starts_with('/') {
                        let message = format!(
                            "`{name}` matches no header: regular expressions are not supported \
                             here"
                        );
                        let warning = Diagnostic::warning(&at, message);
                        self.diagnostics.push(warning.with_help("list each header by name"));
                    }
                }
            }
            _ => {}
        }
    }

    fn delivery_type(&mut self, setting: &Setting, kind: &str) {
        let needed = match kind {
            "file" => "file-destination",
            "pipe" => "command",
            "http-delivery" => "http-delivery-url",
            _ => return,
        };
        if !is_given(self.root, needed) {
            self.diagnostics.error(setting.at(0), format!("type {kind} needs {needed}"));
        }
    }

    fn tls(&mut self) {
        tls_errors(self.root).into_iter().for_each(|fault| self.diagnostics.push(fault));
    }

    fn server(&mut self) {
        if self.config.server.log_file.is_none() {
            self.diagnostics.push(Diagnostic::general(NO_LOG_FILE));
        }
        if let Some(pickup) = &self.config.server.pickup
            && pickup.directory == pickup.bad_directory
        {
            let message =
                "pickup: the directory for invalid files must differ from the pickup directory";
            self.diagnostics.push(Diagnostic::general(message).into_error());
        }
        let public = self.config.listeners.iter().any(|l| !l.address.ip().is_loopback());
        let untrusted = untrusted_source(self.config);
        if public && untrusted.flag("always-allow-relaying") && !untrusted.flag("require-auth") {
            let message = "anyone who can connect may send to any domain: this is an open relay";
            let help = "set always-allow-relaying for known networks or for <source {auth}> only";
            self.diagnostics.push(Diagnostic::general(message).with_help(help));
        }
    }

    fn source_groups(&mut self) {
        let groups = self.config.source_groups.values();
        let reserved: u64 = groups.map(|group| u64::from(group.reserved_smtp_in)).sum();
        let all = self.config.server.total_max_smtp_in;
        if reserved > 0 && reserved >= u64::from(all) {
            let message = format!(
                "{reserved} inbound connections are reserved, and the total limit is {all}"
            );
            let help = "clients without a <source-group> get none: raise total-max-smtp-in";
            self.diagnostics.push(Diagnostic::general(message).with_help(help));
        }
    }

    fn api(&mut self) {
        let api = &self.config.api;
        // In a cluster, the keys are set in the shared configuration, not in the node's own file.
        let is_part = self.config.server.cluster_listener.is_some() && combine::is_local(self.root);
        let has_links = self.config.learning.link_prefix.is_some();
        let is_alone = self.config.server.cluster_listener.is_none();
        if has_links && api.listeners.is_empty() && is_alone {
            let message =
                "unsubscribe-url needs a <transmissions-api-listener> to answer its links";
            self.diagnostics.push(Diagnostic::general(message));
        }
        if !api.listeners.is_empty() && !api.has_keys() && !is_part && !has_links {
            let help = "run `mtactl apikey create`, or add api-key KEY";
            self.diagnostics.push(Diagnostic::general(NO_API_KEY).with_help(help));
        }
    }

    fn web(&mut self) {
        let server = &self.config.server;
        let web = &server.web;
        if web.addresses().is_empty() {
            // In a cluster, access rules are set in the shared configuration, not in the node's own
            // file.
            let is_part = server.cluster_listener.is_some() && combine::is_local(self.root);
            let port = self.root.settings.iter().find(|s| s.row.name == "http-mgmt-port");
            if let Some(port) = port.filter(|_| web.port != 0 && !is_part) {
                let message = "the web monitor is not started: no client is allowed to access it";
                let warning = Diagnostic::warning(&port.keyword, message);
                self.diagnostics.push(warning.with_help("add http-access NETWORK monitor"));
            }
            return;
        }
        if let Some(role) = web.access.public_role() {
            let what = if role > Role::Monitor { "send commands to" } else { "read" };
            let message = format!("anyone who can connect may {what} the web monitor");
            let help = "restrict http-access to the networks of your operators";
            self.diagnostics.push(Diagnostic::general(message).with_help(help));
        }
        let port = web.port;
        if server.health_listener.is_some_and(|health| health.port() == port) {
            let message =
                format!("health-listener uses port {port}: the web monitor is not started");
            let help = "give the monitor another port: http-mgmt-port PORT";
            self.diagnostics.push(Diagnostic::general(message).with_help(help));
        }
    }
}

/// The `<source>` settings of a client outside all known networks.
fn untrusted_source(config: &Config) -> View<'_> {
    let table = &config.rules.sources;
    let wide = table.networks.iter().rev().filter(|(network, _)| {
        network.prefix_len() < KNOWN_NETWORK_PREFIX && network_contains(network, UNTRUSTED_CLIENT)
    });
    View::new(Scope::Source, wide.map(|(_, settings)| settings).chain([&table.base]).collect())
}

fn unknown(
    at: &Text,
    name: &str,
    target: Target,
    known: &HashSet<&str>,
    earlier: &Diagnostics,
) -> Diagnostic {
    let what = match target {
        Target::VmtaOrPool => "virtual MTA or pool",
        Target::Vmta => "virtual MTA",
        Target::Section(scope) => scope.tag(),
    };
    let error = Diagnostic::error(at, format!("{what} `{name}` does not exist"));
    if name.eq_ignore_ascii_case(BY_SOURCE_IP) {
        let help = format!("give a name: {BY_SOURCE_IP} is for default-virtual-mta only");
        return error.with_help(help);
    }
    error.with_optional_help(earlier.suggest(name, known.iter().copied()))
}

/// Whether the methods in `dkim-query-method` include one that receivers can retrieve a key with.
fn has_dns_query_method(methods: &str) -> bool {
    methods.split(':').any(|method| method.trim().eq_ignore_ascii_case(DNS_TXT))
}

/// Whether this section or a nested one gives the directive a value.
fn is_given(section: &Checked, name: &str) -> bool {
    let given = |s: &Setting| s.row.name == name && s.value(0).is_some();
    section.settings.iter().any(given) || section.sections.iter().any(|s| is_given(s, name))
}
