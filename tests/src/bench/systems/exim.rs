//! Exim as the system under test. Debian's packages are only unpacked, because they conflict with
//! Postfix.

use std::path::Path;

use anyhow::Result;
use tokio::process::Command;

use super::{Running, SystemSetup};
use crate::bench::campaign::SENDER_DOMAIN;
use crate::programs::{free_port, run};
use crate::shim::ALWAYS_SLOW;
use crate::signature::SELECTOR;

/// The `/etc/passwd` entry for the user that Debian's Exim is built to run as. Only a real
/// installation creates this user, so Exim sees the entry in a private mount namespace that ends
/// with the process.
const USER: &str = "Debian-exim:x:64999:64999::/nonexistent:/usr/sbin/nologin";
const GROUP: &str = "Debian-exim:x:64999:";

pub(super) async fn start(setting: &SystemSetup, installed: &Path) -> Result<Running> {
    let (directory, port) = (&setting.directory, free_port()?);
    for (name, line) in [("passwd", USER), ("group", GROUP)] {
        let text = std::fs::read_to_string(Path::new("/etc").join(name))?;
        std::fs::write(directory.join(name), format!("{text}{line}\n"))?;
    }
    std::fs::write(directory.join("exim.conf"), configuration(setting, port))?;
    let spool = directory.join("spool");
    for part in [&spool, &directory.join("exim")] {
        std::fs::create_dir_all(part)?;
    }
    std::fs::copy(&setting.certificate, spool.join("server.pem"))?;
    if let Some(key) = &setting.dkim_key {
        std::fs::copy(key, spool.join("dkim.pem"))?;
    }
    run("chown", &["-R", "64999:64999", &spool.display().to_string()]).await?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", SCRIPT, "sh"]);
    command.arg(installed).arg(directory);
    let listener = ([127, 0, 0, 1], port).into();
    Running::of_program(command, directory, listener).await
}

/// Sets up the mount namespace and starts Exim. The installation is bind-mounted where Exim's user
/// can reach it.
const SCRIPT: &str = "\
mount --bind \"$2/passwd\" /etc/passwd
mount --bind \"$2/group\" /etc/group
mount --bind \"$1\" \"$2/exim\"
export LD_LIBRARY_PATH=$(echo \"$2\"/exim/usr/lib/*-linux-gnu)
exec \"$2/exim/usr/sbin/exim4\" -C \"$2/exim.conf\" -bdf -q10s";

/// Exim's configuration. Every message is delivered immediately, however many preceded it on the
/// same connection.
fn configuration(setting: &SystemSetup, port: u16) -> String {
    let mut dkim = String::new();
    if setting.dkim_key.is_some() {
        dkim = format!(
            "  dkim_domain = {SENDER_DOMAIN}\n  dkim_selector = {SELECTOR}\n\
             \x20 dkim_private_key = $spool_directory/dkim.pem\n  dkim_canon = relaxed\n"
        );
    }
    format!(
        "primary_hostname = exim.example\n\
         keep_environment = LD_LIBRARY_PATH : LD_PRELOAD : {ALWAYS_SLOW}\n\
         exim_path = {here}/exim/usr/sbin/exim4\ndeliver_drop_privilege\n\
         spool_directory = {here}/spool\nlog_file_path = {here}/spool/%slog\n\
         pid_file_path = {here}/exim.pid\n\
         local_interfaces = 127.0.0.1\ndaemon_smtp_ports = {port}\n\
         tls_advertise_hosts = *\ntls_certificate = {here}/spool/server.pem\n\
         smtp_accept_max = 1000\nsmtp_accept_queue_per_connection = 0\n\
         smtp_accept_max_per_connection = 0\nmessage_size_limit = 100M\n\
         host_lookup =\nrfc1413_query_timeout = 0s\nacl_smtp_rcpt = take\nacl_smtp_data = take\n\
         begin acl\ntake:\n  accept\n\
         begin routers\nall:\n  driver = manualroute\n  route_list = * {ip}\n  self = send\n\
         \x20 transport = out\n\
         begin transports\nout:\n  driver = smtp\n  port = {target}\n  allow_localhost\n\
         \x20 hosts_require_tls = *\n  tls_verify_hosts =\n  tls_try_verify_hosts =\n\
         {dkim}begin retry\n* * F,1h,10s\n",
        here = setting.directory.display(),
        ip = setting.target.ip(),
        target = setting.target.port(),
    )
}
