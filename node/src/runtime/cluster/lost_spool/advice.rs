//! The message with which a member refuses to start without its spool, and the commands in it.

use std::path::{Path, PathBuf};

use convoy_config::settings::Server;
use convoy_config::{Files as _, SystemFiles};
use convoy_proto::format::shell_word;

use super::marker::Membership;

/// The configuration file of `mtad.service`.
const SERVICE_CONFIG: &str = "/etc/convoy/config";
/// Starts the service, which has used up its restarts by the time the operator reads the message.
const START_SERVICE: &str = "systemctl reset-failed mtad && systemctl restart mtad";

/// How this node was started.
pub(super) struct Invocation {
    program: PathBuf,
    config: PathBuf,
    /// The working directory, from which the configuration's relative paths are resolved.
    directory: PathBuf,
    /// Whether the node is the packaged systemd service.
    is_service: bool,
    /// The configured cluster address.
    address: Option<String>,
}

impl Invocation {
    pub(super) fn current(config: &Path, server: &Server, directory: PathBuf) -> Self {
        let program = std::env::args_os().next().unwrap_or_else(|| "mtad".into()).into();
        let is_service =
            config == Path::new(SERVICE_CONFIG) && SystemFiles.variable("NOTIFY_SOCKET").is_some();
        let (config, address) = (config.to_owned(), server.reached_at());
        Self { program, config, directory, is_service, address }
    }
}

/// What a node has lost.
pub(super) struct Loss {
    /// `None` if the marker is damaged.
    pub(super) membership: Option<Membership>,
    pub(super) evidence: String,
    /// A directory that must be moved away before the node can join or start alone.
    pub(super) remains: Option<PathBuf>,
}

impl Loss {
    pub(super) fn advice(&self, invocation: &Invocation) -> String {
        let member = match &self.membership {
            Some(Membership { cluster: Some(id), node, .. }) => format!("{node} of cluster {id}"),
            Some(Membership { cluster: None, node, .. }) => format!("{node} of a cluster"),
            None => "a member of a cluster".to_owned(),
        };
        format!(
            "{member} has lost its queue and does not start: {}.\n\
             If a volume is not mounted, mount it and start the node again.\n\
             {}\
             To start as a new single node instead, without the cluster's suppression lists, users \
             and settings, remove any cluster-join from the configuration and run:\n  {}",
            self.evidence,
            self.how_to_rejoin(invocation),
            self.command(invocation, "--forget-cluster", true)
        )
    }

    fn how_to_rejoin(&self, invocation: &Invocation) -> String {
        let known = self.membership.as_ref().filter(|known| known.cluster.is_some());
        let others: Vec<&str> =
            known.iter().flat_map(|known| known.others.values()).map(String::as_str).collect();
        let (member, note) = match others[..] {
            [] if known.is_some() => return "No other member is known.\n".to_owned(),
            [] => ("MEMBER", "MEMBER is the HOST:PORT of that member's cluster listener.\n".into()),
            [only] => (only, String::new()),
            [first, ..] => {
                (first, format!("If {first} is down, use {}.\n", others[1..].join(" or ")))
            }
        };
        // The cluster drops the old member by itself if the new one has the same address.
        let moved = known.filter(|known| invocation.address.as_ref() != Some(&known.address));
        let issue = moved.map_or_else(|| "token".to_owned(), |old| format!("replace {}", old.node));
        let only = if invocation.is_service { " --join-only" } else { "" };
        let options = format!("--join {} --token TOKEN{only}", shell_word(member));
        format!(
            "To rejoin, run this with a TOKEN from `mtactl cluster {issue}` on another member:\n  \
             {}\n{note}",
            self.command(invocation, &options, invocation.is_service)
        )
    }

    /// A shell command that runs `mtad` with `options` and leaves the node running. `exits` says
    /// whether these options make `mtad` exit.
    fn command(&self, invocation: &Invocation, options: &str, exits: bool) -> String {
        let word = |path: &Path| shell_word(&path.to_string_lossy());
        let mtad = format!("{} --config {}", word(&invocation.program), word(&invocation.config));
        let mut steps = vec![format!("cd {}", word(&invocation.directory))];
        if let (Some(remains), Some(old)) = (&self.remains, &self.membership) {
            let aside = remains.with_extension(old.node.to_string());
            steps.push(format!("mv {} {}", word(remains), word(&aside)));
        }
        if invocation.is_service {
            steps.extend([format!("runuser -u convoy -- {mtad} {options}"), START_SERVICE.into()]);
        } else {
            steps.push(format!("{mtad} {options}"));
            steps.extend(exits.then_some(mtad));
        }
        steps.join(" && ")
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::NodeId;

    use super::*;

    fn advice(cluster: Option<&str>, others: &[&str], address: &str, is_service: bool) -> String {
        let others = (2..).map(NodeId).zip(others.iter().map(|&at| at.to_owned())).collect();
        let cluster = cluster.map(str::to_owned);
        let membership =
            Some(Membership { cluster, node: NodeId(1), address: "a:1".into(), others });
        let invocation = Invocation {
            program: "mtad".into(),
            config: SERVICE_CONFIG.into(),
            directory: "/my mail".into(),
            is_service,
            address: Some(address.to_owned()),
        };
        Loss { membership, evidence: "why".to_owned(), remains: None }.advice(&invocation)
    }

    #[test]
    fn the_commands_fit_the_node() {
        let known = Some("c1");
        for (text, expected) in [
            (
                advice(known, &["b:1", "c:1"], "a:1", false),
                "`mtactl cluster token` on another member:\n  cd '/my mail' && mtad --config \
                 /etc/convoy/config --join b:1 --token TOKEN\nIf b:1 is down, use c:1.\n",
            ),
            (
                advice(known, &["b:1"], "a:1", true),
                " && runuser -u convoy -- mtad --config /etc/convoy/config --join b:1 --token \
                 TOKEN --join-only && systemctl reset-failed mtad && systemctl restart mtad\n",
            ),
            (advice(known, &["b:1"], "moved:1", false), "`mtactl cluster replace n1`"),
            (advice(None, &[], "a:1", false), "--join MEMBER --token TOKEN\nMEMBER is"),
            (advice(known, &[], "a:1", false), "No other member is known.\nTo start as a new"),
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
