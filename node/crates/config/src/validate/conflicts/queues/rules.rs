//! The conflicts among the `<domain>` settings of one queue.

use std::collections::HashSet;
use std::time::Duration;

use crate::builder::domain::domain_settings;
use crate::checker::{Checked, Setting};
use crate::resolve::layers::View;
use crate::settings::Config;
use crate::validate::conflicts::signing::SIGN;
use crate::validate::conflicts::{any_source_enables, is_on};

/// The directives that say when a delivery is retried.
const INTERVALS: [&str; 2] = ["retry-after", "retry-recipients-after"];

/// One kind of conflict.
pub(super) struct Rule {
    /// The directives that the conflict keeps from taking effect.
    pub(super) directives: &'static [&'static str],
    /// The other directives that the verdict depends on.
    pub(super) inputs: &'static [&'static str],
    /// Judges an effective line of one of the directives.
    pub(super) judge: fn(&Queue<'_>, &Setting) -> LineEffect,
    /// The message and the help for a line that has no effect.
    pub(super) explain: fn(&Queue<'_>, &Setting) -> (String, String),
    /// Whether the conflict usually affects many lines, which one change repairs.
    pub(super) is_reported_once: bool,
}

pub(super) enum LineEffect {
    TakesEffect,
    Defeated,
    /// The queue says nothing about the line.
    Irrelevant,
}

impl LineEffect {
    const fn effective_if(condition: bool) -> Self {
        if condition { Self::TakesEffect } else { Self::Defeated }
    }
}

/// What the rules need to know about the configuration as a whole.
pub(super) struct Facts<'a> {
    /// The names of the `<smtp-pattern-list>` sections that can start back-off mode.
    backoff_lists: HashSet<&'a str>,
    /// Whether DKIM keys can come from the cluster, from a message or from a `<domain-key-list>`.
    has_other_keys: bool,
}

impl<'a> Facts<'a> {
    pub(super) fn of(root: &Checked, config: &'a Config) -> Self {
        let lists = config.reply_patterns.iter().filter(|(_, list)| list.starts_backoff());
        Self {
            backoff_lists: lists.map(|(name, _)| name.as_str()).collect(),
            has_other_keys: config.sealing.file.is_some()
                || !config.domain_keys.lists.is_empty()
                || any_source_enables(root, "process-x-dkim-key"),
        }
    }
}

/// A sample queue with its effective settings.
pub(super) struct Queue<'a> {
    pub(super) vmta: &'a str,
    pub(super) settings: &'a View<'a>,
    pub(super) config: &'a Config,
    pub(super) facts: &'a Facts<'a>,
}

impl Queue<'_> {
    fn is_on(&self, name: &str) -> bool {
        self.settings.last(name).is_some_and(is_on)
    }

    fn delivery_type(&self) -> String {
        self.settings.text("type").unwrap_or_else(|| "smtp".to_owned())
    }

    /// The name of a directive, and the position of its effective line if it has one.
    fn cite(&self, name: &str) -> String {
        match self.settings.last(name) {
            Some(line) => format!("{name} at {}", line.keyword.position()),
            None => name.to_owned(),
        }
    }
}

pub(super) static RULES: [Rule; 14] = [
    Rule {
        directives: &[
            "require-starttls",
            "use-dane",
            "use-mta-sts",
            "smtp-tls-ca-file",
            "smtp-client-certificate",
        ],
        inputs: &["type", "use-starttls", "use-implicit-tls", "smtp-hosts", "default-smtp-port"],
        judge: needs_tls,
        explain: |queue, line| {
            let message = format!("{} has no effect while use-starttls is no", line.row.name);
            let cause = queue.cite("use-starttls");
            (message, format!("this mail is sent in plaintext: override {cause} with yes"))
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["bounce-after"],
        inputs: &INTERVALS,
        judge: |queue, _| match late_interval(queue) {
            Some(name) if is_blamed(queue, name) => LineEffect::Irrelevant,
            late => LineEffect::effective_if(late.is_none()),
        },
        explain: |queue, _| late_retry(queue),
        is_reported_once: false,
    },
    Rule {
        directives: &INTERVALS,
        inputs: &["bounce-after"],
        judge: |queue, line| match late_interval(queue) {
            Some(name) if name != line.row.name || !is_blamed(queue, name) => {
                LineEffect::Irrelevant
            }
            late => LineEffect::effective_if(late.is_none()),
        },
        explain: |queue, _| late_retry(queue),
        is_reported_once: false,
    },
    Rule {
        directives: &[
            "backoff-max-smtp-out",
            "backoff-max-msg-rate",
            "backoff-max-connect-rate",
            "backoff-max-data-volume-rate",
            "backoff-retry-after",
            "backoff-reroute-to-virtual-mta",
            "backoff-notify",
        ],
        inputs: &["smtp-pattern-list", "backoff-upon-all-sources-disabled"],
        judge: |queue, _| {
            let list = queue.settings.text("smtp-pattern-list");
            let by_reply = list.is_some_and(|name| queue.facts.backoff_lists.contains(&*name));
            LineEffect::effective_if(by_reply || queue.is_on("backoff-upon-all-sources-disabled"))
        },
        explain: |_, line| {
            let name = line.row.name;
            let message = format!("{name} applies only on command: no reply starts back-off mode");
            (message, "add smtp-pattern-list NAME, for a list with a mode=backoff reply".to_owned())
        },
        is_reported_once: true,
    },
    Rule {
        directives: &SIGN,
        inputs: &[],
        judge: |queue, _| {
            let has_key = queue.config.domain_keys.of(queue.vmta).next().is_some();
            LineEffect::effective_if(has_key || queue.facts.has_other_keys)
        },
        explain: |queue, line| {
            let fate = if queue.is_on("dkim-hold-unsigned") { "deferred" } else { "sent unsigned" };
            let help = format!("this mail is {fate}: add domain-key SELECTOR,DOMAIN,FILE");
            (format!("{} has no effect without a key", line.row.name), help)
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["dkim-hold-unsigned"],
        inputs: &SIGN,
        // The mail of a tenant is signed with its replicated keys regardless of `dkim-sign`.
        judge: |queue, _| {
            let signs = SIGN.iter().any(|name| queue.is_on(name));
            LineEffect::effective_if(signs || queue.config.sealing.file.is_some())
        },
        explain: |_, line| without(line, "dkim-sign yes", "mail is sent unsigned"),
        is_reported_once: false,
    },
    Rule {
        directives: &[
            "second-dkim-identity",
            "second-dkim-identity-fallback",
            "second-dkim-headers",
        ],
        inputs: &["second-dkim-sign"],
        // An explicit `no` turns the signature off on purpose.
        judge: |queue, _| {
            LineEffect::effective_if(queue.settings.last("second-dkim-sign").is_some())
        },
        explain: |_, line| without(line, "second-dkim-sign yes", "there is no second signature"),
        is_reported_once: false,
    },
    Rule {
        directives: &[
            "command",
            "file-destination",
            "file-format",
            "http-delivery-url",
            "http-delivery-extra-headers",
            "discard-as-bounce",
            "smtp-hosts",
        ],
        inputs: &["type"],
        judge: |queue, line| LineEffect::effective_if(queue.delivery_type() == needed_type(line)),
        explain: |queue, line| {
            let consequence = format!("the mail is delivered by {}", queue.delivery_type());
            without(line, &format!("type {}", needed_type(line)), &consequence)
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["check-spf-outbound"],
        inputs: &[],
        judge: |queue, _| {
            let vmta = queue.config.vmtas.get(queue.vmta);
            LineEffect::effective_if(vmta.is_some_and(|vmta| !vmta.source_hosts.is_empty()))
        },
        explain: |_, line| without(line, "smtp-source-host", "mail is sent unchecked"),
        is_reported_once: false,
    },
    Rule {
        directives: &["allow-priority-interruption-during-transfer"],
        inputs: &["allow-priority-interruption"],
        judge: |queue, _| {
            LineEffect::effective_if(queue.settings.flag("allow-priority-interruption"))
        },
        explain: |_, line| {
            without(line, "allow-priority-interruption yes", "no connection is interrupted")
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["hold-warm-up-when-throttled"],
        inputs: &["max-cold-virtual-mta-msg"],
        judge: |queue, _| LineEffect::effective_if(queue.is_on("max-cold-virtual-mta-msg")),
        explain: |_, line| without(line, "max-cold-virtual-mta-msg", "there is no quota to hold"),
        is_reported_once: false,
    },
    Rule {
        directives: &["tls-fallback"],
        inputs: &["use-starttls", "require-starttls"],
        judge: |queue, line| {
            let agrees = !queue.settings.flag("require-starttls") || line.text(0) == Some("never");
            LineEffect::effective_if(queue.settings.flag("use-starttls") && agrees)
        },
        explain: |queue, _| {
            let is_tried = queue.settings.flag("use-starttls");
            let (name, value) =
                if is_tried { ("require-starttls", "yes") } else { ("use-starttls", "no") };
            let message = format!("tls-fallback has no effect while {name} is {value}");
            (message, format!("override {}, or remove this line", queue.cite(name)))
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["auth-password"],
        inputs: &["auth-oauth-token-url"],
        judge: |queue, _| LineEffect::effective_if(!queue.is_on("auth-oauth-token-url")),
        explain: |queue, _| {
            let help = format!("remove this line, or {}", queue.cite("auth-oauth-token-url"));
            ("auth-password has no effect: OAuth is used instead".to_owned(), help)
        },
        is_reported_once: false,
    },
    Rule {
        directives: &["use-unencrypted-plain-auth"],
        inputs: &["auth-username", "auth-password"],
        judge: |queue, _| {
            LineEffect::effective_if(queue.is_on("auth-username") || queue.is_on("auth-password"))
        },
        explain: |_, line| without(line, "auth-password", "Convoy does not authenticate"),
        is_reported_once: false,
    },
];

/// The message and the help for a line that needs another one.
fn without(line: &Setting, needed: &str, consequence: &str) -> (String, String) {
    let message = format!("{} has no effect without {needed}: {consequence}", line.row.name);
    (message, format!("add {needed}, or remove this line"))
}

fn needs_tls(queue: &Queue<'_>, _: &Setting) -> LineEffect {
    match queue.delivery_type().as_str() {
        "smtp" if queue.settings.flag("use-starttls") => LineEffect::TakesEffect,
        "smtp" => LineEffect::effective_if(uses_implicit_tls(queue.settings)),
        // HTTPS uses the same certificates.
        "http-delivery" => LineEffect::TakesEffect,
        _ => LineEffect::Irrelevant,
    }
}

fn uses_implicit_tls(settings: &View<'_>) -> bool {
    // Building all settings of a queue is slow, and the defaults give no implicit TLS.
    let names = ["use-implicit-tls", "smtp-hosts", "default-smtp-port"];
    names.iter().any(|name| settings.last(name).is_some())
        && domain_settings(settings).may_use_tls()
}

fn needed_type(line: &Setting) -> &'static str {
    match line.row.name {
        "command" => "pipe",
        "file-destination" | "file-format" => "file",
        "http-delivery-url" | "http-delivery-extra-headers" => "http-delivery",
        "smtp-hosts" => "smtp",
        _ => "discard",
    }
}

/// The directive whose first interval ends after a message has expired. `bounce-after 0` asks for
/// no retries, and conflicts with nothing.
fn late_interval(queue: &Queue<'_>) -> Option<&'static str> {
    let lifetime = queue.settings.time("bounce-after");
    let is_late = |name: &&str| {
        let first = queue.settings.times(name).first().copied().unwrap_or(Duration::ZERO);
        !lifetime.is_zero() && first > lifetime
    };
    INTERVALS.into_iter().find(is_late)
}

/// Whether a late interval is reported at its own line rather than at `bounce-after`, which is the
/// case unless `bounce-after` comes from a section with higher precedence.
fn is_blamed(queue: &Queue<'_>, interval: &str) -> bool {
    let [interval, lifetime] = [interval, "bounce-after"].map(|name| queue.settings.rank(name));
    interval <= lifetime
}

fn late_retry(queue: &Queue<'_>) -> (String, String) {
    let name = late_interval(queue).unwrap_or("retry-after");
    let message = format!(
        "{name} is longer than bounce-after: deferred mail is not retried until it expires"
    );
    let lower = match queue.settings.last(name) {
        Some(_) => format!("lower {}", queue.cite(name)),
        None => format!("add {name} with a shorter time than its default"),
    };
    let raise = match queue.settings.last("bounce-after") {
        Some(_) => format!("raise {}", queue.cite("bounce-after")),
        None => "add bounce-after with a longer time than its default".to_owned(),
    };
    (message, format!("{lower}, or {raise}"))
}
