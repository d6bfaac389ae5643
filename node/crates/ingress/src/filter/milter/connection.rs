//! Drives a milter session over a TCP or Unix socket. The caller limits the time.

use std::io;
use std::net::SocketAddr;

use convoy_config::model::content_filter::MilterAddress;
use convoy_dns::{Resolve, happy_eyeballs, search};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

use super::client::Peer;
use super::fields::LongFields;
use super::{Next, Session};
use crate::filter::failure::Failure;
use crate::filter::verdict::{FilterDecision, Message};

const READ_BYTES: usize = 4096;

/// Has a milter scan a message, on a connection of its own. If the milter hangs up after a long
/// field, it gets the message again with such fields split.
pub(crate) async fn scan(
    address: &MilterAddress,
    resolver: &dyn Resolve,
    message: Message<'_>,
    peer: Peer<'_>,
) -> Result<FilterDecision, Failure> {
    let mut session = Session::for_peer(message, peer, LongFields::Whole);
    let result = run(address, resolver, &mut session).await;
    if !matches!(result, Err(Failure::Unavailable(_))) || !session.has_sent_long_field() {
        return result;
    }
    session = Session::for_peer(message, peer, LongFields::Split);
    run(address, resolver, &mut session).await
}

async fn run(
    address: &MilterAddress,
    resolver: &dyn Resolve,
    session: &mut Session<'_>,
) -> Result<FilterDecision, Failure> {
    match address {
        MilterAddress::Unix(path) => {
            drive(UnixStream::connect(path).await.map_err(not_connected)?, session).await
        }
        MilterAddress::Tcp { host, port } => {
            drive(connect(resolver, host, *port).await?, session).await
        }
    }
}

async fn connect(resolver: &dyn Resolve, host: &str, port: u16) -> Result<TcpStream, Failure> {
    let addresses = search::service_addresses(resolver, host).await.map_err(not_connected)?;
    let servers: Vec<_> = addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
    let stream = happy_eyeballs::connect(servers).await.map_err(not_connected)?;
    stream.set_nodelay(true).map_err(not_connected)?;
    Ok(stream)
}

async fn drive(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    session: &mut Session<'_>,
) -> Result<FilterDecision, Failure> {
    let lost = |error: io::Error| Failure::Unavailable(format!("the connection was lost: {error}"));
    let (mut output, mut input) = (Vec::new(), vec![0; READ_BYTES]);
    loop {
        let next = session.poll(&mut output)?;
        let written = stream.write_all(&output).await;
        output.clear();
        match next {
            // The verdict stands even if the milter has closed the connection after it.
            Next::Done(verdict) => return Ok(verdict),
            Next::Poll => written.map_err(lost)?,
            Next::Read => {
                written.map_err(lost)?;
                match stream.read(&mut input).await.map_err(lost)? {
                    0 => return Err(lost(io::ErrorKind::UnexpectedEof.into())),
                    count => session.receive(&input[..count]),
                }
            }
        }
    }
}

fn not_connected(error: impl std::fmt::Display) -> Failure {
    Failure::Unavailable(format!("cannot connect: {error}"))
}
