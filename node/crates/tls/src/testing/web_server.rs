//! Test fixtures for HTTPS clients: a web server and a fake resolver.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use convoy_base::serial::Mutex;
use convoy_dns::{DnsError, Mx, Resolve};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{Authority, Files, named};

/// A fake resolver. Host names resolve to localhost, and TXT records are set by the test.
#[derive(Default)]
pub struct LocalhostResolver {
    texts: Mutex<HashMap<String, Result<Vec<String>, DnsError>>>,
    pub asked: Mutex<Vec<String>>,
}

impl LocalhostResolver {
    pub fn set(&self, name: &str, texts: Result<&[&str], DnsError>) {
        let texts = texts.map(|texts| texts.iter().map(|text| (*text).to_owned()).collect());
        self.texts.lock().insert(name.to_owned(), texts);
    }
}

impl Resolve for LocalhostResolver {
    fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        std::future::ready(Err(DnsError::NoRecords)).boxed()
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        let found = match host.starts_with("gone.") {
            true => Err(DnsError::NoSuchDomain),
            false => Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]),
        };
        std::future::ready(found).boxed()
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        std::future::ready(Err(DnsError::NoRecords)).boxed()
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        let found = self.texts.lock().get(&name).cloned().unwrap_or(Err(DnsError::NoSuchDomain));
        self.asked.lock().push(name);
        std::future::ready(found).boxed()
    }

    fn clear_cache(&self) {}
}

/// An HTTPS server with a certificate from its own test CA.
pub struct WebServer {
    pub port: u16,
    /// The file with the CA's certificate.
    pub authorities: PathBuf,
    /// The raw response to send. If it is empty, the server just closes the connection.
    pub answer: Arc<Mutex<Vec<u8>>>,
    /// The requests received so far, including their bodies.
    pub requests: Arc<Mutex<Vec<Vec<u8>>>>,
    _files: Files,
}

impl WebServer {
    pub async fn start(names: &[&str]) -> Self {
        let (files, authority) = (Files::new(), Authority::new("Web authority"));
        let authorities = files.write("web.pem", &authority.pem);
        let pem = authority.issue(&named("web", names));
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (answer, requests) = (Arc::<Mutex<Vec<u8>>>::default(), Arc::default());
        let (response, received) = (Arc::clone(&answer), Arc::clone(&requests));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, response) = (acceptor.clone(), Arc::clone(&response));
                let received: Arc<Mutex<Vec<Vec<u8>>>> = Arc::clone(&received);
                tokio::spawn(async move {
                    let Ok(mut stream) = acceptor.accept(stream).await else { return };
                    let request = request(&mut stream).await;
                    received.lock().push(request);
                    let answer = response.lock().clone();
                    let _gone = stream.write_all(&answer).await;
                    let _gone = stream.shutdown().await;
                });
            }
        });
        Self { port, authorities, answer, requests, _files: files }
    }

    /// Sets the response.
    pub fn answers(&self, status: &str, kind: &str, body: &str) {
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
             Location: https://elsewhere.test/\r\n\r\n"
        );
        *self.answer.lock() = format!("{head}{body}").into_bytes();
    }
}

/// Reads one request, including its body.
async fn request(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> Vec<u8> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length: usize = length.map_or(0, |length| length.parse().unwrap());
            if bytes.len() >= end + 4 + length {
                return bytes;
            }
        }
        match stream.read(&mut buffer).await {
            Ok(0) | Err(_) => return bytes,
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
        }
    }
}
