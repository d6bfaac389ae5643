//! The SMTP users, including those of the configuration, and the API keys. No part of a password or
//! token is shown.

use std::collections::BTreeSet;

use askama::Template;
use convoy_admin::calls::{Admin, Credentials};
use convoy_base::clock::Timestamp;
use convoy_proto::admin::PausesRequest;
use convoy_proto::objects::{ApiKey, ApiKeyPage, ListRequest, Scope, UserPage};
use convoy_proto::pauses::stops_user;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const PAGE_SIZE: u32 = 100;

#[derive(Template)]
#[template(path = "credentials.html")]
struct CredentialsPage {
    frame: Frame,
    users: Loaded<UserPage>,
    keys: Loaded<ApiKeyPage>,
    /// The users whose mail is paused.
    paused: BTreeSet<String>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let request = |parameter| ListRequest {
        page_token: context.text(parameter),
        page_size: PAGE_SIZE,
        ..ListRequest::default()
    };
    let (pauses, users, keys) = tokio::join!(
        context.read(Admin::pauses, PausesRequest {}),
        context.read(Credentials::list_users, request("users")),
        context.read(Credentials::list_api_keys, request("keys")),
    );
    let (users, keys) = (users.map_err(Notice::from), keys.map_err(Notice::from));
    let paused = pauses.unwrap_or_default().pauses.into_iter().filter(stops_user);
    let (frame, paused) = (Frame::new(context, "credentials"), paused.map(|it| it.name).collect());
    response::html(&CredentialsPage { frame, users, keys, paused })
}

fn scopes(key: &ApiKey) -> String {
    key.scopes().map(Scope::name).collect::<Vec<_>>().join(", ")
}

/// The CSS class and the text of a key's badge.
fn state(key: &ApiKey) -> (&'static str, &'static str) {
    if key.revoked {
        ("critical", "Revoked")
    } else if key.expires_at.is_some_and(|at| at <= Timestamp::now().as_millis()) {
        ("warning", "Expired")
    } else {
        ("ok", "Active")
    }
}
