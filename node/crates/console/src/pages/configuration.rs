//! The versions of the shared configuration, and what each has changed. Passwords are masked.

use askama::Template;
use convoy_admin::calls::Admin;
use convoy_base::id::Role;
use convoy_proto::admin::config_side::What;
use convoy_proto::admin::{
    ConfigDiffRequest, ConfigHistoryReply, ConfigHistoryRequest, ConfigShowRequest, ConfigSide,
};
use tonic::Status;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_LINES: usize = 5000;

#[derive(Template)]
#[template(path = "configuration.html")]
struct ConfigurationPage {
    frame: Frame,
    history: Loaded<ConfigHistoryReply>,
    selected: u64,
    /// `None` if no version has been pushed.
    changes: Option<Loaded<Changes>>,
}

/// The differences from the previous version, or the text of the oldest version.
struct Changes {
    previous: Option<u64>,
    /// The CSS class and the text of each line.
    lines: Vec<(&'static str, String)>,
    is_cut: bool,
}

pub(crate) async fn page(context: &Context) -> Response {
    let history =
        context.read(Admin::config_history, ConfigHistoryRequest {}).await.map_err(Notice::from);
    let versions = history.iter().flat_map(|history| &history.versions);
    let versions: Vec<_> = versions.map(|it| it.version).collect();
    let selected = context.parameters.number("version").or(versions.last().copied());
    let changes = match selected {
        Some(version) => {
            let previous = versions.into_iter().rfind(|older| *older < version);
            Some(changes(context, previous, version).await)
        }
        None => None,
    };
    let (frame, selected) = (Frame::new(context, "configuration"), selected.unwrap_or_default());
    response::html(&ConfigurationPage { frame, history, selected, changes })
}

async fn changes(context: &Context, previous: Option<u64>, version: u64) -> Loaded<Changes> {
    // The `http-access` level `monitor` does not reveal settings in the web monitor either.
    let visitor = &context.visitor;
    if visitor.session.is_none() && !visitor.is_of_proxy && visitor.role < Role::Operator {
        return Err(Status::permission_denied("log in to read the configuration").into());
    }
    let side = |version| Some(ConfigSide { what: Some(What::Version(version)) });
    let mut lines: Vec<_> = match previous {
        Some(old) => {
            let request = ConfigDiffRequest { old: side(old), new: side(version), secrets: false };
            let diff = context.read(Admin::config_diff, request).await?.text;
            diff.lines().take(MAX_LINES + 1).map(|line| (class(line), line.to_owned())).collect()
        }
        None => whole_text(context, version).await?,
    };
    let is_cut = lines.len() > MAX_LINES;
    lines.truncate(MAX_LINES);
    Ok(Changes { previous, lines, is_cut })
}

async fn whole_text(context: &Context, version: u64) -> Loaded<Vec<(&'static str, String)>> {
    let request = ConfigShowRequest { version, ..Default::default() };
    let files = context.read(Admin::config_show, request).await?.files;
    let lines = files.iter().flat_map(|file| {
        let text = file.text.lines().map(|line| ("same", line.to_owned()));
        [("file", file.name.clone())].into_iter().chain(text)
    });
    Ok(lines.take(MAX_LINES + 1).collect())
}

/// The CSS class of a line of a unified diff.
fn class(line: &str) -> &'static str {
    let classes =
        [("--- ", "file"), ("+++ ", "file"), ("@@", "hunk"), ("+", "added"), ("-", "removed")];
    classes.into_iter().find(|(start, _)| line.starts_with(start)).map_or("same", |(_, it)| it)
}
