//! `show message --headers` and `--body`, which print the content of a queued message.

use std::io::{self, IsTerminal as _, Write as _};

use convoy_proto::admin::MessageContentRequest;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::output::Output;

pub(crate) async fn show(
    mut client: Client,
    output: &Output,
    request: MessageContentRequest,
) -> CommandStatus {
    let mut pieces = client.message_content(request).await?.into_inner();
    let mut content = Vec::new();
    while let Some(piece) = pieces.message().await? {
        content.extend_from_slice(&piece.bytes);
    }
    if output.is_machine_readable() {
        return Ok(output.document(&String::from_utf8_lossy(&content))?);
    }
    if io::stdout().is_terminal() {
        return Ok(output.raw(&for_terminal(&content))?);
    }
    let mut out = io::stdout().lock();
    Ok(out.write_all(&content).and_then(|()| out.flush())?)
}

/// Replaces the control characters with which a sender could control the terminal.
fn for_terminal(content: &[u8]) -> String {
    let is_harmful = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    String::from_utf8_lossy(content).replace("\r\n", "\n").replace(is_harmful, "?")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_message_cannot_control_the_terminal() {
        assert_eq!(super::for_terminal(b"A:\tb\r\n\x1b[2J\rc\xff\r\n"), "A:\tb\n?[2J?c\u{fffd}\n");
    }
}
