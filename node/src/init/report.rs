//! What `mtad init` prints: the files, the password, the DNS records and the next commands.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use convoy_proto::format::shell_word;

use super::directory::{Change, PACKAGED_COPY};
use super::layout::{CERTIFICATE_FILE, CONFIG_FILE, TOKEN_FILE, ZONE_FILE};
use super::new_node::{NewNode, Role, USER};
use super::options::Ports;
use super::web_ports::WebPorts;

pub(super) struct Report<'a> {
    pub(super) node: &'a NewNode,
    pub(super) role: &'a Role,
    pub(super) zone: &'a str,
    pub(super) changes: &'a [(&'static str, Change)],
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.files(f)?;
        self.access(f)?;
        let zone_file = self.node.layout.file(ZONE_FILE);
        writeln!(f, "Publish these DNS records, which are also in {}:\n", zone_file.display())?;
        writeln!(f, "{}", self.zone)?;
        self.next_commands(f)
    }
}

impl Report<'_> {
    fn files(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (name, change) in self.changes {
            let path = self.node.layout.file(name);
            let path = path.display();
            match change {
                Change::Create => writeln!(f, "Wrote {path}")?,
                Change::Keep => writeln!(f, "Kept  {path}, which has the right content")?,
                Change::ReplacePackaged => writeln!(
                    f,
                    "Wrote {path}, and renamed the package's unedited file to {PACKAGED_COPY}"
                )?,
            }
        }
        writeln!(f)
    }

    fn access(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let NewNode { host_name, layout, .. } = self.node;
        let Ports { submission, tls, .. } = self.node.ports;
        writeln!(
            f,
            "Clients submit mail to {host_name}, on port {submission} (STARTTLS) or {tls} (TLS).\n\
             The certificate is self-signed, so they must trust {}.",
            layout.file(CERTIFICATE_FILE).display()
        )?;
        match self.role {
            Role::First { password, .. } => writeln!(
                f,
                "Save the password now, because only its hash is stored:\n\n\
                 User:     {USER}\nPassword: {password}\n"
            ),
            Role::Joining { .. } => writeln!(f, "The users and DKIM keys are the cluster's.\n"),
        }
    }

    fn next_commands(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let layout = &self.node.layout;
        let word = |path: &Path| shell_word(&path.to_string_lossy());
        let mut mtactl = program("mtactl");
        if let Role::Joining { token, .. } = self.role {
            let (expiry, file) = (token.expires_at, layout.file(TOKEN_FILE));
            let file = file.display();
            writeln!(f, "The token expires at {expiry}. After that, put a new one into {file}.")?;
        }
        if layout.is_service {
            writeln!(f, "Then start the node and check it:\n\n  systemctl enable --now mtad")?;
            if layout.socket.exists() {
                writeln!(f, "  systemctl restart mtad    # it runs with the old configuration")?;
            }
        } else {
            let (mtad, config) = (program("mtad"), word(&layout.file(CONFIG_FILE)));
            writeln!(f, "Then start the node, and check it from another terminal:\n")?;
            writeln!(f, "  {mtad} --config {config}")?;
            mtactl += &format!(" --socket {}", word(&layout.socket));
        }
        match self.role {
            Role::First { .. } => writeln!(f, "  {mtactl} doctor\n  {mtactl} send-test ADDRESS"),
            Role::Joining { .. } => writeln!(f, "  {mtactl} cluster status"),
        }?;
        self.web(f, &mtactl)
    }

    fn web(&self, f: &mut Formatter<'_>, mtactl: &str) -> fmt::Result {
        let (WebPorts { console, metrics }, host_name) = (self.node.web, &self.node.host_name);
        writeln!(
            f,
            "\nThe console and the metrics are served on loopback only:\n\n  \
             http://127.0.0.1:{console}/console/\n  http://{metrics}/metrics\n\n\
             From another machine, use `ssh -L {console}:127.0.0.1:{console} {host_name}`.\n\
             To act in the console, log in with the token that this command prints:\n\n  \
             {mtactl} apikey create NAME --scope operator"
        )
    }
}

/// The command that runs a program of Convoy. If `mtad` was started by its path, the programs may
/// not be on the `PATH`.
fn program(name: &str) -> String {
    let started_as = std::env::args_os().next().unwrap_or_default();
    let has_path = started_as.as_encoded_bytes().contains(&b'/');
    let beside = std::env::current_exe().map(|own| own.with_file_name(name)).ok();
    let path = beside.filter(|path| has_path && path.exists());
    path.map_or_else(|| name.to_owned(), |path| shell_word(&path.to_string_lossy()))
}
