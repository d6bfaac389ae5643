//! SMTP users: their creation and their submissions.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use convoy_tests::client::Client;

use crate::customer::Access;

/// The shared configuration with which users can log in without TLS.
pub(crate) const CONFIG: &str = "<source 0/0>\n allow-unencrypted-plain-auth yes\n</source>\n\
    <source {auth}>\n always-allow-relaying yes\n process-x-job yes\n process-x-virtual-mta yes\n\
    </source>\n";
/// The password of every user.
pub(crate) const PASSWORD: &str = "secret";
/// The envelope sender of every user.
pub(crate) const SENDER: &str = "news@shop.test";

pub(crate) async fn create(node: &Access<'_>, name: &str, tenant: &str) -> Result<()> {
    let path = node.files.join("password");
    std::fs::write(&path, PASSWORD)?;
    let path = path.display().to_string();
    node.mtactl(&["user", "create", name, "--tenant", tenant, "--password-file", &path]).await?;
    Ok(())
}

/// Tries to log in, and checks the code of the reply.
pub(crate) async fn log_in(server: SocketAddr, name: &str, code: u16) -> Result<Client> {
    let mut client = Client::connect(server).await?;
    client.ehlo().await?;
    let response = BASE64_STANDARD.encode(format!("\0{name}\0{PASSWORD}"));
    client.send(&format!("AUTH PLAIN {response}")).await?;
    client.expect(code).await?;
    Ok(client)
}

/// Submits a short message with these header lines, each of which must end in a newline.
pub(crate) async fn submit(server: SocketAddr, name: &str, to: &str, headers: &str) -> Result<()> {
    let text = format!("{headers}From: {SENDER}\nSubject: offer\n\nhello\n");
    let reply = log_in(server, name, 235).await?.message(SENDER, &[to], &text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}
