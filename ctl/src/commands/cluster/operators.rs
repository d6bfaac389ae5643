//! The `cluster operator` commands, which issue, list and revoke certificates for remote operators.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use convoy_proto::admin as proto;
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::{millis, parse_duration, plain, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl cluster operator anna --role admin > anna.pem
  mtactl cluster operator grafana --role monitor --ttl 365d > grafana.pem
  mtactl cluster operator list
  mtactl cluster operator revoke anna

The output contains a private key: keep the file secret (chmod 600). Then, on another machine:
  mtactl --node mx1.example.com:2526 --credentials anna.pem status";

/// Options of `cluster operator`.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
pub(crate) struct Operator {
    #[command(subcommand)]
    what: Option<OperatorCommand>,
    /// Name of the operator
    #[arg(required = true)]
    name: Option<String>,
    /// Role, which determines the permitted commands
    #[arg(long, required = true)]
    role: Option<Role>,
    /// How long the credentials are valid
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_duration)]
    ttl: Duration,
}

#[derive(Debug, Subcommand)]
enum OperatorCommand {
    /// List issued credentials that have not expired
    #[command(after_help = "Examples:\n  mtactl cluster operator list")]
    List,
    /// Revoke credentials immediately on all nodes
    #[command(after_help = "Examples:\n  mtactl cluster operator revoke anna\n  mtactl cluster \
                            operator revoke --serial 3fa2…")]
    #[group(required = true, multiple = false)]
    Revoke(Revoke),
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Revoke {
    /// Revoke all credentials of this operator
    name: Option<String>,
    /// Revoke only the credentials with this serial number, as shown by `list`
    #[arg(long, value_name = "HEX")]
    serial: Option<String>,
}

/// An operator's role, which determines the permitted commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Read-only access
    Monitor,
    /// Read access, and change queues, jobs and messages, reload and rotate
    Operator,
    /// Full access
    Admin,
}

impl From<Role> for proto::Role {
    fn from(role: Role) -> Self {
        match role {
            Role::Monitor => Self::Monitor,
            Role::Operator => Self::Operator,
            Role::Admin => Self::Admin,
        }
    }
}

/// Runs a `cluster operator` command.
pub(crate) async fn run(client: Client, output: &Output, what: Operator) -> CommandStatus {
    match what {
        Operator { what: Some(OperatorCommand::List), .. } => list(client, output).await,
        Operator { what: Some(OperatorCommand::Revoke(which)), .. } => {
            revoke(client, output, which).await
        }
        Operator { what: None, name: Some(name), role: Some(role), ttl } => {
            issue(client, output, name, role, ttl).await
        }
        // Unreachable in practice: clap requires both the name and the role.
        Operator { what: None, .. } => {
            Err(Error::Local("an operator name and --role are required".to_owned()))
        }
    }
}

async fn issue(
    mut client: Client,
    output: &Output,
    name: String,
    role: Role,
    ttl: Duration,
) -> CommandStatus {
    let role = proto::Role::from(role).into();
    let request = proto::ClusterOperatorRequest { name, role, ttl_ms: millis(ttl) };
    let reply = client.cluster_operator(request).await?.into_inner();
    let expires = time_zoned(reply.expires_ms);
    let data = json!({"credentials": reply.credentials, "expires": expires});
    Ok(output.answer(&CommandOutput::data(reply.credentials, data))?)
}

async fn list(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.operator_list(proto::OperatorListRequest {}).await?.into_inner();
    Ok(output.answer(&render_list(&reply.passes))?)
}

fn render_list(passes: &[proto::OperatorPass]) -> CommandOutput {
    let columns = ["operator", "role", "made", "good until", "serial"];
    let mut table = Table::new(&columns.map(|title| (title, Align::Left)));
    for pass in passes {
        let until = match pass.revoked_ms {
            0 => time(pass.expires_ms),
            at => format!("revoked {}", time(at)),
        };
        let made = time(pass.made_ms);
        table.row([plain(&pass.name), plain(&pass.role), made, until, plain(&pass.serial)]);
    }
    let one = |pass: &proto::OperatorPass| {
        json!({
            "name": pass.name,
            "role": pass.role,
            "serial": pass.serial,
            "made": time_zoned(pass.made_ms),
            "expires": time_zoned(pass.expires_ms),
            "revoked": if pass.revoked_ms == 0 { Value::Null } else { time_zoned(pass.revoked_ms).into() },
        })
    };
    let data = json!({"operator": passes.iter().map(one).collect::<Vec<_>>()});
    CommandOutput::data(table.text(), data)
}

async fn revoke(mut client: Client, output: &Output, which: Revoke) -> CommandStatus {
    let request = proto::OperatorRevokeRequest {
        name: which.name.unwrap_or_default(),
        serial: which.serial.unwrap_or_default(),
    };
    let reply = client.operator_revoke(request).await?.into_inner();
    Ok(output.answer(&CommandOutput {
        text: String::new(),
        data: json!({"revoked": reply.revoked}),
        message: format!("{} credential(s) revoked.", reply.revoked),
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_credentials_are_marked_in_the_list() {
        let pass = |name: &str, revoked_ms| proto::OperatorPass {
            serial: "3fa2".into(),
            name: name.into(),
            role: "admin".into(),
            made_ms: 1,
            expires_ms: 2,
            revoked_ms,
        };
        let answer = render_list(&[pass("anna", 0), pass("ben", 1_000_000)]);
        let lines: Vec<&str> = answer.text.lines().collect();
        assert!(lines[1].starts_with("anna") && !lines[1].contains("revoked"), "{}", answer.text);
        assert!(lines[2].starts_with("ben") && lines[2].contains("revoked"), "{}", answer.text);
        assert!(answer.data["operator"][0]["revoked"].is_null());
    }
}
