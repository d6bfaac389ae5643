//! What becomes of queued mail whose virtual MTA is no longer configured.

use convoy_base::id::{DEFAULT_VMTA, QueueName};
use convoy_message::Envelope;

use crate::model::domain::DeliveryType;
use crate::model::pseudo_queues::sends_nothing;
use crate::settings::Config;

impl Config {
    /// Whether a queue cannot send because its virtual MTA is not configured. Delivery moves each
    /// message to its [`Self::pool_members`], and those that have none stay.
    #[must_use]
    pub fn strands(&self, queue: &QueueName) -> bool {
        if self.vmtas.contains_key(&queue.vmta) || sends_nothing(&queue.domain) {
            return false;
        }
        let settings = self.queue(&queue.domain, &queue.vmta);
        settings.delivery_type == DeliveryType::Smtp && settings.reroute_to.is_none()
    }

    /// The current members of the pool to which a message was submitted, if any.
    #[must_use]
    pub fn pool_members(&self, envelope: &Envelope) -> &[String] {
        let pool = envelope.vmta_pool.as_ref().and_then(|name| self.pools.get(name));
        pool.map_or(&[], |pool| pool.members.as_slice())
    }

    /// The command that releases the stranded mail of a virtual MTA. It names the target only if
    /// there is one obvious choice.
    #[must_use]
    pub fn reroute_command(&self, vmta: &str) -> String {
        let targets: Vec<&String> = match self.pools.is_empty() {
            true => self.vmtas.keys().filter(|name| *name != DEFAULT_VMTA).take(2).collect(),
            false => self.pools.keys().take(2).collect(),
        };
        let quoted = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
        let target = match targets[..] {
            [] => format!("'{DEFAULT_VMTA}'"),
            [only] => quoted(only),
            _ => "VMTA".to_owned(),
        };
        format!("mtactl reroute --queue {} --to {target}", quoted(&format!("*/{vmta}")))
    }
}
