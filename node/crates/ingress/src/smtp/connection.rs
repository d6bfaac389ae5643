//! An inbound SMTP connection: the socket, TLS, and the loop that drives the server state machine.
//!
//! This module owns the buffers and timers and contains no SMTP logic. The session runs in the
//! context of its `actor`.

mod actor;
mod login;
mod memory;
mod slot;
mod stream;
mod submit;

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::{Buf, BufMut, BytesMut};
use convoy_base::clock::lazy_timer::{LazyTimer, lazy_timeout};
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::fair_share::{GRACE, Party, Slot};
use convoy_config::settings::Config;
use convoy_smtp::server::{Action, Identity, LogLine, MIN_BUFFER_BYTES, Server, Setup, Tls};
use convoy_tls::cert::summary;
use convoy_tls::connector::verify::Verdict;
use convoy_tls::suite::openssl_names::Negotiated;
use futures_util::FutureExt;
use rustls::HandshakeKind;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::sleep_until;
use tokio_rustls::server::TlsStream;
use tracing::info;

use self::actor::{ConnectionActor, Orders};
use self::stream::{ClientStream, Socket};
use crate::accepted::{AcceptedConnection, ListenerState};
use crate::address_watch::{AddressEvent, AddressWatch, FIRST_MESSAGE_WAIT};
use crate::admission::ByteLease;
use crate::admission::bytes::Class;
use crate::admission::connections::ConnectionSlot;
use crate::context::{IngressContext, Unconfirmed};
use crate::filter::TlsNames;
use crate::policy::auth::{self, StoredUser};
use crate::policy::relay::RelayRules;
use crate::policy::sender_checks::CheckResults;
use crate::proxy_protocol::Endpoints;
use crate::tls_handshake;

/// The connection is closed if the client does not read its replies for this long.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time for which reading a message is paused so that other messages can complete. This is
/// well below the three minutes that clients wait for a write to complete (RFC 5321 4.5.3.2.5).
const MAX_THROTTLE: Duration = Duration::from_secs(30);
/// How long a connection that is to end may be idle after a message, so that the client can `QUIT`.
const QUIT_WAIT: Duration = Duration::from_millis(500);
/// Maximum input that has been read but not yet consumed by the state machine.
pub(crate) const MAX_BUFFERED_BYTES: usize = 32 * 1024;
/// Bytes requested per read, except in the middle of message data.
pub(crate) const READ_BYTES: usize = 16 * 1024;
/// Size of the read buffer between the socket and the TLS layer. The TLS library reads 4 KiB at a
/// time, so without a buffer most messages would take several system calls, and a large one a
/// thousand.
const RECORD_BYTES: usize = 32 * 1024;
/// Buffered replies are flushed when they reach this size.
pub(crate) const MAX_UNSENT_BYTES: usize = 16 * 1024;
/// Limits on the time and bytes spent discarding input after the last reply. Closing a socket with
/// unread data causes a TCP reset, which could make the client lose that reply.
const LINGER: Duration = Duration::from_secs(1);
const MAX_LINGER_BYTES: usize = 256 * 1024;

const _: () = assert!(MAX_BUFFERED_BYTES > MIN_BUFFER_BYTES);

/// Why the session on one stream (plaintext or TLS) ended.
enum SessionEnd {
    /// The state machine closed the session.
    Closed,
    /// The connection was lost.
    Lost,
    /// The client is waiting for the STARTTLS handshake.
    StartTls,
}

/// The outcome of one step of the connection loop.
enum Step {
    Continue,
    End(SessionEnd),
}

struct Connection {
    shared: Arc<IngressContext>,
    config: Arc<Config>,
    listener: Arc<ListenerState>,
    current_listener: Arc<ArcSwap<ListenerState>>,
    number: u64,
    client: IpAddr,
    client_port: u16,
    local: SocketAddr,
    tls_names: TlsNames,
    /// Watches the socket's own address, which differs from `local` behind a proxy.
    address: AddressWatch,
    slot: Arc<ConnectionSlot>,
    server: Server,
    /// The replicated user that the client has logged in as.
    stored_user: Option<StoredUser>,
    orders: Rc<Orders>,
    /// Whether the session is to end, because the node or its address is leaving.
    is_winding_down: bool,
    /// When the session last began to wait for input.
    idle_since: Option<Instant>,
    timer: LazyTimer,
    input: BytesMut,
    output: BytesMut,
    lease: ByteLease,
    /// The last stored message, while the client may not have seen its `250`.
    unconfirmed: Option<Unconfirmed>,
    /// The results of the sender checks for the current message.
    findings: CheckResults,
    received_bytes: u64,
    sent_bytes: u64,
}

/// Starts the actor of a connection on this thread.
pub(crate) fn start(shared: Arc<IngressContext>, accepted: AcceptedConnection) {
    ConnectionActor::start_with(Arc::clone(&shared), |number, orders| {
        serve(shared, accepted, (number, orders))
    });
}

/// Serves a client until the connection ends.
async fn serve(
    shared: Arc<IngressContext>,
    accepted: AcceptedConnection,
    actor: (u64, Rc<Orders>),
) {
    let AcceptedConnection { stream, ends, listener: _, current_listener: place, slot } = accepted;
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    // Replies are short and the client waits for them, so disable Nagle's algorithm. If this fails
    // the socket still works, only more slowly.
    let _ = stream.set_nodelay(true);
    let Ok(local) = stream.local_addr() else { return };
    let address = AddressWatch::new(&shared, local.ip());
    let has_spoken = has_early_input(&stream);
    let mut connection = Connection::new(shared, place, ends, address, Arc::clone(&slot), actor);
    let log = connection.server.settings().log_connections;
    let number = connection.number;
    let Endpoints { client, local, proxy, .. } = ends;
    if log {
        let by = proxy.map(|proxy| format!(" by proxy {proxy}")).unwrap_or_default();
        info!("({number}) connection from {client}{by} on {local}");
    }
    tokio::select! {
        biased;
        () = connection.run(stream, has_spoken) => {}
        // The session gives way by itself, unless it waits for something other than input.
        () = slot.overdue(GRACE + LINGER) => {}
    }
    if let Some(lost) = connection.unconfirmed.take() {
        connection.shared.remember(lost);
    }
    if log {
        let (received, sent) = (connection.received_bytes, connection.sent_bytes);
        info!("({number}) closed {client} in={received} out={sent}");
    }
}

/// Waits for a write to a client that is slow to read its replies.
async fn finish_write(
    write: impl Future<Output = io::Result<()>>,
    lease: &ByteLease,
) -> io::Result<()> {
    tokio::select! {
        biased;
        written = lazy_timeout(WRITE_TIMEOUT, write) => written?,
        // A client must not keep memory that is needed by leaving its replies unread.
        () = lease.revoked() => Err(io::ErrorKind::OutOfMemory.into()),
    }
}

/// Whether the client has already sent data. This peeks at the socket directly, because the async
/// runtime may not have polled it yet.
fn has_early_input(stream: &TcpStream) -> bool {
    matches!(SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]), Ok(1))
}

impl Connection {
    fn new(
        shared: Arc<IngressContext>,
        place: Arc<ArcSwap<ListenerState>>,
        ends: Endpoints,
        address: AddressWatch,
        slot: Arc<ConnectionSlot>,
        (number, orders): (u64, Rc<Orders>),
    ) -> Self {
        let Endpoints { client, client_port, local, proxy: _ } = ends;
        let (config, listener) = (shared.config.load_full(), place.load_full());
        let setup = setup(&shared, &config, &listener, client);
        let mut server = Server::new(monotonic(), setup);
        server.set_password_forms(shared.logins.password_forms(&config));
        Self {
            number,
            client,
            client_port,
            local,
            tls_names: TlsNames::default(),
            address,
            slot,
            server: server.with_gate(shared.clone()),
            stored_user: None,
            orders,
            is_winding_down: false,
            idle_since: None,
            timer: LazyTimer::default(),
            input: BytesMut::new(),
            output: BytesMut::new(),
            lease: shared.admission.bytes.lease(Party::address(client), Class::Untrusted),
            unconfirmed: None,
            findings: CheckResults::default(),
            received_bytes: 0,
            sent_bytes: 0,
            shared,
            config,
            listener,
            current_listener: place,
        }
    }

    async fn run(&mut self, mut stream: TcpStream, has_spoken: bool) {
        if self.listener.settings.immediate_tls {
            let Some((mut stream, tls)) = self.handshake(stream).await else { return };
            self.server.tls_from_start(monotonic(), tls);
            let end = self.start_session(&mut stream, false).await;
            return self.finish(&mut stream, end).await;
        }
        match self.start_session(&mut stream, has_spoken).await {
            SessionEnd::StartTls => {
                let Some((mut stream, tls)) = self.handshake(stream).await else { return };
                self.server.tls_started(monotonic(), tls);
                let end = self.drive(&mut stream).await;
                self.finish(&mut stream, end).await;
            }
            end @ (SessionEnd::Closed | SessionEnd::Lost) => self.finish(&mut stream, end).await,
        }
    }

    /// Sends the greeting, unless the client has sent data prematurely, and runs the session.
    async fn start_session<S: ClientStream>(
        &mut self,
        stream: &mut S,
        has_spoken: bool,
    ) -> SessionEnd {
        self.input.reserve(READ_BYTES);
        // Also try a read without waiting: with TLS, premature data may have arrived together with
        // the handshake, and is then readable immediately.
        match stream.read_buf(&mut self.input).now_or_never() {
            None if has_spoken => {}
            None => self.server.greet(monotonic()),
            Some(Ok(n)) if n > 0 => self.received_bytes += n as u64,
            Some(_) => return SessionEnd::Lost,
        }
        self.update_winding_down();
        self.drive(stream).await
    }

    fn update_winding_down(&mut self) {
        self.is_winding_down = self.orders.drains.get() || self.address.is_leaving();
        self.server.set_winding_down(self.is_winding_down);
    }

    /// When a session that is winding down is closed unless the client sends something.
    fn closing_time(&mut self) -> Option<Instant> {
        let idle_since = *self.idle_since.get_or_insert_with(monotonic);
        let wait = if self.server.has_had_mail() { QUIT_WAIT } else { FIRST_MESSAGE_WAIT };
        (self.is_winding_down && self.server.is_between_messages()).then(|| idle_since + wait)
    }

    /// Drives the state machine until the session ends or switches to TLS.
    async fn drive<S: ClientStream>(&mut self, stream: &mut S) -> SessionEnd {
        loop {
            while let Some(action) = self.server.poll() {
                match self.perform(stream, action).await {
                    Ok(Step::Continue) => {}
                    Ok(Step::End(end)) => return end,
                    Err(_) => return SessionEnd::Lost,
                }
            }
            self.address.busy().inspect(|busy| busy.set(!self.server.is_between_messages()));
            if self.slot.is_revoked() && self.server.is_between_messages() {
                self.give_way();
                continue;
            }
            if !self.input.is_empty() {
                self.apply_reload();
                self.idle_since = None;
                // A move that has to wait for a slow session opens the address again.
                if self.is_winding_down {
                    self.update_winding_down();
                }
                let conditions =
                    self.shared.conditions(&self.config, self.server.settings(), || self.party());
                self.server.set_conditions(conditions);
                let taken = self.server.receive(monotonic(), &self.input);
                if taken > 0 {
                    self.input.advance(taken);
                    self.update_lease().await;
                    continue;
                }
            }
            if self.output.has_remaining() && self.flush(stream).await.is_err() {
                return SessionEnd::Lost;
            }
            if let Step::End(end) = self.wait(stream).await {
                return end;
            }
        }
    }

    async fn perform<S: ClientStream>(
        &mut self,
        stream: &mut S,
        action: Action,
    ) -> io::Result<Step> {
        match action {
            Action::Log(line) => self.log(&line),
            Action::Send(bytes) => {
                self.output.extend_from_slice(&bytes);
                if self.output.len() >= MAX_UNSENT_BYTES {
                    self.flush(stream).await?;
                }
            }
            Action::StartTls => {
                self.flush(stream).await?;
                return Ok(Step::End(SessionEnd::StartTls));
            }
            Action::Authenticate(credentials) => {
                let result = Box::pin(self.authenticate(&credentials)).await;
                self.server.authenticated(monotonic(), result);
                if self.server.user().is_some() {
                    self.slot.assign(self.party());
                }
            }
            Action::Check(mut claim) => {
                self.flush(stream).await?;
                let refusal = self.check(&mut claim).await;
                self.server.checked(monotonic(), refusal);
            }
            Action::Submit(incoming) if self.has_lost_login(incoming.user.as_deref()) => {
                self.defer_for_lost_login();
            }
            Action::SubmitMerge(batch) if self.has_lost_login(batch.user.as_deref()) => {
                self.defer_for_lost_login();
            }
            Action::Submit(incoming) => {
                self.flush(stream).await?;
                let slot = self.slot_for_commit();
                let _pinned = slot.pin();
                let interrupting = self.lease.interrupt_for(&slot);
                let submitting = pin!(self.submit(stream, incoming));
                tokio::select! {
                    biased;
                    () = submitting => {}
                    never = interrupting => match never {},
                }
            }
            Action::SubmitMerge(batch) => {
                self.flush(stream).await?;
                let slot = self.slot_for_commit();
                let _pinned = slot.pin();
                let interrupting = self.lease.interrupt_for(&slot);
                let submitting = pin!(self.submit_merge(stream, *batch));
                tokio::select! {
                    biased;
                    () = submitting => {}
                    never = interrupting => match never {},
                }
            }
            Action::Close => {
                self.flush(stream).await?;
                return Ok(Step::End(SessionEnd::Closed));
            }
        }
        Ok(Step::Continue)
    }

    /// Waits for input, the timeout, the loss of the slot, a move of the local address, or an
    /// order.
    async fn wait<S: ClientStream>(&mut self, stream: &mut S) -> Step {
        if self.orders.closes.get() {
            return Step::End(SessionEnd::Lost);
        }
        let is_busy = self.update_slot();
        self.slot.expect_input();
        let room = MAX_BUFFERED_BYTES - self.input.len();
        let (deadline, closing_time) = (self.server.deadline(), self.closing_time());
        let is_amid_text = self.server.is_amid_text();
        // Only a message that takes several reads gets the full buffer, which halves their number.
        self.input.reserve(if is_amid_text { room } else { READ_BYTES });
        // Throttling must end before it makes the client exceed the data timeout.
        let max_wait = MAX_THROTTLE.min(self.server.settings().smtp_data_timeout / 2);
        let mut limited = (&mut self.input).limit(room);
        let read = async {
            if is_amid_text {
                match stream.read_buf(&mut limited).now_or_never() {
                    Some(read) => return read,
                    None => stream.quick_ack(),
                }
            }
            stream.read_buf(&mut limited).await
        };
        let read = self.lease.receive(self.received_bytes, is_amid_text.then_some(max_wait), read);
        tokio::select! {
            read = read => match read {
                Ok(Ok(n)) if n > 0 => self.received_bytes += n as u64,
                Ok(_) => return Step::End(SessionEnd::Lost),
                Err(_) => self.discard_message(),
            },
            () = self.timer.until(deadline) => self.server.timed_out(),
            () = slot_needed(&self.slot, is_busy) => self.give_way(),
            () = async { sleep_until(closing_time.unwrap_or_else(monotonic).into()).await },
                if closing_time.is_some() =>
            {
                self.update_winding_down();
                if self.is_winding_down {
                    self.server.drain();
                }
            }
            event = self.address.next() => match event {
                AddressEvent::Leaving => self.update_winding_down(),
                AddressEvent::Lost => return Step::End(SessionEnd::Lost),
            },
            () = self.orders.changed.notified() => self.update_winding_down(),
        }
        self.slot.received_input();
        Step::Continue
    }

    async fn flush<S: AsyncWrite + Unpin>(&mut self, stream: &mut S) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        {
            let mut write = pin!(async {
                stream.write_all(&self.output).await?;
                stream.flush().await
            });
            // Nearly every write completes at once.
            match (&mut write).now_or_never() {
                Some(written) => written?,
                None => Box::pin(finish_write(write, &self.lease)).await?,
            }
        }
        self.sent_bytes += self.output.len() as u64;
        self.output.clear();
        Ok(())
    }

    /// Closes the stream gracefully, so that the last reply reaches the client.
    async fn finish<S: AsyncRead + AsyncWrite + Unpin>(&mut self, stream: &mut S, end: SessionEnd) {
        match end {
            SessionEnd::Lost | SessionEnd::StartTls => {}
            SessionEnd::Closed => {
                let lingering_close = async {
                    stream.shutdown().await?;
                    let mut rest = [0; 1024];
                    let mut left = MAX_LINGER_BYTES;
                    while left > 0 {
                        match stream.read(&mut rest).await? {
                            0 => break,
                            n => left = left.saturating_sub(n),
                        }
                    }
                    io::Result::Ok(())
                };
                // The session is over, so errors no longer matter.
                let _ = tokio::time::timeout(LINGER, lingering_close).await;
            }
        }
    }

    fn log(&self, line: &LogLine) {
        match line {
            LogLine::Received(text) => info!("({}) >>> {text}", self.number),
            LogLine::Sent(text) => info!("({}) <<< {text}", self.number),
        }
    }

    /// Performs the TLS handshake. Returns `None` on failure, after which nothing may be sent on
    /// the connection.
    async fn handshake(&mut self, stream: TcpStream) -> Option<(TlsStream<Socket>, Tls)> {
        let setup = self.listener.tls.as_ref()?;
        let socket = BufReader::with_capacity(RECORD_BYTES, stream);
        let result = tls_handshake::accept(&self.shared, &setup.config, self.client, socket).await;
        match result {
            Ok(stream) => {
                let (tls, names) = self.tls_details(&stream)?;
                self.tls_names = names;
                let resumed = stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed);
                self.shared.counters.record_handshake(&tls.protocol, &tls.cipher, resumed);
                Some((stream, tls))
            }
            Err(failed) => {
                if self.server.settings().log_tls {
                    info!("({}) tls:handshake failed: {failed}", self.number);
                }
                None
            }
        }
    }

    fn tls_details(&self, stream: &TlsStream<Socket>) -> Option<(Tls, TlsNames)> {
        let setup = self.listener.tls.as_ref()?;
        let (_, connection) = stream.get_ref();
        let negotiated = Negotiated::of(connection)?;
        let presented = connection.peer_certificates();
        let now = Duration::from_millis(Timestamp::now().as_millis());
        let now = rustls_pki_types::UnixTime::since_unix_epoch(now);
        let judged = setup.authorities.judge(presented, now);
        let first = presented.and_then(<[_]>::first);
        let verified = judged.verdict >= Verdict::Trusted;
        if self.server.settings().log_tls {
            info!("({}) tls:{}", self.number, negotiated.summary());
            if let Some(first) = first {
                info!("({}) tls:{}", self.number, summary::log_line(first, verified));
            }
            if let Some(words) = judged.words {
                let why = judged.fault.map(|fault| format!(": {fault}")).unwrap_or_default();
                info!("({}) tls:client certificate {words}{why}", self.number);
            }
        }
        let users = self.shared.certificate_users.load();
        let user = first
            .filter(|_| judged.in_force)
            .and_then(|der| self.config.users.get(users.user(der)?))
            .filter(|user| !self.shared.logins.is_revoked(&self.config, &user.name));
        if let Some(user) = user.filter(|_| self.server.settings().log_tls) {
            info!("({}) tls:client certificate belongs to user {}", self.number, user.name);
        }
        let source = self.listener.settings.source.as_deref();
        let (subject, issuer) =
            first.filter(|_| verified).map(summary::common_names).unwrap_or_default();
        let server = connection.server_name().map(str::to_owned);
        let tls = Tls {
            protocol: negotiated.info.protocol,
            cipher: negotiated.info.cipher,
            client_certificate: judged.words.map(str::to_owned),
            certificate_user: user
                .map(|user| auth::identity(&self.config, self.client, source, user)),
        };
        Some((tls, TlsNames { server, subject, issuer }))
    }
}

// Configuration reload for open connections. A session may last for days, so it picks up a new
// configuration between messages.

/// Builds the state machine's setup from the configuration.
fn setup(
    shared: &IngressContext,
    config: &Arc<Config>,
    listener: &ListenerState,
    client: IpAddr,
) -> Setup {
    Setup {
        host_name: config.server.host_name.clone(),
        settings: config.source(client, listener.settings.source.as_deref(), None),
        policy: Arc::new(RelayRules(Arc::clone(config), shared.tenants.directory().clone())),
        max_body_bytes: config.server.max_bytes_in_flight,
        has_certificate: listener.tls.is_some() && !listener.settings.immediate_tls,
        challenge_seed: rand::random(),
    }
}

impl Connection {
    /// Switches the connection to the current configuration, unless a message is in progress. A
    /// connection that kept its old configuration could accept mail for a virtual MTA that no
    /// longer exists, and that mail would bounce.
    fn apply_reload(&mut self) {
        if !self.server.is_between_messages()
            || !(self.orders.reconfigures.take() || self.has_user_changed())
        {
            return;
        }
        let (config, listener) =
            (self.shared.config.load_full(), self.current_listener.load_full());
        let source = listener.settings.source.as_deref();
        let stored = self.stored_user.take();
        let renewed = stored.as_ref().and_then(|old| self.shared.logins.renew(&config, old));
        let identify = |identity: &Identity| {
            if stored.as_ref().is_some_and(|old| old.value.name == identity.user) {
                return Some(auth::identity(&config, self.client, source, &renewed.as_ref()?.user));
            }
            let user = self.shared.logins.renew_configured((&self.config, &config), &identity.user);
            Some(auth::identity(&config, self.client, source, user?))
        };
        self.server.renew(setup(&self.shared, &config, &listener, self.client), identify);
        self.stored_user = renewed.and_then(|login| login.stored);
        (self.config, self.listener) = (config, listener);
    }
}

/// Resolves when a session that waits for its client has to give way.
async fn slot_needed(slot: &Slot, is_busy: bool) {
    if is_busy { slot.overdue(GRACE).await } else { slot.revoked().await }
}
