//! The `user` commands, which manage replicated SMTP users.

use clap::{ArgGroup, Args, Subcommand};
use convoy_schema::objects::{CreateUserRequest, GetRequest, UpdateUserRequest, User, UserReply};
use serde_json::{Value, json};

use super::password::Password;
use super::{Client, List, Named, change_output, details, with_history};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{or_dash, time};
use crate::output::{CommandOutput, Output};
use crate::table::listing;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl user create app@acme.example --tenant acme
  mtactl user list --tenant acme
  mtactl user revoke app@acme.example

These users are stored in the cluster. Users in <smtp-user> sections are not listed or changed.";

const CREATE_EXAMPLES: &str = "Examples:
  mtactl user create app@acme.example --tenant acme --source customers
  mtactl user create ann --password-file ann.txt
  openssl passwd -6 | mtactl user create bob --password-hash -

Without a password or a hash, a password is generated and printed once. Only its hash is stored.";

const UPDATE_EXAMPLES: &str = "Examples:
  mtactl user update ann --generate-password
  mtactl user update ann --source customers

A new password ends the user's open sessions, and makes a revoked user usable again.";

/// Subcommands of `user`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a user
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// Change a user's password or source
    #[command(after_help = UPDATE_EXAMPLES)]
    Update(Update),
    /// List users
    #[command(after_help = "Examples:\n  mtactl user list\n  mtactl user list --tenant acme")]
    List(List),
    /// Show a user
    #[command(after_help = "Examples:\n  mtactl user show ann")]
    Show {
        /// Name of the user
        name: String,
    },
    /// Refuse a user's logins and end its open sessions; its queued mail is still sent
    #[command(after_help = "Examples:\n  mtactl user revoke ann")]
    Revoke(Named),
    /// Delete a user and end its open sessions; its queued mail is still sent
    #[command(after_help = "Examples:\n  mtactl user delete ann")]
    Delete(Named),
}

/// Options of `user create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Name with which the user logs in; may be an email address, and is case-sensitive
    name: String,
    /// Tenant that the user's mail belongs to
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Named source whose settings apply after the login; the default is {auth}
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    #[command(flatten)]
    password: Password,
}

/// Options of `user update`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args([
    "source", "generate_password", "password_stdin", "password_file", "password_hash",
]))]
pub(crate) struct Update {
    #[command(flatten)]
    user: Named,
    /// Named source whose settings apply after the login; '' for {auth}
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Generate a password and print it once
    #[arg(long, conflicts_with = "password")]
    generate_password: bool,
    #[command(flatten)]
    password: Password,
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Command) -> CommandStatus {
    let mut client = Client::new(connection);
    let answer = match what {
        Command::Create(options) => {
            changed(client.create_user(options.request()?).await?.into_inner(), "Created")
        }
        Command::Update(options) => {
            changed(client.update_user(options.request()?).await?.into_inner(), "Updated")
        }
        Command::List(options) => list(client, options).await?,
        Command::Show { name } => {
            let reply = client.get_user(GetRequest { name: name.clone() }).await?.into_inner();
            shown(&reply.user.unwrap_or_default())
        }
        Command::Revoke(user) => {
            changed(client.revoke_user(user.request()).await?.into_inner(), "Revoked")
        }
        Command::Delete(user) => {
            client.delete_user(user.request()).await?;
            CommandOutput::message(format!("Deleted user {}.", user.name))
        }
    };
    Ok(output.answer(&answer)?)
}

impl Create {
    fn request(&self) -> Result<CreateUserRequest, Error> {
        Ok(CreateUserRequest {
            name: self.name.clone(),
            tenant: self.tenant.clone().unwrap_or_default(),
            source: self.source.clone().unwrap_or_default(),
            password: self.password.plaintext()?,
            password_hash: self.password.hash()?,
        })
    }
}

impl Update {
    fn request(&self) -> Result<UpdateUserRequest, Error> {
        Ok(UpdateUserRequest {
            name: self.user.name.clone(),
            expected_version: self.user.if_version,
            source: self.source.clone(),
            password: self.password.plaintext()?,
            password_hash: self.password.hash()?,
            generate_password: self.generate_password,
        })
    }
}

async fn list(mut client: Client, options: &List) -> Result<CommandOutput, Error> {
    let (mut users, mut token) = (Vec::new(), String::new());
    loop {
        let page = client.list_users(options.request(token)).await?.into_inner();
        users.extend(page.users);
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(listed(&users));
        }
    }
}

fn listed(users: &[User]) -> CommandOutput {
    let data = json!({"user": users.iter().map(data).collect::<Vec<_>>()});
    let headings = ["user", "tenant", "source", "state", "updated"];
    let row = |user: &User| {
        let (tenant, source) = (or_dash(&user.tenant), or_dash(&user.source));
        let updated = time(user.revision.unwrap_or_default().updated_at);
        [user.name.clone(), tenant, source, state(user).to_owned(), updated]
    };
    CommandOutput::data(listing(headings, users.iter().map(row), "No users."), data)
}

fn shown(user: &User) -> CommandOutput {
    let fields = [
        ("User", user.name.clone()),
        ("Tenant", or_dash(&user.tenant)),
        ("Source", or_dash(&user.source)),
        ("State", state(user).to_owned()),
    ];
    CommandOutput::data(details(&fields, user.revision.unwrap_or_default()), data(user))
}

fn changed(reply: UserReply, verb: &str) -> CommandOutput {
    let user = reply.user.unwrap_or_default();
    let message = match reply.changed {
        true => format!("{verb} user {}.", user.name),
        false => format!("Nothing was changed: user {} is already in that state.", user.name),
    };
    change_output(data(&user), reply.changed, message, ("Password", reply.password))
}

fn data(user: &User) -> Value {
    let data = json!({
        "name": user.name,
        "tenant": user.tenant,
        "source": user.source,
        "state": state(user),
    });
    with_history(data, user.revision.unwrap_or_default())
}

const fn state(user: &User) -> &'static str {
    if user.revoked { "revoked" } else { "active" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn a_generated_password_is_shown_and_an_unchanged_user_is_reported() {
        let user = Some(User { name: "ann".to_owned(), ..User::default() });
        let reply = UserReply { user: user.clone(), changed: true, password: "abc".to_owned() };
        let answer = changed(reply, "Created");
        assert_eq!(answer.data["password"], "abc");
        assert_eq!(
            to_text(&answer),
            "Password: abc\nCreated user ann. The password cannot be shown again.\n"
        );
        let answer = changed(UserReply { user, ..UserReply::default() }, "Revoked");
        assert!(answer.message.starts_with("Nothing was changed"));
        assert!(answer.data.get("password").is_none());
    }
}
