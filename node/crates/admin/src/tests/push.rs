//! Tests of configuration pushes to three nodes, each with its own admin service on a Unix socket.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_state::api::Peers;
use convoy_state::meta::model::{Member, MemberLifecycle};
use hyper_util::rt::TokioIo;
use proto::{ConfigOutcome as Outcome, Severity};
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Channel, Endpoint, Server};

use crate::rpc::socket;
use crate::testing::{FakeMetaGroup, MetaHandle, Runtime, diagnostic, ports};
use crate::{Ports, Service, server};

/// Connects to peers through the Unix sockets in a directory.
struct Sockets {
    directory: PathBuf,
}

impl Peers for Sockets {
    fn channel(&self, node: NodeId) -> Result<Channel, String> {
        let path = self.directory.join(node.to_string());
        let connector = tower::service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        Ok(Endpoint::from_static("http://mtad").connect_with_connector_lazy(connector))
    }

    fn bulk(&self, node: NodeId) -> Result<Channel, String> {
        self.channel(node)
    }

    fn learn(&self, _: &BTreeMap<NodeId, String>) {}

    fn renew(&self, _: NodeId) {}
}

struct Nodes {
    board: Arc<FakeMetaGroup>,
    runtimes: Vec<Arc<Runtime>>,
    client: AdminClient<Channel>,
    _directory: TempDir,
}

impl Nodes {
    /// Creates members n1 to n3 and starts those in `up`. The client is connected to n1.
    async fn start(up: &[u64]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let board = Arc::new(FakeMetaGroup::default());
        for node in 1..=3 {
            let member = Member { name: format!("mx{node}"), ..Member::default() };
            board.edit(|cluster| {
                cluster.members.insert(NodeId(node), member);
            });
        }
        let mut runtimes = Vec::new();
        for node in up {
            let runtime = Arc::new(Runtime::new(Config::from_text("").unwrap()));
            serve(NodeId(*node), &runtime, &board, directory.path().to_owned()).await;
            tokio::spawn(follow(Arc::clone(&runtime), Arc::clone(&board), NodeId(*node)));
            runtimes.push(runtime);
        }
        let sockets = Sockets { directory: directory.path().to_owned() };
        let client = AdminClient::new(sockets.channel(NodeId(1)).unwrap());
        Self { board, runtimes, client, _directory: directory }
    }

    async fn push(&mut self, request: proto::ConfigPushRequest) -> proto::ConfigPushReply {
        self.client.config_push(request).await.unwrap().into_inner()
    }

    async fn versions(&mut self) -> Vec<proto::ConfigVersion> {
        let request = proto::ConfigHistoryRequest {};
        self.client.config_history(request).await.unwrap().into_inner().versions
    }
}

/// Serves the admin service of a node.
async fn serve(
    node: NodeId,
    runtime: &Arc<Runtime>,
    board: &Arc<FakeMetaGroup>,
    directory: PathBuf,
) {
    let listener = socket::bind(&directory.join(node.to_string())).await.unwrap();
    let ports = Ports {
        meta: Arc::new(MetaHandle { me: node, board: board.clone() }),
        peers: Arc::new(Sockets { directory }),
        ..ports(runtime.clone())
    };
    let router = Server::builder().add_service(server(Service::new(Arc::new(ports))));
    tokio::spawn(router.serve_with_incoming(UnixListenerStream::new(listener)));
}

/// Simulates a node that activates each new configuration version at once. If the fake runtime has
/// any diagnostic at that moment, the node refuses the version.
async fn follow(runtime: Arc<Runtime>, board: Arc<FakeMetaGroup>, me: NodeId) {
    use convoy_state::api::Meta as _;
    let mut cluster = MetaHandle { me, board }.cluster();
    loop {
        let version = cluster.borrow_and_update().configuration.as_ref().map_or(0, |c| c.version);
        let found = runtime.verified.lock().first().map(|finding| finding.text.clone());
        runtime.in_force.send_modify(|state| {
            *state = match found {
                None => ActiveConfigVersion { version, tried: version, refused: String::new() },
                Some(refused) => {
                    ActiveConfigVersion { version: state.version, tried: version, refused }
                }
            };
        });
        if cluster.changed().await.is_err() {
            return;
        }
    }
}

fn bundle(files: &[(&str, &str)]) -> proto::ConfigBundle {
    let file = |(name, text): &(&str, &str)| proto::ConfigFile {
        name: (*name).to_owned(),
        text: (*text).to_owned(),
    };
    proto::ConfigBundle { files: files.iter().map(file).collect(), asked: Vec::new() }
}

fn text(text: &str) -> proto::ConfigPushRequest {
    let bundle = Some(bundle(&[("c.conf", text)]));
    proto::ConfigPushRequest { bundle, comment: "why".into(), ..Default::default() }
}

#[tokio::test]
async fn a_push_is_checked_by_all_nodes_and_waits_for_them() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    let reply = nodes.push(text("postmaster a@b.example\n")).await;
    assert_eq!((reply.outcome(), reply.version), (Outcome::Pushed, 1));
    let running: Vec<_> = reply.members.iter().map(|m| (m.node, m.running)).collect();
    assert_eq!(running, [(1, 1), (2, 1), (3, 1)]);
    assert!(reply.members.iter().all(|m| m.unreachable.is_empty() && m.refused.is_empty()));
    let versions = nodes.versions().await;
    assert_eq!((versions.len(), versions[0].comment.as_str()), (1, "why"));
    assert!(!["", "unknown"].contains(&versions[0].author.as_str()), "{:?}", versions[0]);

    let same = nodes.push(text("postmaster a@b.example\n")).await;
    assert_eq!((same.outcome(), same.version), (Outcome::Unchanged, 1));
}

#[tokio::test]
async fn an_error_on_one_node_changes_nothing() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    *nodes.runtimes[1].verified.lock() = vec![diagnostic(Severity::Error)];
    let reply = nodes.push(text("postmaster a@b.example\n")).await;
    assert_eq!((reply.outcome(), reply.version), (Outcome::Rejected, 0));
    let found: Vec<_> = reply.members.iter().map(|m| m.diagnostics.len()).collect();
    assert_eq!(found, [0, 1, 0]);
    let error = &reply.members[1].diagnostics[0];
    assert_eq!((error.line, error.column), (11, 3));
    assert!(nodes.versions().await.is_empty());

    *nodes.runtimes[1].verified.lock() = vec![diagnostic(Severity::Warning)];
    let dry = proto::ConfigPushRequest { dry_run: true, ..text("postmaster a@b.example\n") };
    let reply = nodes.push(dry).await;
    assert_eq!(reply.outcome(), Outcome::Acceptable);
    assert_eq!(reply.members[1].diagnostics.len(), 1);
    assert!(nodes.versions().await.is_empty());
}

#[tokio::test]
async fn an_empty_configuration_is_rejected() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    nodes.push(text("postmaster a@b.example\n")).await;
    let refused = nodes.client.config_push(text("# later\n")).await.unwrap_err();
    assert!(refused.message().contains("the configuration is empty"), "{refused}");
    assert_eq!(nodes.versions().await.len(), 1);
}

#[tokio::test]
async fn an_unreachable_member_blocks_a_push_unless_it_is_skipped() {
    let mut nodes = Nodes::start(&[1, 3]).await;
    let reply = nodes.push(text("postmaster a@b.example\n")).await;
    assert_eq!(reply.outcome(), Outcome::Unreachable);
    assert!(!reply.members[1].unreachable.is_empty());
    assert!(nodes.versions().await.is_empty());

    let skip = proto::ConfigPushRequest { skip_unreachable: true, ..text("postmaster a@b.c\n") };
    let reply = nodes.push(skip).await;
    assert_eq!((reply.outcome(), reply.version), (Outcome::Pushed, 1));
    let running: Vec<_> = reply.members.iter().map(|m| m.running).collect();
    assert_eq!(running, [1, 0, 1]);

    nodes.board.edit(|cluster| {
        let member = cluster.members.get_mut(&NodeId(2)).unwrap();
        member.standing = MemberLifecycle::Removing;
    });
    let reply = nodes.push(text("postmaster c@d.example\n")).await;
    assert_eq!((reply.outcome(), reply.members.len()), (Outcome::Pushed, 2));
}

#[tokio::test]
async fn a_concurrent_push_that_commits_first_wins() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    *nodes.board.overtaken.lock() = true;
    let reply = nodes.push(text("postmaster a@b.example\n")).await;
    assert_eq!((reply.outcome(), reply.version), (Outcome::Overtaken, 1));
    assert_eq!(nodes.versions().await.len(), 1);
}

#[tokio::test]
async fn a_push_whose_reply_is_lost_is_applied_once() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    for (version, made) in [(1, false), (2, true)] {
        *nodes.board.lost.lock() = Some(made);
        let reply = nodes.push(text(&format!("postmaster a{version}@b.example\n"))).await;
        assert_eq!((reply.outcome(), reply.version), (Outcome::Pushed, version), "{made}");
        assert_eq!(nodes.versions().await.len() as u64, version);
    }
}

#[tokio::test]
async fn a_node_that_fails_only_at_activation_reports_it() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    nodes.push(text("postmaster a@b.example\n")).await;
    // A warning passes the check, but makes this fixture refuse the activation.
    *nodes.runtimes[2].verified.lock() = vec![diagnostic(Severity::Warning)];
    let reply = nodes.push(text("postmaster c@d.example\n")).await;
    assert_eq!((reply.outcome(), reply.version), (Outcome::Pushed, 2));
    assert_eq!(
        (reply.members[2].running, reply.members[2].refused.as_str()),
        (1, "argument missing")
    );
}

#[tokio::test]
async fn missing_includes_are_requested_first() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    let main = ("c.conf", "include isp.conf\ninclude d/*.conf\n");
    let mut request = text("");
    request.bundle = Some(bundle(&[main]));
    let reply = nodes.push(request.clone()).await;
    assert_eq!(reply.missing, ["d/*.conf", "isp.conf"]);
    assert_eq!((reply.outcome(), reply.members.len()), (Outcome::Unspecified, 0));

    let mut whole = bundle(&[main, ("isp.conf", "postmaster a@b.example\n")]);
    whole.asked = reply.missing;
    request.bundle = Some(whole.clone());
    let diff = proto::ConfigDiffRequest {
        old: None,
        new: Some(proto::ConfigSide { what: Some(proto::config_side::What::Bundle(whole)) }),
        secrets: false,
    };
    assert_eq!(nodes.push(request).await.outcome(), Outcome::Pushed);
    let reply = nodes.client.config_diff(diff).await.unwrap().into_inner();
    assert_eq!((reply.missing.len(), reply.text.as_str()), (0, ""));
}

#[tokio::test]
async fn old_versions_can_be_shown_compared_and_rolled_back_to() {
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    let user = |password: &str| text(&format!("<smtp-user a>\npassword {password}\n</smtp-user>"));
    nodes.push(user("one")).await;
    nodes.push(user("two")).await;

    let show =
        |version, secrets| proto::ConfigShowRequest { version, secrets, file: String::new() };
    let reply = nodes.client.config_show(show(1, false)).await.unwrap().into_inner();
    assert!(!reply.active && reply.files[0].text.contains("password ********"));
    let reply = nodes.client.config_show(show(0, true)).await.unwrap().into_inner();
    assert!(reply.active && reply.files[0].text.contains("password two"));

    let side = |version| {
        Some(proto::ConfigSide { what: Some(proto::config_side::What::Version(version)) })
    };
    let diff = proto::ConfigDiffRequest { old: side(1), new: side(2), secrets: true };
    let reply = nodes.client.config_diff(diff).await.unwrap().into_inner();
    assert!(reply.text.contains("-password one\n+password two\n"), "{}", reply.text);

    let back = |version| proto::ConfigRollbackRequest { version, ..Default::default() };
    let reply = nodes.client.config_rollback(back(1)).await.unwrap().into_inner();
    assert_eq!((reply.outcome(), reply.version), (Outcome::Pushed, 3));
    assert_eq!(nodes.versions().await[2].comment, "back to version 1");
    let reply = nodes.client.config_show(show(3, true)).await.unwrap().into_inner();
    assert!(reply.files[0].text.contains("password one"));
    let error = nodes.client.config_rollback(back(9)).await.unwrap_err();
    assert!(error.message().contains("no version 9"), "{error}");
}

#[tokio::test]
async fn a_configuration_with_an_inline_key_is_pushed() {
    let line = "domain-key-inline s a.example MC4CAQAwBQYDK2VwBCIEIHf0q+Zr8xLw/7TnUe5YbKd3Vs9P\n";
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    assert_eq!(nodes.push(text(line)).await.outcome(), Outcome::Pushed);
}

#[tokio::test]
async fn more_than_2_mib_and_1000_files_are_accepted() {
    let names = Vec::from_iter((0..1001).map(|n| n.to_string()));
    let many = Vec::from_iter(names.iter().map(|name| (name.as_str(), "postmaster a@b.example\n")));
    let long = format!("postmaster a@b.example\n{}", format!("#{:1023}\n", "").repeat(2048));
    let preview = |files| proto::ConfigPushRequest {
        bundle: Some(bundle(files)),
        dry_run: true,
        ..Default::default()
    };
    let (mut nodes, long) = (Nodes::start(&[1, 2, 3]).await, [("c.conf", long.as_str())]);
    for files in [&many[..], &long] {
        assert_eq!(nodes.push(preview(files)).await.outcome(), Outcome::Acceptable);
    }
}

#[tokio::test]
async fn a_shared_part_names_omitted_settings_and_equals_its_file() {
    let file = "host-name mx1.example\nspool /s\nname-server 127.0.0.1\nhttps-ca-file /ca.pem\n\
                postmaster a@b.example\n";
    let mut nodes = Nodes::start(&[1, 2, 3]).await;
    let reply = nodes.push(proto::ConfigPushRequest { shared_part: true, ..text(file) }).await;
    let warning = &reply.members[0].diagnostics[0].text;
    assert!(warning.contains("nodes: https-ca-file, name-server;"), "{warning}");

    let mut changes = async |file: &str| {
        let what = Some(proto::config_side::What::Bundle(bundle(&[("c.conf", file)])));
        let new = Some(proto::ConfigSide { what });
        let request = proto::ConfigDiffRequest { old: None, new, secrets: false };
        nodes.client.config_diff(request).await.unwrap().into_inner().text
    };
    assert_eq!(changes(file).await, "");
    let text = changes(&file.replace("a@b", "c@b")).await;
    assert!(text.contains("+postmaster c@b") && !text.contains("spool"), "{text}");
}
