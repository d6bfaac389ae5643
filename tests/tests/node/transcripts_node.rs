//! Runs the transcripts against real nodes, with sockets, TLS handshakes and delivered messages.
//!
//! Transcripts that control the clock or the store's results run only against the state machine.
//! Transcripts with the same configuration share a node, which delivers everything that it accepts
//! into files.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use convoy_base::id::MessageId;
use convoy_smtp::sasl;
use convoy_tests::certificates::{self, TestCa};
use convoy_tests::client::Stream;
use convoy_tests::node::{Node, base_config, eventually};
use convoy_tests::transcript::{self, Step, Transcript, grouped};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The number of nodes that run concurrently.
const PARALLEL: usize = 4;
/// The timeout for a reply. Replies to failed authentications are delayed for seconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of attempts for an `@early` step. The step is a race: the server checks for input
/// before it sends its greeting, and the client's bytes must have arrived by then.
const EARLY_ATTEMPTS: usize = 200;
const ACCEPTED: &str = "250 2.6.0 message received";

/// A node and the messages that it has accepted.
struct Fixture {
    node: Node,
    authority: TestCa,
    robot: certificates::Identity,
    accepted: usize,
    known: HashSet<PathBuf>,
}

struct Session {
    stream: BufReader<Box<dyn Stream>>,
    piece_len: usize,
    last_line: String,
    accepted: usize,
    closed: bool,
}

impl Fixture {
    async fn start(directory: &Path, config: &str) -> Result<Self> {
        let authority = TestCa::new("transcripts")?;
        let robot = authority.issue(&["robot"])?;
        let robot_path = robot.write(&directory.join("robot.pem"))?;
        let server_path = directory.join("server.pem");
        authority.issue(&["mx.example"])?.write(&server_path)?;
        let config = config.replace("/nonexistent/robot.pem", &robot_path.display().to_string());
        let base = base_config(directory).replace("mta.example", "mx.example");
        let text = format!(
            "{base}smtp-listener 127.0.0.1:0\nsmtp-server-tls-certificate {}\n{config}\
             <source 127.0.0.1>\n add-received-header no\n add-date-header no\n \
             add-message-id-header no\n</source>\n\
             <domain *>\n type file\n file-destination {}/out\n file-format newfile-plain\n\
             </domain>\n<acct-file acct.csv>\n</acct-file>\n",
            server_path.display(),
            directory.display(),
        );
        std::fs::write(directory.join("config"), text)?;
        let node = Node::restart(directory).await?;
        Ok(Self { node, authority, robot, accepted: 0, known: HashSet::new() })
    }

    /// The delivered files, one per recipient. Their names start with the message id.
    fn files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.node.directory.join("out")).into_iter().flatten();
        let paths = entries.flatten().map(|entry| entry.path());
        // Files whose name starts with a dot are still being written.
        let whole = |path: &PathBuf| {
            !path.file_name().unwrap_or_default().to_string_lossy().starts_with('.')
        };
        paths.filter(whole).collect()
    }

    fn messages(&self) -> usize {
        let id = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            name.split('-').next().unwrap_or_default().to_owned()
        };
        self.files().iter().map(id).collect::<HashSet<_>>().len()
    }

    async fn settled(&self, accepted: usize) -> Result<()> {
        let what = format!("{accepted} messages");
        eventually(&what, async || (self.messages() >= accepted).then_some(())).await?;
        let texts: Vec<_> = self.files().iter().filter_map(|p| std::fs::read(p).ok()).collect();
        let shown = || String::from_utf8_lossy(&texts.join(&b"\n---\n"[..])).into_owned();
        ensure!(self.messages() == accepted, "expected {accepted} messages:\n{}", shown());
        Ok(())
    }

    async fn run(&mut self, transcript: &Transcript, piece_len: usize) -> Result<()> {
        let address = self.node.listeners[0];
        let mut steps = &transcript.steps[..];
        let mut session = match steps {
            [(_, Step::Early), (_, Step::Client(bytes)), (_, Step::Server(answer)), rest @ ..] => {
                steps = rest;
                Session::early(address, bytes, answer).await?
            }
            _ => Session::new(TcpStream::connect(address).await?, piece_len)?,
        };
        for (n, step) in grouped(steps) {
            let at = || format!("{}:{n}, pieces of {piece_len}", transcript.name);
            self.step(&mut session, &step).await.with_context(at)?;
        }
        self.accepted += session.accepted;
        session.end().await.with_context(|| transcript.name.clone())
    }

    async fn step(&mut self, session: &mut Session, step: &Step) -> Result<()> {
        match step {
            Step::Client(bytes) => session.send(bytes).await,
            Step::Server(text) => {
                let line = session.line().await?;
                ensure!(line == *text, "got {line:?}; expected {text:?}");
                Ok(())
            }
            Step::ServerPattern(pattern) => {
                let line = session.line().await?;
                let good = regex::Regex::new(pattern)?.is_match(&line);
                ensure!(good, "got {line:?}; expected {pattern:?}");
                Ok(())
            }
            Step::Tls(user) => {
                let identity = user.as_ref().map(|_| &self.robot);
                session.start_tls(&self.authority, identity).await
            }
            Step::CramMd5 { user, password } => {
                let challenge = session.last_line.strip_prefix("334 ").context("no challenge")?;
                let challenge = sasl::decode(challenge).context("not base64")?;
                let digest = sasl::cram_md5_digest(password, std::str::from_utf8(&challenge)?);
                let response = sasl::encode(&format!("{user} {digest}"));
                session.send(format!("{response}\r\n").as_bytes()).await
            }
            Step::Messages(count) => {
                ensure!(session.accepted == *count, "{} were accepted", session.accepted);
                self.settled(self.accepted + count).await
            }
            Step::Body(text) => {
                self.settled(self.accepted + session.accepted).await?;
                let mut fresh = self.files();
                fresh.retain(|path| self.known.insert(path.clone()));
                let bodies: Vec<_> = fresh.iter().filter_map(|p| std::fs::read(p).ok()).collect();
                let lossy = |body: &Vec<u8>| String::from_utf8_lossy(body).into_owned();
                let shown: Vec<String> = bodies.iter().map(lossy).collect();
                ensure!(bodies.contains(text), "stored {shown:?}");
                Ok(())
            }
            Step::Closed => session.expect_close().await,
            Step::Early => bail!("@early must be followed by a line and its reply"),
            Step::Wait(_) | Step::Overload(_) | Step::Shed | Step::Refuse(_) | Step::Drain => {
                bail!("this step needs the simulated server")
            }
        }
    }
}

impl Session {
    fn new(stream: TcpStream, piece_len: usize) -> Result<Self> {
        stream.set_nodelay(true)?;
        let stream = BufReader::new(Box::new(stream) as Box<dyn Stream>);
        let last_line = String::new();
        Ok(Self { stream, piece_len, last_line, accepted: 0, closed: false })
    }

    /// Sends bytes before the server's greeting. This is a race, so it may take several attempts.
    async fn early(address: SocketAddr, bytes: &[u8], answer: &str) -> Result<Self> {
        for _ in 0..EARLY_ATTEMPTS {
            let mut stream = std::net::TcpStream::connect(address)?;
            std::io::Write::write_all(&mut stream, bytes)?;
            stream.set_nonblocking(true)?;
            let mut session = Self::new(TcpStream::from_std(stream)?, usize::MAX)?;
            let line = session.line().await?;
            if line == answer {
                return Ok(session);
            }
            ensure!(line.starts_with("220 "), "got {line:?}; expected {answer:?}");
        }
        bail!("the client's bytes never arrived before the greeting")
    }

    /// Sends bytes in pieces. Write errors are ignored, because the server may have closed the
    /// connection.
    async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        for piece in bytes.chunks(self.piece_len) {
            let sent = async {
                self.stream.write_all(piece).await?;
                self.stream.flush().await
            };
            match tokio::time::timeout(REPLY_TIMEOUT, sent)
                .await
                .context("timed out writing to the server")?
            {
                Ok(()) => {}
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        let read = self.stream.read_line(&mut line);
        let read = tokio::time::timeout(REPLY_TIMEOUT, read)
            .await
            .context("timed out waiting for a reply")??;
        ensure!(read > 0, "the connection was closed");
        let line = line.strip_suffix("\r\n").context("a line without CRLF")?;
        ensure!(!line.contains(char::is_control), "a control character in {line:?}");
        // The message id differs in every run, so the transcripts omit it.
        let line = match line.strip_prefix(ACCEPTED).and_then(|rest| rest.strip_prefix(" as ")) {
            Some(id) => {
                id.parse::<MessageId>().with_context(|| line.to_owned())?;
                self.accepted += 1;
                ACCEPTED
            }
            None => line,
        };
        line.clone_into(&mut self.last_line);
        Ok(line.to_owned())
    }

    async fn start_tls(
        &mut self,
        authority: &TestCa,
        identity: Option<&certificates::Identity>,
    ) -> Result<()> {
        ensure!(self.stream.buffer().is_empty(), "unexpected data before the handshake");
        let (unused, _) = tokio::io::duplex(1);
        let unused = BufReader::new(Box::new(unused) as Box<dyn Stream>);
        let inner = std::mem::replace(&mut self.stream, unused).into_inner();
        let config = match identity {
            None => certificates::client_config(&authority.pem())?,
            Some(identity) => identity.client_config(&authority.pem())?,
        };
        let name = rustls::pki_types::ServerName::try_from("mx.example")?;
        let handshake = TlsConnector::from(config).connect(name, inner);
        let stream = tokio::time::timeout(REPLY_TIMEOUT, handshake)
            .await
            .context("the handshake timed out")??;
        self.stream = BufReader::new(Box::new(stream));
        Ok(())
    }

    async fn expect_close(&mut self) -> Result<()> {
        let mut rest = Vec::new();
        let read = self.stream.read_to_end(&mut rest);
        // A reset also counts as a close. It happens when the server closes with unread input.
        let _ = tokio::time::timeout(REPLY_TIMEOUT, read)
            .await
            .context("the connection is still open")?;
        ensure!(rest.is_empty(), "unexpected extra replies: {:?}", String::from_utf8_lossy(&rest));
        self.closed = true;
        Ok(())
    }

    /// Closes the connection, and checks that the server sent nothing beyond the transcript.
    async fn end(mut self) -> Result<()> {
        if self.closed {
            return Ok(());
        }
        // This fails if the server closed the connection first.
        let _ = self.stream.shutdown().await;
        self.expect_close().await
    }
}

/// Whether a transcript has many failed authentications. The server delays each of these replies,
/// so such a transcript is run only once.
fn is_held_back(transcript: &Transcript) -> bool {
    let failed = |step: &Step| matches!(step, Step::Server(text) if text.starts_with("535 "));
    transcript.steps.iter().filter(|(_, step)| failed(step)).count() > 3
}

/// Runs all transcripts of one configuration, and returns the failures.
async fn play(config: String, transcripts: Vec<Transcript>) -> Result<Vec<String>> {
    let directory = TempDir::new()?;
    let mut fixture = Fixture::start(directory.path(), &config).await?;
    let mut failures = Vec::new();
    for transcript in transcripts {
        let once = transcript.once || is_held_back(&transcript);
        let cuts: &[usize] = if once { &[usize::MAX] } else { &[usize::MAX, 5] };
        for cut in cuts {
            if let Err(failure) = fixture.run(&transcript, *cut).await {
                failures.push(format!("{failure:#}"));
                break;
            }
        }
    }
    if failures.is_empty() {
        let names = || format!("at the end of {}", config.trim());
        fixture.settled(fixture.accepted).await.with_context(names)?;
        let Fixture { node, .. } = fixture;
        node.stop().await?;
    }
    Ok(failures)
}

async fn play_all(by_config: BTreeMap<String, Vec<Transcript>>) -> Result<Vec<String>> {
    let mut running = tokio::task::JoinSet::new();
    let mut failures = Vec::new();
    for (config, transcripts) in by_config {
        if running.len() == PARALLEL {
            failures.extend(running.join_next().await.context("no node ran")???);
        }
        running.spawn_local(play(config, transcripts));
    }
    while let Some(ended) = running.join_next().await {
        failures.extend(ended??);
    }
    Ok(failures)
}

#[tokio::test]
async fn a_node_follows_the_transcripts() -> Result<()> {
    let mut transcripts = transcript::all()?;
    transcripts.retain(|transcript| !transcript.needs_simulation());
    ensure!(transcripts.len() > 60, "only {} transcripts were found", transcripts.len());
    let mut by_config: BTreeMap<String, Vec<Transcript>> = BTreeMap::new();
    for transcript in transcripts {
        by_config.entry(transcript.config.clone()).or_default().push(transcript);
    }
    let failures = tokio::task::LocalSet::new().run_until(play_all(by_config)).await?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
