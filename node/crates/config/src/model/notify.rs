//! The targets of the notifications about findings.

use std::time::Duration;

use crate::syntax::url::WebUrl;

/// One `notify` directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its number, kind and host, such as `2 (slack, hooks.slack.com)`. Unlike the address, it may
    /// be logged and shown.
    pub name: String,
    /// Where the notifications go.
    pub channel: Channel,
    /// How long a finding must last, and how long it must be absent in order to end.
    pub delay: Duration,
    /// The user name and password of the URL.
    pub authorization: Option<Authorization>,
}

/// The value of the HTTP header `Authorization`.
#[derive(Clone, PartialEq, Eq)]
pub struct Authorization(pub String);

/// Never prints the password.
impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authorization")
    }
}

/// The form and the address of notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Mail to this address.
    Mail(String),
    /// An incoming webhook of Slack or Mattermost.
    Chat(WebUrl),
    /// The route of Alertmanager that accepts alerts.
    Alertmanager(WebUrl),
}
