//! Drives a milter session over a TCP or Unix socket. The caller limits the time.

use std::io;
use std::net::{IpAddr, SocketAddr};

use convoy_config::model::content_filter::MilterAddress;
use convoy_dns::Resolve;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

use super::{Next, Session};
use crate::filter::{Failure, Message, Verdict};

const READ_BYTES: usize = 4096;

/// Has a milter scan a message, on a connection of its own.
pub(in crate::filter) async fn scan(
    address: &MilterAddress,
    resolver: &dyn Resolve,
    message: Message<'_>,
) -> Result<Verdict, Failure> {
    match address {
        MilterAddress::Unix(path) => {
            drive(UnixStream::connect(path).await.map_err(not_connected)?, message).await
        }
        MilterAddress::Tcp { host, port } => {
            drive(connect(resolver, host, *port).await?, message).await
        }
    }
}

async fn connect(resolver: &dyn Resolve, host: &str, port: u16) -> Result<TcpStream, Failure> {
    let addresses = match host.parse::<IpAddr>() {
        Ok(address) => vec![address],
        Err(_) => resolver.addresses(host.to_owned()).await.map_err(not_connected)?,
    };
    let servers: Vec<_> = addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
    let stream = TcpStream::connect(&servers[..]).await.map_err(not_connected)?;
    stream.set_nodelay(true).map_err(not_connected)?;
    Ok(stream)
}

async fn drive(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    message: Message<'_>,
) -> Result<Verdict, Failure> {
    let lost = |error: io::Error| Failure::Unavailable(format!("the connection was lost: {error}"));
    let (mut session, mut output, mut input) =
        (Session::new(message), Vec::new(), vec![0; READ_BYTES]);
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
