//! Options of `tenant`.

use clap::{Args, Subcommand};

use super::values::{self, Limit, Override, RateList, YesNo};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl tenant create acme --sender-domains acme.example --max-msg-rate 100/s
  mtactl tenant list
  mtactl tenant suspend acme";

const CREATE_EXAMPLES: &str = "Examples:
  mtactl tenant create acme --sender-domains none --vmtas none
  mtactl tenant create acme --sender-domains 'acme.example,*.acme.example' --vmtas shared
  mtactl tenant create acme --max-msg-rate 100/s,50000/d --max-queued-bytes 10G

A name has up to 64 lower-case letters, digits, '.', '_' and '-'. Without options, the tenant has no
limits, and may use the domains and virtual MTAs that no other tenant has.";

const UPDATE_EXAMPLES: &str = "Examples:
  mtactl tenant update acme --weight 20
  mtactl tenant update acme --max-msg-rate unlimited --sender-domains '*'

Settings that are not named keep their values. A list replaces the previous list.";

const DELETE_EXAMPLES: &str = "Examples:
  mtactl tenant suspend acme
  mtactl delete --tenant acme
  mtactl tenant delete acme --with-credentials

The tenant's suppression list is deleted too. A tenant that has queued mail cannot be deleted.";

/// Subcommands of `tenant`.
#[derive(Debug, Subcommand)]
pub(crate) enum Tenant {
    /// Create a tenant
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        settings: TenantSettings,
    },
    /// Change the settings of a tenant
    #[command(after_help = UPDATE_EXAMPLES)]
    Update {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        settings: TenantSettings,
        /// Fail unless the tenant has this version
        #[arg(long, value_name = "N")]
        if_version: Option<u64>,
    },
    /// List all tenants
    #[command(after_help = "Examples:\n  mtactl tenant list")]
    List,
    /// Show the settings and the queued mail of a tenant
    #[command(after_help = "Examples:\n  mtactl tenant show acme")]
    Show {
        /// The tenant's name
        name: String,
    },
    /// Refuse a tenant's submissions with a temporary error, and stop sending its queued mail
    #[command(after_help = "Examples:\n  mtactl tenant suspend acme")]
    Suspend {
        /// The tenant's name
        name: String,
    },
    /// End the suspension or pause of a tenant
    #[command(after_help = "Examples:\n  mtactl tenant resume acme")]
    Resume {
        /// The tenant's name
        name: String,
    },
    /// Delete a tenant
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        /// The tenant's name
        name: String,
        /// Also delete its users, API keys and DKIM keys
        #[arg(long)]
        with_credentials: bool,
    },
}

/// The settings of a tenant.
#[derive(Args, Debug)]
pub(crate) struct TenantSettings {
    /// Domains that it may send from, separated by commas, or none; '*' allows all, and
    /// unassigned (the default) those that no other tenant has
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',', value_parser = values::item)]
    pub(crate) sender_domains: Option<Vec<String>>,
    /// Virtual MTAs and pools that it may use, separated by commas, or none; '*' allows all, and
    /// unassigned (the default) those that no other tenant has
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = values::item)]
    pub(crate) vmtas: Option<Vec<String>>,
    /// Content filters that scan its mail, in order and separated by commas, or none
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = values::filter)]
    pub(crate) content_filters: Option<Vec<String>>,
    /// Messages that it may submit: 100/s, 50000/d, several separated by commas, or unlimited
    #[arg(long, value_name = "RATES", value_parser = values::rates)]
    pub(crate) max_msg_rate: Option<RateList>,
    /// Recipients that it may submit, in the same form
    #[arg(long, value_name = "RATES", value_parser = values::rates)]
    pub(crate) max_rcpt_rate: Option<RateList>,
    /// Recipients that it may have in the queue, or unlimited
    #[arg(long, value_name = "N", value_parser = values::count)]
    pub(crate) max_queued_recipients: Option<Limit>,
    /// Bytes that it may have in the queue, counted per recipient: 500M, 10G, or unlimited
    #[arg(long, value_name = "SIZE", value_parser = values::size)]
    pub(crate) max_queued_bytes: Option<Limit>,
    /// Its share of a queue relative to other tenants, from 1 to 1000; 10 for a new tenant
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) weight: Option<u32>,
    /// Override the directive suppress-hard-bounces
    #[arg(long, value_name = "CHOICE")]
    pub(crate) suppress_hard_bounces: Option<Override>,
    /// Override the directive suppress-complaints
    #[arg(long, value_name = "CHOICE")]
    pub(crate) suppress_complaints: Option<Override>,
    /// Override the directive one-click-unsubscribe
    #[arg(long, value_name = "CHOICE")]
    pub(crate) one_click_unsubscribe: Option<Override>,
    /// Further domains for its envelope senders, but not for From, separated by commas, or none
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',', value_parser = values::domain)]
    pub(crate) bounce_domains: Option<Vec<String>>,
    /// Send its mail from TENANT@DOMAIN, and accept bounces and complaints there; or none
    #[arg(long, value_name = "DOMAIN", value_parser = values::domain)]
    pub(crate) return_path_domain: Option<String>,
    /// Keep its API keys from removing bounces, complaints and unsubscribes from its list
    #[arg(long, value_name = "CHOICE")]
    pub(crate) protect_learned_entries: Option<YesNo>,
    /// Size of its suppression list at which its API keys can add no more, or unlimited
    #[arg(long, value_name = "N", value_parser = values::count)]
    pub(crate) max_suppressions: Option<Limit>,
    /// Override the directive dsn-for-suppressed
    #[arg(long, value_name = "CHOICE")]
    pub(crate) dsn_for_suppressed: Option<Override>,
}
