//! Tests of the selection of controllers, and of the requests that are refused.

use convoy_base::id::NodeId;
use convoy_config::Config;
use convoy_proto::controllers::ControllerScope::{
    Connection, RecipientDomain, SenderDomain, SourceAddress, Unspecified,
};
use convoy_proto::shaping::Suspects;
use tonic::Code;

use super::*;
use crate::testing::{FakeMetaGroup, MetaHandle, Runtime};

const CONFIG: &str = "<domain *>\n adaptive-shaping yes\n</domain>\n\
    <virtual-mta two>\n smtp-source-host 192.0.2.2 two.example\n</virtual-mta>\n\
    <virtual-mta plain>\n <domain *>\n adaptive-shaping no\n </domain>\n</virtual-mta>\n";

fn state(provider: &str, per_hour: u64, at: u64) -> Controller {
    let limits = Some(Limits { per_hour: Some(per_hour), connections: None });
    let mut state = Controller { provider: provider.to_owned(), limits, ..Controller::default() };
    note_adjustment(&mut state, at, String::new());
    state
}

/// Controllers of every scope at `p.example`, where 192.0.2.1 is blocked, and one at `q.example`.
/// They are in the order of their latest adjustments, the oldest first.
pub(crate) fn sample() -> Controllers {
    let mut all = Controllers::default();
    let blocked = Some(Phase::BlockedSince(60_000));
    for (source, phase, per_hour, at) in
        [("192.0.2.1", blocked, 36, 1), ("192.0.2.2", None, 7200, 2)]
    {
        let row = Controller { source: source.into(), phase, ..state("p.example", per_hour, at) };
        all.insert(source.parse().unwrap(), row);
    }
    for (provider, scope, subject, per_hour, at) in [
        ("p.example", Scope::SenderDomain, "a.example", 3600, 3),
        ("p.example", Scope::SenderDomain, "xn--bcher-kva.example", 1800, 4),
        ("p.example", Scope::RecipientDomain, "a.example", 7200, 5),
        ("q.example", Scope::SenderDomain, "a.example", 3600, 6),
    ] {
        let controller = Some(state(provider, per_hour, at));
        all.insert_scoped(ScopedController {
            controller,
            ..ScopedController::new("", scope, subject)
        });
    }
    let mut connection = ScopedController::new("p.example", Scope::Connection, "");
    connection.messages_per_connection = 20;
    note_adjustment(connection.state_mut(), 7, String::new());
    all.insert_scoped(connection);
    let mut suspects = ScopedController::new("p.example", Scope::Suspects, "192.0.2.1");
    suspects.suspects = Some(Suspects { authors: vec!["c.example".into()], ..Suspects::default() });
    suspects.state_mut().phase = blocked;
    all.insert_scoped(suspects);
    all
}

/// The dependencies of a node that has the controllers of [`sample`].
pub(crate) fn sample_ports() -> Ports {
    let board = Arc::new(FakeMetaGroup::default());
    board.edit(|cluster| cluster.shaping = Arc::new(sample()));
    let runtime = Arc::new(Runtime::new(Config::from_text(CONFIG).unwrap()));
    Ports { meta: Arc::new(MetaHandle { me: NodeId(1), board }), ..crate::testing::ports(runtime) }
}

fn filter(provider: &str, scope: ControllerScope, subject: &str) -> ControllerFilter {
    ControllerFilter { provider: provider.into(), scope: scope.into(), subject: subject.into() }
}

async fn listed(filter: ControllerFilter, max_items: u32) -> ListControllersReply {
    list(&sample_ports(), ListControllersRequest { filter: Some(filter), max_items }).await.unwrap()
}

fn times(reply: &ListControllersReply) -> Vec<u64> {
    reply.controllers.iter().map(|it| it.state().adjustments[0].at).collect()
}

#[tokio::test]
async fn a_filter_selects_by_provider_scope_and_subject() {
    for (provider, scope, subject, expected) in [
        ("", Unspecified, "", &[7, 6, 5, 4, 3, 2, 1][..]),
        ("q.example", Unspecified, "", &[6]),
        ("p.example/two", Unspecified, "", &[7, 5, 4, 3, 2]),
        ("p.example/plain", Unspecified, "", &[]),
        ("", SourceAddress, "192.0.2.1", &[1]),
        ("", SenderDomain, "A.Example.", &[6, 3]),
        ("", SenderDomain, "bücher.example", &[4]),
        ("", SenderDomain, "example", &[]),
        ("", SenderDomain, ".", &[]),
        ("p.example", SenderDomain, "*", &[4, 3]),
        ("", RecipientDomain, "a.example", &[5]),
        ("", Connection, "", &[7]),
    ] {
        let reply = listed(filter(provider, scope, subject), 0).await;
        assert_eq!(times(&reply), expected, "{provider} {scope:?} {subject}");
    }
}

#[tokio::test]
async fn the_controllers_of_one_scope_do_not_displace_those_of_another() {
    let reply = listed(filter("", Unspecified, ""), 1).await;
    assert_eq!((times(&reply), reply.total, reply.address_total), (vec![7, 6, 5, 2], 7, 2));
    assert_eq!(reply.controllers[0].messages_per_connection, Some(20));
}

#[tokio::test]
async fn suspects_are_listed_with_their_address() {
    let reply = listed(filter("", SourceAddress, ""), 0).await;
    let has_suspects: Vec<_> = reply.controllers.iter().map(|it| it.suspects.is_some()).collect();
    assert_eq!(has_suspects, [false, true]);
}

#[tokio::test]
async fn the_call_of_the_admin_service_shows_only_addresses() {
    let reply = show(&sample_ports(), ShowRequest::default()).await.unwrap();
    let sources: Vec<_> = reply.controllers.iter().map(|it| it.source.as_str()).collect();
    assert_eq!((sources, reply.total), (vec!["192.0.2.2", "192.0.2.1"], 2));
}

#[tokio::test]
async fn an_unclear_reset_is_refused() {
    for unclear in [
        filter("", SenderDomain, "a.example"),
        filter("p.example/two", Unspecified, ""),
        filter("p.example", Unspecified, "a.example"),
        filter("p.example", Connection, "a.example"),
        filter("p.example", SourceAddress, "a.example"),
        filter("p.example", SenderDomain, "ann@a.example"),
        filter("p.example", SenderDomain, &"*".repeat(300)),
        ControllerFilter { scope: 99, ..filter("p.example", Unspecified, "") },
    ] {
        let refusal = reset_selected(&sample_ports(), unclear.clone()).await.unwrap_err();
        assert_eq!(refusal.code(), Code::InvalidArgument, "{unclear:?}");
    }
}

#[tokio::test]
async fn only_the_limits_that_a_controller_has_can_be_fixed() {
    for (scope, subject, connections, expected) in [
        (Connection, "", None, Code::InvalidArgument),
        (SenderDomain, "a.example", Some(2), Code::InvalidArgument),
        (SenderDomain, "b*.example", None, Code::NotFound),
    ] {
        let request = FixControllersRequest {
            filter: Some(filter("p.example", scope, subject)),
            limits: Some(Limits { per_hour: Some(60), connections }),
            duration_ms: 0,
        };
        let refusal = fix_selected(&sample_ports(), request, "ann").await.unwrap_err();
        assert_eq!(refusal.code(), expected, "{scope:?} {subject}");
    }
}

#[tokio::test]
async fn a_provider_without_controllers_gets_them_under_the_name_of_its_queues() {
    for (provider, scope, subject, expected) in [
        ("New.example.", SourceAddress, "", "new.example 192.0.2.2"),
        ("firm.example", SourceAddress, "::1", "big.rollup 192.0.2.2, big.rollup ::1"),
        ("firm.example/*", SenderDomain, "Bücher.example", "big.rollup xn--bcher-kva.example"),
        ("*.example", SourceAddress, "", ""),
        ("gmail", SourceAddress, "", ""),
    ] {
        let filter = filter(provider, scope, subject);
        let blank = creation::blank_controllers(&sample_ports(), &filter).await;
        let addresses = blank.all().map(|(source, it)| format!("{} {source}", it.provider));
        let domains =
            blank.all_scoped().map(|it| format!("{} {}", it.state().provider, it.subject));
        assert_eq!(Vec::from_iter(addresses.chain(domains)).join(", "), expected, "{provider}");
    }
}

#[test]
fn the_slowest_limited_domains_are_named() {
    let mut all = sample();
    assert_eq!(limited_domains(&all, "r.example"), None);
    assert_eq!(limited_domains(&all, "q.example").unwrap(), "sender domain a.example");
    all.insert_scoped(ScopedController::new("p.example", Scope::SenderDomain, "b.example"));
    assert_eq!(
        limited_domains(&all, "p.example").unwrap(),
        "sender domain xn--bcher-kva.example or sender domain a.example or recipient domain \
         a.example or 1 more domain(s)"
    );
}
