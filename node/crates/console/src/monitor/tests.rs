//! Tests of the HTML pages, with hostile text from clients and servers in every field.

use convoy_proto::admin::{
    CertNode, Certificate, CertificateLink, ClusterGroup, ClusterMember, JobRow, ListEnd, Missing,
    QueueEvent, QueueRow, StatusReply, TlsDomain, TlsFailure, TlsTally,
};

use convoy_admin::web::data::Listed;
use convoy_admin::web::request::{MailFilter, ResponseFormat};

use super::*;

const HOSTILE: &str = "</td><script>alert('x')</script>\"&";

fn ask(topic: Topic) -> PageRequest {
    PageRequest {
        topic,
        form: ResponseFormat::Html,
        everywhere: true,
        sort: None,
        most: None,
        queue: HOSTILE.to_owned(),
        only: QueueStateFilter::All,
        mail: Box::new(MailFilter { job_id: HOSTILE.to_owned(), ..MailFilter::default() }),
    }
}

fn listed<R>(row: R) -> Listed<R> {
    let end = ListEnd { shown: 1, total: 30, missing: vec![gone()] };
    Listed { rows: vec![row], end, recipients: 99 }
}

fn gone() -> Missing {
    Missing { node: 3, reason: HOSTILE.to_owned() }
}

fn page(data: &PageData, frame: &Frame<'_>) -> String {
    Page { data, frame, ask: frame.ask }.render().unwrap()
}

fn shown(found: &PageData, topic: Topic) -> String {
    let ask = ask(topic);
    let (host_name, token) = (HOSTILE, Some("secret"));
    page(found, &Frame { ask: &ask, host_name, node: 1, now_ms: 90_000_000, nodes: 3, token })
}

fn hostile_recipients() -> PageData {
    let [rcpt, orig, queue, job_id, next, last_error] = [HOSTILE; 6].map(str::to_owned);
    let row = proto::ListRow { rcpt, orig, queue, job_id, next, last_error, ..Default::default() };
    PageData::Recipients(vec![row], proto::ListDone::default())
}

fn all() -> Vec<(Topic, PageData)> {
    let text = || HOSTILE.to_owned();
    let queue = || QueueRow {
        name: text(),
        last_error: text(),
        mode_reason: text(),
        events: vec![QueueEvent { text: text(), ..QueueEvent::default() }],
        ..QueueRow::default()
    };
    let failure = TlsFailure { last_reason: text(), ..TlsFailure::default() };
    let tally = TlsTally { encrypted: 3, clear: 1, failures: vec![failure], ..TlsTally::default() };
    let certificate = Certificate {
        file: text(),
        uses: vec![text()],
        names: vec![text()],
        warnings: vec![text()],
        leaf: Some(CertificateLink { until_ms: 3 * 86_400_000, ..CertificateLink::default() }),
        ..Certificate::default()
    };
    let node = CertNode {
        host_name: text(),
        refused: text(),
        certificates: vec![certificate],
        ..CertNode::default()
    };
    let status = StatusReply { host_name: text(), missing: vec![gone()], ..StatusReply::default() };
    let status = StatusReply { nodes: vec![status.clone()], ..status };
    let cluster = proto::ClusterStatusReply {
        cluster: text(),
        members: vec![ClusterMember { name: text(), address: text(), ..Default::default() }],
        groups: vec![ClusterGroup { name: text(), ..Default::default() }],
        warnings: vec![text()],
        ..Default::default()
    };
    let tls = proto::TlsReply {
        domains: vec![TlsDomain { domain: text(), tally: Some(tally) }],
        end: Some(ListEnd { missing: vec![gone()], ..ListEnd::default() }),
        ..Default::default()
    };
    vec![
        (Topic::Status, PageData::Status(Box::new(status))),
        (Topic::Queues, PageData::Queues(listed(queue()))),
        (Topic::Queue, PageData::Queues(listed(queue()))),
        (
            Topic::Domains,
            PageData::Domains(listed(proto::DomainRow {
                name: text(),
                last_error: text(),
                ..Default::default()
            })),
        ),
        (
            Topic::Vmtas,
            PageData::Vmtas(listed(proto::VmtaRow { name: text(), ..Default::default() })),
        ),
        (Topic::Jobs, PageData::Jobs(listed(JobRow { id: text(), ..JobRow::default() }))),
        (Topic::Job, PageData::Jobs(listed(JobRow { id: text(), ..JobRow::default() }))),
        (Topic::Recipients, hostile_recipients()),
        (
            Topic::Deletion,
            PageData::Deletion(proto::ListDone { more: true, ..Default::default() }, 1),
        ),
        (Topic::Cluster, PageData::Cluster(Box::new(cluster))),
        (Topic::Tls, PageData::Tls(Box::new(tls))),
        (
            Topic::Certificates,
            PageData::Certificates(proto::CertShowReply {
                nodes: vec![node],
                missing: vec![gone()],
            }),
        ),
    ]
}

#[test]
fn hostile_text_is_escaped_on_every_page() {
    let topics: Vec<Topic> = all().iter().map(|(topic, _)| *topic).collect();
    assert_eq!(topics, Topic::ALL);
    for (topic, found) in all() {
        let page = shown(&found, topic);
        assert!(!page.contains("<script>") && !page.contains("alert('"), "{topic:?}: {page}");
        assert!(page.contains("&#60;script&#62;alert(&#39;x&#39;)"), "{topic:?}: {page}");
    }
}

#[test]
fn links_point_to_the_queues_they_name() {
    let row = QueueRow { name: "a.example/{default}".to_owned(), ..QueueRow::default() };
    let page = shown(&PageData::Queues(listed(row)), Topic::Queues);
    let link = "<a href=\"queueDetail?queue=a.example%2F%7Bdefault%7D\">a.example/{default}</a>";
    assert!(page.contains(link), "{page}");
    assert!(page.contains("1 of 30 queues shown, with 99 recipients in all."), "{page}");
    assert!(page.contains("maxitems=10\">More</a>"), "{page}");
    // The link to this node keeps the queue pattern.
    assert!(page.contains("nodes=this&#38;queue=%3C%2Ftd%3E%3Cscript"), "{page}");
}

#[test]
fn certificates_show_their_days_left() {
    let (topic, found) = all().pop().unwrap();
    assert!(shown(&found, topic).contains("<td class=\"n\">3<td>"));
}

#[test]
fn an_empty_queue_may_have_mail_on_other_nodes() {
    let none = Listed { rows: Vec::new(), end: ListEnd::default(), recipients: 0 };
    let found = PageData::Queues(none);
    for (nodes, everywhere, expected) in [
        (1, false, "This queue is empty."),
        (3, false, "Other nodes may have mail in it: switch to all nodes."),
        (3, true, "This queue is empty."),
    ] {
        let ask = PageRequest { everywhere, ..ask(Topic::Queue) };
        let frame = Frame { ask: &ask, host_name: "mx", node: 1, now_ms: 0, nodes, token: None };
        assert!(page(&found, &frame).contains(expected), "{nodes} {everywhere}");
    }
}
