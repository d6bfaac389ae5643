//! Tests of the service against the meta group's real state machine.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_config::Config;
use convoy_proto::objects::credentials_server::Credentials as _;
use convoy_proto::objects::{
    ApiKeyReply, CreateApiKeyRequest, CreateUserRequest, GetRequest, ListRequest, NameRequest,
    Scope, Tenant, UpdateUserRequest, User,
};
use convoy_secret::password::PasswordHash;
use convoy_state::api::{Meta, ReportError};
use convoy_state::command::{Draft, entry};
use convoy_state::format::FORMAT;
use convoy_state::machine::{CommandResult, CommittedEntry, Memory, StateMachine as _};
use convoy_state::meta::apply::{MetaMachine, MetaView};
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster, Configuration};
use futures_util::future::{BoxFuture, FutureExt as _, ready};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, Request};

use super::users;
use crate::objects::commit;
use crate::testing::{Runtime, ports};
use crate::{Ports, Service};

/// `htpasswd -B` of "correct horse".
const HASH: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";

/// A meta group of one node, with its state and last log index.
struct SingleNode(Mutex<(MetaMachine, Memory, u64)>, MetaView);

impl Meta for SingleNode {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.1.cluster.clone()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        let (machine, state, index) = &mut *self.0.lock();
        *index += 1;
        let payload =
            entry(FORMAT, Timestamp(1), std::iter::once(&mut Draft::cluster(&change))).payload;
        let (group, index, bodies) = (GroupId::META, *index, Vec::new());
        let committed = CommittedEntry { group, index, term: 1, format: FORMAT, payload, bodies };
        let is_refused = machine.apply(&committed, state).unwrap() == [CommandResult::Refused];
        machine.written().unwrap();
        ready(Ok(if is_refused { ChangeOutcome::Refused } else { ChangeOutcome::Done })).boxed()
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        ready(None).boxed()
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        None
    }
}

/// A service with the tenant acme, the source customers and the configured user own.
async fn service() -> Service {
    let text = "<source customers>\n</source>\n<smtp-user own>\npassword a\n</smtp-user>\n";
    let (machine, view) = MetaMachine::new();
    let meta = Arc::new(SingleNode(Mutex::new((machine, Memory::default(), 0)), view));
    meta.change(Change::raise_level(FORMAT)).await.unwrap();
    let ports = Ports { meta, ..ports(Arc::new(Runtime::new(Config::from_text(text).unwrap()))) };
    let acme = Tenant { name: "acme".to_owned(), ..Tenant::default() };
    commit::create(&ports, acme, bytes::Bytes::new()).await.unwrap();
    Service::new(Arc::new(ports))
}

fn named(name: &str) -> Request<NameRequest> {
    Request::new(NameRequest { name: name.to_owned(), expected_version: None })
}

fn verifies(service: &Service, name: &str, password: &str) -> bool {
    let user = commit::find::<User>(&service.ports, name).unwrap();
    std::str::from_utf8(&user.secret).unwrap().parse::<PasswordHash>().unwrap().verify(password)
}

#[tokio::test]
async fn a_user_is_created_revoked_given_a_password_and_deleted() {
    let (service, name) = (service().await, "Ann+news@acme.example");
    let new = CreateUserRequest { name: name.into(), tenant: "acme".into(), ..Default::default() };
    let created = service.create_user(Request::new(new.clone())).await.unwrap().into_inner();
    assert!(verifies(&service, name, &created.password));
    let again = service.create_user(Request::new(new)).await;
    assert_eq!(again.unwrap_err().code(), Code::AlreadyExists);

    assert!(service.revoke_user(named(name)).await.unwrap().get_ref().changed);
    assert!(!service.revoke_user(named(name)).await.unwrap().get_ref().changed);
    let base = UpdateUserRequest { name: name.into(), ..Default::default() };
    let update = |request| service.update_user(Request::new(request));
    let moved = update(UpdateUserRequest { source: Some("customers".into()), ..base.clone() });
    assert!(moved.await.unwrap().into_inner().user.unwrap().revoked);
    let new_hash = UpdateUserRequest { password_hash: Some(HASH.into()), ..base };
    let expected_version = created.user.unwrap().revision.map(|revision| revision.version);
    let stale = update(UpdateUserRequest { expected_version, ..new_hash.clone() }).await;
    assert_eq!(stale.unwrap_err().code(), Code::Aborted);
    let user = update(new_hash).await.unwrap().into_inner().user.unwrap();
    assert!(
        !user.revoked && user.source == "customers" && verifies(&service, name, "correct horse")
    );

    let listed = service.list_users(Request::new(ListRequest::default())).await.unwrap();
    let (listed, own) = (listed.into_inner(), User { name: "own".into(), ..User::default() });
    assert_eq!((listed.users, listed.configured), (vec![user, own], vec!["own".to_owned()]));
    service.delete_user(named(name)).await.unwrap();
    assert_eq!(service.delete_user(named(name)).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn a_configured_user_is_revoked_and_never_called_missing() {
    let service = service().await;
    let update = UpdateUserRequest { name: "own".into(), ..Default::default() };
    for refusal in [
        service.update_user(Request::new(update)).await.unwrap_err(),
        service.delete_user(named("own")).await.unwrap_err(),
    ] {
        assert_eq!(refusal.code(), Code::FailedPrecondition);
        assert!(refusal.message().contains("<smtp-user>"), "{refusal}");
    }
    let revoked = service.revoke_user(named("own")).await.unwrap().into_inner();
    assert!(revoked.configured && revoked.user.unwrap().revoked);
    let restored = users::restore(&service.ports, named("own").into_inner()).await.unwrap();
    assert!(!restored.user.unwrap().revoked);
    assert_eq!(service.revoke_user(named("other")).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn configured_and_stored_users_share_the_pages_of_the_list() {
    let service = service().await;
    for name in ["ann", "own", "zoe"] {
        let user = User { name: name.into(), source: "stored".into(), ..User::default() };
        commit::directory(&service.ports).insert(user, HASH);
    }
    let (mut request, mut seen) = (ListRequest { page_size: 1, ..Default::default() }, Vec::new());
    loop {
        let page = users::list(&service.ports, &request).unwrap();
        seen.extend(page.users.iter().map(|user| format!("{} {}", user.name, user.source)));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    assert_eq!(seen, ["ann stored", "own ", "zoe stored"]);
}

#[tokio::test]
async fn invalid_users_are_refused_with_the_cause() {
    let service = service().await;
    let ann = || CreateUserRequest { name: "ann".into(), ..Default::default() };
    let (password, password_hash) = (Some("hunter2".to_owned()), Some("hunter2".to_owned()));
    for (request, cause) in [
        (CreateUserRequest { name: "a b".into(), ..ann() }, "name of the user"),
        (CreateUserRequest { name: "own".into(), ..ann() }, "<smtp-user own>"),
        (CreateUserRequest { tenant: "none".into(), ..ann() }, "no tenant"),
        (CreateUserRequest { source: "none".into(), ..ann() }, "no <source>"),
        (CreateUserRequest { password: Some(String::new()), ..ann() }, "1 to 256 bytes"),
        (CreateUserRequest { password_hash: password_hash.clone(), ..ann() }, "must be Argon2"),
        (CreateUserRequest { password, password_hash, ..ann() }, "only one of"),
    ] {
        let status = service.create_user(Request::new(request)).await.unwrap_err();
        assert!(
            status.message().contains(cause) && !status.message().contains("hunter2"),
            "{status}"
        );
    }
    assert_eq!(commit::directory(&service.ports).count::<User>(), 0);
}

#[tokio::test]
async fn a_token_authenticates_until_its_key_is_revoked() {
    let service = service().await;
    let new = CreateApiKeyRequest { name: "k".into(), tenant: "acme".into(), ..Default::default() };
    for wrong in [
        CreateApiKeyRequest { scopes: vec![Scope::Monitor.into()], ..new.clone() },
        CreateApiKeyRequest { scopes: vec![99], ..new.clone() },
        CreateApiKeyRequest { expires_at: Some(1), ..new.clone() },
    ] {
        let refused = service.create_api_key(Request::new(wrong)).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }
    let token = service.create_api_key(Request::new(new)).await.unwrap().into_inner().token;
    let holder = || commit::directory(&service.ports).authenticate(token.as_bytes(), Timestamp(1));
    let key = holder().unwrap().value.clone();
    assert!(token.starts_with(&key.prefix) && key.scopes().eq([Scope::Send]));
    let shown = service.get_api_key(Request::new(GetRequest { name: "k".into() })).await.unwrap();
    assert_eq!(shown.into_inner(), ApiKeyReply { key: Some(key), ..Default::default() });
    service.revoke_api_key(named("k")).await.unwrap();
    assert!(holder().is_none());
}
