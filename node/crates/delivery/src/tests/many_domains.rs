//! Tests that each queue of a message to many domains works on its own recipients.

use convoy_message::RecordType;

use super::{Harness, domain, to};
use crate::testing::{Behaviour, Sink};

#[actix_rt::test]
async fn each_recipient_of_a_message_to_many_domains_gets_its_own_result_and_dsn() {
    let sink = Sink::start(Behaviour::default()).await;
    let rcpt = vec![("r", "550 5.1.1 no such user")];
    let refusing = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let text = domain("*.good.example", &sink, "")
        + &domain("*.bad.example", &refusing, "")
        + "<domain *.dropped.example>\n type discard\n</domain>\n";
    let site = Harness::start(&text);
    let address = |n: usize| format!("r{n}@d{n}.{}.example", ["good", "bad", "dropped"][n % 3]);
    let addresses: Vec<String> = (0..30).map(address).collect();
    let recipients: Vec<&str> = addresses.iter().map(String::as_str).collect();
    site.queue.submit(to(&recipients));
    site.queue.until(|state| (state.rows().len() >= addresses.len()).then_some(())).await;

    assert_eq!(sink.messages().len(), 10);
    site.queue.inspect(|state| {
        for (report, row) in state.reports.iter().zip(state.rows()) {
            let [result] = &report.results[..] else { panic!("{report:?}") };
            assert_eq!(row.rcpt, addresses[usize::from(result.recipient)]);
            assert_eq!(row.kind == RecordType::Bounce, row.rcpt.contains(".bad."));
            let dsn = report.notice.as_ref().map(|dsn| String::from_utf8_lossy(&dsn.body));
            let names_it = dsn.is_some_and(|text| text.contains(&row.rcpt));
            assert_eq!(names_it, row.kind == RecordType::Bounce);
        }
    });
}
