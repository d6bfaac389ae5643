//! KumoMTA as the system under test, with its queue in RocksDB and every message synced before the
//! `250` reply.

use std::path::Path;

use anyhow::Result;
use tokio::process::Command;

use super::{Running, SystemSetup};
use crate::bench::campaign::SENDER_DOMAIN;
use crate::programs::free_port;
use crate::signature::SELECTOR;

pub(super) async fn start(setting: &SystemSetup, installed: &Path) -> Result<Running> {
    let (directory, port) = (&setting.directory, free_port()?);
    std::fs::write(directory.join("init.lua"), policy(setting, port))?;
    let mut command = Command::new(installed);
    command.args(["--policy", "init.lua"]).env("KUMOD_LOG", "error");
    if rustix::process::geteuid().is_root() {
        // When started as root, it requires an explicit user.
        command.args(["--user", "root"]);
    }
    let listener = ([127, 0, 0, 1], port).into();
    Running::of_program(command, directory, listener).await
}

/// KumoMTA's policy. It uses many threads, because an fsync blocks the session's thread; the
/// default, one thread on two CPUs, halves the throughput. The ready queue is large enough for all
/// mail, because messages that do not fit into it would wait for up to a minute. Like Convoy,
/// KumoMTA logs only deliveries and bounces.
fn policy(setting: &SystemSetup, port: u16) -> String {
    let (certificate, target) = (setting.certificate.display(), setting.target);
    let sign = setting.dkim_key.as_ref().map_or_else(String::new, |key| {
        format!(
            "message:dkim_sign(kumo.dkim.rsa_sha256_signer {{
    domain = '{SENDER_DOMAIN}', selector = '{SELECTOR}', key = '{}',
    headers = {{ 'From', 'To', 'Subject', 'Date', 'Message-ID' }},
  }})",
            key.display()
        )
    });
    format!(
        "local kumo = require 'kumo'
kumo.on('pre_init', function() kumo.set_smtpsrv_threads(50) end)
kumo.on('init', function()
  kumo.configure_accounting_db_path 'accounting.db'
  kumo.define_spool {{ name = 'data', path = 'data', kind = 'RocksDB' }}
  kumo.define_spool {{ name = 'meta', path = 'meta', kind = 'RocksDB' }}
  kumo.configure_local_logs {{
    log_dir = 'logs', per_record = {{ Reception = {{ enable = false }} }},
  }}
  kumo.start_esmtp_listener {{
    listen = '127.0.0.1:{port}', max_messages_per_connection = 100000000,
    tls_certificate = '{certificate}', tls_private_key = '{certificate}',
  }}
end)
kumo.on('smtp_server_message_received', function(message)
  {sign}
  message:set_force_sync(true)
end)
kumo.on('get_queue_config', function()
  return kumo.make_queue_config {{
    protocol = {{ smtp = {{ mx_list = {{ '{target}' }} }} }}, retry_interval = '1s',
  }}
end)
kumo.on('get_egress_path_config', function()
  return kumo.make_egress_path {{
    enable_tls = 'RequiredInsecure', enable_mta_sts = false, prohibited_hosts = {{}},
    connection_limit = 50, max_ready = 1000000, max_deliveries_per_connection = 100000000,
  }}
end)
"
    )
}
