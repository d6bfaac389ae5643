//! Lookup methods of `Config`, through which the rest of the node gets its effective settings.

mod next_hops;
mod removed;
mod replies;
mod shared_queues;
mod vmtas;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_message::outcome::Stage;
use convoy_message::{Origin, RecordType};

use crate::builder::domain::limit_in_backoff;
use crate::builder::source::source_settings;
use crate::diagnostic::did_you_mean;
use crate::model::address_list::local_key;
use crate::model::api::API_SOURCE;
use crate::model::domain_keys::KeyMatch;
use crate::model::logins::PasswordForms;
use crate::model::pattern_list::PatternListInput;
use crate::model::processors::ProcessorKind;
use crate::model::pseudo_queues::sends_nothing;
use crate::model::reply_table::{Echoes, Reading, reply_in};
use crate::model::rewriting::RewriteList;
use crate::model::rollups::is_rollup;
use crate::model::smtp_patterns::ReplyPatterns;
use crate::settings::{
    Config, DomainSettings, ServerTls, SigningKey, SmtpUser, SourceHost, SourceSettings,
};
use crate::syntax::idn;

/// The source of authenticated users that have no `source` directive.
pub(crate) const AUTH_SOURCE: &str = "{auth}";
/// The name by which every host refers to itself (RFC 6761 6.3).
const LOCALHOST: &str = "localhost";
/// The source of files in the pickup directory.
pub(crate) const PICKUP_SOURCE: &str = "{pickup}";

impl Config {
    /// The end of an error about an unknown virtual MTA or pool, which suggests the nearest name.
    /// Empty if none is similar. It must not be shown to a tenant.
    #[must_use]
    pub fn vmta_hint(&self, unknown: &str) -> String {
        let names = self.vmtas.keys().chain(self.pools.keys()).map(String::as_str);
        let others = names.filter(|name| *name != unknown);
        did_you_mean(unknown, others).map(|hint| format!("; {hint}")).unwrap_or_default()
    }

    /// The longest duration of a wave of refusals; `None` if waves are not held.
    #[must_use]
    pub const fn refusal_waves(&self) -> Option<Duration> {
        self.refusal_waves
    }

    /// `hold-failing-mail`.
    #[must_use]
    pub const fn holds_failing_mail(&self) -> bool {
        self.holds_failing_mail
    }

    /// The domain of an address that has none.
    #[must_use]
    pub fn origin_domain(&self) -> &str {
        self.origin_domain.as_deref().unwrap_or(&self.server.host_name)
    }

    /// The `<smtp-pattern-list>` of a queue with these settings.
    #[must_use]
    pub fn patterns_of(&self, settings: &DomainSettings) -> Option<&Arc<ReplyPatterns>> {
        self.reply_patterns.get(settings.smtp_pattern_list.as_ref()?)
    }

    /// The virtual MTA or pool that the source's `<pattern-list>` selects for a message.
    #[must_use]
    pub fn selected_by(
        &self,
        source: &SourceSettings,
        message: &PatternListInput<'_>,
    ) -> Option<&str> {
        self.pattern_lists.choose(source.pattern_list.as_ref()?, message)
    }

    /// The `<rewrite-list>` of clients with these settings.
    #[must_use]
    pub fn rewriting_of(&self, source: &SourceSettings) -> Option<&RewriteList> {
        self.rewrite_lists.get(source.rewrite_list.as_ref()?).map(Arc::as_ref)
    }

    /// The `<rewrite-list>` of a virtual MTA.
    #[must_use]
    pub fn rewriting_by(&self, vmta: &str) -> Option<&RewriteList> {
        if self.rewrite_lists.is_empty() {
            return None;
        }
        let name = self.vmtas.get(vmta)?.rewrite_list.as_ref()?;
        self.rewrite_lists.get(name).map(Arc::as_ref)
    }

    /// Qualifies a domain that has no dot by appending `domain-suffix`. Returns `None` if the
    /// domain is already qualified or is a name of this host.
    #[must_use]
    pub fn whole_domain(&self, domain: &str) -> Option<String> {
        if domain.is_empty() || domain.contains(['.', '[']) {
            return None;
        }
        let suffix = self.server.domain_suffix.as_deref()?;
        let domain = idn::a_labels(domain);
        let mut own = self.server.local_names.iter().map(String::as_str).chain([LOCALHOST]);
        let is_own = own.any(|name| name.eq_ignore_ascii_case(&domain));
        (!is_own).then(|| format!("{domain}.{suffix}"))
    }

    /// Whether any `alias` is configured.
    #[must_use]
    pub fn forwards(&self) -> bool {
        !self.server.aliases.is_empty()
    }

    /// The alias targets of an address; empty if it has no alias.
    #[must_use]
    pub fn forwarded(&self, local: &str, domain: &str) -> &[String] {
        let domain = idn::key(domain);
        let of = |local: &str| self.server.aliases.get(&format!("{local}@{domain}"));
        of(&local_key(local)).or_else(|| of("*")).map_or(&[], Vec::as_slice)
    }

    /// The name of the first of the source's suppression lists that contains this address.
    #[must_use]
    pub fn suppressed_by<'s>(
        &self,
        source: &'s SourceSettings,
        local: &str,
        domain: &str,
    ) -> Option<&'s str> {
        let has = |name: &&String| {
            self.rules.address_lists.get(*name).is_some_and(|list| list.contains(local, domain))
        };
        source.suppression_lists.iter().find(has).map(String::as_str)
    }

    /// Header lines that a virtual MTA adds to what it sends (`include-headers-from`).
    #[must_use]
    pub fn included_headers(&self, vmta: &str) -> Option<&str> {
        if !self.rules.includes_headers {
            return None;
        }
        let lines = &*self.vmtas.get(vmta)?.included_headers;
        (!lines.is_empty()).then_some(lines)
    }

    /// Whether any virtual MTA has a cold virtual MTA to warm up.
    #[must_use]
    pub const fn warms_up(&self) -> bool {
        self.rules.warms_up
    }

    /// The cold virtual MTAs (those being warmed up) that send this queue's first messages of each
    /// day, and the message quota for each day of the warm-up. `None` if the queue has no cold
    /// virtual MTA or no quota.
    #[must_use]
    pub fn warm_up_by(&self, queue: &QueueName) -> Option<(&[String], Arc<[u64]>)> {
        let cold = &self.vmtas.get(&queue.vmta).filter(|vmta| !vmta.cold.is_empty())?.cold;
        let schedule = Arc::clone(&self.queue(&queue.domain, &queue.vmta).cold_schedule);
        (!schedule.is_empty()).then_some((cold, schedule))
    }

    /// The source addresses of a virtual MTA. The default one has the server's, unless it has its
    /// own. If there are none, the system chooses.
    #[must_use]
    pub fn source_hosts(&self, vmta: &str) -> &[SourceHost] {
        match self.vmtas.get(vmta).map_or(&[][..], |vmta| &vmta.source_hosts) {
            [] if vmta == DEFAULT_VMTA => &self.server.source_hosts,
            own => own,
        }
    }

    /// The sorted names of the virtual MTAs that warm up the virtual MTA `cold` by diverting part
    /// of their mail to it.
    #[must_use]
    pub fn warmer_than(&self, cold: &str) -> Vec<&String> {
        self.vmta_index.by_cold.get(cold).into_iter().flatten().collect()
    }

    /// The source settings for pickup files. No network section applies to them.
    #[must_use]
    pub fn pickup_source(&self) -> SourceSettings {
        let (name, view) = self.rules.sources.view(None, &[PICKUP_SOURCE]);
        source_settings(name, &view, true)
    }

    /// The source settings for clients of the dummy SMTP service. No `<source>` section applies to
    /// them.
    #[must_use]
    pub fn dummy_source(&self) -> SourceSettings {
        let (_, view) = self.rules.sources.view(None, &[]);
        source_settings("dummy-smtp".to_owned(), &view, true)
    }

    /// The source settings for a client that submits over HTTP. The named API source takes
    /// precedence over the sections of the client's networks.
    #[must_use]
    pub fn api_source(&self, client: IpAddr) -> Arc<SourceSettings> {
        self.rules.sources.settings(client, (&[API_SOURCE], true), source_settings)
    }

    /// The settings of each `<source>` section whose SMTP clients may relay. A named section is
    /// merged only with that of all addresses.
    pub(crate) fn relaying_sources(&self) -> Vec<SourceSettings> {
        let table = &self.rules.sources;
        let mut names: Vec<&str> = table.named.keys().map(String::as_str).collect();
        names.retain(|name| ![API_SOURCE, PICKUP_SOURCE].contains(name));
        names.sort_unstable();
        let anywhere = Some(Ipv4Addr::UNSPECIFIED.into());
        let named = names.into_iter().map(|name| table.view(anywhere, &[name]));
        let networks = table.networks().map(|network| table.view(Some(network.addr()), &[]));
        let all = named.chain(networks).map(|(name, view)| source_settings(name, &view, false));
        all.filter(|settings| settings.always_allow_relaying).collect()
    }

    /// The TLS settings of every SMTP and HTTP submission listener.
    pub fn listener_tls(&self) -> impl Iterator<Item = &ServerTls> {
        let smtp = self.listeners.iter().filter_map(|listener| listener.tls.as_ref());
        smtp.chain(self.api.listeners.iter().map(|listener| &listener.tls))
    }

    /// Queues (domain, virtual MTA) that together cover every `<domain>` section. Used to validate
    /// the files and other resources that the sections refer to.
    #[must_use]
    pub fn representative_queues(&self) -> Vec<(String, String)> {
        self.rules.domains.representatives()
    }

    /// Like [`Self::representative_queues`], for the settings of TLS and of HTTP delivery only.
    #[must_use]
    pub fn representative_tls_queues(&self) -> Vec<(String, String)> {
        self.rules.domains.representatives_for(|name| {
            ["tls", "certificate", "http-delivery"].iter().any(|word| name.contains(word))
                || matches!(name, "type" | "smtp-hosts" | "default-smtp-port")
        })
    }

    /// The FBL (ARF) report fields that accounting files need, without the `arf_` prefix.
    #[must_use]
    pub fn accounting_report_fields(&self) -> &[String] {
        &self.rules.report_fields
    }

    /// The source settings for a client. Matching networks are merged from `0/0` to the most
    /// specific, and then overridden by any named source: `listener_source`, or the user's source
    /// (`{auth}` if the user has none).
    #[must_use]
    pub fn source(
        &self,
        client: IpAddr,
        listener_source: Option<&str>,
        user: Option<&SmtpUser>,
    ) -> Arc<SourceSettings> {
        let user = user.map(|user| user.source.as_deref().unwrap_or(AUTH_SOURCE));
        let names: Vec<&str> = user.into_iter().chain(listener_source).collect();
        self.rules.sources.settings(client, (&names, user.is_some()), source_settings)
    }

    /// The source settings for a queued message that came by SMTP or from the pickup directory. A
    /// message does not record its listener, so the source of that is not applied.
    #[must_use]
    pub fn source_of(&self, origin: &Origin) -> Option<Arc<SourceSettings>> {
        let named = |user| self.users.get(user).and_then(|user| user.source.as_deref());
        match origin {
            Origin::Smtp { client, user, .. } => {
                let name = user.as_ref().map(|user| named(user).unwrap_or(AUTH_SOURCE));
                Some(self.rules.sources.settings(
                    *client,
                    (name.as_slice(), name.is_some()),
                    source_settings,
                ))
            }
            Origin::Pickup { .. } => Some(Arc::new(self.pickup_source())),
            Origin::Api { .. } | Origin::Internal => None,
        }
    }

    /// Whether the queue's directive `name`, an identity or its fallback, is `sender-or-from`.
    #[must_use]
    pub fn prefers_sender_identity(&self, queue: &QueueName, name: &str) -> bool {
        let text = self.view(&queue.domain, &queue.vmta).text(name);
        text.is_some_and(|text| text.eq_ignore_ascii_case("sender-or-from"))
    }

    /// The settings of the queue `domain/vmta`, merged from the virtual MTA's `<domain>` sections,
    /// its pool's, and the global ones. A domain that has a queue of its own only because of its
    /// settings inherits the others from its shared queue.
    #[must_use]
    pub fn queue(&self, domain: &str, vmta: &str) -> Arc<DomainSettings> {
        if sends_nothing(domain) {
            return Arc::clone(match ProcessorKind::from_queue_domain(domain) {
                Some(ProcessorKind::Bounces) => &self.rules.processed_bounces,
                Some(ProcessorKind::Complaints) => &self.rules.processed_complaints,
                None => &self.rules.pseudo_queue,
            });
        }
        self.settings_over(domain, &self.shared_domains(domain, vmta), vmta)
    }

    /// Given the directive of a normal-mode limit, returns the directive that applies to the queue
    /// in back-off mode.
    #[must_use]
    pub fn limit_in_backoff<'n>(&self, queue: &QueueName, normal: &'n str) -> &'n str {
        limit_in_backoff(&self.view(&queue.domain, &queue.vmta), normal)
    }

    /// Whether any client may send to this recipient: by `relay-domain`, `relay-address` or a
    /// processor, or at a name of this host if it has a destination there.
    #[must_use]
    pub fn relay_allowed(&self, local: &str, domain: &str) -> bool {
        let has_destination = |vmta: &str| {
            let view = self.rules.domains.view(domain, vmta);
            let is_routed = |name| view.text(name).is_some() && !view.is_general(name);
            view.text("type").is_some_and(|kind| kind != "smtp")
                || ["smtp-hosts", "queue-to"].into_iter().any(is_routed)
        };
        self.rules.relay.contains(local, domain)
            || self.is_local_name(domain)
                && (local_key(local).eq_ignore_ascii_case("postmaster")
                    || !self.forwarded(local, domain).is_empty()
                    || has_destination(DEFAULT_VMTA)
                    || self.vmta_index.with_own_routes.iter().any(|vmta| has_destination(vmta)))
    }

    /// Whether `host-name` has this domain.
    #[must_use]
    pub fn is_local_name(&self, domain: &str) -> bool {
        let domain = idn::key(domain);
        self.server.local_names.iter().any(|name| idn::key(name) == domain)
    }

    /// The envelope sender after the virtual MTA's `rewrite-list` is applied; `None` if it is
    /// unchanged.
    #[must_use]
    pub fn sender_by(&self, vmta: &str, sender: &str) -> Option<String> {
        self.rewriting_by(vmta)?.sender(sender)
    }

    /// The built-in and the configured bounce categories, in alphabetical order.
    #[must_use]
    pub fn bounce_category_names(&self) -> Vec<&str> {
        let mut names = self.rules.categories.names();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The first bounce category whose pattern matches `status;diagnostic`.
    #[must_use]
    pub fn bounce_category(&self, text: &str) -> &str {
        self.bounce_category_at(text, Stage::Recipient)
    }

    /// Like [`Self::bounce_category`], for a failure at a known stage of the SMTP session.
    #[must_use]
    pub fn bounce_category_at(&self, text: &str, stage: Stage) -> &str {
        self.bounce_category_for(text, stage, &Echoes::default())
    }

    /// Like [`Self::bounce_category_at`], for a message whose text the reply may repeat.
    #[must_use]
    pub fn bounce_category_for(&self, text: &str, stage: Stage, echoes: &Echoes) -> &str {
        let reading = self.read_reply(reply_in(text), echoes);
        self.rules.categories.category(text, reading, stage, echoes)
    }

    /// The bounce category for delivery records: `success` if the patterns define it, otherwise
    /// empty.
    #[must_use]
    pub fn delivery_category(&self) -> &'static str {
        self.rules.categories.delivery_category()
    }

    /// The keys that can sign mail of `domain` sent by a virtual MTA, in order of precedence.
    #[must_use]
    pub fn signing_keys(&self, domain: &str, vmta: &str) -> Vec<SigningKey> {
        let domain = &*idn::a_labels(domain);
        let author = self.server.tls_report.as_ref().map(|report| report.author.as_str());
        let author = author.and_then(|author| author.rsplit_once('@')).map(|(_, domain)| domain);
        let signs_reports = author.is_some_and(|author| author.eq_ignore_ascii_case(domain));
        let usable = |fit: KeyMatch<'_>| {
            let file = fit.key.file.path.clone();
            let key = Arc::clone(self.signing_keys.get(&file)?);
            let (selector, domain) = (fit.key.selector.clone(), fit.domain);
            Some(SigningKey { selector, domain, file, key, signs_reports })
        };
        self.domain_keys.fitting(vmta, domain).into_iter().filter_map(usable).collect()
    }

    /// Headers that accounting files need for records of this type, without `header_`.
    #[must_use]
    pub fn accounting_headers(&self, kind: RecordType) -> &[String] {
        self.rules.headers.get(&kind).map_or(&[], Vec::as_slice)
    }

    /// Whether an accounting file records the metadata of HTTP requests.
    #[must_use]
    pub fn records_metadata(&self) -> bool {
        let field = convoy_message::annotation::METADATA_FIELD;
        self.rules.headers.values().flatten().any(|name| name.eq_ignore_ascii_case(field))
    }

    /// Whether delivery determines the DMARC alignment of the mail that it sends.
    #[must_use]
    pub const fn tracks_alignment(&self) -> bool {
        self.rules.tracks_alignment
    }

    /// Whether `name` is a built-in source, or the name of a `<source>` that is not a network.
    #[must_use]
    pub fn has_source(&self, name: &str) -> bool {
        [AUTH_SOURCE, PICKUP_SOURCE, API_SOURCE].contains(&name)
            || self.rules.sources.named.contains_key(name)
    }

    /// Whether any accounting file records this type.
    #[must_use]
    pub fn wants_records(&self, kind: RecordType) -> bool {
        let mut files = self.acct_files.iter().chain(&self.event_stream);
        files.any(|file| file.records.iter().any(|columns| columns.kind == kind))
    }

    /// The `transactional` setting of a client, for which [`Self::source`] has returned `settings`.
    /// A pickup file has no client address.
    #[must_use]
    pub fn is_transactional_source(
        &self,
        settings: &SourceSettings,
        client: Option<IpAddr>,
        listener_source: Option<&str>,
    ) -> bool {
        self.esp.has_transactional_source && {
            // The settings are named after the user's source, if that has a section.
            let names: Vec<&str> = [&*settings.name].into_iter().chain(listener_source).collect();
            self.rules.sources.view(client, &names).1.flag("transactional")
        }
    }

    /// The forms of the passwords in the `<smtp-user>` sections.
    #[must_use]
    pub const fn password_forms(&self) -> PasswordForms {
        self.rules.password_forms
    }

    /// The name of each `<source>` that has a `default-tenant`, and that tenant.
    #[must_use]
    pub fn default_tenants(&self) -> Vec<(String, String)> {
        let sources = &self.rules.sources;
        let networks = sources.networks.iter().map(|(network, own)| (network.to_string(), own));
        let all = networks.chain(sources.named.iter().map(|(name, own)| (name.clone(), own)));
        let tenants = all.filter_map(|(name, own)| {
            Some((name, own.all("default-tenant").last()?.text(0)?.to_ascii_lowercase()))
        });
        tenants.collect()
    }

    /// Whether there is a `<source>` with this name, as opposed to one for a network.
    #[must_use]
    pub fn has_named_source(&self, name: &str) -> bool {
        self.rules.sources.named.contains_key(name)
    }

    /// Whether `cold` is a queue of a cold virtual MTA, and `hold-warm-up-when-throttled` is set
    /// for a queue that diverts mail to it.
    #[must_use]
    pub fn holds_warm_up(&self, cold: &QueueName) -> bool {
        let holds = |warm: &String| self.queue(&cold.domain, warm).holds_warm_up_when_throttled;
        self.warmer_than(&cold.vmta).into_iter().any(holds)
    }

    /// Whether one transaction of the queue with this domain may have recipients of several
    /// domains. Large providers defer all but the first domain.
    #[must_use]
    pub fn mixes_domains(&self, queue_domain: &str) -> bool {
        !is_rollup(queue_domain)
            || self.rollups.named(queue_domain).is_some_and(|rollup| rollup.is_multi_domain)
    }

    /// Whether the queue with this domain is a rollup whose domains have hosts of their own.
    #[must_use]
    pub fn has_separate_hosts(&self, queue_domain: &str) -> bool {
        self.rollups.named(queue_domain).is_some_and(|rollup| rollup.has_separate_hosts)
    }

    /// Whether a block of the source address may be the policy of one customer. That is assumed in
    /// a rollup with `separate-hosts`, unless the reply names the provider, as its blocklist does.
    #[must_use]
    pub fn is_block_by_customer(&self, queue_domain: &str, reply: &str, reading: Reading) -> bool {
        let provider = queue_domain.split('.').next().unwrap_or_default();
        reading.blocks_address()
            && self.has_separate_hosts(queue_domain)
            && !reply.to_ascii_lowercase().contains(provider)
    }

    /// Whether this is a queue shared by several domains, in which each message goes to the MX
    /// hosts of its own domain. That is true of every `NAME.rollup` queue, unless the queue has
    /// `smtp-hosts` and no `<mx-rollup-list>` is configured.
    #[must_use]
    pub fn is_shared(&self, domain: &str, vmta: &str) -> bool {
        is_rollup(domain)
            && (self.rollups.has_written() || self.queue(domain, vmta).smtp_hosts.is_empty())
    }
}
