//! `mtad --salvage`: recovers what can be read of a damaged store.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use convoy_base::id::NodeId;
use convoy_cluster::pki::credentials::Credentials;
use convoy_store::salvage::SalvageReport;

use crate::runtime::config::versions;
use crate::runtime::output::print_line;
use crate::runtime::repair;
use crate::runtime::store::force_new_cluster::{self, force_new_cluster};

/// The error that explains why a cluster member is not salvaged by default.
const HAS_PEERS: &str = "other nodes have replicas of this store, and a salvaged one would \
    contradict them. Start the node: it rebuilds its store from them. If it refuses, replace it \
    with `mtactl cluster replace`. If all other nodes are lost, add --others-are-lost";

/// Salvages the store of the configuration in `path`. The node must not be running. With
/// `others_are_lost`, the node also becomes the only member of its cluster. Returns false if the
/// configuration is rejected; the diagnostics have then been printed.
///
/// # Errors
///
/// Fails if the node has peers or is running, or if the new store cannot be written. The damaged
/// store is then unchanged.
pub fn salvage(path: &Path, others_are_lost: bool) -> Result<bool> {
    let path = &std::path::absolute(path).context("cannot determine the working directory")?;
    convoy_base::resources::follow_memory_limit();
    let Some(opening) = versions::open(path, false) else {
        eprintln!("mtad: {} is refused", path.display());
        return Ok(false);
    };
    let (config, spool) = (&opening.local, &opening.local.server.spool);
    convoy_cluster::clock::restore_offline(spool);
    let credentials = Arc::new(Credentials::open(spool)?);
    if !others_are_lost && !repair::peers(spool, &credentials).is_empty() {
        bail!(HAS_PEERS);
    }
    let card = credentials.card();
    let node = card.as_ref().map_or(NodeId(1), |card| card.node);
    let partitions = card.as_ref().map_or(config.server.partitions, |card| card.partitions);
    let dir = repair::store_dir(spool);
    let salvaged = convoy_store::salvage::salvage(&dir, node, partitions);
    let Some(salvaged) = salvaged.with_context(|| format!("cannot salvage {}", dir.display()))?
    else {
        let effect = if others_are_lost { "nothing was salvaged" } else { "nothing was changed" };
        print_line(format_args!(
            "mtad: no log, table or manifest in {} is damaged; {effect}",
            dir.display()
        ));
        return if others_are_lost { force_new_cluster(path) } else { Ok(true) };
    };
    let alone = match (salvaged.others.is_empty(), others_are_lost) {
        (true, _) => Ok(()),
        (false, true) => force_new_cluster::make_sole_member(config, &credentials, &salvaged.dir),
        (false, false) => Err(anyhow::anyhow!(HAS_PEERS)),
    };
    if let Err(error) = alone {
        salvaged.discard()?;
        return Err(error);
    }
    let (report, had_peers) = (salvaged.report.clone(), !salvaged.others.is_empty());
    let kept = salvaged.install()?;
    if card.is_some() {
        repair::write_peers(spool, &BTreeMap::new()).context("cannot write the list of peers")?;
    }
    if had_peers {
        print_line(format_args!("mtad: {node} is now the only member of its cluster"));
    }
    let text = describe(&report, &kept);
    print_line(&text);
    let copy = kept.join("SALVAGE-REPORT");
    convoy_state::durable::replace(&copy, 0o666, &[text.as_bytes(), b"\n"])
        .with_context(|| format!("cannot write {}", copy.display()))?;
    Ok(true)
}

fn describe(report: &SalvageReport, kept: &Path) -> String {
    let list =
        |lines: &[String]| lines.iter().map(|line| format!("  {line}\n")).collect::<String>();
    let SalvageReport { unreadable, messages, recipients, losses } = report;
    let losses =
        if losses.is_empty() { "  none found in the readable data\n".into() } else { list(losses) };
    format!(
        "Damage:\n{}Recovered: {messages} queued messages with {recipients} recipients\n\
         Known losses:\n{losses}\
         Anything that only the damaged parts held is lost without a trace: such messages are not \
         sent, and deliveries that were recorded there are repeated.\n\
         The damaged store is kept in {}; delete it when you no longer need it. Start the node.",
        list(unreadable),
        kept.display()
    )
}
