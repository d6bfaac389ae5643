//! What `mtad init` prints: the files, the password, the DNS records and the next commands.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use convoy_config::Config;
use convoy_proto::format::shell_word;

use super::directory::Change;
use super::layout::{CERTIFICATE_FILE, CONFIG_FILE, TOKEN_FILE, ZONE_FILE};
use super::new_node::{NewNode, Role, USER};
use super::options::Ports;
use super::web_ports::WebPorts;

pub(super) struct Report<'a> {
    pub(super) node: &'a NewNode,
    pub(super) role: &'a Role,
    /// The node's new configuration, without what a cluster adds.
    pub(super) config: &'a Config,
    /// Empty for an existing server.
    pub(super) zone: &'a str,
    /// What the migration has found, and the names of the other servers.
    pub(super) notes: &'a str,
    pub(super) others: &'a [String],
    pub(super) changes: &'a [(String, Change)],
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.files(f)?;
        write!(f, "{}", self.notes)?;
        self.access(f)?;
        if !self.zone.is_empty() {
            let file = self.node.layout.file(ZONE_FILE);
            writeln!(f, "Publish these DNS records, which are also in {}:\n", file.display())?;
            writeln!(f, "{}", self.zone)?;
        }
        self.next_commands(f)
    }
}

impl Report<'_> {
    fn files(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_copy = |name: &str| name.starts_with("shared/");
        if let copies @ 1.. = self.changes.iter().filter(|it| is_copy(&it.0)).count() {
            let directory = self.node.layout.file("shared");
            writeln!(
                f,
                "Copied {copies} file(s), such as keys and lists, to {}",
                directory.display()
            )?;
        }
        for (name, change) in self.changes.iter().filter(|it| !is_copy(&it.0)) {
            let path = self.node.layout.file(name);
            let path = path.display();
            match change {
                Change::Create => writeln!(f, "Wrote {path}")?,
                Change::Keep => writeln!(f, "Kept  {path}, which has the right content")?,
                Change::Replace(suffix) => {
                    writeln!(f, "Wrote {path}, and renamed the earlier file to {name}.{suffix}")?;
                }
            }
        }
        writeln!(f)
    }

    fn access(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let NewNode { host_name, layout, .. } = self.node;
        let Ports { submission, tls, .. } = self.node.ports;
        let certificate = layout.file(CERTIFICATE_FILE);
        if let Role::First { password, .. } = self.role {
            return writeln!(
                f,
                "Clients submit mail to {host_name}, on port {submission} (STARTTLS) or {tls} (TLS).\n\
                 The certificate is self-signed, so they must trust {}.\n\
                 Save the password now, because only its hash is stored:\n\n\
                 User:     {USER}\nPassword: {password}\n",
                certificate.display()
            );
        }
        let listeners =
            self.config.listeners.iter().map(|it| {
                format!("{}{}", it.address, if it.immediate_tls { " (TLS)" } else { "" })
            });
        let listeners = Vec::from_iter(listeners).join(", ");
        if !listeners.is_empty() {
            writeln!(f, "The node listens for SMTP on {listeners}.")?;
        }
        if self.changes.iter().any(|it| it.0 == CERTIFICATE_FILE) {
            writeln!(
                f,
                "Clients that use TLS must trust the self-signed {}.",
                certificate.display()
            )?;
        }
        if layout.spool.join("store").exists() {
            writeln!(f, "It keeps the queued mail in {}.", layout.spool.display())?;
        }
        if matches!(self.role, Role::Joining { .. }) {
            writeln!(f, "The users, DKIM keys and rules for clients are the cluster's.")?;
        }
        writeln!(f)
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
        if self.zone.is_empty() {
            writeln!(
                f,
                "Stop the program that has this server's ports now, or move its listeners."
            )?;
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
            Role::Migrating if self.others.is_empty() => writeln!(f, "  {mtactl} doctor"),
            Role::Migrating => self.cluster(f, &mtactl),
        }?;
        if matches!(self.role, Role::First { .. }) { self.web(f, &mtactl) } else { Ok(()) }
    }

    fn cluster(&self, f: &mut Formatter<'_>, mtactl: &str) -> fmt::Result {
        let (layout, mtad) = (&self.node.layout, program("mtad"));
        let [out, config] = [layout.directory.clone(), layout.file(CONFIG_FILE)]
            .map(|path| shell_word(&path.to_string_lossy()));
        let member = self.config.server.reached_at().unwrap_or_default();
        writeln!(
            f,
            "  {mtactl} cluster init --config {config}\n\n\
             On each other server, use a new token from `{mtactl} cluster token`,\n\
             and a --host-name under which the nodes reach that server. Then start its node:\n"
        )?;
        self.others.iter().try_for_each(|name| {
            let name = if name.contains('.') { name } else { "HOST" };
            writeln!(
                f,
                "  {mtad} init --from /etc/pmta/config --join {member} --token TOKEN \
                 --host-name {name} --out {out}"
            )
        })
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
