//! The configuration of a run. It comes from `mtad init` of the program under test, so a release
//! gets only the directives that it knows.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::addresses::{FLOATING, NAME_SERVER, SENDER_DOMAIN, static_source};
use super::draw::{Draw, NODES, Sources};
use super::rules::SHORT_TIMEOUT;
use crate::programs::run;

const TIMEOUTS: [&str; 5] = [
    "connect-timeout",
    "smtp-greeting-timeout",
    "data-send-timeout",
    "smtp-data-termination-timeout",
    "smtp-multiple-line-response-timeout",
];

/// Each node sends the mail that it accepts, and soon needs a new connection, so that little mail
/// is enough to meet a fault.
const DELIVERY: &str =
    "dkim-sign no\ndomain-affinity no\nmax-msg-per-connection 2\nlog-connections yes\n";

/// The directives of a `<domain>` section for [`SHORT_TIMEOUT`].
pub(crate) fn short_timeouts() -> String {
    TIMEOUTS.map(|name| format!("{name} {}s\n", SHORT_TIMEOUT.as_secs())).concat()
}

/// The shared configuration, without the virtual MTA.
pub(super) async fn shared(draw: Draw, mtad: &Path, directory: &Path, ca: &Path) -> Result<String> {
    let out = directory.join("init");
    let (program, path) = (mtad.display().to_string(), out.display().to_string());
    let words = [
        "init",
        "--domain",
        SENDER_DOMAIN,
        "--host-name",
        "mx.client.example",
        "--out",
        path.as_str(),
    ];
    run(&program, &words).await?;
    let written = std::fs::read_to_string(out.join("config"))?;
    let start = written.find("# ---- Shared settings").context("no shared settings")?;
    let mut text = written[start..].to_owned();

    let mut delivery = DELIVERY.to_owned() + &short_timeouts();
    if draw.requires_tls {
        delivery += &format!("require-starttls yes\nsmtp-tls-ca-file {}\n", ca.display());
    }
    // Earlier releases write this file, and turn signing on.
    let providers = std::fs::read_to_string(out.join("providers")).unwrap_or_default();
    text = text.replace("include providers\n", &providers).replace("dkim-sign yes\n", "");
    delivery += "max-smtp-out 20\n";
    for (old, new) in [
        ("require-auth yes\n", "always-allow-relaying yes\nprocess-x-virtual-mta yes\n"),
        ("include dkim.conf\n", ""),
        ("max-smtp-out 20\n", delivery.as_str()),
        ("records d, b, t, rb\n", "records d, b, rb, t, tq\n"),
    ] {
        ensure!(text.contains(old), "mtad init does not write {old:?}");
        text = text.replacen(old, new, 1);
    }
    Ok(format!("{text}name-server {NAME_SERVER}\ncluster-election-timeout 3s\n"))
}

/// The virtual MTA `out`, given the number and the id of the drawn node.
pub(super) fn virtual_mta(sources: Sources, node: u8, id: &str) -> String {
    let addresses = match sources {
        Sources::Default => Vec::new(),
        Sources::Static => (0..NODES).map(static_source).collect(),
        Sources::OneStatic => vec![static_source(node)],
        Sources::Floating => vec![FLOATING],
    };
    let mut text = "<virtual-mta out>\n".to_owned();
    for address in addresses {
        text += &format!("smtp-source-host {address} out.{SENDER_DOMAIN}\n");
    }
    text += "</virtual-mta>\n";
    if sources == Sources::Floating {
        text += &format!("floating-address {FLOATING} prefer={id}\n");
    }
    text
}
