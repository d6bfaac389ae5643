//! Command-line definition of `mtactl`. Commands may be abbreviated to any unambiguous prefix:
//! `mtactl sh ver`.

mod help;
pub(crate) mod names;
pub(crate) mod shell;
mod show;
mod suggest;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::names::{Name, names_in};
pub(crate) use self::show::Show;
use crate::commands::acct::options::Acct;
use crate::commands::address::{self, Address};
use crate::commands::backup::{Backup, Restore};
use crate::commands::cluster::Cluster;
use crate::commands::cluster::audit::Audit;
use crate::commands::config::options::Config;
use crate::commands::control::{Clear, Reset};
use crate::commands::credentials::{api_key, user};
use crate::commands::diagnose::dkim::Dkim;
use crate::commands::diagnose::spf::Check;
use crate::commands::diagnose::{RESOLVE_EXAMPLES, Resolve, TRACE_EXAMPLES, Trace};
use crate::commands::import_mail::ImportMail;
use crate::commands::queues::pause::options::{Pause, Resume, Schedule, Set};
use crate::commands::queues::recipients::options::{Delete, List, Reroute};
use crate::commands::queues::sources::options::{Disable, Enable};
use crate::commands::queues::why::{self, Why};
use crate::commands::queues::{pause, recipients, sources};
use crate::commands::suppress::{self, Suppress};
use crate::commands::tenant::options::Tenant;
use crate::commands::tls::cert::Cert;
use crate::commands::tls::options::Tls;
use crate::commands::tls::sts::Sts;
use crate::commands::tls::tlsrpt::Tlsrpt;
use crate::commands::{notify, tenant, tls, wave, webhook};
use crate::output::OutputFormat;

const ABOUT: &str = "Administers a Convoy node or cluster";

/// What `help basics` prints. The manual page and the reference have it too.
const BASICS: &str = "\
A queue holds the mail for one recipient domain that one virtual MTA (a set of source addresses and
settings) sends. It is named DOMAIN/VMTA. Without /VMTA, the virtual MTA is {default}, except that
commands which stop or restart queues take all queues of the domain. In patterns,
* matches any characters: yahoo.com/*, */customer1, '*/*' (quote it for the shell).

Exit codes:
  0  success
  1  the command was rejected or failed; the message says why
  2  usage error
  3  the node cannot be reached
  4  preflight, doctor or support-bundle is incomplete, or the message of send-test is still queued

From another machine, use --node and --credentials (or MTACTL_NODE and MTACTL_CREDENTIALS) to
connect to the cluster listener of any node. `mtactl cluster operator` issues the credentials.

Examples:
  mtactl status
  mtactl --node mx1.example.com:2526 --credentials anna.pem status
  mtactl show topqueues --maxitems 5
  mtactl --json show queues '*/customer1'
  mtactl --dom status
  mtactl --local show queues

Any node answers for the whole cluster. Nodes that do not respond are listed below the output.";

/// Arguments of `mtactl`. In the help of a command, global options are listed after the command's
/// own.
#[derive(Debug, Parser)]
#[command(name = "mtactl", version, about = ABOUT, after_help = BASICS, max_term_width = 100)]
#[command(infer_subcommands = true, infer_long_args = true, disable_help_subcommand = true)]
#[command(help_template = help::template())]
pub(crate) struct Cli {
    /// Unix socket of the node (its `admin-socket`); can also be set with MTACTL_SOCKET
    // The alias `s` keeps that abbreviation, which would otherwise also match `--sender`.
    #[arg(long, global = true, env = "MTACTL_SOCKET", hide_env = true, value_name = "PATH")]
    #[arg(display_order = 101, alias = "s")]
    #[arg(default_value = "/run/convoy/mtad.sock")]
    pub(crate) socket: PathBuf,

    /// Connect to a node's cluster listener instead of the socket; can also be set with MTACTL_NODE
    #[arg(id = "listener", long = "node", global = true, env = "MTACTL_NODE", hide_env = true)]
    #[arg(display_order = 102)]
    #[arg(value_name = "HOST:PORT")]
    pub(crate) node: Option<String>,

    /// File with the certificate, key and CA for --node; can also be set with MTACTL_CREDENTIALS
    // The alias `c` keeps that abbreviation, which would otherwise also match `--config`.
    #[arg(long, global = true, env = "MTACTL_CREDENTIALS", hide_env = true, value_name = "FILE")]
    #[arg(display_order = 103, alias = "c")]
    pub(crate) credentials: Option<PathBuf>,

    /// Apply the command to the connected node only, not to the whole cluster
    #[arg(long, global = true)]
    #[arg(display_order = 104)]
    pub(crate) local: bool,

    /// Print one JSON object instead of text: {"status":"success","data":...}
    #[arg(long, global = true)]
    #[arg(display_order = 105)]
    json: bool,

    /// Print XML in PowerMTA's format
    #[arg(long, global = true)]
    #[arg(display_order = 106)]
    xml: bool,

    /// Print path.key="value" lines in PowerMTA's format
    // The aliases keep abbreviations that would otherwise also match `--date-order` or `--domain`.
    #[arg(long, global = true, aliases = ["d", "do"])]
    #[arg(display_order = 107)]
    dom: bool,

    #[command(subcommand)]
    pub(crate) command: Command,

    /// The arguments of the command that name something.
    #[arg(skip)]
    pub(crate) names: Vec<Name>,
}

impl Cli {
    /// Parses the command line.
    ///
    /// # Errors
    ///
    /// Any error from clap, or a conflict between mutually exclusive options. Conflicts are checked
    /// here because clap does not compare a global option before the subcommand with one after it.
    pub(crate) fn read<T: Into<OsString> + Clone>(
        words: impl IntoIterator<Item = T>,
    ) -> Result<Self, clap::Error> {
        let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        let matches =
            help::parse::<Self>(&words).map_err(|error| suggest::add::<Self>(error, &words))?;
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.names = names_in(&matches);
        let typed = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let csv = matches!(&cli.command, Command::Acct(Acct::Find(find)) if find.csv);
        let forms = [("--json", cli.json), ("--xml", cli.xml), ("--dom", cli.dom), ("--csv", csv)];
        let places = [("--socket", typed("socket")), ("--node", typed("listener"))];
        for options in [&forms[..], &places[..]] {
            let mut given = options.iter().filter(|(_, given)| *given).map(|(name, _)| name);
            if let (Some(one), Some(other)) = (given.next(), given.next()) {
                let text = format!("{one} and {other} cannot be used together");
                return Err(Self::command().error(ErrorKind::ArgumentConflict, text));
            }
        }
        // An explicit `--socket` overrides a node set in the environment.
        if typed("socket") {
            cli.node = None;
        }
        Ok(cli)
    }

    /// The selected output format.
    pub(crate) const fn form(&self) -> OutputFormat {
        match (self.json, self.xml, self.dom) {
            (true, _, _) => OutputFormat::Json,
            (false, true, _) => OutputFormat::Xml,
            (false, false, true) => OutputFormat::Dom,
            (false, false, false) => OutputFormat::Text,
        }
    }
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show traffic, connections and queues
    #[command(after_help = "Examples:\n  mtactl status\n  mtactl --local status")]
    Status,
    /// Watch the health of the cluster, its traffic and the providers with delivery problems
    #[command(after_help = crate::commands::top::EXAMPLES)]
    Top,
    /// List the current problems of the cluster and its mail, the most harmful first
    #[command(after_help = crate::findings::EXAMPLES)]
    Findings,
    /// Show queues, domains, virtual MTAs, jobs, settings or a message
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl show topqueues\n  mtactl show queues --help")]
    Show(Show),
    /// Explain why mail for a domain, an address, a job or a tenant is waiting, and what to do
    // The alias `w` keeps that abbreviation, which would otherwise also match `webhook`.
    #[command(alias = "w", after_help = why::EXAMPLES)]
    Why(Why),
    /// List queued recipients, or hold, release or retry them
    #[command(after_help = recipients::options::LIST_EXAMPLES)]
    List(List),
    /// Delete queued recipients, writing an accounting record for each
    #[command(after_help = recipients::options::DELETE_EXAMPLES)]
    Delete(Delete),
    /// Erase a person's address from the queue, the history, the event stream and the action log
    #[command(after_help = crate::commands::erase::EXAMPLES)]
    Erase(crate::commands::erase::Erase),
    /// Move queued mail to another virtual MTA
    #[command(after_help = recipients::options::REROUTE_EXAMPLES)]
    Reroute(Reroute),
    /// Pause delivery for queues, jobs, a tenant or a user
    // The alias `p` keeps that abbreviation, which would otherwise also match `preflight`.
    #[command(subcommand, infer_subcommands = true, alias = "p")]
    #[command(
        after_help = "Examples:\n  mtactl pause queue 'yahoo.com/*'\n  mtactl pause job spring"
    )]
    Pause(Pause),
    /// Resume delivery for paused queues, jobs, a tenant or a user
    #[command(subcommand, infer_subcommands = true)]
    #[command(
        after_help = "Examples:\n  mtactl resume queue 'yahoo.com/*'\n  mtactl resume job spring"
    )]
    Resume(Resume),
    /// Set the mode of queues, the sending limits for a provider, or the priority of mail
    // The alias `se` keeps that abbreviation, which would otherwise also match `send-test`.
    #[command(subcommand, infer_subcommands = true, alias = "se")]
    #[command(after_help = "Examples:\n  mtactl set queue --mode=backoff yahoo.com/customer1")]
    Set(Set),
    /// Stop sending from a source address, or stop a pool from routing around blocked members
    #[command(subcommand, infer_subcommands = true, after_help = sources::options::EXAMPLES)]
    Disable(Disable),
    /// Send from a source address again, or let a pool route around blocked members again
    // The alias `e` keeps that abbreviation, which would otherwise also match `events`.
    #[command(subcommand, infer_subcommands = true, alias = "e", after_help = sources::options::EXAMPLES)]
    Enable(Enable),
    /// Retry queues now instead of at their next retry time
    #[command(after_help = pause::options::SCHEDULE_EXAMPLES)]
    Schedule(Schedule),
    /// Reload the configuration on all nodes; a node that finds an error keeps its current one
    #[command(
        after_help = "Examples:\n  mtactl reload --dry-run\n  mtactl reload\n  mtactl --local reload"
    )]
    Reload {
        /// Only check the files, and show what would change for the queued mail
        #[arg(long)]
        dry_run: bool,
    },
    /// Rotate the accounting files or the log file
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl rotate acct\n  mtactl rotate log")]
    Rotate(Rotate),
    /// Show what happened to the mail of a recipient, sender, message, job or tenant
    #[command(after_help = crate::commands::history::EXAMPLES)]
    History(crate::commands::history::History),
    /// Count deliveries, deferrals, bounces and complaints, by provider, tenant, day and more
    #[command(after_help = crate::commands::report::EXAMPLES)]
    Report(Box<crate::commands::report::Report>),
    /// Print the event stream: records of deliveries, bounces and more, as JSON lines
    #[command(after_help = crate::commands::events::EXAMPLES)]
    Events(crate::commands::events::Events),
    /// Show the SMTP transcript of a queue's next connection
    #[command(after_help = TRACE_EXAMPLES)]
    Trace(Trace),
    /// Show the hosts that mail for a domain would go to, or what an SMTP reply would cause
    #[command(after_help = RESOLVE_EXAMPLES)]
    Resolve(Resolve),
    /// Check SPF, reverse DNS and blocklists of source addresses
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl check sources\n  mtactl check spf 192.0.2.7 \
                            mx1.example.com news@example.com")]
    Check(Check),
    /// Check a message against the bulk sender rules of Gmail, Yahoo and Outlook without sending it
    #[command(after_help = crate::commands::diagnose::preflight::EXAMPLES)]
    Preflight(crate::commands::diagnose::preflight::Preflight),
    /// Check DNS records, certificates, port 25, disks, clocks and redundancy, and name the fixes
    #[command(after_help = crate::commands::diagnose::doctor::EXAMPLES)]
    Doctor(crate::commands::diagnose::doctor::Doctor),
    /// Write the state, configuration and logs of all nodes to a file, without private data
    SupportBundle(crate::commands::support_bundle::SupportBundle),
    /// Send one message, and show its SMTP transcript and result
    #[command(after_help = crate::commands::diagnose::send_test::EXAMPLES)]
    SendTest(crate::commands::diagnose::send_test::SendTest),
    /// Check a configuration, or push a new one to all nodes
    #[command(subcommand, infer_subcommands = true)]
    #[command(
        after_help = "Examples:\n  mtactl config check\n  mtactl config push cluster.conf\n  \
                            mtactl config history"
    )]
    Config(Config),
    /// Create, change, list or revoke SMTP users
    #[command(subcommand, infer_subcommands = true, after_help = user::EXAMPLES)]
    User(user::Command),
    /// Create, list or revoke API keys
    #[command(subcommand, infer_subcommands = true, after_help = api_key::EXAMPLES)]
    Apikey(api_key::Command),
    /// Create, test or list the webhooks that get records of what happens to mail
    #[command(subcommand, infer_subcommands = true, after_help = webhook::EXAMPLES)]
    Webhook(webhook::Command),
    /// List the waves of refusals whose mail waits, confirm one, or hold a reply
    #[command(subcommand, infer_subcommands = true, after_help = wave::EXAMPLES)]
    Wave(wave::Command),
    /// Test the notifications of findings, or silence a finding
    #[command(subcommand, infer_subcommands = true, after_help = notify::EXAMPLES)]
    Notify(notify::Command),
    /// Add, remove, check, import or export addresses that get no mail
    #[command(subcommand, infer_subcommands = true, after_help = suppress::EXAMPLES)]
    Suppress(Suppress),
    /// Save the cluster's data to a file, except queued mail
    Backup(Backup),
    /// Restore the data in a backup file into this cluster
    Restore(Restore),
    /// Queue the mail that `mtad --export-mail` has saved from stopped nodes
    ImportMail(ImportMail),
    /// Manage tenants: customers with their own limits, keys and suppression list
    #[command(subcommand, infer_subcommands = true, after_help = tenant::options::EXAMPLES)]
    Tenant(Tenant),
    /// PowerMTA's `test config`; prefer `config check`
    #[command(subcommand, infer_subcommands = true)]
    // The alias `te` keeps that abbreviation, which would otherwise also match `tenant`.
    #[command(alias = "te", after_help = "Examples:\n  mtactl config check")]
    Test(Test),
    /// Clear the DNS cache
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl clear dnscache")]
    Clear(Clear),
    /// Reset the traffic counters, or the sending limits learned for a provider
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl reset counters")]
    Reset(Reset),
    /// Show the accounting status, or search, summarise and replay accounting files
    #[command(subcommand, infer_subcommands = true)]
    #[command(
        after_help = "Examples:\n  mtactl acct status\n  mtactl acct find --rcpt ann@yahoo.com \
                            acct-*.csv\n  mtactl acct stats acct-*.csv"
    )]
    Acct(Acct),
    /// Show the certificates in use, or reload them from their files
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl cert show\n  mtactl cert reload")]
    Cert(Cert),
    /// Prepare this node to stop: hand its work to the other nodes and stop accepting mail
    #[command(
        after_help = "Examples:\n  mtactl drain && systemctl stop mtad\n\nThe node stays drained until \
             mtad exits or you run `mtactl cluster undrain NODE`."
    )]
    Drain,
    /// Create a cluster, show its state, and add, drain, replace or remove nodes
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl cluster status\n  mtactl cluster drain n2")]
    Cluster(Cluster),
    /// Show which node has each floating IP address, or move addresses between nodes
    #[command(subcommand, infer_subcommands = true, after_help = address::EXAMPLES)]
    Address(Address),
    /// List hosts whose TLS is recorded as broken, or clear those records
    #[command(subcommand, infer_subcommands = true, after_help = tls::options::EXAMPLES)]
    Tls(Tls),
    /// Check that all mail is accounted for: accepted = delivered + bounced + deleted + queued
    #[command(after_help = crate::commands::cluster::audit::EXAMPLES)]
    Audit(Audit),
    /// Show, refresh or remove the MTA-STS policies that the nodes have cached
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl sts show\n  mtactl sts refresh example.com")]
    Sts(Sts),
    /// Create, import and rotate DKIM signing keys, and check their DNS records
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl dkim create example.com --tenant acme\n  \
                            mtactl dkim check example.com")]
    Dkim(Dkim),
    /// Show TLS reports (TLSRPT): those received, those sent, and today's counts
    #[command(subcommand, infer_subcommands = true)]
    #[command(after_help = "Examples:\n  mtactl tlsrpt list\n  mtactl tlsrpt show report.eml")]
    Tlsrpt(Tlsrpt),
    /// Print a completion script for a shell
    #[command(after_help = "Examples:\n  mtactl completions bash > \
                            /etc/bash_completion.d/mtactl")]
    Completions {
        /// Shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Print the manual page
    #[command(after_help = "Examples:\n  mtactl man > mtactl.1")]
    Man,
}

/// Subcommands of `rotate`.
#[derive(Debug, Subcommand)]
pub(crate) enum Rotate {
    /// Close the accounting files and start new ones
    #[command(after_help = "Examples:\n  mtactl rotate acct\n  mtactl rotate acct \
                            /var/log/convoy/acct.csv")]
    Acct {
        /// Rotate only this file, named as in the configuration
        file: Option<String>,
    },
    /// Close the log file and start a new one
    #[command(after_help = "Examples:\n  mtactl rotate log")]
    Log,
}

/// Subcommands of `test`.
#[derive(Debug, Subcommand)]
pub(crate) enum Test {
    /// Check the configuration that a reload would read; prefer `config check`
    #[command(after_help = "Examples:\n  mtactl config check && mtactl reload")]
    Config,
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn command_options_are_listed_before_global_options() {
        let mut command = Cli::command();
        command.build();
        let list = command.find_subcommand_mut("list").unwrap();
        let help = list.render_help().to_string();
        let place = |option: &str| help.find(option).unwrap();
        assert!(place("--schedule") < place("--socket"), "{help}");
        assert!(place("--dom ") < place("--help"), "{help}");
    }

    #[test]
    fn valid_command_lines_parse_and_invalid_ones_fail() {
        for (line, good) in [
            ("status", true),
            ("sh ver", true),
            ("show ver --json", true),
            ("--dom show topqueues --maxitems=100000 --errors", true),
            ("--xml show status", true),
            ("show vmta", true),
            ("show vmta-settings customer1", true),
            ("test config", true),
            ("check spf 192.0.2.7 mx1.example.com", true),
            ("check spf 192.0.2.7 mx1.example.com a@example.com", true),
            ("check spf here mx1.example.com", false),
            ("check sources", true),
            ("check sources v1 --blocklist a.example,b.example", true),
            ("set priority 100 --jobId spring --queue a.example", true),
            ("set priority 101", false),
            ("list --priority --p", true),
            ("why yahoo.com", true),
            ("why", false),
            ("acct status", true),
            ("acct find", false),
            ("acct find --to *@a.com --type d,b --since 2026-01-31 a.csv b.csv", true),
            ("acct find --type x a.csv", false),
            ("acct find --since 1h --until 10m a.csv", true),
            ("acct find --since yesterday a.csv", true),
            ("acct stats --by hour -", true),
            ("acct stats --by domain,answer -", true),
            ("acct stats --by moon -", false),
            ("show queues a/* --connected --mode=backoff --sort=rcpt --maxitems 5", true),
            ("show queues --mode=slow", false),
            ("show topqueues --connected=yes --paused=no --errors a/*", true),
            ("show queues --connected=perhaps", false),
            ("show queues --paused a/* --failing", true),
            ("show domains --connected=no --errors a.com", true),
            ("reset count", true),
            ("reset status", true),
            ("clear dns", true),
            ("delete", false),
            ("delete --rcpt a@b", false),
            ("delete --jobId x --rcpt a@b", true),
            ("delete --queue a --jobid x", true),
            ("delete --queue a --dry-run", true),
            ("delete --dsn --queue a --no-accounting", true),
            ("delete --dsn", false),
            ("reroute --queue a.com/b --to c", true),
            ("reroute --jobid x --rcpt a@b --to c", true),
            ("reroute --queue a.com/b", false),
            ("reroute --rcpt a@b --to c", false),
            ("list --hold --release", false),
            ("list --retry-now --resume", false),
            ("list --pause --schedule", true),
            ("list --older-than 4d12h", true),
            ("list --older-than 2020-01-31", true),
            ("list --older-than soon", false),
            ("set queue a.com/b", false),
            ("set queue --mode=normal a.com/b", true),
            ("disable source --reenable-after=1h 1.2.3.4 yahoo.com/vmta1", true),
            ("disable source 1.2.3.4", false),
            ("disable source here yahoo.com", false),
            ("enable source 1.2.3.4 yahoo.com/vmta1", true),
            ("show rates", true),
            ("show rates yahoo.com --by vmta --maxitems 5", true),
            ("show rates --by moon", false),
            ("show disabled sources", true),
            ("show disabled sources yahoo.com/vmta1", true),
            ("config check -", true),
            ("config push", false),
            ("config push c.conf --dry-run --comment why --skip-unreachable", true),
            ("config rollback", false),
            ("config rollback 6", true),
            ("config show 6 --secrets", true),
            ("config diff", true),
            ("config diff 6 c.conf", true),
            ("config diff 6 7 8", false),
            ("pause queue", false),
            ("cluster init", true),
            ("cluster token --ttl 1h --replaces n3", true),
            ("cluster token --replaces 3", true),
            ("cluster token --replaces third", false),
            ("cluster operator anna --role admin --ttl 30d", true),
            ("cluster operator anna", false),
            ("cluster operator list", true),
            ("cluster operator revoke anna", true),
            ("cluster operator revoke --serial 3fa2", true),
            ("cluster operator revoke", false),
            ("cluster operator revoke anna --serial 3fa2", false),
            ("--node mx1:2526 --credentials anna.pem status", true),
            ("list --unknown", true),
            ("--local show queues", true),
            ("cert show", true),
            ("cert reload", true),
            ("cert", false),
            ("cluster status", true),
            ("cluster drain n2", true),
            ("cluster drain 2", true),
            ("cluster drain two", false),
            ("cluster remove n2 --yes", true),
            ("cluster replace n2 --ttl 2h", true),
            ("cluster transfer p3 n2", true),
            ("cluster transfer p3", false),
            ("cluster upgrade", true),
            ("cluster upgrade --finish --dry-run", true),
            ("cluster upgrade --dry-run", false),
            ("address list", true),
            ("address move 2001:db8::1 mx2.example.com --timeout 30s", true),
            ("address move out", false),
            ("address rebalance", true),
            ("audit --no-bodies --timeout 5m", true),
            ("show tls yahoo.com --maxitems 5", true),
            ("show tls", true),
            ("tls broken", true),
            ("tls list", true),
            ("tls forget *", true),
            ("tls forget", false),
            ("sts show", true),
            ("sts show example.com", true),
            ("sts refresh", false),
            ("sts forget *", true),
            ("dkim check example.com --vmta v1", true),
            ("dkim check", false),
            ("tlsrpt list example.com --maxitems 5", true),
            ("tlsrpt show report.json.gz", true),
            ("tlsrpt show -", true),
            ("tlsrpt preview example.com --day 2026-11-24", true),
            ("tlsrpt preview example.com --day 1d", true),
            ("tlsrpt preview example.com --day 24.11.", false),
            ("nonsense", false),
            ("--json --xml status", false),
            ("--json status --dom", false),
            ("--json acct find --csv a.csv", false),
            ("acct find --csv a.csv", true),
            ("--socket a status --node b:1", false),
        ] {
            let arguments = ["mtactl"].into_iter().chain(line.split(' '));
            assert_eq!(Cli::read(arguments).is_ok(), good, "{line}");
        }
    }

    fn assert_same_meaning(pairs: &[(&str, &str)]) {
        let parsed = |line: &str| {
            let cli = Cli::read(["mtactl"].into_iter().chain(line.split(' ')));
            format!("{:?}", cli.unwrap_or_else(|error| panic!("{line}: {error}")))
        };
        for (line, canonical) in pairs {
            assert_eq!(parsed(line), parsed(canonical), "{line}");
        }
    }

    #[test]
    fn aliases_mean_the_same_as_the_original_names() {
        assert_same_meaning(&[
            ("cluster ca", "cluster authority"),
            ("cluster ca forget --yes", "cluster authority forget --yes"),
            ("acct stats --by domain,reply -", "acct stats --by domain,answer -"),
            ("acct stats --reply spam -", "acct stats --match spam -"),
            ("acct find --reply spam -", "acct find --match spam -"),
            ("list --sender a --job j", "list --orig a --jobid j"),
            ("delete --job j", "delete --jobId j"),
            ("acct find --sender a --job j -", "acct find --orig a --jobid j -"),
            ("acct find --sender a --rcpt b -", "acct find --from a --to b -"),
            ("preflight m --sender a --rcpt b", "preflight m --from a --to b"),
            ("send-test b --sender a", "send-test b --from a"),
            ("disable source --for 1h ::1 a", "disable source --reenable-after 1h ::1 a"),
        ]);
    }

    #[test]
    fn aliases_do_not_change_the_meaning_of_abbreviations() {
        assert_same_meaning(&[
            ("cluster aut replace", "cluster authority replace"),
            ("delete --queue a --d", "delete --queue a --dry-run"),
            ("delete --queue a --s b", "delete --queue a --socket b"),
            ("h --job a", "history --job a"),
            ("cluster a", "cluster authority"),
            ("te config", "test config"),
            ("p job a", "pause job a"),
            ("se queue --mode=normal a", "set queue --mode=normal a"),
            ("e source ::1 a", "enable source ::1 a"),
            ("acct find --r ann -", "acct find --rcpt ann -"),
            ("acct find --rc ann -", "acct find --rcpt ann -"),
            ("acct stats --r=ann -", "acct stats --rcpt ann -"),
            ("acct stats --mat spam -", "acct stats --match spam -"),
        ]);
    }

    #[test]
    fn commands_in_the_documentation_parse() {
        for page in
            [include_str!("../../README.md"), include_str!("../../docs/how-to/manage-queues.md")]
        {
            let marked = page.split('`').skip(1).step_by(2);
            let commands: Vec<_> = marked.filter(|text| text.starts_with("mtactl ")).collect();
            assert!(commands.len() > 5, "{commands:?}");
            for command in commands {
                let words = command.replace('\'', "");
                assert!(Cli::read(words.split_whitespace()).is_ok(), "{command}");
            }
        }
    }

    #[test]
    fn every_command_shows_an_example() {
        fn visit(command: &clap::Command, path: &str) {
            for sub in command.get_subcommands() {
                let path = format!("{path} {}", sub.get_name());
                let example =
                    sub.get_after_help().is_some_and(|h| h.to_string().contains("Examples:"));
                assert!(example, "{path}");
                visit(sub, &path);
            }
        }
        visit(&Cli::command(), "mtactl");
    }
}
