//! Postfix as the system under test, tuned for throughput without sacrificing safety.

use anyhow::{Context, Result};

use super::{Kind, Running, SystemSetup};
use crate::programs::{Postfix, free_port};
use crate::shim::ALWAYS_SLOW;

pub(super) async fn start(setting: &SystemSetup) -> Result<Running> {
    let (port, encrypted) = (free_port()?, free_port()?);
    let settings = format!(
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
         default_destination_concurrency_limit = 50\nmessage_size_limit = 100000000",
        setting.target.ip(),
        setting.target.port(),
        cert = setting.certificate.display()
    );
    let services = format!(
        "127.0.0.1:{port} inet n - n - - smtpd\n\
         127.0.0.1:{encrypted} inet n - n - - smtpd -o smtpd_tls_wrappermode=yes\n\
         tlsproxy unix - - n - 0 tlsproxy"
    );
    let postfix = Postfix::start(&setting.directory, &settings, &services).await?;
    let process = postfix.pid().context("Postfix has exited")?;
    Ok(Running {
        listeners: vec![([127, 0, 0, 1], port).into()],
        encrypted: vec![([127, 0, 0, 1], encrypted).into()],
        processes: vec![process],
        kind: Kind::Postfix(postfix),
    })
}
