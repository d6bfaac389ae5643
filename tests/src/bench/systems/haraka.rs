//! Haraka as the system under test, with one worker per CPU and only errors logged.

use std::path::Path;

use anyhow::Result;
use tokio::process::Command;

use super::{Running, SystemSetup};
use crate::bench::campaign::SENDER_DOMAIN;
use crate::programs::{free_port, run};
use crate::signature::SELECTOR;

/// Haraka's signer, relative to the directory of the peers.
pub(super) const DKIM_PLUGIN: &str = "haraka/node_modules/haraka-plugin-dkim";

pub(super) async fn start(setting: &SystemSetup, installed: &Path) -> Result<Running> {
    let (directory, port) = (&setting.directory, free_port()?);
    for part in ["config", "plugins", "queue"] {
        std::fs::create_dir_all(directory.join(part))?;
    }
    let certificate = setting.certificate.display();
    // Without DH parameters, Haraka has openssl generate them, which can occupy a CPU for minutes.
    let group = ["genpkey", "-genparam", "-algorithm", "DH", "-pkeyopt", "group:ffdhe2048"];
    let files = [
        ("config/dhparams.pem", run("openssl", &group).await?),
        ("config/smtp.ini", format!("listen=127.0.0.1:{port}\nnodes=cpus\n")),
        ("config/plugins", "tls\nbench\n".to_owned()),
        (
            "config/tls.ini",
            format!("key={certificate}\ncert={certificate}\ndhparam=dhparams.pem\n"),
        ),
        ("config/outbound.ini", "concurrency_max=50\n".to_owned()),
        ("config/log.ini", "[main]\nlevel=error\n".to_owned()),
        ("config/me", "haraka.example\n".to_owned()),
        ("plugins/bench.js", plugin(setting)),
    ];
    for (name, text) in files {
        std::fs::write(directory.join(name), text)?;
    }
    if let Some(key) = &setting.dkim_key {
        enable_signing(&directory.join("config"), key)?;
    }
    // Haraka does not start a session unless this file has all its sections.
    let package = installed.join("node_modules/Haraka");
    std::fs::copy(package.join("config/connection.ini"), directory.join("config/connection.ini"))?;
    let mut command = Command::new("node");
    command.arg(package.join("bin/haraka")).arg("-c").arg(directory);
    let listener = ([127, 0, 0, 1], port).into();
    Running::of_program(command, directory, listener).await
}

fn enable_signing(config: &Path, key: &Path) -> Result<()> {
    let settings = format!(
        "[sign]\nenabled=true\nselector={SELECTOR}\ndomain={SENDER_DOMAIN}\n\
         headers=From,To,Subject,Date,Message-ID\n[canon]\nbody=relaxed\n[verify]\nenabled=false\n"
    );
    std::fs::write(config.join("dkim.ini"), settings)?;
    std::fs::copy(key, config.join("dkim.private.key"))?;
    Ok(std::fs::write(config.join("plugins"), "tls\ndkim\nbench\n")?)
}

/// A plugin that allows relaying for every client and routes all mail to the target.
fn plugin(setting: &SystemSetup) -> String {
    format!(
        "exports.hook_connect = (next, connection) => {{ connection.relaying = true; next(); }};\n\
         exports.hook_rcpt = (next) => next(OK);\n\
         exports.hook_get_mx = (next) =>\n\
         \x20 next(OK, {{ priority: 0, exchange: '{}', port: {} }});\n",
        setting.target.ip(),
        setting.target.port()
    )
}
