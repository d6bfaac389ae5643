//! Postfix as the system under test, tuned for throughput without sacrificing safety.

use std::time::Duration;

use anyhow::{Context, Result};

use super::{Kind, Running, SystemSetup, opendkim};
use crate::programs::{Postfix, free_port};
use crate::shim::ALWAYS_SLOW;

/// From this reply delay on, Postfix gets more concurrent deliveries. Its limit applies to the next
/// hop, whereas Convoy's applies to each domain, and 50 would cap its rate at 500 a second.
const SLOW_TARGET: Duration = Duration::from_millis(100);

pub(super) async fn start(setting: &SystemSetup) -> Result<Running> {
    let (port, encrypted) = (free_port()?, free_port()?);
    let deliveries = if setting.reply_delay >= SLOW_TARGET { 200 } else { 50 };
    let mut settings = format!(
        "relayhost = [{}]:{}\n\
         import_environment = MAIL_CONFIG MAIL_DEBUG MAIL_LOGTAG TZ LANG=C POSTLOG_SERVICE \
         POSTLOG_HOSTNAME LD_PRELOAD {ALWAYS_SLOW}\n\
         smtpd_tls_security_level = may\nsmtpd_tls_cert_file = {cert}\n\
         smtpd_tls_key_file = {cert}\n\
         smtp_tls_security_level = encrypt\nsmtp_tls_connection_reuse = yes\n\
         smtp_tls_loglevel = 0\nin_flow_delay = 0\ndefault_process_limit = 400\n\
         smtpd_client_connection_count_limit = 0\nsmtpd_client_connection_rate_limit = 0\n\
         smtpd_peername_lookup = no\ninitial_destination_concurrency = 20\n\
         queue_run_delay = 1s\nminimal_backoff_time = 1s\nmaximal_backoff_time = 1s\n\
         default_destination_concurrency_limit = {deliveries}\n\
         message_size_limit = 100000000\n",
        setting.target.ip(),
        setting.target.port(),
        cert = setting.certificate.display()
    );
    if !setting.hops.is_empty() {
        settings += &transport_map(setting)?;
    }
    let mut milter = None;
    if let Some(key) = &setting.dkim_key {
        let (process, socket) = opendkim::start(&setting.directory, key).await?;
        settings += &format!("smtpd_milters = unix:{}\n", socket.display());
        milter = Some(Box::new(process));
    }
    let services = format!(
        "127.0.0.1:{port} inet n - n - - smtpd\n\
         127.0.0.1:{encrypted} inet n - n - - smtpd -o smtpd_tls_wrappermode=yes\n\
         tlsproxy unix - - n - 0 tlsproxy"
    );
    let postfix = Postfix::start(&setting.directory, &settings, &services).await?;
    let mut processes = vec![postfix.pid().context("Postfix has exited")?];
    processes.extend(milter.as_ref().and_then(|milter| milter.pid()));
    Ok(Running {
        listeners: vec![([127, 0, 0, 1], port).into()],
        encrypted: vec![([127, 0, 0, 1], encrypted).into()],
        processes,
        peers: Vec::new(),
        kind: Kind::Postfix(postfix, milter),
    })
}

/// Writes the table of next hops, and returns the setting that names it.
fn transport_map(setting: &SystemSetup) -> Result<String> {
    let mut table = String::new();
    for (number, hop) in setting.hops.iter().enumerate() {
        table += &format!("d{number}.bench.example smtp:[{}]:{}\n", hop.ip(), hop.port());
    }
    let path = setting.directory.join("transport");
    std::fs::write(&path, table)?;
    Ok(format!("transport_maps = texthash:{}\n", path.display()))
}
