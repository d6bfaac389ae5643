//! Sets up the budget of file descriptors, and warns when the configuration does not fit into it.

use convoy_admin::node::process_metrics;
use convoy_base::descriptors::{self, Budget, Consumer};
use convoy_config::Config;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

/// The number of descriptors assumed to be open if `/proc` cannot be read.
const OPEN_ESTIMATE: u32 = 64;

/// Raises the soft limit on open files to the hard limit. Each connection and each SST file needs a
/// descriptor, and the usual soft limit of 1,024 exists only for programs that use `select`.
pub(super) fn raise_open_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!("cannot raise the limit on open files: {error}");
    }
}

/// Divides the limit on open files between the store and connections. Must be called after the
/// threads have started and before the store is opened.
pub(super) fn install_budget() {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let budget = Budget::new(limit, process_metrics::open_descriptors().unwrap_or(OPEN_ESTIMATE));
    descriptors::install(budget);
    let (limit, store, pool) = (budget.limit(), budget.store(), budget.pool());
    info!("{limit} files may be open: {store} are reserved for the store, {pool} for connections");
}

/// RocksDB's `max_open_files` under the current budget, or -1 (unlimited) if there is no budget.
pub(super) fn for_store() -> i32 {
    descriptors::budget().map_or(-1, Budget::max_open_files)
}

/// Logs and returns a warning if the connection limits in `config` exceed the current budget.
pub(super) fn check(config: &Config) -> Option<String> {
    let warning = shortfall(descriptors::budget()?, config)?;
    warn!("{warning}");
    Some(warning)
}

fn shortfall(budget: Budget, config: &Config) -> Option<String> {
    shortfall_and_remedy(budget, config).map(|(problem, remedy)| format!("{problem}. {remedy}"))
}

/// If the connection limits in `config` exceed `budget`: the problem, and what to do about it.
pub(super) fn shortfall_and_remedy(budget: Budget, config: &Config) -> Option<(String, String)> {
    let (inbound, outbound) = (config.server.total_max_smtp_in, config.server.total_max_smtp_out);
    let mut demands = vec![(Consumer::Inbound, inbound), (Consumer::Outbound, outbound)];
    let mut twice = "";
    if config.server.dummy_smtp.is_some() {
        demands.push((Consumer::Dummy, inbound));
        twice = " (twice, because of dummy-smtp-port)";
    }
    if budget.covers(&demands) {
        return None;
    }
    let effect = match budget.protects_reserves() {
        true => "clients get 421 and deliveries wait before those limits are reached",
        false => {
            "that is too few to protect the store, and the node stops if it cannot open a file"
        }
    };
    let remedy = match budget.sufficient_limit(&demands) {
        Some(limit) => {
            format!("Raise the limit to {limit} (ulimit -n, LimitNOFILE=) or lower the directives")
        }
        None => "Lower the directives".to_owned(),
    };
    let problem = format!(
        "total-max-smtp-in {inbound}{twice} and total-max-smtp-out {outbound} do not fit into the \
         limit of {} open files, which leaves {} descriptors for connections: {effect}",
        budget.limit(),
        budget.pool()
    );
    Some((problem, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(limit: u64, config: &str) -> Option<String> {
        shortfall(Budget::new(limit, 24), &Config::from_text(config).unwrap())
    }

    #[test]
    fn the_warning_names_the_directives_and_a_sufficient_limit() {
        let text = warning(1024, "").unwrap();
        assert!(text.starts_with("total-max-smtp-in 100 and total-max-smtp-out 1200"), "{text}");
        assert!(text.contains("1024 open files") && text.contains("limit to 2048"), "{text}");
        assert_eq!(warning(2048, ""), None);
        assert!(warning(64, "").unwrap().contains("too few to protect the store"));
    }

    #[test]
    fn the_smtp_sink_counts_against_the_budget() {
        let limits = "total-max-smtp-in 400\ntotal-max-smtp-out 100\n";
        assert_eq!(warning(1024, limits), None);
        let text = warning(1024, &format!("{limits}dummy-smtp-port 2525\n")).unwrap();
        assert!(text.contains("dummy-smtp-port"), "{text}");
    }
}
