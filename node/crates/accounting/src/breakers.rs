//! Circuit breakers: pause a job or tenant whose mail bounces, is blocked or deferred, or draws
//! complaints.
//!
//! Every replica of the accounting group sees each accounting record of the cluster once, and keeps
//! counts of them in memory. The task in this file checks the counts against the rules, and
//! proposes that a breaker trips. The meta group records each trip only once, together with the
//! pause and the entry in the action log, and its leader sends the notification.

pub(crate) mod counts;
mod window;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_config::Config;
use convoy_proto::format::{delete_command, pause_target, paused_name, plain, resume_command};
use convoy_proto::objects::BreakerTrip;
use convoy_state::api::{Inbox, Meta, Propose};
use convoy_state::meta::breakers::{TripEffect, action_of, pause_of};
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster};
use convoy_state::model::{PauseRules, Submission};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use self::counts::Counts;

/// How often the counts are examined, and how often without any rule.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a proposal or a submission may take.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait after a notification could not be queued.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Builds the emails to some addresses from a subject and paragraphs.
pub type ComposeMails =
    Box<dyn Fn(&Config, &[String], &str, &[String], Timestamp) -> Vec<Submission> + Send + Sync>;

/// The dependencies of the circuit breakers on the other components.
pub struct BreakerSetup {
    /// The configuration, which has the rules.
    pub config: Arc<ArcSwap<Config>>,
    /// The meta group, which records the trips.
    pub meta: Arc<dyn Meta>,
    /// The pauses, as this node has applied them.
    pub pauses: watch::Receiver<PauseRules>,
    /// The queue for notifications.
    pub inbox: Arc<dyn Inbox>,
    /// Builds the notifications.
    pub compose: ComposeMails,
}

pub(crate) struct Driver {
    pub counts: Arc<Mutex<Counts>>,
    pub propose: Arc<dyn Propose>,
    pub deps: BreakerSetup,
}

impl Driver {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        tokio::join!(self.watch_counts(), self.log_trips(), self.announce_trips());
    }

    fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.deps.meta.cluster().borrow())
    }

    async fn watch_counts(&self) {
        let mut updates = self.deps.meta.cluster();
        loop {
            let (config, cluster) = (self.deps.config.load_full(), self.cluster());
            let (rules, now) = (&config.circuit_breakers, self.deps.meta.now());

            self.counts.lock().set_rules(rules, now);
            // An outdated configuration may lack an exemption.
            if self.propose.has_active_configuration() {
                let trips = self.counts.lock().trips(&cluster.breakers, now);
                self.propose_all(trips).await;
            }
            // A resumption is applied at once, before the results of the resumed mail arrive.
            let interval = if rules.is_empty() { IDLE_INTERVAL } else { CHECK_INTERVAL };
            if let Ok(Err(_closed)) = timeout(interval, updates.changed()).await {
                return;
            }
        }
    }

    /// Proposes trips. After a failure, the remaining ones are left to the next check.
    async fn propose_all(&self, trips: Vec<BreakerTrip>) {
        let mut has_failed = false;
        for trip in trips {
            has_failed = has_failed || !self.propose_one(&trip).await;
            if has_failed {
                self.counts.lock().check_again(&trip);
            }
        }
    }

    /// Returns whether the trip is recorded or needs no record.
    async fn propose_one(&self, trip: &BreakerTrip) -> bool {
        let (meta, cluster) = (&self.deps.meta, self.cluster());
        let (pauses, now_ms) = (self.deps.pauses.borrow().clone(), meta.now().0);
        if cluster.breakers.effect_of(trip, (&pauses, &cluster.directory), now_ms)
            == TripEffect::None
        {
            return true;
        }
        let change = Change::trip_breaker(BreakerTrip { node: meta.me().0, ..trip.clone() });
        let outcome = timeout(COMMIT_TIMEOUT, meta.change(change)).await;
        debug!("proposed a trip of circuit breaker {}: {outcome:?}", trip.rule);
        matches!(outcome, Ok(Ok(ChangeOutcome::Number(_))))
    }

    /// Writes each new trip to this node's log.
    async fn log_trips(&self) {
        let mut updates = self.deps.meta.cluster();
        let mut logged = updates.borrow_and_update().breakers.trips.last().map(|trip| trip.number);
        while updates.changed().await.is_ok() {
            let breakers = Arc::clone(&updates.borrow_and_update().breakers);
            for trip in breakers.trips.iter().filter(|trip| Some(trip.number) > logged) {
                let action = action_of(trip);
                warn!("{}: {}: {}", action.author, plain(&action.command), action.result);
            }
            logged = logged.max(breakers.trips.last().map(|trip| trip.number));
        }
    }

    /// Sends the outstanding notifications whenever this node leads the meta group.
    async fn announce_trips(&self) {
        let (meta, mut updates) = (&self.deps.meta, self.deps.meta.cluster());
        let mut notified = 0;
        loop {
            let breakers = Arc::clone(&updates.borrow_and_update().breakers);
            let next = breakers.trips.iter().find(|one| !one.is_announced && one.number > notified);
            match next {
                None if updates.changed().await.is_err() => return,
                None => {}
                Some(_) if meta.leader(GroupId::META) != Some(meta.me()) => {
                    sleep(IDLE_INTERVAL).await
                }
                Some(trip) => match self.notify(trip).await {
                    Ok(()) => notified = trip.number,
                    Err(error) => {
                        warn!(
                            "cannot notify of circuit breaker {}, will retry: {error}",
                            trip.rule
                        );
                        sleep(RETRY_DELAY).await;
                    }
                },
            }
        }
    }

    async fn notify(&self, trip: &BreakerTrip) -> Result<(), String> {
        let BreakerSetup { config, meta, inbox, compose, .. } = &self.deps;
        let config = config.load_full();
        let rule = config.circuit_breakers.iter().find(|rule| rule.name == trip.rule);
        let to = rule.map(|rule| &rule.notify[..]).unwrap_or_default();
        let (subject, paragraphs) = notification(trip);
        let work = async {
            for mail in compose(&config, to, &subject, &paragraphs, Timestamp::now()) {
                inbox.enqueue(mail).await.map_err(|error| error.to_string())?;
            }
            let announced = meta.change(Change::announce_trips(trip.number)).await;
            announced.map(drop).map_err(|error| error.to_string())
        };
        timeout(COMMIT_TIMEOUT, work).await.unwrap_or_else(|_| Err("timed out".to_owned()))
    }
}

/// The subject and text of a notification. The sender chose the job's name, so it is only in the
/// text.
fn notification(trip: &BreakerTrip) -> (String, Vec<String>) {
    let (pause, rule) = (pause_of(trip), &trip.rule);
    let (target, name) = (pause_target(pause.target()), paused_name(&pause));
    let (did, advice) = match trip.pauses {
        true => {
            // Once this pause has ended, such a name is a pattern that resumes other jobs.
            let resume = match pause.name.contains('*') {
                true => "see mtactl top".to_owned(),
                false => resume_command(&pause),
            };
            let choices = [
                format!("Its mail stays queued. To send it: {resume}"),
                format!("To delete it instead: {}", delete_command(&pause)),
            ];
            ("paused", choices.to_vec())
        }
        false => (
            "reports",
            vec![format!("Its mail is still sent. To stop it, see: mtactl pause {target} --help")],
        ),
    };
    let mut paragraphs = vec![
        format!("Circuit breaker {rule} {did} {target} {name}."),
        format!("Evidence: {}.", trip.evidence),
    ];
    paragraphs.extend(advice);
    (format!("circuit breaker {rule} {did} a {target}"), paragraphs)
}
