//! Describes requests as commands for the action log. Performs no I/O.
//!
//! Each request names the fields that are recorded, so a password or key cannot get into the log by
//! default.

use std::fmt::Display;

use convoy_proto::admin::cluster_authority_request::Step;
use convoy_proto::admin::{self, ListAction, MemberStanding, QueueMode};
use convoy_proto::controllers::{self, ControllerFilter, ControllerScope};
use convoy_proto::format::pause_target;
use convoy_proto::objects::{self, ActionLog, Rate};
use convoy_proto::shaping::Limits;
use convoy_proto::{addresses, backup, webhooks};

use crate::webhook_url::masked_url;

/// How many addresses a change of a suppression list names.
const NAMED_ADDRESSES: usize = 3;

/// A command line.
pub(crate) struct Words(String);

impl Words {
    pub(super) fn new(verb: &str) -> Self {
        Self(verb.to_owned())
    }

    /// Adds a word, quoted as for a shell. An empty word is left out.
    pub(crate) fn word(mut self, word: impl Display) -> Self {
        let word = word.to_string();
        if word.is_empty() {
            return self;
        }
        if !self.0.is_empty() {
            self.0.push(' ');
        }
        self.0 += &convoy_proto::format::shell_word(&word);
        self
    }

    pub(crate) fn flag(self, name: &str, is_set: bool) -> Self {
        if is_set { self.word(format_args!("--{name}")) } else { self }
    }

    /// Adds an option, unless its value is empty.
    pub(crate) fn option(self, name: &str, value: &str) -> Self {
        self.flag(name, !value.is_empty()).word(value)
    }

    pub(crate) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        self.option(name, &value.map(|value| value.to_string()).unwrap_or_default())
    }

    /// Adds the tenant of a job, whose empty name stands for mail without a tenant.
    pub(crate) fn job_tenant(self, tenant: Option<&str>) -> Self {
        match tenant {
            Some("") => Self(self.0 + " --tenant ''"),
            tenant => self.optional("tenant", tenant),
        }
    }

    /// Adds an option, unless its value is 0.
    pub(crate) fn number(self, name: &str, value: u64) -> Self {
        self.optional(name, Some(value).filter(|value| *value > 0))
    }

    pub(crate) fn duration(self, name: &str, ms: u64) -> Self {
        self.optional(name, (ms > 0).then(|| format!("{}s", ms.div_ceil(1000))))
    }

    fn filter(self, filter: Option<&admin::Filter>) -> Self {
        let Some(filter) = filter else { return self };
        self.option("queue", &filter.queue)
            .option("tenant", &filter.tenant)
            .option("user", &filter.user)
            .option("api-key", &filter.api_key)
            .flag("without-tenant", filter.without_tenant)
            .option("jobid", &filter.job_id)
            .option("exact-jobid", &filter.exact_job_id)
            .option("transmission", &filter.transmission_id)
            .option("envid", &filter.env_id)
            .option("orig", &filter.orig)
            .option("rcpt", &filter.rcpt)
            .duration("older-than", filter.older_than_ms)
            .flag("unknown", filter.unknown)
            .flag("submitted", filter.submitted)
    }

    fn controllers(self, filter: Option<&ControllerFilter>) -> Self {
        let Some(filter) = filter else { return self };
        let (words, scope) = (self.word(&filter.provider), filter.scope());
        match scope {
            ControllerScope::Unspecified => words,
            ControllerScope::Connection => words.flag(scope.option(), true),
            _ if filter.subject.is_empty() => words.option(scope.option(), "*"),
            _ => words.option(scope.option(), &filter.subject),
        }
    }

    fn limits(self, limits: Option<Limits>) -> Self {
        let Limits { per_hour, connections } = limits.unwrap_or_default();
        self.optional("msg-rate", per_hour.map(|it| format!("{it}/h")))
            .optional("smtp-out", connections)
    }

    fn tenant_options(self, options: Option<&objects::TenantOptions>) -> Self {
        let Some(options) = options else { return self };
        self.optional("protect-learned-entries", Some(options.protect_learned_entries))
            .optional("max-suppressions", options.max_suppressions)
            .optional("dsn-for-suppressed", options.dsn_for_suppressed)
            .option("bounce-domains", &options.bounce_domains.join(","))
            .option("return-path-domain", &options.return_path_domain)
    }

    fn user_options(self, options: Option<objects::UserOptions>) -> Self {
        let text = |value: Option<bool>| value.map_or("default".to_owned(), |it| it.to_string());
        self.optional("transactional", options.map(|options| text(options.transactional)))
    }

    fn webhook(self, named: Option<&webhooks::WebhookRequest>) -> Self {
        let Some(named) = named else { return self };
        self.word(&named.name).option("tenant", &named.tenant)
    }

    fn addresses<'a>(self, addresses: impl ExactSizeIterator<Item = &'a String>) -> Self {
        let more = addresses.len().saturating_sub(NAMED_ADDRESSES);
        let words = addresses.take(NAMED_ADDRESSES).fold(self, Self::word);
        if more > 0 { Self(format!("{} and {more} more", words.0)) } else { words }
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

/// A request that can be an action.
pub(crate) trait Arguments {
    const LOG: ActionLog = ActionLog::General;

    /// Adds the request's arguments to a command.
    fn add_to(&self, words: Words) -> Words;

    /// Whether the request can change something, or reveals secrets.
    fn is_action(&self) -> bool {
        true
    }
}

/// Implements [`Arguments`]. `if` gives the condition under which a request is an action.
macro_rules! arguments {
    ($($request:ty: |$r:pat_param, $w:ident| $words:expr $(, if $is_action:expr)?;)*) => {
        $(impl Arguments for $request {
            fn add_to(&self, $w: Words) -> Words {
                let $r = self;
                $words
            }

            $(fn is_action(&self) -> bool {
                let $r = self;
                $is_action
            })?
        })*
    };
}

arguments! {
    objects::SenderDomainRequest: |r, w| w.word(&r.domain).option("tenant", &r.tenant);
    admin::QueueRequest: |r, w| w.word(&r.pattern);
    admin::JobRequest: |r, w| w.word(&r.id).job_tenant(r.tenant.as_deref());
    convoy_proto::jobs::PauseJobRequest: |r, w| w
        .word(&r.id)
        .job_tenant(Some(&r.tenant))
        .duration("for", r.duration_ms)
        .option("reason", &r.reason);
    convoy_proto::erasure::EraseRequest: |r, w| w
        .optional("tenant", r.subject.as_ref().map(|subject| &subject.tenant))
        .number("addresses", r.subject.as_ref().map_or(0, |it| it.addresses.len() as u64))
        .flag("dry-run", r.dry_run);
    convoy_proto::jobs::ControlRequest: |r, w| {
        let mail = r.mail.clone().unwrap_or_default();
        w.word(r.action().as_str_name().trim_start_matches("CONTROL_ACTION_").to_lowercase())
            .option("tenant", &mail.tenant)
            .option("jobid", &mail.job_id)
            .option("transmission", &mail.transmission_id)
    };
    objects::Pause: |r, w| w
        .word(pause_target(r.target()))
        .word(&r.name)
        .job_tenant(r.tenant.as_deref());
    admin::TenantRequest: |r, w| w.word(&r.name);
    admin::PauseRequest: |r, w| w
        .word(pause_target(r.target()))
        .word(&r.name)
        .duration("for", r.duration_ms)
        .option("reason", &r.reason);
    admin::DeleteRequest: |r, w| w.filter(r.filter.as_ref()).flag("no-accounting", r.no_accounting);
    admin::ListRequest: |r, w| list(r, w),
        if !matches!(r.action(), ListAction::Show | ListAction::Unspecified);
    admin::HistoryRequest: |r, w| w
        .option("rcpt", &r.rcpt)
        .option("sender", &r.sender)
        .option("message-id", &r.message_id)
        .option("job", &r.job)
        .option("tenant", &r.tenant);
    convoy_proto::lookups::SearchRequest: |r, w| {
        let filter = r.filter.clone().unwrap_or_default();
        r.query.iter().fold(w, |w, query| query.add_to(w))
            .option("user", &filter.user)
            .option("provider", &filter.provider)
            .option("source", &filter.source_ip)
            .option("category", &filter.category)
            .option("status", &filter.status)
    };
    objects::CheckSuppressionRequest: |r, w| w.word(&r.address).option("tenant", &r.tenant);
    admin::SetQueueModeRequest: |r, w| w.option("mode", mode(r.mode())).word(&r.pattern);
    convoy_proto::shaping::FixRequest: |r, w| w
        .word(&r.provider)
        .option("source", &r.source)
        .limits(r.limits)
        .duration("for", r.duration_ms);
    convoy_proto::shaping::ResetRequest: |r, w| w.word(&r.provider).option("source", &r.source);
    controllers::FixControllersRequest: |r, w| w
        .controllers(r.filter.as_ref())
        .limits(r.limits)
        .duration("for", r.duration_ms);
    controllers::ResetControllersRequest: |r, w| w.controllers(r.filter.as_ref());
    admin::DisableSourceRequest: |r, w| w
        .duration("reenable-after", r.reenable_after_ms)
        .word(&r.source)
        .word(&r.pattern);
    admin::EnableSourceRequest: |r, w| w.word(&r.source).word(&r.pattern);
    admin::SetDiversionRequest: |r, w| w.word(&r.pool).word(&r.domain);
    admin::ScheduleRequest: |r, w| w.word(&r.pattern).flag("retry-recipients", r.retry_recipients);
    admin::MessageContentRequest: |r, w| w
        .word(&r.id)
        .flag("headers", r.headers)
        .flag("body", r.body);
    admin::TraceRequest: |r, w| w.word(&r.queue).flag("retry-recipients", r.retry_recipients);
    admin::SendTestRequest: |r, w| w
        .word(&r.recipient)
        .option("from", &r.sender)
        .option("vmta", &r.vmta);
    admin::ClearDnsCacheRequest: |r, w| w.word(&r.domain);
    admin::ForgetBrokenTlsRequest: |r, w| w.word(&r.host);
    admin::StsRefreshRequest: |r, w| w.word(&r.domain);
    admin::StsForgetRequest: |r, w| w.word(&r.domain);
    admin::RotateAcctRequest: |r, w| w.word(&r.file);
    webhooks::WebhookRequest: |r, w| w.webhook(Some(r));
    webhooks::CreateWebhookRequest: |r, w| w
        .word(&r.name)
        .option("tenant", &r.tenant)
        .option("url", &masked_url(&r.url))
        .option("events", &r.events.join(","))
        .option("format", &r.format)
        .flag("basic-auth", r.basic_auth.is_some())
        .flag("disable", r.disabled);
    webhooks::UpdateWebhookRequest: |r, w| w
        .webhook(r.webhook.as_ref())
        .optional("url", r.url.as_deref().map(masked_url))
        .flag("events", r.events.is_some())
        .word(r.events.as_ref().map(|types| types.names.join(",")).unwrap_or_default())
        .optional("format", r.format.as_ref())
        .flag("basic-auth", r.basic_auth.is_some())
        .flag("disable", r.disabled == Some(true))
        .flag("enable", r.disabled == Some(false))
        .flag("rotate-secret", r.rotate_secret);
    admin::RotateLogRequest: |_, w| w;
    admin::ReloadRequest: |_, w| w;
    admin::CertReloadRequest: |_, w| w;
    admin::ResetCountersRequest: |_, w| w;
    admin::DrainRequest: |_, w| w;
    admin::BalanceRequest: |_, w| w;
    admin::ConfigPushRequest: |r, w| w.option("comment", &r.comment).flag("force", r.force),
        if !r.dry_run;
    admin::ConfigEditRequest: |r, w| w
        .word(if r.text.is_some() { "put" } else { "delete" })
        .word(&r.name)
        .option("comment", &r.comment), if !r.dry_run;
    admin::ConfigRollbackRequest: |r, w| w.word(r.version).option("comment", &r.comment),
        if !r.dry_run;
    admin::ConfigShowRequest: |r, w| w.number("version", r.version).flag("secrets", r.secrets),
        if r.secrets;
    admin::ConfigDiffRequest: |r, w| w.flag("secrets", r.secrets), if r.secrets;
    admin::ClusterInitRequest: |r, w| w.option("address", &r.address);
    admin::ClusterTokenRequest: |r, w| w.duration("ttl", r.ttl_ms).number("replace", r.replaces);
    admin::ClusterOperatorRequest: |r, w| w
        .word(&r.name)
        .option("role", &r.role().as_str_name().to_lowercase())
        .duration("ttl", r.ttl_ms);
    admin::OperatorRevokeRequest: |r, w| w.word(&r.name).option("serial", &r.serial);
    admin::SetStandingRequest: |r, w| w
        .word(standing(r.standing()))
        .word(format_args!("n{}", r.node))
        .flag("yes", r.yes);
    admin::TransferGroupRequest: |r, w| w.word(&r.group).word(format_args!("n{}", r.node));
    admin::SetReplicationFactorRequest: |r, w| w.word(r.factor);
    admin::ClusterAuthorityRequest: |r, w| w.word(r.step().as_str_name().to_lowercase()),
        if r.step() != Step::Show;
    admin::ClusterUpgradeRequest: |r, w| w.flag("finish", r.finish), if r.finish && !r.dry_run;
    addresses::AssignRequest: |r, w| w.word(&r.target).word(&r.node);
    addresses::RebalanceRequest: |_, w| w;
    backup::SaveRequest: |_, w| w;
    backup::RestoreRequest: |r, w| w.flag("before-lists", r.before_lists);
    convoy_proto::senders::PauseUserRequest: |r, w| w
        .word(&r.name)
        .duration("for", r.duration_ms)
        .option("reason", &r.reason);
    objects::GetRequest: |r, w| w.word(&r.name);
    objects::NameRequest: |r, w| w.word(&r.name);
    objects::Tenant: |r, w| tenant(r, None, w);
    objects::UpdateTenantRequest: |r, w| r.tenant.iter().fold(w, |w, new| {
        tenant(new, r.options.as_ref(), w)
    });
    objects::DeleteTenantRequest: |r, w| w
        .word(&r.name)
        .flag("with-credentials", r.with_credentials);
    objects::CreateUserRequest: |r, w| w
        .word(&r.name)
        .option("tenant", &r.tenant)
        .option("source", &r.source)
        .user_options(r.options);
    objects::UpdateUserRequest: |r, w| w
        .word(&r.name)
        .optional("source", r.source.as_ref())
        .user_options(r.options)
        .flag("password", r.password.is_some() || r.password_hash.is_some() || r.generate_password);
    objects::CreateApiKeyRequest: |r, w| w
        .word(&r.name)
        .option("tenant", &r.tenant)
        .option("scope", &scopes(&r.scopes));
    objects::CreateDkimKeyRequest: |r, w| w
        .word(&r.domain)
        .option("selector", &r.selector)
        .option("tenant", &r.tenant);
    objects::ImportDkimKeyRequest: |r, w| w
        .word(&r.domain)
        .option("selector", &r.selector)
        .option("tenant", &r.tenant);
}

impl Arguments for objects::AddSuppressionsRequest {
    const LOG: ActionLog = ActionLog::Suppressions;

    fn add_to(&self, words: Words) -> Words {
        let words = words.optional("tenant", self.entries.first().map(|first| &first.tenant));
        words.addresses(self.entries.iter().map(|entry| &entry.address))
    }
}

impl Arguments for objects::ImportEntriesRequest {
    const LOG: ActionLog = ActionLog::Suppressions;

    fn add_to(&self, words: Words) -> Words {
        let words = words.optional("tenant", self.entries.first().map(|first| &first.tenant));
        words.flag("replace", self.replace).addresses(self.entries.iter().map(|it| &it.address))
    }

    fn is_action(&self) -> bool {
        !self.dry_run && !self.entries.is_empty()
    }
}

impl Arguments for objects::RemoveEntriesRequest {
    const LOG: ActionLog = ActionLog::Suppressions;

    fn add_to(&self, words: Words) -> Words {
        let filter = self.filter.clone().unwrap_or_default();
        words
            .option("tenant", &self.tenant)
            .option("import", &filter.import_id)
            .option("source", &filter.source)
            .option("provider", &self.provider)
            .option("domain", &filter.domain)
            .option("reply", &filter.reply)
            .optional("since", filter.since_ms.map(convoy_proto::format::time))
            .optional("until", filter.until_ms.map(convoy_proto::format::time))
    }

    fn is_action(&self) -> bool {
        !self.dry_run
    }
}

impl Arguments for objects::RemoveSuppressionsRequest {
    const LOG: ActionLog = ActionLog::Suppressions;

    fn add_to(&self, words: Words) -> Words {
        words.option("tenant", &self.tenant).addresses(self.addresses.iter())
    }
}

fn list(request: &admin::ListRequest, words: Words) -> Words {
    let words = match request.action() {
        ListAction::Unspecified | ListAction::Show => words.word("list"),
        ListAction::Hold => words.word("list").flag("hold", true),
        ListAction::Release => words.word("list").flag("release", true),
        ListAction::ScheduleNow => words.word("list").flag("schedule", true),
        ListAction::Reroute => words.word("reroute").option("to", &request.vmta),
        ListAction::SetPriority => words.word("set").word("priority").word(request.priority()),
    };
    words.filter(request.filter.as_ref()).number("maxitems", request.max_items)
}

/// A tenant with all its settings, since an update replaces them all.
fn tenant(
    tenant: &objects::Tenant,
    options: Option<&objects::TenantOptions>,
    words: Words,
) -> Words {
    let rates = |rates: &[Rate]| {
        joined(rates.iter().map(|rate| format!("{}/{}s", rate.count, rate.period_seconds)))
    };
    words
        .word(&tenant.name)
        .option("vmtas", &tenant.vmtas.join(","))
        .option("content-filters", &tenant.content_filters.join(","))
        .option("max-message-rate", &rates(&tenant.max_message_rates))
        .option("max-recipient-rate", &rates(&tenant.max_recipient_rates))
        .optional("max-queued-recipients", tenant.max_queued_recipients)
        .optional("max-queued-bytes", tenant.max_queued_bytes)
        .number("weight", tenant.weight.into())
        .optional("suppress-hard-bounces", tenant.suppress_hard_bounces)
        .optional("suppress-complaints", tenant.suppress_complaints)
        .optional("one-click-unsubscribe", tenant.one_click_unsubscribe)
        .tenant_options(options)
        .option("sender-domains", &tenant.sender_domains.join(","))
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

fn scopes(numbers: &[i32]) -> String {
    joined(
        numbers
            .iter()
            .flat_map(|number| objects::Scope::try_from(*number))
            .map(objects::Scope::name),
    )
}

const fn mode(mode: QueueMode) -> &'static str {
    match mode {
        QueueMode::Unspecified => "",
        QueueMode::Normal => "normal",
        QueueMode::Backoff => "backoff",
    }
}

const fn standing(standing: MemberStanding) -> &'static str {
    match standing {
        MemberStanding::Unspecified => "",
        MemberStanding::MemberActive => "undrain",
        MemberStanding::MemberDraining => "drain",
        MemberStanding::MemberRemoving => "remove",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(verb: &str, request: &impl Arguments) -> String {
        request.add_to(Words::new(verb)).into_text()
    }

    #[test]
    fn a_value_cannot_pass_for_another_option() {
        let (queue, job_id) = ("a.com/*".into(), "x' --rcpt y".into());
        let filter = admin::Filter { queue, job_id, older_than_ms: 60_000, ..Default::default() };
        let request = admin::DeleteRequest { filter: Some(filter), no_accounting: true };
        assert_eq!(
            text("delete", &request),
            r"delete --queue 'a.com/*' --jobid 'x'\'' --rcpt y' --older-than 60s --no-accounting"
        );
    }

    #[test]
    fn secrets_and_long_lists_are_left_out() {
        let (name, password) = ("ann".into(), Some("secret".into()));
        let user = objects::UpdateUserRequest { name, password, ..Default::default() };
        assert_eq!(text("user update", &user), "user update ann --password");
        let addresses = (0..5).map(|n| format!("{n}@a")).collect();
        let removal = objects::RemoveSuppressionsRequest { tenant: "acme".into(), addresses };
        assert_eq!(text("remove", &removal), "remove --tenant acme 0@a 1@a 2@a and 2 more");
    }

    #[test]
    fn only_a_list_that_changes_mail_is_an_action() {
        let mut request = admin::ListRequest::default();
        assert!(!request.is_action());
        request.set_action(ListAction::Hold);
        assert!(request.is_action());
        assert_eq!(text("", &request), "list --hold");
    }
}
