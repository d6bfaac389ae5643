//! The web monitor's XML and JSON API: the data of `mtactl --json`, in the layout of PowerMTA's
//! monitor.
//!
//! In JSON, a list has a plural name and is accompanied by totals over all rows. In XML, the parent
//! element contains only the rows, because clients treat each of its children as a row.

use convoy_proto::admin::{ListDone, ListEnd, ListRow};
use convoy_proto::xml;
use convoy_proto::{powermta, tree};
use serde_json::{Value, json};

use super::data::PageData;
use super::request::ResponseFormat;
use crate::queues::listed::Listed;

/// A list with the key names that it is written under.
struct List<'a> {
    /// The singular and plural key of the rows.
    names: (&'static str, &'static str),
    /// The key of the total number of rows.
    count: &'static str,
    data: Value,
    end: &'a ListEnd,
    recipients: u64,
}

impl<'a> List<'a> {
    fn of<R>(
        listed: &'a Listed<R>,
        names: (&'static str, &'static str),
        count: &'static str,
        tree: fn(&[R], &ListEnd) -> Value,
    ) -> Self {
        let Listed { rows, end, recipients } = listed;
        Self { names, count, data: tree(rows, end), end, recipients: *recipients }
    }
}

/// Renders the API response. Returns `None` for pages that exist only as HTML.
pub(super) fn answer(found: &PageData, form: ResponseFormat, encrypted: bool) -> Option<String> {
    let list = match found {
        PageData::Status(reply) => {
            let mut data = match form {
                ResponseFormat::Json | ResponseFormat::Html => tree::status(reply),
                // Monitoring plugins for PowerMTA read the XML, and fail on a missing key.
                ResponseFormat::Xml => powermta::status(reply),
            };
            data["mta"]["webUI"]["protocol"] = if encrypted { "https" } else { "http" }.into();
            return Some(match form {
                ResponseFormat::Json | ResponseFormat::Html => json_success(&data),
                ResponseFormat::Xml => xml::answer(&[], &data),
            });
        }
        PageData::Queues(listed) => {
            List::of(listed, ("queue", "queues"), "totalQueuesWithRcp", tree::queues)
        }
        PageData::Domains(listed) => {
            List::of(listed, ("domain", "domains"), "totalDomainsWithRcp", tree::domains)
        }
        PageData::Vmtas(listed) => {
            List::of(listed, ("vmta", "vmtas"), "totalVmtasWithRcp", tree::vmtas)
        }
        PageData::Jobs(listed) => List::of(listed, ("job", "jobs"), "totalJobsWithRcp", tree::jobs),
        PageData::Recipients(rows, done) => return Some(recipients(rows, done, form)),
        PageData::Deletion(..)
        | PageData::Cluster(_)
        | PageData::Tls(_)
        | PageData::Certificates(_) => return None,
    };
    Some(match form {
        ResponseFormat::Json | ResponseFormat::Html => json_success(&plural(list)),
        ResponseFormat::Xml => rows(&list),
    })
}

/// Renders queued recipients. Their total is unknown, because the scan ends when the list is full.
fn recipients(rows: &[ListRow], done: &ListDone, form: ResponseFormat) -> String {
    let rows: Vec<Value> = rows.iter().map(tree::recipient).collect();
    let missing = tree::missing(&done.missing);
    match form {
        ResponseFormat::Json | ResponseFormat::Html => json_success(&json!({
            "recipients": rows, "shown": done.recipients, "more": done.more, "missing": missing,
        })),
        ResponseFormat::Xml => {
            let counts = [("shown", done.recipients), ("more", done.more.into())];
            xml::answer(&counts, &json!({"recipient": rows, "missing": missing}))
        }
    }
}

fn json_success(data: &Value) -> String {
    format!("{}\n", json!({"status": "success", "data": data}))
}

fn plural(list: List<'_>) -> Value {
    let List { names: (one, several), count, mut data, end, recipients } = list;
    data[several] = data[one].take();
    data[count] = end.total.into();
    data["totalRcp"] = recipients.into();
    if let Some(fields) = data.as_object_mut() {
        fields.remove(one);
    }
    data
}

fn rows(list: &List<'_>) -> String {
    let (one, end) = (list.names.0, list.end);
    let counts = [("shown", end.shown), ("total", end.total), ("rcp", list.recipients)];
    xml::answer(&counts, &json!({one: list.data[one], "missing": list.data["missing"]}))
}

/// Renders the response to a successful command.
pub(super) fn command_result(form: ResponseFormat, message: &str) -> String {
    match form {
        ResponseFormat::Xml => xml::answer(&[], &json!({ "message": message })),
        ResponseFormat::Json | ResponseFormat::Html => {
            format!("{}\n", json!({"status": "success", "message": message, "data": {}}))
        }
    }
}

/// Renders an error response.
pub(super) fn failure(form: ResponseFormat, message: &str) -> String {
    match form {
        ResponseFormat::Xml => xml::failure(message),
        ResponseFormat::Json | ResponseFormat::Html => {
            format!("{}\n", json!({"status": "fail", "message": message}))
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{QueueRow, StatusReply, VmtaRow};

    use super::*;

    fn listed<R>(rows: Vec<R>) -> Listed<R> {
        let end = ListEnd { shown: rows.len() as u64, total: 30, missing: Vec::new() };
        Listed { rows, end, recipients: 99 }
    }

    fn json(found: &PageData) -> Value {
        let answer = answer(found, ResponseFormat::Json, false).unwrap();
        serde_json::from_str(&answer).unwrap()
    }

    #[test]
    fn lists_have_the_keys_that_powermta_clients_expect() {
        let row = QueueRow {
            name: "a.example/<v>&".into(),
            recipients: 7,
            last_error: "</rsp>".into(),
            ..QueueRow::default()
        };
        let queues = PageData::Queues(listed(vec![row]));
        let tree = json(&queues);
        assert_eq!(tree["status"], "success");
        assert_eq!(tree["data"]["queues"][0]["name"], "a.example/<v>&");
        assert_eq!(tree["data"]["queues"][0]["errors"][0]["text"], "</rsp>");
        assert_eq!((&tree["data"]["totalRcp"], &tree["data"]["total"]), (&json!(99), &json!(30)));
        assert_eq!(tree["data"].get("queue"), None);

        let text = answer(&queues, ResponseFormat::Xml, false).unwrap();
        assert!(
            text.starts_with("<rsp><data shown=\"1\" total=\"30\" rcp=\"99\"><queue>"),
            "{text}"
        );
        assert!(text.contains("<name>a.example/&lt;v&gt;&amp;</name>"), "{text}");
        assert_eq!(text.matches("</rsp>").count(), 1, "{text}");
        let row = VmtaRow { name: "v".into(), domains: 2, ..VmtaRow::default() };
        let vmtas = PageData::Vmtas(listed(vec![row]));
        assert_eq!(json(&vmtas)["data"]["totalVmtasWithRcp"], 30);
        assert_eq!(json(&PageData::Jobs(listed(Vec::new())))["data"]["jobs"], json!([]));
    }

    #[test]
    fn the_status_matches_that_of_mtactl() {
        let reply = StatusReply { host_name: "mx.example".into(), ..StatusReply::default() };
        let found = PageData::Status(Box::new(reply.clone()));
        let mut tree = json(&found)["data"].clone();
        assert_eq!(tree["mta"]["webUI"]["protocol"], "http");
        tree["mta"].as_object_mut().unwrap().remove("webUI");
        assert_eq!(tree, tree::status(&reply));
        let text = answer(&found, ResponseFormat::Xml, true).unwrap();
        assert!(text.contains("<fullHostName>mx.example</fullHostName>"), "{text}");
        assert!(text.contains("<webUI><protocol>https</protocol></webUI>"), "{text}");
        assert!(text.contains("<pipe>"), "{text}");
    }
}
