//! Node lifecycle operations: kill, pause, stop, restart, wipe and replace.

use super::*;

impl Cluster {
    fn take(&mut self, number: u8, next: State) -> Result<Node> {
        let member = self.member_mut(number);
        match std::mem::replace(&mut member.state, next) {
            State::Running(node) | State::Paused(node) => Ok(node),
            other => {
                member.state = other;
                bail!("node {number} is not running")
            }
        }
    }

    /// Kills a node with SIGKILL and returns the time at which the signal was sent.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub async fn kill(&mut self, number: u8) -> Result<Instant> {
        let node = self.take(number, State::Down)?;
        let at = Instant::now();
        node.kill().await?;
        Ok(at)
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running or does not exit cleanly.
    pub async fn terminate(&mut self, number: u8) -> Result<()> {
        self.take(number, State::Down)?.stop().await
    }

    /// Sends SIGTERM without waiting; [`Self::wait_ended`] waits for the exit.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub fn signal_stop(&self, number: u8) -> Result<()> {
        match &self.member(number).state {
            State::Running(node) => node.signal(Signal::TERM),
            State::Paused(_) | State::Down | State::Gone => bail!("node {number} is not running"),
        }
    }

    /// Pauses a node with SIGSTOP.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub fn pause(&mut self, number: u8) -> Result<Instant> {
        let node = self.take(number, State::Down)?;
        let at = Instant::now();
        node.signal(Signal::STOP)?;
        self.member_mut(number).state = State::Paused(node);
        Ok(at)
    }

    /// Resumes a node with SIGCONT.
    ///
    /// # Errors
    ///
    /// Fails if the node is not paused.
    pub fn resume(&mut self, number: u8) -> Result<()> {
        let node = self.take(number, State::Down)?;
        node.signal(Signal::CONT)?;
        self.member_mut(number).state = State::Running(node);
        Ok(())
    }

    /// Starts a node that was killed or stopped.
    ///
    /// # Errors
    ///
    /// Fails if the node is running, was permanently removed, or does not become ready.
    pub async fn restart(&mut self, number: u8) -> Result<()> {
        let down = matches!(self.member(number).state, State::Down);
        ensure!(down, "node {number} is not down");
        self.start(number).await
    }

    /// Starts a node that is down with additional arguments, which later restarts do not get.
    ///
    /// # Errors
    ///
    /// As [`Cluster::restart`].
    pub async fn restart_with(&mut self, number: u8, arguments: &[&str]) -> Result<()> {
        self.member_mut(number).launch.arguments = arguments.iter().map(|&w| w.into()).collect();
        let started = self.restart(number).await;
        self.member_mut(number).launch.arguments.clear();
        started
    }

    /// Starts several nodes concurrently, so that none of them blocks waiting for a quorum.
    ///
    /// # Errors
    ///
    /// Fails if a node does not become ready.
    pub async fn restart_all(&mut self, numbers: &[u8]) -> Result<()> {
        let mut starts = tokio::task::JoinSet::new();
        for &number in numbers {
            ensure!(matches!(self.member(number).state, State::Down), "node {number} is not down");
            let launch = self.member(number).launch.clone();
            starts.spawn(async move { (number, Node::launch(&launch).await) });
        }
        for (number, node) in starts.join_all().await {
            let node = node.with_context(|| format!("cannot start node {number}"))?;
            self.member_mut(number).state = State::Running(node);
        }
        Ok(())
    }

    /// Starts a stopped node with another binary, which later restarts also use. `None` means this
    /// build's `mtad`.
    ///
    /// # Errors
    ///
    /// As [`Cluster::restart`].
    pub async fn restart_as(&mut self, number: u8, program: Option<PathBuf>) -> Result<()> {
        self.member_mut(number).launch.program = program;
        self.restart(number).await
    }

    /// Waits until a node exits by itself, and returns its exit status.
    ///
    /// # Errors
    ///
    /// Fails if it is still running after a minute.
    pub async fn wait_ended(&mut self, number: u8) -> Result<std::process::ExitStatus> {
        let mut node = self.take(number, State::Down)?;
        let end = Instant::now() + Duration::from_secs(60);
        while Instant::now() < end {
            if let Some(status) = node.ended()? {
                return Ok(status);
            }
            sleep(POLL_INTERVAL).await;
        }
        self.member_mut(number).state = State::Running(node);
        bail!("node {number} is still running")
    }

    /// Permanently stops a node that has been removed from the cluster.
    ///
    /// # Errors
    ///
    /// Fails if it is not running or does not exit cleanly.
    pub async fn retire(&mut self, number: u8) -> Result<()> {
        self.take(number, State::Gone)?.stop().await
    }

    /// The nodes that are stopped and expected to restart.
    #[must_use]
    pub fn all_down(&self) -> Vec<u8> {
        self.numbers(|state| matches!(state, State::Down))
    }

    /// The private file system of a node.
    ///
    /// # Errors
    ///
    /// Fails if the node has none.
    pub fn disk(&self, number: u8) -> Result<&SmallDisk> {
        self.member(number).disk.as_ref().context("the node has no disk of its own")
    }

    /// Sets the network conditions between all nodes.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no proxies.
    pub fn set_conditions(&self, conditions: LinkConditions) -> Result<()> {
        ensure!(self.plan.proxies, "there are no proxies between the nodes");
        let proxies = self.members.iter().filter_map(|member| member.proxy.as_ref());
        proxies.for_each(|proxy| proxy.set(conditions));
        Ok(())
    }

    /// Sets the round-trip time between all nodes. It does not limit the bandwidth.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no proxies.
    pub fn set_round_trip(&self, time: Duration) -> Result<()> {
        self.set_conditions(LinkConditions::round_trip(time))
    }

    /// Control over a node's disk and clock.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no fault injection library.
    pub fn control(&self, number: u8) -> Result<Control> {
        Control::of(&self.member(number).directory)
    }

    /// Alternately stops a node for about `stopped` and lets it run for `running`, until the result
    /// is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub fn throttle(&self, number: u8, stopped: Duration, running: Duration) -> Result<Throttle> {
        Throttle::start(self.node(number)?.pid().context("the node has exited")?, stopped, running)
    }

    /// The proxy in front of a node's cluster listener.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no proxies.
    pub fn proxy(&self, number: u8) -> Result<&Proxy> {
        self.member(number).proxy.as_ref().context("there are no proxies between the nodes")
    }

    /// The process of a running node.
    ///
    /// # Errors
    ///
    /// Fails if the node is not running.
    pub fn node(&self, number: u8) -> Result<&Node> {
        match &self.member(number).state {
            State::Running(node) => Ok(node),
            State::Paused(_) | State::Down | State::Gone => bail!("node {number} is not running"),
        }
    }

    /// A node's log file so far.
    #[must_use]
    pub fn log(&self, number: u8) -> String {
        let log = std::fs::read(self.member(number).directory.join("mtad.log"));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    /// The lines of a node's log that report a damaged file.
    #[must_use]
    pub fn damage_reports(&self, number: u8) -> Vec<String> {
        let is_report = |line: &&str| {
            let words: Vec<_> = line.split(' ').collect();
            words.windows(3).any(|three| three[0] == "damaged" && three[2] == "file")
        };
        self.log(number).lines().filter(is_report).map(str::to_owned).collect()
    }

    /// The configuration that all nodes share.
    #[must_use]
    pub fn shared(&self) -> &str {
        &self.plan.shared
    }

    /// The process id of a node.
    #[must_use]
    pub fn pid(&self, number: u8) -> Option<u32> {
        match &self.member(number).state {
            State::Running(node) | State::Paused(node) => node.pid(),
            State::Down | State::Gone => None,
        }
    }

    /// Whether a node has exited by itself. If so, it is marked as down.
    ///
    /// # Errors
    ///
    /// Fails if the node is already marked as not running.
    pub fn has_ended(&mut self, number: u8) -> Result<bool> {
        let mut node = self.take(number, State::Down)?;
        if node.ended()?.is_some() {
            return Ok(true);
        }
        self.member_mut(number).state = State::Running(node);
        Ok(false)
    }

    /// Deletes the spool of a stopped node and marks the node as permanently removed.
    ///
    /// # Errors
    ///
    /// Fails if the node is running or its files cannot be removed.
    pub fn wipe(&mut self, number: u8) -> Result<()> {
        self.wipe_spool(number)?;
        self.member_mut(number).state = State::Gone;
        Ok(())
    }

    /// Deletes the spool of a stopped node, which keeps its other files and can be restarted.
    ///
    /// # Errors
    ///
    /// As [`Cluster::wipe`].
    pub fn wipe_spool(&self, number: u8) -> Result<()> {
        let member = self.member(number);
        ensure!(matches!(member.state, State::Down), "node {number} is not down");
        Ok(std::fs::remove_dir_all(member.directory.join("spool"))?)
    }

    /// Starts a new node to replace a lost one, and returns its number.
    ///
    /// # Errors
    ///
    /// Fails if no replacement token is issued or the node does not become ready.
    pub async fn replace(&mut self, gone: u8) -> Result<u8> {
        let id = self.member(gone).id.clone();
        let token = self.mtactl_any(&["cluster", "replace", &id]).await?;
        let token = token.lines().last().context("no token for the new node")?.trim().to_owned();
        let contact = self.running().context("no node is running")?;
        self.join_with(contact, &token).await
    }

    /// Starts a node that has lost its spool and joins it again, under a new id.
    ///
    /// # Errors
    ///
    /// Fails if no join token is issued or the node does not become ready.
    pub async fn rejoin(&mut self, number: u8) -> Result<()> {
        let issue = async || self.mtactl_any(&["cluster", "token"]).await.ok();
        let token = eventually("a join token", issue).await?;
        let contact = self.member(self.running().context("no node is running")?).peer.to_string();
        self.restart_with(number, &["--join", &contact, "--token", token.trim()]).await?;
        self.learn_id(number).await
    }

    /// The last lines of all nodes' logs, for failure reports.
    #[must_use]
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for (number, member) in self.members.iter().enumerate() {
            for name in ["mtad.log", "stderr"] {
                let log = std::fs::read_to_string(member.directory.join(name)).unwrap_or_default();
                let end = last_lines(&log, 25);
                text += &format!("--- node {number} ({}), {name}:\n{end}\n", member.id);
            }
        }
        text
    }
}
