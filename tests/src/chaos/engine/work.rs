//! The commands that an operator runs while the faults last.

use super::*;
use crate::cluster::Cluster;

/// A command that changes the cluster, but not its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// `config push`.
    Push,
    /// `cluster balance`.
    Balance,
    /// `cluster transfer` of this group to the node with this number.
    Transfer(&'static str, u8),
    /// `cluster ca replace`.
    ReplaceCa,
}

/// Pushes the shared configuration with further lines. Unreachable nodes receive it later.
pub(super) async fn push(cluster: &Cluster, lines: &str) -> Result<()> {
    // The file is next to the nodes' directories, because their own disks may be full.
    let path = cluster.member(0).directory.with_file_name("pushed");
    let earlier = std::fs::read_to_string(&path).unwrap_or_else(|_| {
        let local = ["sealing-key-file", PARTITIONS, METRICS_LISTENER];
        let is_local = |line: &str| local.iter().any(|it| line.starts_with(it));
        let shared = cluster.shared().lines().filter(|line| !is_local(line));
        shared.flat_map(|line| [line, "\n"]).collect()
    });
    std::fs::write(&path, earlier + lines)?;
    let path = path.display().to_string();
    cluster.mtactl_any(&["config", "push", "--skip-unreachable", &path]).await.map(drop)
}

impl Engine<'_> {
    pub(super) async fn push(&mut self) -> Result<()> {
        self.pushes += 1;
        let lines = format!("<domain push{}.example>\n max-smtp-out 7\n</domain>\n", self.pushes);
        push(&self.test_run.cluster, &lines).await
    }

    /// The command must succeed unless there is a fault.
    pub(super) async fn try_work(&mut self, work: Work) -> Result<()> {
        let cluster = &self.test_run.cluster;
        let command = async |words: &[&str]| cluster.mtactl_any(words).await.map(drop);
        let done = match work {
            Work::Push => self.push().await,
            Work::Balance => command(&["cluster", "balance"]).await,
            Work::Transfer(group, to) => {
                command(&["cluster", "transfer", group, &self.id(to)]).await
            }
            Work::ReplaceCa => command(&["cluster", "ca", "replace"]).await,
        };
        match done {
            Err(error) if !self.faults.is_empty() => self.note(&format!("{error:#}")),
            done => done?,
        }
        Ok(())
    }
}
