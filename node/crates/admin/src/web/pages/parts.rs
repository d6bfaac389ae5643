//! The parts that several pages have: the frame, warnings and command forms.

use convoy_proto::admin::Missing;

use crate::web::html::Html;
use crate::web::request::PageRequest;

/// The context that every page's header and footer need.
pub(crate) struct Frame<'a> {
    pub(crate) ask: &'a PageRequest,
    pub(crate) host_name: &'a str,
    pub(crate) node: u64,
    pub(crate) now_ms: u64,
    /// Number of nodes in the cluster, including this one.
    pub(crate) nodes: usize,
    /// The CSRF token for command forms, if the client may give commands.
    pub(crate) token: Option<&'a str>,
}

/// Adds a warning for each node that is missing from the data.
pub(super) fn missing(html: &mut Html, missing: &[Missing]) {
    for gone in missing {
        html.warning(format_args!("n{} does not answer: {}", gone.node, gone.reason));
    }
}

/// Opens a form that posts a command in the syntax that [`crate::web::command`] parses.
pub(super) fn command_form(html: &mut Html, token: &str) {
    html.markup("<form method=\"post\" action=\"command\"><input type=\"hidden\" ")
        .markup("name=\"CSRFToken\" value=\"")
        .text(token)
        .markup("\">");
}

pub(super) fn command_button(html: &mut Html, command: &'static str, queue: &str, label: &str) {
    html.markup("<button name=\"command\" value=\"").markup(command).text(queue);
    html.markup("\">").text(label).markup("</button>");
}
