//! The steps that make a node's disk full or slow.

use super::*;

impl Engine<'_> {
    pub(super) async fn fill(&mut self, step: Step) -> Result<()> {
        if let Step::Fill(who) = step {
            let node = self.choose(who).await?;
            self.trial.begin_fault("disk full", Some(node), false);
            return self.trial.cluster.disk(node)?.fill();
        }
        let node = self.chosen()?;
        self.trial.cluster.disk(node)?.free()?;
        self.trial.end_faults();
        if self.trial.cluster.has_ended(node)? {
            self.trial.cluster.restart(node).await?;
        }
        Ok(())
    }

    pub(super) async fn slow(&mut self, who: NodeSelector, ms: u64) -> Result<()> {
        let node = self.choose_again(who).await?;
        Control::of(&self.trial.cluster.member(node).directory)?.slow(Duration::from_millis(ms))?;
        if ms > 0 {
            self.trial.begin_fault("slow disk", Some(node), false);
        } else {
            self.trial.end_faults();
        }
        Ok(())
    }
}
