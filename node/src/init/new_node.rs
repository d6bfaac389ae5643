//! The node whose files `mtad init` writes.

use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_cluster::membership::join_client::JoinError;
use convoy_cluster::membership::token::JoinToken;
use convoy_secret::password::PasswordHash;
use convoy_secret::token::generate_password;

use super::keys::DkimKey;
use super::layout::Layout;
use super::options::{InitOptions, Ports};
use super::web_ports::WebPorts;

/// The name of the first SMTP user.
pub(super) const USER: &str = "app";

/// The name, addresses and paths of the new node.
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
    Joining { member: String, token: JoinToken },
}

impl Role {
    pub(super) fn new(options: &InitOptions) -> Result<Self> {
        if let (Some(member), Some(token)) = (&options.join, &options.token) {
            let token: JoinToken = token.parse()?;
            ensure!(token.expires_at > Timestamp::now(), JoinError::Expired(token.expires_at));
            ensure!(
                options.listen_address.is_some()
                    || *member != format!("{}:{}", options.host_name, options.cluster_port),
                "--join names this node itself: give the address of a member, and the new node's \
                 name as --host-name"
            );
            return Ok(Self::Joining { member: member.clone(), token });
        }
        let domain = options.domain.clone().context("--domain or --join is required")?;
        let password = generate_password();
        let password_hash = PasswordHash::new(&password)?;
        Ok(Self::First { dkim: DkimKey::generate(&domain)?, domain, password, password_hash })
    }
}
