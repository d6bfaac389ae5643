//! Tests of the choice among several name servers, and of the fallback to TCP.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// What is wrong with a name server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Code(ResponseCode),
    /// A failure that does not repeat the question.
    Bare,
    /// An empty response from a server that offers no recursion.
    Lame,
    Silent,
    /// A denial with the wrong message id.
    Forged,
}

impl Fault {
    pub(super) fn reply(self, query: &Message) -> Option<Message> {
        let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
        reply.queries.clone_from(&query.queries);
        match self {
            Self::Code(code) => reply.metadata.response_code = code,
            Self::Bare => {
                reply.metadata.response_code = ResponseCode::Refused;
                reply.queries.clear();
            }
            Self::Lame => {}
            Self::Silent => return None,
            Self::Forged => {
                reply.metadata.response_code = ResponseCode::NXDomain;
                reply.metadata.id ^= 1;
            }
        }
        Some(reply)
    }

    pub(super) async fn server(self) -> Server {
        Server::with(move |query| self.reply(query)).await
    }
}

#[tokio::test]
async fn the_next_server_is_asked_after_any_failure() {
    use ResponseCode::{FormErr, NotAuth, NotImp, Refused, ServFail, Unknown};
    let codes = [Refused, ServFail, NotImp, FormErr, NotAuth, Unknown(12)].map(Fault::Code);
    for fault in codes.into_iter().chain([Fault::Bare, Fault::Lame, Fault::Silent, Fault::Forged]) {
        let servers = [fault.server().await, fault.server().await, Server::start().await];
        let resolver = SystemResolver::new(&servers.each_ref().map(|s| s.address), None).unwrap();
        let is_asked = |server: usize| servers[server].queries.load(Ordering::SeqCst) > 0;
        let lookup = timeout(TRY_TIMEOUT, resolver.mx("d.test"));
        let found = fast_forward_while(|| is_asked(0) && !is_asked(2), lookup).await;
        let found = found.expect("no timeout");
        assert_eq!(found.map(|hosts| hosts.len()), Ok(2), "{fault:?}");
        assert_eq!(resolver.mx("gone.test").await, Err(DnsError::NoSuchDomain), "{fault:?}");
    }
}

#[tokio::test]
async fn the_server_that_last_responded_is_asked_first() {
    let (bad, good) = (Fault::Code(ResponseCode::Refused).server().await, Server::start().await);
    let resolver = SystemResolver::new(&[bad.address, good.address], None).unwrap();
    for domain in ["d.test", "null.test"] {
        resolver.mx(domain).await.expect("found");
    }
    assert_eq!(bad.queries.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn if_all_servers_fail_the_lookup_is_temporary_and_names_the_cause() {
    for (fault, cause) in [
        (Fault::Code(ResponseCode::Refused), "Refused"),
        (Fault::Bare, "Refused"),
        (Fault::Lame, "does not offer recursion"),
        (Fault::Forged, "timed out"),
    ] {
        let error = fault.server().await.impatient_resolver().mx("d.test").await.unwrap_err();
        assert!(error.clone().temporary().is_some_and(|text| text.contains(cause)), "{error}");
    }
}

#[tokio::test]
async fn a_truncated_response_is_fetched_over_tcp() {
    let (socket, listener) = loop {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(listener) = TcpListener::bind(socket.local_addr().unwrap()).await {
            break (socket, listener);
        }
    };
    let server = Server::on(socket, |query| Some(reply(query)?.truncate()));
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut query = vec![0; usize::from(stream.read_u16().await.unwrap())];
        stream.read_exact(&mut query).await.unwrap();
        let response = reply(&Message::from_vec(&query).unwrap()).unwrap().to_vec().unwrap();
        stream.write_u16(u16::try_from(response.len()).unwrap()).await.unwrap();
        stream.write_all(&response).await.unwrap();
    });
    let resolver = SystemResolver::new(&[server.address], None).unwrap();
    assert_eq!(resolver.mx("d.test").await.map(|hosts| hosts.len()), Ok(2));
}
