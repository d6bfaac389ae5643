//! The `user` commands, which manage SMTP users.

use clap::{ArgGroup, Args, Subcommand};
use convoy_proto::objects::{
    CreateUserRequest, GetRequest, UpdateUserRequest, User, UserOptions, UserReply,
};
use convoy_proto::suggestion::mtactl;
use serde_json::{Value, json};

use super::password::Password;
use super::{Client, List, Named, change_output, details, lines, with_history};
use crate::client::Connection;
use crate::commands::tenant::values::{Override, choice};
use crate::commands::{CommandStatus, senders};
use crate::error::Error;
use crate::format::{or_dash, plain, time};
use crate::output::{CommandOutput, Output};
use crate::table::listing;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl user create app@acme.example --tenant acme
  mtactl user list --tenant acme
  mtactl user revoke app@acme.example

These users are stored in the cluster. The users of <smtp-user> sections are listed too, and can be
revoked and restored.";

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
    /// Change a user's password, source or options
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
    // Without the aliases, these would be ambiguous prefixes of `revoke` and `restore`.
    #[command(aliases = ["r", "re"], after_help = "Examples:\n  mtactl user revoke ann")]
    Revoke(Named),
    /// Let a revoked user log in again, with the password that it has now
    #[command(after_help = "Examples:\n  mtactl user restore ann")]
    Restore(Named),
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
    /// Whether the user's SMTP mail is transactional; by default, its source decides
    #[arg(long, value_name = "CHOICE")]
    transactional: Option<Override>,
    #[command(flatten)]
    password: Password,
}

/// Options of `user update`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args([
    "source", "generate_password", "password_stdin", "password_file", "password_hash",
    "transactional",
]))]
pub(crate) struct Update {
    #[command(flatten)]
    user: Named,
    /// Named source whose settings apply after the login; '' for {auth}
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Whether the user's SMTP mail is transactional; by default, its source decides
    #[arg(long, value_name = "CHOICE")]
    transactional: Option<Override>,
    /// Generate a password and print it once
    #[arg(long, conflicts_with = "password")]
    generate_password: bool,
    #[command(flatten)]
    password: Password,
}

pub(crate) async fn run(connection: Connection, output: &Output, what: &Command) -> CommandStatus {
    let mut client = Client::new(connection.clone());
    let answer = match what {
        Command::Create(options) => {
            let reply = client.create_user(options.request()?).await?.into_inner();
            let is_ignored = options.transactional.is_some() && reply.options.is_none();
            let mut answer = changed(reply, "Created");
            if is_ignored {
                answer.message += " This node's release has ignored --transactional.";
            }
            answer
        }
        Command::Update(options) => {
            changed(client.update_user(options.request()?).await?.into_inner(), "Updated")
        }
        Command::List(options) => list(client, options).await?,
        Command::Show { name } => {
            shown(&client.get_user(GetRequest { name: name.clone() }).await?.into_inner().into())
        }
        Command::Revoke(user) => revoked(client.revoke_user(user.request()).await?.into_inner()),
        Command::Restore(user) => {
            let reply = senders::client(&connection).restore_user(user.request()).await?;
            changed(reply.into_inner(), "Restored")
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
            options: self.transactional.map(user_options),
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
            options: self.transactional.map(user_options),
        })
    }
}

const fn user_options(transactional: Override) -> UserOptions {
    UserOptions { transactional: transactional.value() }
}

async fn list(mut client: Client, options: &List) -> Result<CommandOutput, Error> {
    let (mut users, mut token) = (Vec::new(), String::new());
    loop {
        let mut page = client.list_users(options.request(token)).await?.into_inner();
        for user in page.users {
            let options = page.options.remove(&user.name).unwrap_or_default();
            let is_configured = page.configured.contains(&user.name);
            users.push(Account { user, options, is_configured });
        }
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(listed(&users));
        }
    }
}

/// A user with what the node says about it.
struct Account {
    user: User,
    options: UserOptions,
    /// Whether it is an `<smtp-user>` of the configuration.
    is_configured: bool,
}

impl From<UserReply> for Account {
    fn from(UserReply { user, options, configured, .. }: UserReply) -> Self {
        let (user, options) = (user.unwrap_or_default(), options.unwrap_or_default());
        Self { user, options, is_configured: configured }
    }
}

fn listed(accounts: &[Account]) -> CommandOutput {
    let data = json!({"user": accounts.iter().map(data).collect::<Vec<_>>()});
    let headings = ["user", "tenant", "source", "state", "updated"];
    let row = |Account { user, is_configured, .. }: &Account| {
        let (tenant, source) = (or_dash(&user.tenant), or_dash(&user.source));
        let updated = match is_configured {
            true => "in the configuration".to_owned(),
            false => time(user.revision.unwrap_or_default().updated_at),
        };
        [user.name.clone(), tenant, source, state(user).to_owned(), updated]
    };
    CommandOutput::data(listing(headings, accounts.iter().map(row), "No users."), data)
}

fn shown(account: &Account) -> CommandOutput {
    let Account { user, options, is_configured } = account;
    let mut fields = vec![
        ("User", user.name.clone()),
        ("Tenant", or_dash(&user.tenant)),
        ("Source", or_dash(&user.source)),
        ("State", state(user).to_owned()),
    ];
    let text = if *is_configured {
        fields.push(("Defined", format!("by <smtp-user {}> in the configuration", user.name)));
        lines(&fields)
    } else {
        fields.push(("Options", format!("transactional {}", choice(options.transactional))));
        details(&fields, user.revision.unwrap_or_default())
    };
    CommandOutput::data(text, data(account))
}

/// A configured user is not restored by a new password, as a stored one is.
fn revoked(reply: UserReply) -> CommandOutput {
    let user = reply.user.as_ref().filter(|_| reply.configured);
    let command = user.map(|user| mtactl("user restore %", &[&user.name]));
    let mut answer = changed(reply, "Revoked");
    if let Some(command) = command {
        answer.message += &plain(&format!(
            " Its queued mail is still sent. After you have changed its password in the \
             configuration: {command}"
        ));
    }
    answer
}

fn changed(mut reply: UserReply, verb: &str) -> CommandOutput {
    let (is_changed, password) = (reply.changed, std::mem::take(&mut reply.password));
    let (warning, account) = (std::mem::take(&mut reply.warning), Account::from(reply));
    let name = &account.user.name;
    let message = match is_changed {
        true => format!("{verb} user {name}."),
        false => format!("Nothing was changed: user {name} is already in that state."),
    };
    let mut answer = change_output(data(&account), is_changed, message, ("Password", password));
    if !warning.is_empty() {
        answer.message += &format!("\nWarning: {}.", plain(&warning));
        answer.data["warning"] = warning.into();
    }
    answer
}

fn data(Account { user, options, is_configured }: &Account) -> Value {
    let data = json!({
        "name": user.name,
        "tenant": user.tenant,
        "source": user.source,
        "state": state(user),
        "transactional": options.transactional,
        "configured": is_configured,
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
        let password = "abc".to_owned();
        let reply =
            UserReply { user: user.clone(), changed: true, password, ..UserReply::default() };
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
