//! The table of sections, with the manual's description of each.

use super::shorthand::{GOODMAIL, NO_SIGNALS, NO_VAULT};
use crate::schema::directive::{Scope, Section, Support};

/// All sections, in the order of the manual.
pub const SECTIONS: &[Section] = &[
    Section {
        scope: Scope::SmtpListener,
        support: Support::Active,
        since: "5.0",
        doc: "An SMTP listener with its own settings. Each address and port may be given only \
             once, either as a section or as a one-line directive.",
        example: "<smtp-listener 0/0:465>",
    },
    Section {
        scope: Scope::Source,
        support: Support::Active,
        since: "3.0",
        doc: "Permissions and message handling for the clients in a network, or for the clients \
             that are assigned a named source. The sections of all networks that contain the \
             client's address are merged, from the widest to the most specific; a named source, \
             selected by the listener or the SMTP user, overrides them. The name {auth} applies \
             to authenticated users that have no source of their own. Files in the pickup \
             directory use only the source {pickup}.",
        example: "<source 10.1.0/24>",
    },
    Section {
        scope: Scope::SourceGroup,
        support: Support::Active,
        since: "5.0",
        doc: "Limits on inbound connections that several sources share. They apply to each node \
             separately.",
        example: "<source-group customers>",
    },
    Section {
        scope: Scope::SmtpUser,
        support: Support::Active,
        since: "3.0",
        doc: "A user who may authenticate by SMTP AUTH or by a client certificate.",
        example: "<smtp-user customer-7>",
    },
    Section {
        scope: Scope::Domain,
        support: Support::Active,
        since: "3.0",
        doc: "Delivery settings for recipients in the matching domains. All matching sections are \
             merged from the most general to the most specific, regardless of their order in the \
             file. Sections inside a virtual MTA take precedence over those of its pool, and the \
             sections of the pool take precedence over top-level sections. The domain name \
             \"local\" stands for all names of this host.",
        example: "<domain *.example.com>",
    },
    Section {
        scope: Scope::VirtualMta,
        support: Support::Active,
        since: "3.0",
        doc: "A sending identity with its own source addresses, host name and settings. Each \
             virtual MTA has a separate queue for each domain.",
        example: "<virtual-mta news-1>",
    },
    Section {
        scope: Scope::VirtualMtaPool,
        support: Support::Active,
        since: "3.0",
        doc: "A group of virtual MTAs among which recipients are distributed round-robin. Pools \
             and virtual MTAs share one namespace.",
        example: "<virtual-mta-pool newsletters>",
    },
    Section {
        scope: Scope::CircuitBreaker,
        support: Support::Active,
        since: "convoy 0.2",
        doc: "A rule that pauses a job or tenant, or only reports it, when too much of its mail \
             bounces, is blocked or draws complaints. There can be 20 rules.",
        example: "<circuit-breaker bad-list>",
    },
    Section {
        scope: Scope::AcctFile,
        support: Support::Active,
        since: "3.0",
        doc: "An accounting file, or a program that reads accounting records on its standard \
             input. A path or command that contains spaces must be in double quotes.",
        example: "<acct-file /var/log/convoy/acct.csv>",
    },
    Section {
        scope: Scope::BounceCategoryPatterns,
        support: Support::Active,
        since: "3.0",
        doc: "Classifies bounces for the accounting field bounceCat. Each line has a regular \
             expression between slashes and a category name. The expressions are matched against \
             the enhanced status code followed by the server's reply; the first match wins, and \
             an empty expression matches everything. This section replaces the built-in list.",
        example: "<bounce-category-patterns>",
    },
    Section {
        scope: Scope::Spool,
        support: Support::Active,
        since: "4.5",
        doc: "The directory in which queued mail is stored. Convoy has a single store, so only \
             the first directory is used.",
        example: "<spool /var/spool/convoy>",
    },
    Section {
        scope: Scope::Dns,
        support: Support::Active,
        since: "5.0",
        doc: "Domains whose DNS records are kept fresh in the cache.",
        example: "<dns>",
    },
    Section {
        scope: Scope::BounceProcessor,
        support: Support::Active,
        since: "3.0",
        doc: "Parses asynchronous bounces that arrive at the addresses in its <address-list>, and \
             writes accounting records of type \"rb\" for failures and of type \"rs\" for any \
             other status. Mail to these addresses is accepted from any client. If several \
             processors have the same address, the first processor applies.",
        example: "<bounce-processor>",
    },
    Section {
        scope: Scope::FeedbackLoopProcessor,
        support: Support::Active,
        since: "4.5",
        doc: "Parses feedback loop (FBL) complaints from mailbox providers, and writes accounting \
             records of type \"f\". The processor's addresses are configured as in \
             <bounce-processor>.",
        example: "<feedback-loop-processor>",
    },
    Section {
        scope: Scope::AddressList,
        support: Support::Active,
        since: "4.5",
        doc: "A set of addresses and domains. Inside a processor, it lists the recipients whose \
             mail is processed. At the top level, with a name, it is a suppression list.",
        example: "<address-list>",
    },
    Section {
        scope: Scope::EmailPatterns,
        support: Support::Active,
        since: "4.5",
        doc: "Regular expressions with which a processor parses bounces and complaints in \
             non-standard formats.",
        example: "<email-patterns>",
    },
    Section {
        scope: Scope::PatternList,
        support: Support::Active,
        since: "4.5",
        doc: "Selects the virtual MTA or pool of a message by its headers or envelope; the first \
             matching line applies. A source selects a list with the pattern-list directive. An \
             x-virtual-mta header takes precedence over the list, and the list takes precedence \
             over default-virtual-mta.",
        example: "<pattern-list by-sender>",
    },
    Section {
        scope: Scope::SmtpPatternList,
        support: Support::Active,
        since: "4.5",
        doc: "Actions to take on particular replies from receiving servers, such as entering \
             backoff mode. A line selects replies by their text or by their cause, and the first \
             match wins.",
        example: "<smtp-pattern-list backoff>",
    },
    Section {
        scope: Scope::MxRollupList,
        support: Support::Active,
        since: "4.5",
        doc: "Puts domains that share MX hosts into one queue.",
        example: "<mx-rollup-list>",
    },
    Section {
        scope: Scope::RewriteList,
        support: Support::Active,
        since: "5.0",
        doc: "Rewrites envelope senders and From domains. Sources, virtual MTAs and pools select \
             a list with rewrite-list.",
        example: "<rewrite-list brand>",
    },
    Section {
        scope: Scope::DomainKeyList,
        support: Support::Active,
        since: "5.0",
        doc: "A list of DKIM keys that a message can select with its x-dkim-options header.",
        example: "<domain-key-list customer-7>",
    },
    Section {
        scope: Scope::TransmissionsApi,
        support: Support::Active,
        since: "5.0",
        doc: "Settings of the submission API, which accepts mail over HTTP. The settings of \
             <source {transmissions-api}> apply to mail submitted this way.",
        example: "<transmissions-api>",
    },
    Section {
        scope: Scope::TransmissionsApiListener,
        support: Support::Active,
        since: "5.0",
        doc: "Address and port of the submission API. It always uses TLS.",
        example: "<transmissions-api-listener 10.0.0.1:8443>",
    },
    Section {
        scope: Scope::ContentFilter,
        support: Support::Active,
        since: "convoy 0.2",
        doc: "A milter or an HTTP hook that scans each message before it is stored. A source \
             selects filters with content-filters, and a tenant with the option --content-filters \
             of mtactl tenant.",
        example: "<content-filter rspamd>",
    },
    Section {
        scope: Scope::Proxy,
        support: Support::Active,
        since: "5.0r5",
        doc: "An outbound proxy, such as HAProxy. Convoy sends it a PROXY protocol header that \
             says which server to connect to and from which address. Select it with use-proxy.",
        example: "<proxy egress-1>",
    },
    Section {
        scope: Scope::Vault,
        support: Support::Moot(NO_VAULT),
        since: "5.0r5",
        doc: "In PowerMTA, this section configured the HashiCorp Vault server that holds DKIM \
             keys.",
        example: "<vault>",
    },
    Section {
        scope: Scope::Signals,
        support: Support::Moot(NO_SIGNALS),
        since: "5.0",
        doc: "In PowerMTA, this section configured the upload of events to SparkPost Signals. \
             Older versions called it <sparkpost-analytics>.",
        example: "<signals>",
    },
    Section {
        scope: Scope::SignalsFilter,
        support: Support::Moot(NO_SIGNALS),
        since: "5.0",
        doc: "In PowerMTA, this section selected the messages that were reported to SparkPost \
             Signals.",
        example: "<signals-filter customers>",
    },
    Section {
        scope: Scope::GmImprinter,
        support: Support::Moot(GOODMAIL),
        since: "3.0",
        doc: "In PowerMTA, this section configured the imprinter for Goodmail certified mail, a \
             service that no longer exists.",
        example: "<gm-imprinter>",
    },
];
