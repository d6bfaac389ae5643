//! The bytes that the nodes of a cluster exchange, from the kernel's TCP statistics.

use std::net::SocketAddr;

use crate::programs::run;

/// The bytes sent and received so far on the open connections to these listeners; `None` if there
/// are no listeners or `ss` is missing.
pub async fn exchanged(listeners: &[SocketAddr]) -> Option<u64> {
    if listeners.is_empty() {
        return None;
    }
    let filters: Vec<String> = listeners.iter().map(|address| format!("src {address}")).collect();
    let arguments = ["--tcp", "--info", "--numeric", "--no-header", &filters.join(" or ")];
    Some(sum(&run("ss", &arguments).await.ok()?))
}

fn sum(output: &str) -> u64 {
    let count = |word: &str| {
        let digits = word.strip_prefix("bytes_acked:").or(word.strip_prefix("bytes_received:"))?;
        digits.parse::<u64>().ok()
    };
    output.split_whitespace().filter_map(count).sum()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn each_byte_is_counted_once() -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let mut client = TcpStream::connect(address).await?;
        let (mut server, _) = listener.accept().await?;
        server.write_all(&[0; 300]).await?;
        client.read_exact(&mut [0; 300]).await?;
        client.write_all(&[0; 5000]).await?;
        server.read_exact(&mut [0; 5000]).await?;
        assert_eq!(exchanged(&[address]).await, Some(5300));
        Ok(())
    }
}
