//! What the `user` and `apikey` commands have in common.

pub(crate) mod api_key;
pub(super) mod password;
pub(crate) mod user;

use clap::Args;
use convoy_proto::objects::credentials_client::CredentialsClient;
use convoy_proto::objects::{ListRequest, NameRequest, Revision};
use serde_json::Value;

use crate::client::Connection;
use crate::format::{plain, time, time_zoned};
use crate::output::CommandOutput;

type Client = CredentialsClient<Connection>;

/// The largest page that the node returns.
const PAGE_SIZE: u32 = 1000;

/// Names the object that a command changes.
#[derive(Args, Debug)]
pub(crate) struct Named {
    /// Name, as listed
    name: String,
    /// Fail unless the object has this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
}

impl Named {
    fn request(&self) -> NameRequest {
        NameRequest { name: self.name.clone(), expected_version: self.if_version }
    }
}

/// Options of `list`.
#[derive(Args, Debug)]
pub(crate) struct List {
    /// List only those of this tenant; '' for those without a tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

impl List {
    fn request(&self, page_token: String) -> ListRequest {
        let tenant = self.tenant.clone();
        ListRequest { tenant, page_token, page_size: PAGE_SIZE, ..ListRequest::default() }
    }
}

/// One line per field, followed by the version and times.
pub(super) fn details(fields: &[(&str, String)], revision: Revision) -> String {
    let history = [
        ("Version", revision.version.to_string()),
        ("Created", time(revision.created_at)),
        ("Updated", time(revision.updated_at)),
    ];
    lines(fields) + &lines(&history)
}

/// One line per field.
fn lines(fields: &[(&str, String)]) -> String {
    fields.iter().map(|(name, value)| format!("{name:<9}{}\n", plain(value))).collect()
}

/// Adds the version and times to an object's data.
pub(super) fn with_history(mut data: Value, revision: Revision) -> Value {
    data["version"] = revision.version.into();
    data["created"] = time_zoned(revision.created_at).into();
    data["updated"] = time_zoned(revision.updated_at).into();
    data
}

/// The result of a command that changes an object. `secret` is the token or password that the
/// command has generated, or empty.
pub(super) fn change_output(
    data: Value,
    is_changed: bool,
    message: String,
    (label, secret): (&str, String),
) -> CommandOutput {
    let mut answer = CommandOutput { text: String::new(), data, message };
    answer.data["changed"] = is_changed.into();
    if !secret.is_empty() {
        let name = label.to_lowercase();
        answer.text = format!("{label}: {secret}\n");
        answer.message += &format!(" The {name} cannot be shown again.");
        answer.data[name] = secret.into();
    }
    answer
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn valid_command_lines_parse_and_passwords_are_not_arguments() {
        for (line, is_valid) in [
            ("user create ann@a.example --tenant acme --source customers", true),
            ("user create ann --password-stdin", true),
            ("user create ann --password secret", false),
            ("user create ann --password=secret", false),
            ("user create ann secret", false),
            ("user create ann --password-stdin --password-file f", false),
            ("user update ann", false),
            ("user update ann --generate-password --if-version 7", true),
            ("user update ann --generate-password --password-hash h", false),
            ("user update ann --source= --password-hash -", true),
            ("apikey create k --scope send,suppress --scope admin --expires 90d", true),
            ("apikey create k --scope root", false),
            ("apikey revoke k", true),
            ("ac status", true),
            ("au", true),
        ] {
            let parsed = Cli::read(["mtactl"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_valid, "{line}: {parsed:?}");
        }
    }
}
