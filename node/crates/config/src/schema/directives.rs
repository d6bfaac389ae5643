//! The directive table, split by scope, and the table of sections.
//!
//! A row defines what the parser accepts, what validation requires, what the manual prints and
//! whether Convoy implements the directive. `since` is the earliest version for which there is
//! evidence: a guide, a sample of that version, or a working configuration.
//!
//! `<bounce-category-patterns>` has no rows. Its lines are `/REGEX/ CATEGORY`, without a keyword,
//! and the parser handles them specially.

mod acct_file;
mod acme;
mod api;
mod blocklists;
mod circuit_breaker;
mod content_filter;
mod convoy;
mod domain_dkim;
mod domain_limits;
mod domain_logging;
mod domain_retry;
mod domain_routing;
mod domain_tls;
mod domain_types;
mod dummy_smtp;
mod esp;
mod floating;
mod history;
mod http;
mod learning;
mod listener;
mod lists;
mod logging;
mod notify;
mod processors;
mod proxy;
mod sealing;
mod secrets;
mod sections;
mod server;
mod server_tls;
mod setup;
mod shorthand;
mod signals;
mod source_access;
mod source_checks;
mod source_message;
mod spool;
mod tenants;
mod users;
mod virtual_mta;
mod webhooks;

pub(crate) use self::secrets::INDIRECT;
pub use self::sections::SECTIONS;
use super::directive::Directive;

/// All rows, scope by scope in the order of the manual.
pub const TABLES: &[&[Directive]] = &[
    server::IDENTITY,
    server::RELAY,
    server::LIMITS,
    server::NO_EFFECT,
    listener::GLOBAL_LINES,
    listener::PROXIES,
    listener::SECTION,
    server_tls::TABLE,
    acme::TABLE,
    source_access::TABLE,
    source_access::LOGGING,
    source_message::TABLE,
    source_checks::TABLE,
    tenants::TABLE,
    esp::TABLE,
    content_filter::TABLE,
    users::USER_LINES,
    users::GROUP_LINES,
    secrets::TABLE,
    INDIRECT,
    spool::GLOBAL_LINES,
    spool::SECTION,
    logging::TABLE,
    convoy::TABLE,
    setup::TABLE,
    floating::TABLE,
    history::TABLE,
    learning::TABLE,
    blocklists::TABLE,
    notify::TABLE,
    sealing::TABLE,
    webhooks::TABLE,
    virtual_mta::MEMBERS,
    virtual_mta::POOL_LINES,
    proxy::TABLE,
    proxy::VAULT_LINES,
    domain_routing::ROUTE,
    domain_routing::TIMEOUTS,
    domain_routing::PROTOCOL,
    domain_tls::TABLE,
    domain_limits::TABLE,
    domain_retry::TABLE,
    domain_retry::BACKOFF,
    domain_dkim::FIRST,
    domain_dkim::SECOND,
    domain_types::TABLE,
    domain_logging::TABLE,
    circuit_breaker::TABLE,
    acct_file::TABLE,
    acct_file::WEBHOOK,
    processors::TABLE,
    processors::PATTERNS,
    lists::TABLE,
    http::TABLE,
    api::TABLE,
    api::LISTENERS,
    dummy_smtp::TABLE,
    signals::TABLE,
    signals::GOODMAIL_LINES,
];

#[cfg(test)]
mod tests;
