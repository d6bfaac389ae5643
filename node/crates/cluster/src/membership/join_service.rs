//! The join service: admits new nodes. Only its calls need no certificate; a join token
//! authenticates them instead.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_config::model::zone;
use convoy_config::syntax::host_port;
use convoy_proto::join as proto;
use convoy_proto::join::join_server::{Join, JoinServer};
use convoy_proto::storage::ConfigurationFile;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, MemberLifecycle};
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use super::reachability::reach;
use super::token;
use crate::pki::ca::ClusterCa;
use crate::rpc::accept::Caller;

/// Maximum size of a request. A real one is a few hundred bytes.
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// Maximum length of the host name and of the version.
const MAX_NAME_BYTES: usize = 255;
/// How long a preview waits for a token that another member has only just issued.
const NEW_TOKEN_WAIT: Duration = Duration::from_secs(1);

/// The gRPC service that admits new nodes.
pub struct JoinService {
    meta: Arc<dyn Meta>,
    partitions: u32,
    own: OwnSettings,
}

/// Reads the fields of a preview that come from this node's own files. It blocks.
pub type OwnSettings = Arc<dyn Fn() -> std::io::Result<proto::PreviewReply> + Send + Sync>;

/// Creates the gRPC server. New nodes are given this node's partition count.
#[must_use]
pub fn server(meta: Arc<dyn Meta>, partitions: u32, own: OwnSettings) -> JoinServer<JoinService> {
    JoinServer::new(JoinService { meta, partitions, own })
        .max_decoding_message_size(MAX_REQUEST_BYTES)
}

#[tonic::async_trait]
impl Join for JoinService {
    async fn preview(
        &self,
        request: Request<proto::PreviewRequest>,
    ) -> Result<Response<proto::PreviewReply>, Status> {
        let hash = token::hash(&request.get_ref().secret);
        let mut watched = self.meta.cluster();
        let arrives = async {
            let _closed = watched.wait_for(|cluster| cluster.tokens.contains_key(&hash)).await;
        };
        let _unknown = tokio::time::timeout(NEW_TOKEN_WAIT, arrives).await;
        let (cluster, now) = (Arc::clone(&watched.borrow()), Timestamp::now());
        let expires_at = cluster.tokens.get(&hash).map(|token| token.expires_at);
        if expires_at.is_none_or(|at| at <= now) {
            return Err(Status::unauthenticated(rejection_reason(expires_at, now)));
        }
        let active = self.meta.active_configuration().await.unwrap_or_default();
        let files = active.files.into_iter().map(|(name, text)| ConfigurationFile { name, text });
        let own = Arc::clone(&self.own);
        let own =
            tokio::task::spawn_blocking(move || own()).await.map_err(std::io::Error::other)??;
        let (version, files) = (active.version, files.collect());
        Ok(Response::new(proto::PreviewReply { version, files, ..own }))
    }

    async fn join(
        &self,
        request: Request<proto::JoinRequest>,
    ) -> Result<Response<proto::JoinReply>, Status> {
        let from = match request.extensions().get::<Caller>() {
            Some(Caller::Stranger(from)) => from.to_string(),
            Some(Caller::Known(peer)) => peer.to_string(),
            Some(Caller::Removed(node)) => node.to_string(),
            None => "nobody".to_owned(),
        };
        let request = request.into_inner();
        let (name, address) = (request.name.clone(), request.address.clone());
        match self.handle_join(request).await {
            Ok(reply) => {
                info!("{name} at {address} joined the cluster as n{}", reply.node_id);
                Ok(Response::new(reply))
            }
            Err(status) => {
                warn!("rejected the join request of {from}: {}", status.message());
                Err(status)
            }
        }
    }
}

impl JoinService {
    async fn handle_join(&self, request: proto::JoinRequest) -> Result<proto::JoinReply, Status> {
        let cluster = Arc::clone(&self.meta.cluster().borrow());
        let identity = cluster.identity.as_ref();
        let identity = identity
            .ok_or_else(|| Status::unavailable("this node does not belong to a cluster yet"))?;
        let ca = ClusterCa::of(identity).map_err(|e| Status::internal(e.to_string()))?;
        let host = check(&request, &cluster)?;
        // Connect back only if the token is valid, so that an unauthenticated client cannot make
        // this node connect to arbitrary addresses.
        let check_reachability =
            !request.greeting.is_empty() && has_valid_token(&request, &cluster);
        if check_reachability {
            let me = self.meta.me();
            let reached = reach(&request.address, &request.greeting).await;
            reached.map_err(|why| {
                let address = &request.address;
                Status::unavailable(format!("{me} cannot reach the new node at {address}: {why}"))
            })?;
        }
        // Issue a test certificate before admitting the node, so that the token is not used up by
        // a request for which no certificate can be issued.
        let certify = |node| {
            ca.node(node, &host, &request.public_key, Timestamp::now())
                .map_err(|error| Status::failed_precondition(error.to_string()))
        };
        certify(NodeId(0))?;
        let node = self.admit(&request, &cluster).await?;
        if check_reachability {
            self.remove_previous_at_address(node, &request.address).await;
        }
        Ok(proto::JoinReply {
            node_id: node.0,
            cluster: identity.id.clone(),
            certificate: certify(node)?,
            authority: ca.trusted_pem().to_owned(),
            partitions: self.partitions,
            members: members(&cluster),
        })
    }

    /// Removes earlier members that had the new node's address. Such a member is gone, because its
    /// disk was lost or its machine was reused, and the cluster would otherwise keep waiting for
    /// it.
    async fn remove_previous_at_address(&self, new: NodeId, address: &str) {
        let cluster = Arc::clone(&self.meta.cluster().borrow());
        let former = cluster.members.iter().filter(|(node, member)| {
            **node < new
                && member.address == address
                && member.standing != MemberLifecycle::Removing
        });
        for (node, _) in former {
            match self.meta.change(Change::set_standing(*node, MemberLifecycle::Removing)).await {
                Ok(_) => info!("{new} has the address of {node}, removing {node}"),
                Err(error) => {
                    warn!("{new} has the address of {node}, which could not be removed: {error}")
                }
            }
        }
    }

    async fn admit(
        &self,
        request: &proto::JoinRequest,
        cluster: &Cluster,
    ) -> Result<NodeId, Status> {
        let hash = token::hash(&request.secret);
        let claim = token::claim(&request.secret, &request.public_key);
        let change = Change::admit(
            hash,
            claim,
            &request.address,
            &request.name,
            request.level,
            &request.version,
        )
        .in_zone(cluster.storable_zone(zone::parse(&request.zone).ok()));
        match self.meta.change(change).await {
            Ok(ChangeOutcome::Number(node)) => Ok(NodeId(node)),
            Ok(ChangeOutcome::Done | ChangeOutcome::Refused) => {
                Err(Status::unauthenticated(rejection_reason(
                    cluster.tokens.get(&hash).map(|token| token.expires_at),
                    Timestamp::now(),
                )))
            }
            Err(error) => Err(Status::unavailable(format!(
                "the cluster cannot admit nodes at the moment ({error}): try again"
            ))),
        }
    }
}

/// Whether the request has a known token, or comes from a node that was already admitted with it.
fn has_valid_token(request: &proto::JoinRequest, cluster: &Cluster) -> bool {
    let claim = token::claim(&request.secret, &request.public_key);
    cluster.tokens.contains_key(&token::hash(&request.secret))
        || cluster.members.values().any(|member| member.claim == Some(claim))
}

/// Explains why a token was rejected, as far as this node knows.
fn rejection_reason(expires_at: Option<Timestamp>, now: Timestamp) -> String {
    match expires_at {
        Some(expired) if expired <= now => format!("the token expired at {expired}"),
        _ => "the token is not known: it was used already, has expired, or belongs to another \
             cluster; create a new one with `mtactl cluster token`"
            .to_owned(),
    }
}

/// Checks that the node is eligible to join. Returns the host part of its address.
fn check(request: &proto::JoinRequest, cluster: &Cluster) -> Result<String, Status> {
    let (host, _) = host_port::split(&request.address)
        .map_err(|error| Status::failed_precondition(error.to_string()))?;
    if request.name.len() > MAX_NAME_BYTES || request.version.len() > MAX_NAME_BYTES {
        return Err(Status::invalid_argument("name or version is too long"));
    }
    if !request.zone.is_empty() {
        zone::parse(&request.zone).map_err(Status::invalid_argument)?;
    }
    if request.level < cluster.level {
        return Err(Status::failed_precondition(format!(
            "the cluster uses format {} and the new node reads formats up to {}: install a newer \
             mtad on it",
            cluster.level, request.level
        )));
    }
    if request.oldest_level > cluster.level.max(1) {
        return Err(Status::failed_precondition(format!(
            "the cluster uses format {} and the new node needs at least {}: upgrade the \
             cluster first (mtactl cluster upgrade), or install its release on the new node",
            cluster.level, request.oldest_level
        )));
    }
    Ok(host.to_owned())
}

fn members(cluster: &Cluster) -> Vec<proto::join_reply::Member> {
    let members = cluster.members.iter();
    members
        .map(|(node, member)| proto::join_reply::Member {
            node_id: node.0,
            address: member.address.clone(),
        })
        .collect()
}
