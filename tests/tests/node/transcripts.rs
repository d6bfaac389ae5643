//! Runs every transcript against the SMTP server state machine, with the client's bytes split in
//! many ways.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::MessageId;
use convoy_config::settings::{Config, SmtpUser, SourceSettings, UserMethod};
use convoy_message::address::Address;
use convoy_smtp::merge::ExpandOptions;
use convoy_smtp::reply::Reply;
use convoy_smtp::sasl;
use convoy_smtp::server::{
    Action, AuthResult, Conditions, HEADROOM_BYTES, Identity, Policy, Server, Setup, SubmitResult,
    Tls,
};
use convoy_tests::transcript::{self, Step, Transcript, grouped};

/// How the client's bytes are split.
#[derive(Clone, Copy, Debug)]
enum Cut {
    Whole,
    /// Into pieces of this many bytes.
    Every(usize),
    /// At random positions, from this seed.
    Random(u64),
}

const CUTS: [Cut; 9] = [
    Cut::Whole,
    Cut::Every(1),
    Cut::Every(2),
    Cut::Every(3),
    Cut::Every(7),
    Cut::Random(1),
    Cut::Random(2),
    Cut::Random(3),
    Cut::Random(4),
];

const ID: MessageId = MessageId(1);
const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

struct Rules(Arc<Config>);

impl Policy for Rules {
    fn is_local(&self, recipient: &Address) -> bool {
        self.0.is_local_name(&recipient.domain_key())
    }

    fn may_relay(&self, recipient: &Address, _: &SourceSettings) -> bool {
        self.0.relay_allowed(recipient.local(), &recipient.domain_key())
    }

    fn suppressed_by(&self, recipient: &Address, settings: &SourceSettings) -> Option<String> {
        let list = self.0.suppressed_by(settings, recipient.local(), &recipient.domain_key());
        list.map(str::to_owned)
    }
}

/// The server state machine with a simulated I/O driver around it.
struct Session {
    config: Arc<Config>,
    server: Server,
    now: Instant,
    input: Vec<u8>,
    output: VecDeque<String>,
    last_line: String,
    bodies: Vec<Vec<u8>>,
    refuse: Option<String>,
    handshake_due: bool,
    closed: bool,
    cut: Cut,
    random: u64,
}

impl Session {
    fn new(config: Arc<Config>, cut: Cut) -> Self {
        let now = monotonic();
        let setup = Setup {
            host_name: config.server.host_name.clone(),
            settings: config.source(CLIENT, None, None),
            policy: Arc::new(Rules(Arc::clone(&config))),
            max_body_bytes: config.server.max_bytes_in_flight,
            has_certificate: true,
            challenge_seed: 7,
        };
        let random = if let Cut::Random(seed) = cut { seed } else { 1 };
        Self {
            config,
            server: Server::new(now, setup),
            now,
            input: Vec::new(),
            output: VecDeque::new(),
            last_line: String::new(),
            bodies: Vec::new(),
            refuse: None,
            handshake_due: false,
            closed: false,
            cut,
            random,
        }
    }

    const fn piece_len(&mut self) -> usize {
        match self.cut {
            Cut::Whole => usize::MAX,
            Cut::Every(n) => n,
            Cut::Random(_) => {
                self.random ^= self.random << 13;
                self.random ^= self.random >> 7;
                self.random ^= self.random << 17;
                (self.random % 40) as usize + 1
            }
        }
    }

    fn feed(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(self.piece_len().min(bytes.len()));
            self.input.extend_from_slice(piece);
            bytes = rest;
            self.drive()?;
        }
        Ok(())
    }

    /// Runs the driver loop until the state machine needs more input.
    fn drive(&mut self) -> Result<()> {
        loop {
            while let Some(action) = self.server.poll() {
                self.act(action)?;
            }
            if self.closed || self.handshake_due {
                return Ok(());
            }
            let taken = self.server.receive(self.now, &self.input);
            ensure!(taken <= self.input.len(), "the server consumed more input than there was");
            ensure!(self.server.held_bytes() < 64 << 20, "the server holds too much memory");
            if taken == 0 {
                while let Some(action) = self.server.poll() {
                    self.act(action)?;
                }
                return Ok(());
            }
            self.input.drain(..taken);
        }
    }

    fn act(&mut self, action: Action) -> Result<()> {
        ensure!(!self.closed, "an action after the connection was closed: {action:?}");
        match action {
            Action::Log(_) => {}
            Action::Send(bytes) => {
                let text = std::str::from_utf8(&bytes).context("output is not UTF-8")?;
                let lines = text.strip_suffix("\r\n").context("output does not end in CRLF")?;
                // Transcripts omit the message id, which differs each time.
                let lines = lines.replace(&format!(" as {ID}"), "");
                for line in lines.split("\r\n") {
                    ensure!(!line.contains(char::is_control), "a control character in {line:?}");
                    self.output.push_back(line.to_owned());
                }
            }
            Action::StartTls => {
                ensure!(
                    self.input.is_empty(),
                    "plaintext input is left over from before the handshake"
                );
                self.handshake_due = true;
            }
            Action::Authenticate(credentials) => {
                let user = self.config.users.get(credentials.user());
                let proved = user.filter(|user| match &user.method {
                    UserMethod::Password(password) => credentials.prove(password),
                    UserMethod::Hash(_) | UserMethod::Certificate(_) => false,
                });
                let result = proved
                    .map_or(AuthResult::Refused, |user| AuthResult::Accepted(self.identity(user)));
                self.server.authenticated(self.now, result);
            }
            Action::Check(_) => {
                let refusal = self.refuse.take().map(|text| Reply::new(550, 7, 23, text));
                self.server.checked(self.now, refusal);
            }
            Action::Submit(incoming) => {
                let result = match self.refuse.take() {
                    Some(text) => SubmitResult::Refused(Reply::new(451, 3, 0, text)),
                    None => {
                        self.bodies.push(incoming.body[HEADROOM_BYTES..].to_vec());
                        SubmitResult::Accepted(ID)
                    }
                };
                self.server.submitted(self.now, result);
            }
            Action::SubmitMerge(batch) => {
                let result = match self.refuse.take() {
                    Some(text) => SubmitResult::Refused(Reply::new(451, 3, 0, text)),
                    None => {
                        let expands_undefined = self.config.server.mailmerge_expands_undefined;
                        let terms = ExpandOptions { date: "today".to_owned(), expands_undefined };
                        for one in &batch.recipients {
                            let body = batch.message(one, &terms, 0).body;
                            self.bodies.push(body[HEADROOM_BYTES..].to_vec());
                        }
                        SubmitResult::Accepted(ID)
                    }
                };
                self.server.submitted(self.now, result);
            }
            Action::Close => self.closed = true,
        }
        Ok(())
    }

    fn identity(&self, user: &SmtpUser) -> Identity {
        let settings = self.config.source(CLIENT, None, Some(user));
        Identity { user: user.name.clone(), settings }
    }

    fn start_tls(&mut self, user: Option<&str>) -> Result<()> {
        ensure!(self.handshake_due, "the server does not expect a handshake");
        self.handshake_due = false;
        let certificate_user = match user {
            Some(name) => {
                let user = self.config.users.get(name).context("no such user")?;
                Some(self.identity(user))
            }
            None => None,
        };
        let tls = Tls {
            protocol: "TLSv1.3".to_owned(),
            cipher: "TLS_AES_256_GCM_SHA384".to_owned(),
            client_certificate: None,
            certificate_user,
        };
        self.server.tls_started(self.now, tls);
        self.drive()
    }

    fn expect(&mut self, good: impl Fn(&str) -> bool, wanted: &str) -> Result<()> {
        let line = self.output.pop_front();
        let line = line.with_context(|| format!("no reply; expected {wanted:?}"))?;
        ensure!(good(&line), "got {line:?}; expected {wanted:?}");
        self.last_line = line;
        Ok(())
    }

    fn run(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Client(bytes) => self.feed(bytes)?,
            Step::Server(text) => self.expect(|line| line == text, text)?,
            Step::ServerPattern(pattern) => {
                let pattern = regex::Regex::new(pattern)?;
                self.expect(|line| pattern.is_match(line), pattern.as_str())?;
            }
            Step::Early => bail!("@early must be the first step"),
            Step::Tls(user) => self.start_tls(user.as_deref())?,
            Step::CramMd5 { user, password } => {
                let challenge = self.last_line.strip_prefix("334 ").context("no challenge")?;
                let challenge = sasl::decode(challenge).context("not base64")?;
                let challenge = std::str::from_utf8(&challenge)?;
                let digest = sasl::cram_md5_digest(password, challenge);
                let response = sasl::encode(&format!("{user} {digest}"));
                self.feed(format!("{response}\r\n").as_bytes())?;
            }
            Step::Messages(count) => {
                ensure!(self.bodies.len() == *count, "{} messages were stored", self.bodies.len());
            }
            Step::Body(text) => {
                let last = self.bodies.last().context("no message was stored")?;
                ensure!(last == text, "stored {:?}", String::from_utf8_lossy(last));
            }
            Step::Closed => {
                ensure!(self.output.is_empty(), "unexpected extra replies: {:?}", self.output);
                ensure!(self.closed, "the connection is still open");
            }
            Step::Wait(seconds) => {
                self.now += Duration::from_secs(*seconds);
                if self.server.deadline().is_some_and(|deadline| deadline <= self.now) {
                    self.server.timed_out();
                }
                self.drive()?;
            }
            Step::Overload(overloaded) => {
                let conditions =
                    Conditions { overloaded: *overloaded, handshakes_exhausted: *overloaded };
                self.server.set_conditions(conditions);
            }
            Step::Shed => self.server.shed(),
            Step::Refuse(text) => self.refuse = Some(text.clone()),
            Step::Drain => {
                self.server.drain();
                self.drive()?;
            }
        }
        Ok(())
    }
}

fn run(transcript: &Transcript, cut: Cut) -> Result<()> {
    let config = match Config::from_text(&format!("host-name mx.example\n{}", transcript.config)) {
        Ok(config) => Arc::new(config),
        Err(errors) => bail!("{}: {errors:?}", transcript.name),
    };
    let mut session = Session::new(config, cut);
    let mut steps = grouped(&transcript.steps);
    if steps.first().is_some_and(|(_, step)| *step == Step::Early) {
        steps.remove(0);
    } else {
        session.server.greet(session.now);
        session.drive()?;
    }
    for (n, step) in steps {
        let at = || format!("{}:{n}, cut {cut:?}", transcript.name);
        session.run(&step).with_context(at)?;
    }
    ensure!(
        session.output.is_empty(),
        "{}: unexpected extra replies: {:?}",
        transcript.name,
        session.output
    );
    Ok(())
}

#[test]
fn the_state_machine_follows_the_transcripts() -> Result<()> {
    let transcripts = transcript::all()?;
    ensure!(transcripts.len() > 30, "only {} transcripts were found", transcripts.len());
    let failure = |transcript: &Transcript| {
        let cuts = if transcript.once { &CUTS[..1] } else { &CUTS[..] };
        let failure = cuts.iter().find_map(|cut| run(transcript, *cut).err())?;
        Some(format!("{failure:#}"))
    };
    let failures: Vec<String> = transcripts.iter().filter_map(failure).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
