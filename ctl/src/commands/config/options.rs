//! Options of `config`, which checks configurations and manages the shared cluster configuration.

use std::path::PathBuf;

use clap::{Args, Subcommand};

const PUSH_EXAMPLES: &str = "Examples:
  mtactl config push cluster.conf --dry-run
  mtactl config push cluster.conf --comment 'two more virtual MTAs'
  mtactl config push --shared-part /etc/convoy/config

Every node checks the file together with its local file, which holds the machine-specific settings
(listeners, spool, log). If any node finds an error, nothing is changed. Included files are read by
mtactl and sent along, and the nodes get sealed copies of keys, certificates and other named files.
A push that would undo a later change is refused, and shows that change.";

const PUT_EXAMPLES: &str = "Examples:
  mtactl config put customers/acme.conf acme.conf --dry-run
  generate-customer | mtactl config put customers/acme.conf -

The other files stay as they are. If no line includes a new file, the main file gets one.";

const DIFF_EXAMPLES: &str = "Examples:
  mtactl config diff
  mtactl config diff 6
  mtactl config diff 6 7
  mtactl config diff cluster.conf

Write ./NAME for a file whose name is a number. A changed password appears as a changed line, but
its value is hidden unless you add --secrets.";

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Check a configuration without applying it
    #[command(after_help = "Examples:\n  mtactl config check\n  mtactl config check \
                            /etc/convoy/config.new\n  generate-config | mtactl config check -")]
    Check {
        /// File on the node, or - for standard input; the default is the file that the node runs
        /// with
        file: Option<PathBuf>,
    },
    /// Apply a configuration to all nodes, provided that every node accepts it
    // The aliases keep abbreviations that would otherwise also match `put` and `delete`.
    #[command(after_help = PUSH_EXAMPLES, aliases = ["p", "pu"])]
    Push {
        /// File to push, read locally with all its includes; - for standard input
        file: PathBuf,
        /// The file is a node's complete configuration: leave out its node-local settings
        #[arg(long)]
        shared_part: bool,
        /// Push even if that undoes changes from elsewhere
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: PushOptions,
    },
    /// Print one file of the shared configuration, or the names of all
    #[command(after_help = "Examples:\n  mtactl config get\n  mtactl config get \
                            customers/acme.conf --secrets > acme.conf")]
    Get {
        /// The file's name in the configuration
        name: Option<String>,
        /// Show passwords instead of hiding them
        #[arg(long)]
        secrets: bool,
    },
    /// Add or replace one file of the shared configuration, provided that every node accepts it
    #[command(after_help = PUT_EXAMPLES)]
    Put {
        /// The file's name in the configuration
        name: String,
        /// The local file with its text; - for standard input
        file: PathBuf,
        #[command(flatten)]
        options: PushOptions,
    },
    /// Delete one file of the shared configuration, provided that every node accepts that
    #[command(after_help = "Examples:\n  mtactl config delete customers/acme.conf --dry-run")]
    Delete {
        /// The file's name in the configuration
        name: String,
        #[command(flatten)]
        options: PushOptions,
    },
    /// Reactivate an earlier version by pushing it as a new version
    #[command(after_help = "Examples:\n  mtactl config rollback 6\n  mtactl config rollback 6 \
                            --comment 'the limits were too low'")]
    Rollback {
        /// Version to roll back to
        version: u64,
        #[command(flatten)]
        options: PushOptions,
    },
    /// List the pushed versions with their time, author and comment
    #[command(after_help = "Examples:\n  mtactl config history")]
    History,
    /// Print a pushed version
    #[command(after_help = "Examples:\n  mtactl config show\n  mtactl config show 6\n  mtactl \
                            config show --secrets > cluster.conf")]
    Show {
        /// Version to print; the default is the active one
        version: Option<u64>,
        /// Show passwords instead of hiding them
        #[arg(long)]
        secrets: bool,
    },
    /// Show the differences between two versions, or between a version and a file
    #[command(after_help = DIFF_EXAMPLES, alias = "d")]
    Diff {
        /// Up to two versions or files. A single version or file is compared with the active
        /// version; with no argument, the active version is compared with the previous one
        #[arg(value_name = "VERSION|FILE", num_args = 0..=2)]
        sides: Vec<String>,
        /// Show passwords instead of hiding them
        #[arg(long)]
        secrets: bool,
    },
}

/// Options of the commands that activate a new version.
#[derive(Args, Debug)]
pub(crate) struct PushOptions {
    /// Reason for the change, shown by `config history`
    #[arg(long, value_name = "TEXT")]
    pub(crate) comment: Option<String>,
    /// Only check the configuration on every node, and show what would change for the queued mail
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Push even if some nodes are unreachable; they apply the version when they return
    #[arg(long)]
    pub(crate) skip_unreachable: bool,
}
