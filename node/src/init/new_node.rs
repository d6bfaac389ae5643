//! The node whose files `mtad init` writes.

use std::net::{IpAddr, UdpSocket};

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_cluster::membership::join_client::{self, JoinError};
use convoy_cluster::membership::token::JoinToken;
use convoy_config::Bundle;
use convoy_config::migration::Shared;
use convoy_proto::join::PreviewReply;
use convoy_secret::password::PasswordHash;
use convoy_secret::token::generate_password;

use super::keys::DkimKey;
use super::layout::Layout;
use super::options::{InitOptions, Ports};
use super::web_ports::WebPorts;

/// The name of the first SMTP user.
pub(super) const USER: &str = "app";

/// The name, addresses and paths of the new node.
#[derive(Clone)]
pub(super) struct NewNode {
    pub(super) host_name: String,
    /// `None` stands for all IPv4 addresses.
    pub(super) address: Option<IpAddr>,
    pub(super) ports: Ports,
    pub(super) web: WebPorts,
    pub(super) layout: Layout,
}

/// Where the new node gets the shared settings from.
pub(crate) enum Role {
    /// It has them in its own file.
    First { domain: String, dkim: DkimKey, password: String, password_hash: PasswordHash },
    /// It joins the cluster of `member`.
    Joining { member: String, token: JoinToken, cluster: Box<PreviewReply> },
    /// It has those of existing servers.
    Migrating,
}

/// Asks a member what a new node takes from it.
pub(super) type Ask = fn(&str, &JoinToken) -> Result<PreviewReply>;

pub(super) fn ask(member: &str, token: &JoinToken) -> Result<PreviewReply> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(join_client::preview(member, token))?.with_context(|| {
        format!("{member} does not know the token: create a new one with `mtactl cluster token`")
    })
}

impl NewNode {
    /// This node's address for a listener that another has on `theirs`. One on a private network
    /// must not become public, so it gets this machine's address in that direction.
    pub(super) fn place(&self, theirs: IpAddr, floating: &[String]) -> IpAddr {
        let towards = || {
            let any: IpAddr = if theirs.is_ipv4() { [0; 4].into() } else { [0_u8; 16].into() };
            // Connecting a UDP socket only chooses the route.
            let socket = UdpSocket::bind((any, 0))?;
            socket.connect((theirs, 1)).and_then(|()| socket.local_addr())
        };
        match self.address.filter(|own| own.is_ipv4() == theirs.is_ipv4()) {
            _ if floating.contains(&theirs.to_string()) => theirs,
            Some(own) if own.is_loopback() || !theirs.is_loopback() => own,
            _ if theirs.is_unspecified() || theirs.is_loopback() => theirs,
            _ => towards().map_or(theirs, |own| own.ip()),
        }
    }
}

impl Role {
    /// The shared configuration of the cluster that the node joins, if that has one.
    pub(super) fn shared(&self) -> Option<Shared> {
        let Self::Joining { cluster, .. } = self else { return None };
        let files = cluster.files.iter().map(|it| (it.name.clone(), it.text.clone()));
        Some(Shared::of(&Bundle::new(files.collect()).ok()?))
    }

    pub(super) fn new(options: &InitOptions, ask: Ask) -> Result<Self> {
        if let (Some(member), Some(token)) = (&options.join, &options.token) {
            let token: JoinToken = token.parse()?;
            ensure!(token.expires_at > Timestamp::now(), JoinError::Expired(token.expires_at));
            ensure!(
                options.listen_address.is_some()
                    || *member != format!("{}:{}", options.host_name, options.cluster_port),
                "--join names this node itself: give the address of a member, and the new node's \
                 name as --host-name"
            );
            let cluster = Box::new(ask(member, &token)?);
            return Ok(Self::Joining { member: member.clone(), token, cluster });
        }
        let Some(domain) = options.domain.clone() else { return Ok(Self::Migrating) };
        let password = generate_password();
        let password_hash = PasswordHash::new(&password)?;
        Ok(Self::First { dkim: DkimKey::generate(&domain)?, domain, password, password_hash })
    }
}
