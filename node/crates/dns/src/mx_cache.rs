//! Mail exchangers for who cannot wait for an answer, and the queue that follows from them: mail for
//! a domain whose exchangers are those of a rollup (`<mx-rollup-list>`) goes into that of the rollup.
//!
//! Nothing is asked here while there is no such list.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::Config;
use convoy_config::model::rollups::{Rollup, is_rollup};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::{DnsError, Mx, Resolve};

/// An answer is used for so long. The resolver has a cache of its own, which heeds times to live.
pub const FRESH: Duration = Duration::from_secs(60);
/// A domain that nobody has looked up is asked for once in this time.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// Domains remembered.
const DOMAINS_MAX: usize = 50_000;
/// Domains that wait to be looked up; mail for others finds out when it is sent.
const WANTED_MAX: usize = 1024;
/// Domains looked up at the same time.
const AT_ONCE: usize = 16;

/// What name servers say of a domain.
pub type Answer = Result<Arc<[Mx]>, Silence>;

/// They have no answer for now.
#[derive(Clone, Debug)]
pub struct Silence {
    /// What they say instead.
    pub reason: String,
    /// The answer before that.
    old: Option<Arc<[Mx]>>,
}

/// An old answer is better than none.
fn usable(answer: Answer) -> Result<Arc<[Mx]>, String> {
    answer.or_else(|silence| silence.old.ok_or(silence.reason))
}

/// What is known of a domain.
struct Known {
    /// None before the first one.
    answer: Option<Answer>,
    fresh_until: Instant,
    /// Somebody looks it up, or is about to.
    asked_until: Instant,
}

impl Known {
    fn exchangers(&self) -> Option<Arc<[Mx]>> {
        match self.answer.as_ref()? {
            Ok(exchangers) => Some(Arc::clone(exchangers)),
            Err(silence) => silence.old.clone(),
        }
    }
}

/// The memory of a node.
pub struct Exchangers {
    resolver: Arc<dyn Resolve>,
    known: Mutex<HashMap<String, Known>>,
    wanted: mpsc::Sender<String>,
}

impl Exchangers {
    /// An empty memory, and the task that looks up what it is asked for and does not know.
    pub fn new(resolver: Arc<dyn Resolve>) -> (Arc<Self>, impl Future<Output = ()> + use<>) {
        let (wanted, asked) = mpsc::channel(WANTED_MAX);
        let exchangers = Arc::new(Self { resolver, known: Mutex::default(), wanted });
        let looking = look_up(Arc::clone(&exchangers), asked);
        (exchangers, looking)
    }

    /// The queue's domain for new mail, as far as that is known at once. Mail in the queue of a domain
    /// that turns out to belong to a rollup moves before it is sent.
    #[must_use]
    pub fn queue_domain(&self, config: &Config, domain: &str, vmta: &str) -> String {
        let own = config.queue_domain(domain, vmta);
        if !config.may_roll_up(&own, vmta) {
            return own;
        }
        let known = self.recall(&own);
        let rollup = known.and_then(|records| rollup_of(config, &records).map(|r| r.name.clone()));
        rollup.unwrap_or(own)
    }

    /// Is it known that the mail of a queue with this domain stays in it?
    #[must_use]
    pub fn is_settled(&self, config: &Config, domain: &str, vmta: &str) -> bool {
        !config.may_roll_up(domain, vmta)
            || self.recall(domain).is_some_and(|records| rollup_of(config, &records).is_none())
    }

    /// The queue's domain for new mail, found out if need be.
    ///
    /// # Errors
    /// What a name server said that has no answer for now.
    pub async fn home(&self, config: &Config, domain: &str, vmta: &str) -> Result<String, String> {
        let own = config.queue_domain(domain, vmta);
        if !config.may_roll_up(&own, vmta) {
            return Ok(own);
        }
        let records = self.of(&own).await?;
        Ok(rollup_of(config, &records).map_or(own, |rollup| rollup.name.clone()))
    }

    /// The name of the rollup into whose queue the mail of this one belongs. Without an answer name
    /// servers are asked again each time: the queue that waits for them holds up no other.
    ///
    /// # Errors
    /// As [`Self::home`].
    pub async fn rollup(
        &self,
        config: &Config,
        domain: &str,
        vmta: &str,
    ) -> Result<Option<String>, String> {
        if !config.may_roll_up(domain, vmta) {
            return Ok(None);
        }
        let records = match self.fresh(domain).map(usable) {
            Some(Ok(records)) => records,
            Some(Err(_)) | None => usable(self.ask(domain).await)?,
        };
        Ok(rollup_of(config, &records).map(|rollup| rollup.name.clone()))
    }

    /// The exchangers of a domain; itself if it names none, and nothing if it takes no mail or does
    /// not exist. An old answer is better than none.
    ///
    /// # Errors
    /// As [`Self::home`].
    pub async fn of(&self, domain: &str) -> Result<Arc<[Mx]>, String> {
        usable(self.answer(domain).await)
    }

    /// What name servers say now. It holds for a minute, also that they say nothing: to find that out
    /// takes long, and who sends for many domains cannot wait for it with each message.
    ///
    /// # Errors
    /// When they have no answer.
    pub async fn answer(&self, domain: &str) -> Answer {
        match self.fresh(domain) {
            Some(answer) => answer,
            None => self.ask(domain).await,
        }
    }

    fn fresh(&self, domain: &str) -> Option<Answer> {
        let known = self.known.lock();
        let known = known.get(domain).filter(|known| monotonic() < known.fresh_until)?;
        known.answer.clone()
    }

    async fn ask(&self, domain: &str) -> Answer {
        let answer: Answer = match self.resolver.mx(domain.to_owned()).await {
            Ok(records) => Ok(records.into_iter().filter(|mx| !mx.host.is_empty()).collect()),
            Err(DnsError::NoRecords) => Ok([Mx { preference: 0, host: domain.to_owned() }].into()),
            Err(DnsError::NoSuchDomain) => Ok(Arc::default()),
            Err(DnsError::Temporary(reason)) => {
                let old = self.known.lock().get(domain).and_then(Known::exchangers);
                Err(Silence { reason, old })
            }
        };
        let (now, known) = (monotonic(), Some(answer.clone()));
        self.put(domain, Known { answer: known, fresh_until: now + FRESH, asked_until: now });
        answer
    }

    /// Forgets everything.
    pub fn clear(&self) {
        self.known.lock().clear();
    }

    /// Forgets one domain.
    pub fn forget(&self, domain: &str) {
        self.known.lock().remove(domain);
    }

    /// What is known, however old. What is not fresh is looked up.
    fn recall(&self, domain: &str) -> Option<Arc<[Mx]>> {
        let now = monotonic();
        let mut all = self.known.lock();
        let Some(known) = all.get_mut(domain) else {
            drop(all);
            if self.wanted.try_send(domain.to_owned()).is_ok() {
                let asked_until = now + ASK_AGAIN;
                self.put(domain, Known { answer: None, fresh_until: now, asked_until });
            }
            return None;
        };
        if now >= known.fresh_until
            && now >= known.asked_until
            && self.wanted.try_send(domain.to_owned()).is_ok()
        {
            known.asked_until = now + ASK_AGAIN;
        }
        known.exchangers()
    }

    fn put(&self, domain: &str, new: Known) {
        let mut all = self.known.lock();
        if all.len() >= DOMAINS_MAX && !all.contains_key(domain) {
            let now = monotonic();
            all.retain(|_, known| now < known.fresh_until);
            if all.len() >= DOMAINS_MAX {
                all.clear();
            }
        }
        match all.get_mut(domain) {
            // The answer may have been faster than who asked for it.
            Some(known) if new.answer.is_none() => known.asked_until = new.asked_until,
            Some(known) => *known = new,
            None => _ = all.insert(domain.to_owned(), new),
        }
    }
}

/// The domain by whose exchangers mail in the queue of a rollup is sent: the recipient's, or that of
/// the queue into which `queue-to` puts it.
#[must_use]
pub fn routed_by(config: &Config, domain: &str, vmta: &str) -> String {
    let own = config.queue_domain(domain, vmta);
    if is_rollup(&own) { domain.to_owned() } else { own }
}

/// Only exchangers of lowest preference count.
fn rollup_of<'a>(config: &'a Config, exchangers: &[Mx]) -> Option<&'a Rollup> {
    let lowest = exchangers.iter().map(|mx| mx.preference).min()?;
    let first = exchangers.iter().filter(|mx| mx.preference == lowest);
    config.rollups.of(&first.map(|mx| mx.host.as_str()).collect::<Vec<_>>())
}

async fn look_up(exchangers: Arc<Exchangers>, mut asked: mpsc::Receiver<String>) {
    let asked = stream::poll_fn(|context| asked.poll_recv(context));
    let exchangers = exchangers.as_ref();
    // Without an answer the next message asks again.
    let look = |domain: String| async move { drop(exchangers.of(&domain).await) };
    asked.for_each_concurrent(AT_ONCE, look).await;
}

#[cfg(test)]
mod tests;
