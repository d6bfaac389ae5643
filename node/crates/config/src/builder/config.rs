//! Assembles a [`Config`] from the settings of all subjects.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use convoy_message::RecordType;

use super::{
    acct_file, acme, address_set, api, blocklists, circuit_breakers, cluster_timing, cold_vmta,
    content_filter, dns, domain_keys, dummy_smtp, egress, esp, floating, history, host_limits,
    included_headers, learning, listener, notify, pattern_list, processors, providers,
    refusal_waves, replies, rewriting, rollups, sections, server, source, user, view, virtual_mta,
    web, webhook,
};
use crate::checker::{Checked, Setting};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::model::bounce_categories::BounceCategories;
use crate::model::logins::PasswordForms;
use crate::model::processors::ProcessorKind;
use crate::model::rollups::Rollups;
use crate::model::sealing::Sealing;
use crate::position::Text;
use crate::resolve::domain_precedence::DomainTable;
use crate::resolve::layers::Settings;
use crate::resolve::rules::{DomainLevels, Rules, SourceTable};
use crate::resolve::vmta_index::VmtaIndex;
use crate::schema::directive::{Kind, Scope};
use crate::schema::record_fields;
use crate::settings::{AcctFile, CipherReference, Config, FieldItem, FileReference, SmtpUser};
use crate::syntax::macros::Macros;
use crate::syntax::network::{DomainPattern, domain_to_ascii, parse_network};
use crate::syntax::value::Value;

/// The argument of `<domain local>`, which stands for the names of this host.
const LOCAL: &str = "local";

/// Builds a configuration from the top-level section. Items that cannot be built are reported and
/// omitted.
pub(crate) fn build(root: &Checked, host_name: String, diagnostics: &mut Diagnostics) -> Config {
    let macros = Macros::define(&root.macros, diagnostics);
    let global = Settings::new(root.settings.iter().cloned());
    let proxies = egress::proxies(root, diagnostics);
    let ways = egress::EgressSources::new(Scope::Global, &global, &proxies, diagnostics);
    let source_hosts = egress::EgressSources::default().resolve(&ways);
    let mut server = server::server(&global, root, host_name, source_hosts, diagnostics);
    let listeners = listener::listeners(root, diagnostics);
    server.web.tls = listener::default_tls(&listeners, &global).map(|it| web::tls(it, &global));
    server.dummy_smtp = dummy_smtp::dummy_smtp(&global, &listeners, diagnostics);
    let processors = processors::processors(root, &macros, diagnostics);
    let (acct_files, event_stream) = acct_file::acct_files(root, &processors.0, diagnostics);
    let users = user::users(root, diagnostics);
    let files: Vec<_> = acct_files.iter().chain(&event_stream).collect();
    let mut rules = rules(root, &global, &macros, &server.local_names, &users, &files, diagnostics);
    processors::allow_processor_recipients(&processors, &mut rules.relay);
    let own = view(Scope::Global, &global);
    let built_in_rollups = providers::of(&global).map_or(&[][..], |it| &it.1);
    let mut config = Config {
        listeners,
        api: api::api(root, &global, diagnostics),
        acme: acme::acme(&global, diagnostics),
        cluster_timing: cluster_timing::cluster_timing(&global, diagnostics),
        retries_from_other_node: own.flag("retry-from-other-node"),
        origin_domain: own.text("origin-domain"),
        worker_threads: std::num::NonZero::new(own.number("worker-threads") as usize),
        floating: Arc::new(floating::floating(&global, &server, diagnostics)),
        source_blocklists: blocklists::source_blocklists(&global, diagnostics),
        notify: notify::targets(&global, diagnostics),
        learning: learning::learning(&global, diagnostics),
        holds_failing_mail: refusal_waves::holds_all(&global),
        refusal_waves: refusal_waves::max_duration(&global, diagnostics),
        esp: esp::esp(root, &global, diagnostics),
        circuit_breakers: circuit_breakers::rules(root, diagnostics),
        users,
        vmtas: virtual_mta::virtual_mtas(root, &ways, &proxies, diagnostics),
        pools: virtual_mta::pools(root),
        source_groups: source::source_groups(root),
        reply_patterns: replies::pattern_lists(root, diagnostics),
        rewrite_lists: rewriting::rewrite_lists(root, &macros, diagnostics),
        content_filters: content_filter::content_filters(root, diagnostics),
        pattern_lists: pattern_list::pattern_lists(root, diagnostics),
        precached: dns::precached(root, diagnostics),
        rollups: Rollups::new(&rollups::lines(root, &macros, diagnostics), built_in_rollups),
        host_limits: host_limits::host_limits(&global, &macros, diagnostics),
        history: history::history(&global, acct_files.iter().chain(&event_stream), diagnostics),
        report_days: history::report_days(&global, diagnostics),
        acct_files,
        event_stream,
        processors,
        domain_keys: domain_keys::domain_keys(root, &global, &macros, diagnostics),
        signing_keys: HashMap::new(),
        sealing: Sealing { file: own.path("sealing-key-file"), ..Sealing::default() },
        webhooks: webhook::settings(&global, diagnostics),
        file_positions: file_positions(root),
        cipher_positions: cipher_positions(root),
        server,
        is_part: false,
        warnings: Vec::new(),
        file_warnings: Vec::new(),
        copies: Vec::new(),
        warnings_without_replicated_keys: Vec::new(),
        rules,
        vmta_index: VmtaIndex::default(),
    };
    included_headers::add(root, &global, &mut config, diagnostics);
    cold_vmta::add(root, &mut config, diagnostics);
    config.vmta_index = VmtaIndex::new(&config);
    config
}

/// Builds the tables behind the lookup methods.
fn rules(
    root: &Checked,
    global: &Settings,
    macros: &Macros,
    local_names: &[String],
    users: &HashMap<String, SmtpUser>,
    files: &[&AcctFile],
    diagnostics: &mut Diagnostics,
) -> Rules {
    let relay =
        address_set(global.all("relay-domain"), global.all("relay-address"), macros, diagnostics);
    let mut domains = levels(root, macros, local_names, diagnostics);
    domains.built_in = providers::of(global).map(|it| Arc::clone(&it.0));
    Rules {
        password_forms: PasswordForms::of(users.values()),
        has_redirections: domains.has("queue-to"),
        queue_targets: domains.queue_targets(),
        filtered_domains: files.iter().flat_map(|file| filtered_domains(file)).collect(),
        known_rollups: Arc::default(),
        processed_bounces: processors::processed_queue_settings(&domains, ProcessorKind::Bounces),
        processed_complaints: processors::processed_queue_settings(
            &domains,
            ProcessorKind::Complaints,
        ),
        domains,
        warms_up: false,
        sources: sources(global, root),
        relay,
        pseudo_queue: processors::pseudo_queue_settings(),
        address_lists: processors::named_lists(root, macros, diagnostics),
        includes_headers: false,
        categories: categories(root),
        reply_table: replies::table(global, diagnostics),
        headers: headers(files.iter().copied()),
        report_fields: report_fields(files.iter().copied()),
        tracks_alignment: view(Scope::Global, global).flag("track-dmarc-alignment")
            || files.iter().copied().any(names_alignment),
    }
}

fn levels(
    root: &Checked,
    macros: &Macros,
    local_names: &[String],
    diagnostics: &mut Diagnostics,
) -> DomainLevels {
    let patterns = Patterns { macros, local_names };
    let global = domain_table(std::iter::once(root), &patterns, diagnostics);
    let (mut vmtas, mut pools, mut pool_of) = (HashMap::new(), HashMap::new(), HashMap::new());
    for (vmta, parts) in by_name(root, Scope::VirtualMta) {
        let table = domain_table(parts.into_iter(), &patterns, diagnostics);
        if !table.is_empty() {
            vmtas.insert(vmta.to_owned(), table);
        }
    }
    for (pool, parts) in by_name(root, Scope::VirtualMtaPool) {
        let members: Vec<_> = parts.iter().flat_map(|p| virtual_mta::members(p)).collect();
        let table = domain_table(parts.into_iter(), &patterns, diagnostics);
        if !table.is_empty() {
            pools.insert(pool.to_owned(), table);
            let member = |m: &Setting| Some((m.text(0)?.to_owned(), pool.to_owned()));
            pool_of.extend(members.into_iter().filter_map(member));
        }
    }
    DomainLevels::new(global, [vmtas, pools], pool_of)
}

/// The sections with this tag, grouped by name. Each group is in file order.
fn by_name(root: &Checked, scope: Scope) -> HashMap<&str, Vec<&Checked>> {
    let mut names: HashMap<_, Vec<_>> = HashMap::new();
    for section in sections(root, scope) {
        names.entry(section.name.as_str()).or_default().push(section);
    }
    names
}

/// Expands the argument of `<domain>` into domain patterns.
struct Patterns<'a> {
    macros: &'a Macros,
    local_names: &'a [String],
}

impl Patterns<'_> {
    /// Returns the patterns, and whether they were written explicitly rather than through a macro
    /// or `local`.
    fn of(&self, argument: &Text) -> Result<(Vec<DomainPattern>, bool), Diagnostic> {
        let mut patterns = self.macros.patterns(argument)?;
        let is_local = patterns == [DomainPattern::Exact(LOCAL.to_owned())];
        if is_local {
            let ascii =
                |name: &String| domain_to_ascii(name).unwrap_or_else(|| name.to_lowercase());
            patterns.extend(self.local_names.iter().map(ascii).map(DomainPattern::Exact));
        }
        Ok((patterns, !is_local && !argument.as_str().contains('$')))
    }
}

fn domain_table<'a>(
    levels: impl Iterator<Item = &'a Checked>,
    patterns: &Patterns<'_>,
    diagnostics: &mut Diagnostics,
) -> DomainTable {
    let mut table = DomainTable::default();
    for section in levels.flat_map(|level| sections(level, Scope::Domain)) {
        if let Some((patterns, explicit)) = diagnostics.keep(patterns.of(&section.argument)) {
            let settings = Settings::new(section.settings.iter().cloned());
            table.add(patterns, explicit, settings);
        }
    }
    table
}

/// Builds the table of `<source>` sections. A section whose name parses as a network matches
/// clients by address.
fn sources(global: &Settings, root: &Checked) -> SourceTable {
    let for_all = ["always-allow-relaying", "remove-bcc-headers"].map(|name| global.all(name));
    let mut table = SourceTable::new(Settings::new(for_all.into_iter().flatten().cloned()));
    for section in sections(root, Scope::Source) {
        let settings = section.settings.clone();
        let name = section.name.as_str();
        match parse_network(name) {
            Ok(network) => table.add_network(network, settings),
            Err(_) => table.named.entry(name.to_owned()).or_default().extend(settings),
        }
    }
    table
}

/// The bounce category patterns. A configured list replaces the built-in one.
fn categories(root: &Checked) -> Arc<BounceCategories> {
    let mut given = sections(root, Scope::BounceCategoryPatterns).peekable();
    if given.peek().is_none() {
        return BounceCategories::builtin();
    }
    Arc::new(BounceCategories::new(given.flat_map(|s| s.categories.iter().cloned()).collect()))
}

/// The message headers that each type of accounting record needs: headers named as columns, headers
/// mapped to fields, and headers included by `*`.
fn headers<'a>(files: impl Iterator<Item = &'a AcctFile>) -> HashMap<RecordType, Vec<String>> {
    let mut headers: HashMap<RecordType, Vec<String>> = HashMap::new();
    let mut add = |kind, name: &str| {
        let list = headers.entry(kind).or_default();
        if !list.iter().any(|known| known == name) {
            list.push(name.to_owned());
        }
    };
    for file in files {
        for columns in &file.records {
            if columns.kind == RecordType::FeedbackLoop {
                record_fields::COMPLAINT_HEADERS.iter().for_each(|name| add(columns.kind, name));
            }
            for field in &columns.fields {
                if let FieldItem::Named(name) = field
                    && let Some(header) = name.strip_prefix("header_")
                {
                    add(columns.kind, header);
                }
            }
        }
        for map in &file.header_maps {
            if file.records.iter().any(|columns| columns.kind == map.kind) {
                add(map.kind, &map.header);
            }
        }
    }
    headers
}

/// The domain parts of a file's `queue-filter` patterns, other than `*`.
fn filtered_domains(file: &AcctFile) -> impl Iterator<Item = String> {
    let domains = file.queue_filter.iter().filter_map(|it| it.pattern.split('/').next());
    domains.filter(|domain| *domain != "*").map(str::to_lowercase)
}

fn names_alignment(file: &AcctFile) -> bool {
    let mut fields = file.records.iter().flat_map(|columns| &columns.fields);
    fields.any(|field| matches!(field, FieldItem::Named(name) if name == "dmarcAlignment"))
}

/// The fields of FBL (ARF) reports that accounting records need.
fn report_fields<'a>(files: impl Iterator<Item = &'a AcctFile>) -> Vec<String> {
    let columns = files.flat_map(|file| &file.records).flat_map(|columns| &columns.fields);
    let mut names: Vec<_> = columns
        .filter_map(|field| match field {
            FieldItem::Named(name) => name.strip_prefix("arf_").map(str::to_owned),
            FieldItem::Default | FieldItem::Without(_) => None,
        })
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Every file that a directive names, in file order.
fn file_positions(section: &Checked) -> Vec<FileReference> {
    let mut files = Vec::new();
    for setting in &section.settings {
        for (index, arg) in setting.row.args.iter().enumerate() {
            if arg.kind != Kind::Path {
                continue;
            }
            if let Some(Value::Text(path)) = setting.value(index) {
                let position = setting.at(index).position();
                let directive = setting.row.name;
                files.push(FileReference { path: PathBuf::from(path), position, directive });
            }
        }
    }
    files.extend(section.sections.iter().flat_map(file_positions));
    files
}

/// Every cipher list that a directive gives, in file order.
fn cipher_positions(section: &Checked) -> Vec<CipherReference> {
    let gives_ciphers = |name: &str| name.ends_with("ciphers") || name.ends_with("ciphersuites");
    let mut lists = Vec::new();
    for setting in section.settings.iter().filter(|setting| gives_ciphers(setting.row.name)) {
        let list = setting.text(0).unwrap_or_default().to_owned();
        let (position, directive) = (setting.at(0).position(), setting.row.name);
        lists.push(CipherReference { list, position, directive });
    }
    lists.extend(section.sections.iter().flat_map(cipher_positions));
    lists
}
