//! The archived spools of the releases: the mail that each of them has, how a release writes it,
//! and how this tree delivers it.

mod _17935785;
mod _57e3dcac;
mod _5d97e881;
mod a9beaba4;
mod ad9c135;
mod club;
mod customers;
mod f4054414;
mod guild;
mod recovery;
mod shop;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::client::submit;
use convoy_tests::node::{Launch, Node, eventually, mtactl_as};
use convoy_tests::programs::{free_port, run};
use convoy_tests::shim::{Control, Shim};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::{rows, test_message};

use crate::customer::Access;
use crate::{customer, release_program, shaping};

/// The time to which the wall clock is set on the node that writes the fixture: 2024-01-01. With a
/// date so far in the past, the fixture's certificate has already expired and its mail is already
/// years old, so the test's behaviour does not change over time.
const WRITTEN_AT_MS: i64 = 1_704_067_200_000;
/// The number of messages in the fixture. The first half is written before a restart, which moves
/// it from the write-ahead log to table and blob files.
const MESSAGES: u32 = 60;
/// The id of the message whose body is stored in several chunks.
const LARGE: u32 = 1;
const LARGE_BYTES: usize = 3 << 20;

/// The state of a message when the fixture was archived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MessageState {
    Delivered,
    InPausedQueue,
    InPausedJob,
    Held,
    Deferred,
}

impl MessageState {
    const fn of(id: u32) -> Self {
        [Self::Delivered, Self::InPausedQueue, Self::InPausedJob, Self::Held, Self::Deferred]
            [id as usize % 5]
    }
}

fn recipient(id: u32) -> String {
    let domain = match MessageState::of(id) {
        MessageState::Delivered => "delivered",
        MessageState::InPausedQueue => "paused",
        MessageState::InPausedJob => "job",
        MessageState::Held => "held",
        MessageState::Deferred => "deferred",
    };
    format!("user{id}@{domain}.example")
}

fn recipients(states: &[MessageState]) -> BTreeSet<String> {
    (0..MESSAGES).filter(|id| states.contains(&MessageState::of(*id))).map(recipient).collect()
}

fn text(id: u32) -> String {
    let size = if id == LARGE { LARGE_BYTES } else { [100, 2_000, 9_000][id as usize % 3] };
    test_message::text(id, size)
}

/// Writes the node-local configuration. All other settings are pushed.
fn write_own_config(directory: &Path, more: &str) -> Result<()> {
    let config = format!(
        "spool spool\nlog-file mtad.log\nadmin-socket mtad.sock\nhost-name mta.example\n\
         queue-partitions 2\nsmtp-listener 127.0.0.1:0\ncluster-listener 127.0.0.1:{}\n{more}",
        free_port()?
    );
    Ok(std::fs::write(directory.join("config"), config)?)
}

/// The shared configuration. Mail bounces only after a hundred years.
fn shared_config(port: u16) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n max-smtp-out 7\n bounce-after 36500d\n\
         </domain>\n<acct-file acct.csv>\n records d, b, t\n</acct-file>\n"
    )
}

/// Waits until exactly these recipients have a row of this type, and fails on a duplicate row. The
/// rows of customers are left out.
async fn wait_for_rows(node: &Node, kind: &str, expected: &BTreeSet<String>) -> Result<()> {
    let what = format!("{} rows of type {kind}", expected.len());
    let found = eventually(&what, async || {
        let rows = rows::read(&node.directory, "acct").ok()?.into_iter();
        let rows = rows.filter(|row| row["type"] == kind).map(|row| row["rcpt"].clone());
        let rows = rows.filter(|to| !to.ends_with(customer::TLD));
        Some(rows.collect::<Vec<_>>()).filter(|rows| expected.iter().all(|to| rows.contains(to)))
    });
    let mut found = found.await.with_context(|| node.log())?;
    found.sort();
    assert_eq!(found, Vec::from_iter(expected.iter().cloned()));
    Ok(())
}

/// How to start a node whose wall clock begins at this time.
fn launch_at(directory: &Path, time_ms: i64) -> Result<Launch> {
    let environment = Shim::build(directory)?.environment(directory)?;
    Control::of(directory)?.shift_wall(time_ms - i64::try_from(Timestamp::now().0)?)?;
    Ok(Launch { directory: directory.into(), environment, ..Launch::default() })
}

/// A node of a release that writes a fixture.
struct Writer {
    node: Node,
    launch: Launch,
    /// The receiver must run for as long as the node does.
    _sink: Sink,
}

impl Writer {
    /// Starts a cluster of one node, with these additions to its own and the shared configuration.
    async fn start(directory: &Path, own: &str, shared: &str) -> Result<Self> {
        let behaviour = Behaviour::new(Tls::NotOffered).answering("deferred", "450 4.2.0 later");
        let sink = Sink::start(guild::refusing(shaping::throttling(behaviour))).await?;
        let program = Some(release_program("mtad")?);
        let launch = Launch { program, ..launch_at(directory, WRITTEN_AT_MS)? };
        write_own_config(directory, own)?;
        let path = directory.join("cluster.conf");
        std::fs::write(&path, shared_config(sink.address.port()) + shared)?;

        let writer = Self { node: Node::launch(&launch).await?, launch, _sink: sink };
        writer.mtactl(&["cluster", "init"]).await?;
        writer.mtactl(&["config", "push", &path.display().to_string()]).await?;
        for words in [["queue", "paused.example/*"], ["queue", "held.example/*"], ["job", "spring"]]
        {
            writer.mtactl(&["pause", words[0], words[1]]).await?;
        }
        Ok(writer)
    }

    async fn mtactl(&self, arguments: &[&str]) -> Result<String> {
        mtactl_as(&release_program("mtactl")?, &self.node.directory, arguments).await
    }

    async fn submit(&self, ids: Range<u32>) -> Result<()> {
        for id in ids {
            let is_in_job = MessageState::of(id) == MessageState::InPausedJob;
            let job = if is_in_job { "x-job: spring\r\n" } else { "" };
            submit(self.node.listeners[0], &[&recipient(id)], &format!("{job}{}", text(id)))
                .await?;
        }
        Ok(())
    }

    /// Submits all messages, with a restart in between, and brings each into its [`MessageState`].
    async fn queue_mail(mut self) -> Result<Self> {
        self.submit(0..MESSAGES / 2).await?;
        self.node.stop().await?;
        self.node = Node::launch(&self.launch).await?;
        self.submit(MESSAGES / 2..MESSAGES).await?;
        self.mtactl(&["list", "--queue", "held.example/*", "--hold"]).await?;
        self.mtactl(&["resume", "queue", "held.example/*"]).await?;
        wait_for_rows(&self.node, "d", &recipients(&[MessageState::Delivered])).await?;
        wait_for_rows(&self.node, "t", &recipients(&[MessageState::Deferred])).await?;
        // Pause these queues in the fixture. Otherwise, a test that opens the fixture later would
        // connect to the old receiver's port, which that test does not own.
        for queue in ["deferred.example/*", "job.example/*"] {
            self.mtactl(&["pause", "queue", queue]).await?;
        }
        Ok(self)
    }

    /// Stops the node, and archives its spool, its accounting files and the files `more`.
    async fn archive(self, fixture: &str, more: &[&str]) -> Result<()> {
        self.node.stop().await?;
        let pack = "(cd \"$1\" && shift 2 && XZ_OPT=-2 tar --create --xz --file - --owner 0 \
                    --group 0 --sort name --exclude 'LOG*' spool acct*.csv \"$@\") > \"$2\"";
        let directory = self.launch.directory.display().to_string();
        run("sh", &[&["-c", pack, "sh", &directory, fixture], more].concat()).await.map(drop)
    }
}

/// Unpacks a fixture and starts this tree's `mtad` on it, with `own` added to its own configuration.
/// The path of a fixture is relative to the crate's directory, in which tests run.
async fn open(fixture: &str, directory: &Path, own: &str) -> Result<(Node, Sink)> {
    open_with(fixture, &Launch { directory: directory.into(), ..Launch::default() }, own).await
}

async fn open_with(fixture: &str, launch: &Launch, own: &str) -> Result<(Node, Sink)> {
    let directory = &launch.directory;
    let sink = Sink::start(guild::refusing(Behaviour::new(Tls::NotOffered))).await?;
    let into = directory.display().to_string();
    // With its recorded modification time, the accounting file would expire once it is rotated.
    let extract = ["--extract", "--touch", "--no-same-owner", "--file", fixture, "-C", &into];
    run("tar", &extract).await?;
    write_own_config(directory, own)?;
    let node = Node::launch(launch).await?;
    redirect(&node, &sink).await?;
    Ok((node, sink))
}

/// Pushes the stored configuration again, with only the port of the receiver changed.
async fn redirect(node: &Node, sink: &Sink) -> Result<()> {
    let stored = node.mtactl(&["config", "show", "--secrets"]).await?;
    let port = regex::Regex::new(r"\]:\d+")?;
    let text = port.replace(&stored, format!("]:{}", sink.address.port()));
    ensure!(
        text.contains(&shared_config(sink.address.port())),
        "the stored configuration is not the expected one: {stored}"
    );
    let path = node.directory.join("cluster.conf");
    std::fs::write(&path, text.as_bytes())?;
    node.mtactl(&["config", "push", &path.display().to_string()]).await.map(drop)
}

/// Replaces a text in the configuration that was last pushed, and pushes the result.
async fn edit_config(node: &Access<'_>, from: &str, to: &str) -> Result<()> {
    let path = node.files.join("cluster.conf");
    let config = std::fs::read_to_string(&path)?;
    ensure!(config.contains(from), "the configuration lacks {from}");
    std::fs::write(&path, config.replace(from, to))?;
    node.mtactl(&["config", "push", &path.display().to_string()]).await.map(drop)
}

/// Ends each pause and hold of [`Writer::queue_mail`], and checks the mail that arrives.
async fn deliver_mail(node: &Node, sink: &Sink) -> Result<()> {
    node.mtactl(&["resume", "queue", "job.example/*"]).await?;

    // Each step must deliver only its own messages, which shows that every pause and hold was
    // preserved.
    let mut done = vec![MessageState::Delivered];
    wait_for_rows(node, "d", &recipients(&done)).await?;
    for (state, command) in [
        (MessageState::InPausedQueue, &["resume", "queue", "paused.example/*"][..]),
        (MessageState::InPausedJob, &["resume", "job", "spring"]),
        (MessageState::Held, &["list", "--queue", "held.example/*", "--release"]),
        (MessageState::Deferred, &["resume", "queue", "deferred.example/*"]),
    ] {
        node.mtactl(command).await?;
        done.push(state);
        wait_for_rows(node, "d", &recipients(&done)).await?;
    }
    wait_for_rows(node, "t", &recipients(&[MessageState::Deferred])).await?;
    check_received(sink)
}

/// Checks that the receiver has exactly the messages that were queued in the fixture. The mail of
/// customers is left out.
fn check_received(sink: &Sink) -> Result<()> {
    let mut messages = sink.messages();
    messages.retain(|message| !message.recipients[0].contains(customer::TLD));
    let by_recipient: BTreeMap<_, _> = messages.iter().map(|m| (&m.recipients[0], m)).collect();
    let queued: Vec<u32> =
        (0..MESSAGES).filter(|id| MessageState::of(*id) != MessageState::Delivered).collect();
    assert_eq!(messages.len(), queued.len());
    for id in queued {
        let message = by_recipient.get(&format!("<{}>", recipient(id)));
        let is_intact = message.is_some_and(|message| message.data.ends_with(text(id).as_bytes()));
        ensure!(is_intact, "message {id} is missing or corrupted");
    }
    Ok(())
}

/// Checks that the store is consistent and undamaged, and stops the node.
async fn close(node: Node) -> Result<()> {
    node.mtactl(&["audit"]).await?;
    ensure!(!node.log().contains(" damaged "), "{}", node.log());
    node.stop().await
}
