//! `mtad`: a node of a Convoy cluster.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use convoy_base::version;
use convoy_config as config;
use convoy_node::{address_service, init, runtime};
use convoy_state::format::formats;

/// jemalloc is the global allocator, and RocksDB uses it too.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A node of a Convoy mail transfer cluster.
///
/// Reads a configuration file in PowerMTA's syntax and runs in the foreground until SIGTERM or
/// SIGINT. SIGHUP reloads the configuration. Use `mtactl` to administer the running node.
#[derive(Debug, Parser)]
#[command(name = "mtad", version = version(), long_version = LONG_VERSION.as_str(), max_term_width = 100,
    after_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,

    /// Configuration file to run with.
    #[arg(long, value_name = "FILE", default_value = "/etc/convoy/config")]
    config: PathBuf,

    /// Join the cluster through the member at this address, then run. Ignored if the node is
    /// already a member. Can also be set with MTAD_JOIN.
    #[arg(long, value_name = "HOST:PORT", env = "MTAD_JOIN", hide_env = true)]
    join: Option<String>,

    /// Join token for --join, as printed by `mtactl cluster token`. Can also be set with
    /// MTAD_TOKEN, which keeps it out of the process list.
    #[arg(long, value_name = "TOKEN", env = "MTAD_TOKEN", hide_env = true)]
    token: Option<String>,

    /// With --join: exit after joining. A service manager can then start the node.
    #[arg(long, requires = "join", conflicts_with_all = ["check_config", "split_config",
        "others_are_lost", "salvage"])]
    join_only: bool,

    /// Allow a former cluster member with an empty spool to start as a new single node, and exit.
    /// Without this, such a node does not start until it joins again.
    #[arg(long, conflicts_with_all = ["check_config", "split_config", "join_only",
        "others_are_lost", "salvage"])]
    forget_cluster: bool,

    /// Force a new cluster from this node alone, and exit. Use only if all other nodes and their
    /// disks are permanently lost. This node must be stopped.
    #[arg(long, conflicts_with_all = ["check_config", "split_config"])]
    others_are_lost: bool,

    /// Recover the readable data from a damaged store, keep a copy of the damaged store, report the
    /// losses, and exit. The node must be stopped. A cluster member does not need this, because it
    /// repairs itself.
    #[arg(long, conflicts_with_all = ["check_config", "split_config"])]
    salvage: bool,

    /// Write the queued mail to a new file for `mtactl import-mail`, and exit. The node must be
    /// stopped. Its spool is not changed.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["check_config", "split_config",
        "join_only", "forget_cluster", "others_are_lost", "salvage"])]
    export_mail: Option<PathBuf>,

    /// Like --export-mail, but write a new directory of pickup files, which PowerMTA reads too.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["check_config", "split_config",
        "join_only", "forget_cluster", "others_are_lost", "salvage", "export_mail"])]
    export_pickup: Option<PathBuf>,

    /// Check a configuration file and the files that it references, show every error, and exit.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "list_ciphers", "describe",
        "manual", "split_config"])]
    check_config: Option<PathBuf>,

    /// With --check-config: the shared cluster configuration to check it with.
    #[arg(long, value_name = "FILE", requires = "check_config")]
    shared: Option<PathBuf>,

    /// Split a configuration into node.conf for this node and cluster.conf for `mtactl config
    /// push`, check both, and exit.
    #[arg(long, value_name = "FILE", requires = "out", conflicts_with_all = ["config",
        "list_ciphers", "describe", "manual"])]
    split_config: Option<PathBuf>,

    /// With --split-config: the output directory. Existing files are never overwritten.
    #[arg(long, value_name = "DIR", requires = "split_config")]
    out: Option<PathBuf>,

    /// List the supported ciphers that an OpenSSL cipher string selects, and exit.
    #[arg(long, value_name = "STRING", exclusive = true)]
    list_ciphers: Option<String>,

    /// Explain a directive, and exit.
    #[arg(long, value_name = "DIRECTIVE", exclusive = true)]
    describe: Option<String>,

    /// Print a manual page, and exit.
    #[arg(long, value_name = "PAGE", exclusive = true)]
    manual: Option<Page>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write a configuration for a new node, and exit. See `mtad init --help`.
    ///
    /// With --domain, the configuration has TLS, a user who may relay, DKIM and
    /// accounting. With --from, it is made from those of existing servers. With --join, the node
    /// gets its shared settings from a cluster. The command prints the DNS records to publish, and
    /// the next commands. It asks nothing and overwrites nothing.
    #[command(after_help = INIT_EXAMPLES)]
    Init(Box<init::InitOptions>),

    /// Add and remove floating addresses for a node that lacks the rights. See `mtad
    /// address-service --help`.
    ///
    /// The service needs CAP_NET_ADMIN and CAP_NET_RAW, and runs in the foreground until it is
    /// killed. It listens on floating-address-socket, which its own user and group can use, and
    /// accepts only addresses in a floating-address-network. The unit mtad-addresses runs it.
    AddressService {
        /// The node's own configuration file. Only root may be able to change it, the files that it
        /// includes, and their directories.
        #[arg(long, value_name = "FILE", default_value = "/etc/convoy/config")]
        config: PathBuf,
    },
}

const INIT_EXAMPLES: &str = "Examples:
  mtad init --domain example.com --host-name mx1.example.com --out /etc/convoy
  mtad init --from /etc/pmta/config mx2/config --host-name mx1.example.com --out /etc/convoy
  mtad init --join mx1.example.com:2526 --token TOKEN --host-name mx2.example.com --out /etc/convoy
  mtad init --domain example.com --host-name mx.example.com --listen-address 127.0.0.1 --out demo";

const EXAMPLES: &str = "Examples:
  mtad init --domain example.com --host-name mx1.example.com --out /etc/convoy
  mtad --check-config /etc/pmta/config
  mtad --check-config node.conf --shared cluster.conf
  mtad --split-config /etc/pmta/config --out /etc/convoy
  mtad --config /etc/convoy/config
  mtad --config /etc/convoy/config --join mx1.example.com:2526 --token cj1-...
  mtad --config /etc/convoy/config --salvage
  mtad --config /etc/convoy/config --export-mail /var/tmp/mx1.mail
  mtad --describe require-starttls
  mtad --list-ciphers 'HIGH:!ADH:@STRENGTH'

Exit status: 0 on success, 1 if the configuration is rejected or the node cannot run, 2 for
invalid arguments.";

/// The text of `--version`. It lists the formats that this binary can read, so that an operator
/// knows before an upgrade whether a rollback is possible, and the PGO profile that it was built
/// with.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let profile = convoy_proto::PROFILE.unwrap_or("none");
    format!("{}\nreads {}\nprofile {profile}", version(), formats())
});

/// A manual page.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Page {
    /// mtad.conf(5): all configuration directives.
    Conf,
    /// mtad(8): the server and its options.
    Program,
}

// Visible to the crate because `mtad-next` also calls it.
pub(crate) fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = if let Some(Command::Init(options)) = &arguments.command {
        init::run(options).map(|()| true)
    } else if let Some(Command::AddressService { config }) = &arguments.command {
        address_service::run(config).map(|never| match never {})
    } else if let Some(file) = arguments.check_config {
        Ok(runtime::config::check::print(&file, arguments.shared.as_deref()))
    } else if let (Some(file), Some(out)) = (arguments.split_config, arguments.out) {
        runtime::config::split::print(&file, &out)
    } else if let Some(string) = arguments.list_ciphers {
        Ok(runtime::config::check::print_ciphers(&string))
    } else if let Some(name) = arguments.describe {
        Ok(describe(&name))
    } else if let Some(page) = arguments.manual {
        print_manual(page)
    } else if let Some(file) = arguments.export_mail {
        runtime::export_mail(&arguments.config, &file, false)
    } else if let Some(directory) = arguments.export_pickup {
        runtime::export_mail(&arguments.config, &directory, true)
    } else if arguments.salvage {
        runtime::salvage(&arguments.config, arguments.others_are_lost)
    } else if arguments.others_are_lost {
        runtime::force_new_cluster(&arguments.config)
    } else if arguments.forget_cluster {
        runtime::forget_cluster(&arguments.config)
    } else {
        let token = arguments.token;
        match arguments.join.map(|address| runtime::JoinWith { address, token }) {
            Some(with) if arguments.join_only => runtime::join_only(&arguments.config, with),
            join => runtime::run(&arguments.config, join),
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("mtad: {}", runtime::format_error_chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn describe(name: &str) -> bool {
    match config::manual::describe(name) {
        Ok(text) => {
            runtime::print_line(format_args!("{}", text.trim_end()));
            true
        }
        Err(unknown) => {
            eprintln!("mtad: {unknown}\n`man mtad.conf` lists all directives");
            false
        }
    }
}

fn print_manual(page: Page) -> anyhow::Result<bool> {
    match page {
        Page::Conf => runtime::print_line(config::manual::manual().trim_end()),
        Page::Program => {
            let mut page = Vec::new();
            clap_mangen::Man::new(Arguments::command()).section("8").render(&mut page)?;
            // The subcommands have no pages of their own.
            let page = String::from_utf8(page)?
                .replace(r"mtad\-init(8)", "mtad init")
                .replace(r"mtad\-address\-service(8)", r"mtad address\-service");
            runtime::print_line(page.trim_end());
        }
    }
    Ok(true)
}
