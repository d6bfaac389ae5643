//! Runs the `show` commands of `POST /command`. They cover all nodes, and their output is that of
//! `mtactl` under the name `pmta`.

mod parse;

use convoy_proto::format::plain;
use convoy_proto::powermta::{self, tables};
use convoy_proto::{admin as proto, xml};
use convoy_proto::{status_text, tree};
use hyper::StatusCode;
use serde_json::{Value, json};
use tonic::Status;

use super::api;
use super::command::missing_nodes_text;
use super::request::ResponseFormat;
use super::responses::{media_type, status_code};
use crate::http::{HttpResponse, reply};
use crate::node::{control, status};
use crate::ports::Ports;
use crate::queues::listed::Listed;
use crate::queues::{backoff, jobs, show};
use crate::rpc::fan_out::Scope;
use crate::rpc::redaction::Redact as _;

/// A `show` command with its options.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Show {
    Status,
    Version,
    Queues {
        request: proto::QueuesRequest,
        /// Whether the text lists the queues' events.
        events: bool,
    },
    Domains(proto::DomainsRequest),
    Vmtas(proto::VmtasRequest),
    Jobs(proto::JobsRequest),
    DisabledSources(proto::DisabledSourcesRequest),
    Settings(proto::SettingsRequest),
    VmtaSettings(String),
}

/// What a client sees of the replies of remote servers, which often name a recipient.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replies {
    Whole,
    Redacted,
    Removed,
}

/// The output of a command.
struct Shown {
    data: Value,
    text: String,
    /// Names the nodes that did not respond. Empty if all did.
    message: String,
}

impl Shown {
    fn new(data: Value, text: String, missing: &[proto::Missing]) -> Self {
        Self { data, text, message: missing_nodes_text(missing).trim_start().to_owned() }
    }

    fn list<R>(
        Listed { rows, end, .. }: &Listed<R>,
        data: fn(&[R], &proto::ListEnd) -> Value,
        text: impl FnOnce(&[R], &proto::ListEnd) -> String,
    ) -> Self {
        Self::new(data(rows, end), text(rows, end), &end.missing)
    }
}

impl Show {
    /// Whether the output has parts of the configuration, which the level `monitor` may not read.
    pub(super) const fn reveals_configuration(&self) -> bool {
        matches!(self, Self::Settings(_) | Self::VmtaSettings(_))
    }

    async fn run(self, ports: &Ports, replies: Replies) -> Result<Shown, Status> {
        let all = Scope::Everywhere;
        Ok(match self {
            Self::Status => {
                let reply = status::status(ports, all).await;
                let text = powermta::status_block(&reply) + &status_text::refusal(&reply);
                Shown::new(powermta::status(&reply), text, &reply.missing)
            }
            Self::Version => version(ports),
            Self::Queues { request, events } => {
                let mut listed = show::list_queues(ports, all, &request).await?;
                match replies {
                    Replies::Removed => listed.remove_replies(),
                    Replies::Redacted => listed.rows.redact(),
                    Replies::Whole => {}
                }
                Shown::list(&listed, tree::queues, |rows, end| tables::queues(rows, end, events))
            }
            Self::Domains(request) => {
                let mut listed = show::list_domains(ports, all, &request).await;
                match replies {
                    Replies::Removed => listed.remove_replies(),
                    Replies::Redacted => listed.rows.redact(),
                    Replies::Whole => {}
                }
                Shown::list(&listed, tree::domains, tables::domains)
            }
            Self::Vmtas(request) => {
                let listed = show::list_vmtas(ports, all, &request).await;
                Shown::list(&listed, tree::vmtas, tables::vmtas)
            }
            Self::Jobs(request) => {
                Shown::list(&jobs::by_id(ports, all, &request).await, tree::jobs, tables::jobs)
            }
            Self::DisabledSources(request) => {
                let mut found = backoff::disabled(ports, &request).await?.sources;
                match replies {
                    Replies::Removed => found.iter_mut().for_each(|it| it.reason.clear()),
                    Replies::Redacted => found.redact(),
                    Replies::Whole => {}
                }
                Shown::new(tree::disabled_sources(&found), tables::disabled_sources(&found), &[])
            }
            Self::Settings(request) => {
                let reply = control::settings(ports, request).await?;
                let (vmta, vmta_text) = settings("Virtual MTA Settings", &reply.vmta);
                let (queue, queue_text) = settings("Queue Settings", &reply.queue);
                let data = json!({"name": reply.name, "vmta": vmta, "queue": queue});
                Shown::new(data, format!("{vmta_text}\n{queue_text}"), &[])
            }
            Self::VmtaSettings(vmta) => {
                let request = proto::SettingsRequest { domain: "*".to_owned(), vmta };
                let reply = control::settings(ports, request).await?;
                let (vmta, text) = settings("Virtual MTA Settings", &reply.vmta);
                Shown::new(json!({"vmta": vmta}), text, &[])
            }
        })
    }
}

/// The version, under the keys of `mtactl` and under those of PowerMTA.
fn version(ports: &Ports) -> Shown {
    let (proto::VersionReply { api, version }, node) = (status::version(), ports.runtime.figures());
    let text = format!("Convoy v{version}.\n");
    let data = json!({"name": "Convoy", "version": version, "api": api,
                      "product": {"name": "Convoy", "version": version},
                      "fullHostName": node.host_name, "hostId": node.node.0});
    Shown::new(data, text, &[])
}

/// One section of settings, as data and as text.
fn settings(heading: &str, settings: &[proto::Setting]) -> (Value, String) {
    let mut text = format!("{heading}\n");
    for proto::Setting { name, value, .. } in settings {
        let value = if value.is_empty() { "\"\"" } else { value };
        text.push_str(&format!("{name} {}\n", plain(value)));
    }
    let one = |s: &proto::Setting| json!({"name": s.name, "value": s.value, "origin": s.origin});
    (settings.iter().map(one).collect(), text)
}

/// Runs the command and renders its response.
pub(super) async fn respond(
    ports: &Ports,
    show: Show,
    form: ResponseFormat,
    as_text: bool,
    replies: Replies,
) -> HttpResponse {
    let (status, body) = match Box::pin(show.run(ports, replies)).await {
        Ok(shown) => (StatusCode::OK, body(shown, form, as_text)),
        Err(status) => (status_code(status.code()), api::failure(form, status.message())),
    };
    reply(status, media_type(form), body)
}

fn body(Shown { mut data, text, message }: Shown, form: ResponseFormat, as_text: bool) -> String {
    match form {
        ResponseFormat::Xml if as_text => {
            // Line ends are kept; all other text is escaped.
            let lines: Vec<_> = text.split('\n').map(|line| xml::fields(&line.into())).collect();
            let message = xml::fields(&message.into());
            format!("{}{}{message}{}", xml::BEGIN, lines.join("\n"), xml::end(None))
        }
        ResponseFormat::Xml => {
            powermta::spell_booleans(&mut data);
            xml::answer(&[], &data)
        }
        ResponseFormat::Json | ResponseFormat::Html => {
            let data = if as_text { text.into() } else { data };
            format!("{}\n", json!({"status": "success", "message": message, "data": data}))
        }
    }
}
