//! The nodes' part of a support bundle: configuration, metrics and recent log. Each node redacts
//! its own sections before it sends them.

mod config_text;

use std::sync::Arc;
use std::time::Duration;

use convoy_presentation::redact;
use convoy_proto::admin::{SupportBundleReply, SupportBundleRequest, SupportSection};
use tokio::time::timeout;

use super::probes;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// How long a node works on a section. A stalled disk must not withhold the other sections.
const SECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the other nodes have to reply.
const DEADLINE: Duration = Duration::from_secs(15);
/// The maximum size of a section.
const MAX_SECTION_BYTES: usize = 4 << 20;

/// Collects the sections of the nodes in `scope`.
pub(crate) async fn collect(
    ports: &Arc<Ports>,
    scope: Scope,
    request: SupportBundleRequest,
) -> SupportBundleReply {
    let others = fan_out::call_all(ports, scope, DEADLINE, |mut peer| async move {
        let request = SupportBundleRequest { omits_shared: true };
        peer.support_bundle(request).await.map(tonic::Response::into_inner)
    });
    let (config, metrics, (replies, missing)) = tokio::join!(
        timeout(SECTION_TIMEOUT, own_config(ports)),
        timeout(SECTION_TIMEOUT, Box::pin(metrics(ports))),
        others
    );
    let me = ports.cluster.me().0;
    let late = |_| Err("the node did not produce it in time".to_owned());
    let mut sections = vec![
        section(me, "configuration files", config.unwrap_or_else(late)),
        section(me, "metrics", metrics.unwrap_or_else(late)),
        section(me, "recent log", Ok(log(ports))),
    ];
    if !request.omits_shared {
        sections.extend(shared_config(ports).await);
    }
    sections.extend(replies.into_iter().flat_map(|(_, reply)| reply.sections));
    sections.sort_by_key(|section| section.node);
    SupportBundleReply { sections, missing }
}

fn section(node: u64, title: &str, text: Result<String, String>) -> SupportSection {
    let (mut text, mut fault) = match text {
        Ok(text) => (text, String::new()),
        Err(fault) => (String::new(), redact::sentence(&fault)),
    };
    if text.len() > MAX_SECTION_BYTES {
        let end = text.as_bytes()[..MAX_SECTION_BYTES].iter().rposition(|byte| *byte == b'\n');
        text.truncate(end.map_or(0, |at| at + 1));
        "only the first 4 MiB are included".clone_into(&mut fault);
    }
    SupportSection { node, title: title.to_owned(), text, fault }
}

/// The active version of the shared configuration, if one has been pushed.
async fn shared_config(ports: &Ports) -> Option<SupportSection> {
    let active = ports.meta.active_configuration().await?;
    let title = format!("shared configuration, version {}", active.version);
    let redact = move || {
        let (mut files, mut text) = (active.files.iter(), String::new());
        while let Some((name, content)) = files.next().filter(|_| text.len() <= MAX_SECTION_BYTES) {
            text += &config_text::file(name, content);
        }
        text
    };
    let text = tokio::task::spawn_blocking(redact).await;
    Some(section(0, &title, text.map_err(|error| error.to_string())))
}

async fn own_config(ports: &Ports) -> Result<String, String> {
    let Some(path) = ports.runtime.config_file() else {
        return Err("the path of the file is unknown".to_owned());
    };
    let read = tokio::task::spawn_blocking(move || config_text::read(&path)).await;
    read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

async fn metrics(ports: &Arc<Ports>) -> Result<String, String> {
    let Some(health) = ports.runtime.health() else {
        return Err("the node has no metrics".to_owned());
    };
    let page = probes::metrics_page(Arc::clone(ports), health).await;
    Ok(page.lines().filter_map(sample).collect())
}

/// Redacts the labels of a sample, since a sender or a user may be named by an address. Comments
/// and samples with escaped characters are left out.
fn sample(line: &str) -> Option<String> {
    if line.starts_with('#') || line.contains('\\') {
        return None;
    }
    let shown = |(index, part): (usize, &str)| match index % 2 {
        0 => part.to_owned(),
        _ => redact::values(part),
    };
    Some(line.split('"').enumerate().map(shown).collect::<Vec<_>>().join("\"") + "\n")
}

fn log(ports: &Ports) -> String {
    let mut shown = String::new();
    for (at, level, text) in ports.runtime.recent_log() {
        shown.push_str(&format!("{at} {level:<5} {}\n", redact::sentence(&text)));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_in_labels_are_masked() {
        let shown = sample(r#"convoy_x{user="ann@example.org",vmta="v1"} 550"#);
        assert_eq!(shown.unwrap(), "convoy_x{user=\"***\",vmta=\"v1\"} 550\n");
        assert_eq!(sample(r#"convoy_x{user="\"ann\"@example.org"} 1"#), None);
    }

    #[test]
    fn a_long_section_ends_with_a_whole_line_and_says_so() {
        let cut = section(1, "log", Ok("ab\n".repeat(MAX_SECTION_BYTES / 2)));
        assert!(cut.text.len() <= MAX_SECTION_BYTES && cut.text.ends_with("ab\n"));
        assert!(cut.fault.contains("4 MiB"));
    }
}
