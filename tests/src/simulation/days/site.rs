//! The cluster and the receiver of the ten days, and what is checked at each look.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use tokio::time::{Instant, sleep};

use super::rules::{EXPIRY, FILES, Looks};
use super::{DAY, HOUR, MINUTE, Trouble};
use crate::cluster::{Cluster, ClusterSpec, fresh_directory};
use crate::node::eventually;
use crate::rows;
use crate::shim::{DAY_MS, Shim};
use crate::simulation::control;
use crate::sink::{Behaviour, Observer, Received, Sink, Tls};

/// How long the nodes run after each skip.
const RUNNING_TIME: Duration = Duration::from_secs(2);
const DELIVERED: &str = "first@open.example";
/// It is deferred until the receiver opens.
const GREYLISTED: &str = "late@grey.example";
/// These expire: the first is always deferred, and the second has no server.
const EXPIRING: [&str; 2] = ["full@full.example", "nobody@dead.example"];
/// The quotas of the warm-up, and the messages that each day has for it.
const QUOTAS: [usize; 3] = [1, 2, 4];
const DAILY_MAIL: usize = 5;
const COLD_NAME: &str = "cold.example";

struct Receiver {
    start: Instant,
    opening: Duration,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The argument and the time of each `RCPT`.
    attempts: Vec<(String, Duration)>,
    /// Each recipient that was accepted, with the name in `EHLO`.
    arrivals: Vec<(String, String)>,
}

impl Receiver {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("the lock is not poisoned")
    }

    fn attempts(&self, to: &str) -> Vec<Duration> {
        self.seen().attempts.iter().filter(|it| it.0.contains(to)).map(|it| it.1).collect()
    }

    /// The `EHLO` names of the deliveries to the addresses that contain `to`.
    fn arrivals(&self, to: &str) -> Vec<String> {
        self.seen().arrivals.iter().filter(|it| it.0.contains(to)).map(|it| it.1.clone()).collect()
    }
}

impl Observer for Receiver {
    fn recipient(&self, argument: &str) -> Option<String> {
        let now = self.start.elapsed();
        self.seen().attempts.push((argument.to_owned(), now));
        let is_closed = argument.contains(GREYLISTED) && now < self.opening;
        (is_closed || argument.contains(EXPIRING[0])).then(|| "452 4.2.2 mailbox full".to_owned())
    }

    fn arrived(&self, _connection: u32, message: &Received) -> (Duration, String) {
        let arrivals = message.recipients.iter().map(|to| (to.clone(), message.helo.clone()));
        self.seen().arrivals.extend(arrivals);
        (Duration::ZERO, "250 2.0.0 taken".to_owned())
    }
}

pub(super) struct Site {
    cluster: Cluster,
    receiver: Arc<Receiver>,
    trouble: Option<Trouble>,
    incidents: usize,
    looks: Looks,
    /// The days, counted from 1970, on which the warm-up has had mail.
    warm_up_days: Vec<u64>,
    _sink: Sink,
}

fn configuration(port: u16) -> String {
    let quotas = QUOTAS.map(|quota| format!("{quota}/d")).join(",");
    format!(
        "<source 0/0>\n always-allow-relaying yes\n default-virtual-mta warm\n</source>\n\
         <virtual-mta warm>\n cold-virtual-mta cold\n\
         <domain new.example>\n max-cold-virtual-mta-msg {quotas}\n</domain>\n</virtual-mta>\n\
         <virtual-mta cold>\n host-name {COLD_NAME}\n</virtual-mta>\n\
         <domain dead.example>\n smtp-hosts [127.0.0.1]:9\n</domain>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n"
    )
}

impl Site {
    /// Starts the cluster, and submits the mail whose fate is followed.
    pub(super) async fn start(opening: Duration) -> Result<Self> {
        let directory = fresh_directory("days")?;
        let receiver =
            Arc::new(Receiver { start: Instant::now(), opening, seen: Mutex::default() });
        let observer: Option<Arc<dyn Observer>> = Some(receiver.clone());
        let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
        let plain = ClusterSpec::new(3, &directory, configuration(sink.address.port()));
        let spec = ClusterSpec { shim: Some(Shim::build(&directory)?), ..plain };
        let cluster = Cluster::bootstrap(spec).await?;
        for (to, node) in [DELIVERED, GREYLISTED].into_iter().chain(EXPIRING).zip([0, 1, 2, 0]) {
            cluster.submit_to(node, to).await?;
        }
        sleep(RUNNING_TIME).await;
        let (looks, warm_up_days) = Default::default();
        Ok(Self {
            cluster,
            receiver,
            trouble: None,
            incidents: 0,
            looks,
            warm_up_days,
            _sink: sink,
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.receiver.start.elapsed()
    }

    pub(super) async fn skip(&self, time: Duration) -> Result<()> {
        control::skip(time).await?;
        sleep(RUNNING_TIME).await;
        Ok(())
    }

    /// Ends the current trouble and begins this one, unless they are the same.
    pub(super) async fn set_trouble(&mut self, trouble: Option<Trouble>) -> Result<()> {
        let cluster = &mut self.cluster;
        match std::mem::replace(&mut self.trouble, trouble) {
            earlier if earlier == trouble => return Ok(()),
            Some(Trouble::Down(_) | Trouble::AllDown) => {
                cluster.restart_all(&cluster.all_down()).await?
            }
            Some(Trouble::Paused(node)) => cluster.resume(node)?,
            Some(Trouble::Clock(node, _)) => cluster.control(node)?.shift_wall(0)?,
            None => self.incidents += 1,
        }
        match trouble {
            Some(Trouble::Down(node)) => _ = cluster.kill(node).await?,
            Some(Trouble::AllDown) => {
                for node in cluster.all() {
                    cluster.kill(node).await?;
                }
            }
            Some(Trouble::Paused(node)) => _ = cluster.pause(node)?,
            Some(Trouble::Clock(node, days)) => {
                cluster.control(node)?.shift_wall(i64::from(days) * DAY_MS)?;
            }
            None => cluster.wait_redundant().await?,
        }
        // The failover must be over before the next skip.
        sleep(RUNNING_TIME * 3).await;
        Ok(())
    }

    pub(super) async fn look(&mut self) -> Result<()> {
        let Some(&node) = self.cluster.all_running().first() else { return Ok(()) };
        self.looks.0.push(self.elapsed());
        let rows = rows::read(&self.cluster.member(node).directory, "acct")?;
        let count =
            |kind, to| rows.iter().filter(|it| it["type"] == kind && it["rcpt"] == to).count();
        for to in EXPIRING {
            ensure!(count("b", to) <= 1, "{to} has bounced twice");
            self.looks.check(&format!("{to} expires"), EXPIRY, count("b", to) == 1)?;
        }
        self.looks.check(
            "the first accounting file is deleted",
            FILES,
            count("d", DELIVERED) == 0,
        )?;
        // Each call starts a program, and nothing is due before this day.
        if self.elapsed() > DAY * 6 {
            let shown = self.cluster.mtactl(node, &["history", "--rcpt", DELIVERED]).await?;
            self.looks.check(
                "the first event is deleted",
                self.looks.history(),
                !shown.contains("delivered"),
            )?;
        }
        self.warm_up().await
    }

    /// Sends the day's mail for the warm-up, unless it has been sent or midnight is near.
    async fn warm_up(&mut self) -> Result<()> {
        let now = Duration::from_millis(Timestamp::now().as_millis());
        let today = now.as_secs() / DAY.as_secs();
        let time = Duration::from_secs(now.as_secs() % DAY.as_secs());
        if self.warm_up_days.contains(&today) || !(MINUTE * 10..HOUR * 23).contains(&time) {
            return Ok(());
        }
        self.warm_up_days.push(today);
        let day = usize::try_from(today - self.warm_up_days[0])?;
        let nodes = self.cluster.all_running();
        for (number, node) in (0..DAILY_MAIL).zip(nodes.iter().cycle()) {
            self.cluster.submit_to(*node, &format!("m{number}.day{day}@new.example")).await?;
        }
        let arrivals = || self.receiver.arrivals(&format!(".day{day}@"));
        let all = async || Some(arrivals()).filter(|all| all.len() >= DAILY_MAIL);
        let names = eventually("the day's mail", all).await?;
        let cold = names.iter().filter(|name| *name == COLD_NAME).count();
        let quota = QUOTAS[day.min(QUOTAS.len() - 1)];
        ensure!(cold == quota, "day {} of the warm-up sent {cold} instead of {quota}", day + 1);
        Ok(())
    }

    pub(super) async fn finish(&self) -> Result<()> {
        for (to, end) in [(GREYLISTED, self.receiver.opening), (EXPIRING[0], EXPIRY.0)] {
            let attempts = self.receiver.attempts(to);
            self.looks.check_retries(&attempts, end, self.incidents).context(to)?;
        }
        let daily = DAILY_MAIL * self.warm_up_days.len();
        let dsns = ("sender@", EXPIRING.len());
        for (to, count) in [(DELIVERED, 1), (GREYLISTED, 1), ("@new.example", daily), dsns] {
            let arrived = self.receiver.arrivals(to).len();
            ensure!(arrived == count, "{to} has got {arrived} messages instead of {count}");
        }
        for node in self.cluster.all() {
            let rows = rows::read(&self.cluster.member(node).directory, "acct")?;
            let has_old = rows.iter().any(|row| row["rcpt"] == DELIVERED);
            let bounces = rows.iter().filter(|row| row["type"] == "b").count();
            ensure!(!has_old && bounces == EXPIRING.len(), "node {node} has these rows: {rows:?}");
        }
        ensure!(self.cluster.queued().await? == 0, "mail is still queued");
        self.cluster.wait_audited().await
    }
}
