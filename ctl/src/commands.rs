//! Command implementations. Each module sends the requests for a group of commands and renders the
//! replies.

mod acct;
pub(crate) mod actions;
pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod cluster;
mod config;
mod control;
pub(crate) mod credentials;
pub(crate) mod diagnose;
mod dkim_keys;
pub(crate) mod erase;
pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod import_mail;
pub(crate) mod queues;
pub(crate) mod report;
pub(crate) mod senders;
mod shell;
mod status;
pub(crate) mod support_bundle;
pub(crate) mod suppress;
pub(crate) mod tenant;
pub(crate) mod tls;
pub(crate) mod top;
pub(crate) mod webhook;

use convoy_schema::admin::MessageContentRequest;

use self::acct::{find, stats};
use self::cluster::members::{self, Members};
use self::cluster::{Cluster, audit};
use self::config::{push, settings, versions};
use self::credentials::{api_key, user};
use self::diagnose::{dkim, doctor, preflight, send_test, spf};
use self::queues::{limits, message, pause, rates, recipients, sources, totals, warm_up, why};
use self::tls::{cert, sts, tlsrpt};
use crate::cli::{
    Acct, Cli, Command, Config, Delete, List, Reroute, Rotate, Set, Show, Sort, Test,
};
use crate::client::{Client, Connection, Target, admin_client, open};
use crate::error::Error;
use crate::output::Output;

type CommandStatus = Result<(), Error>;

/// Runs the command given on the command line.
pub(crate) async fn run(cli: Cli, output: &mut Output) -> CommandStatus {
    let target = || Target::of(cli.socket.clone(), cli.node.clone(), cli.credentials.clone());
    let connect = async || open(&target()?, cli.local).await;
    if let Command::Suppress(what) = cli.command {
        return suppress::run(connect().await?, output, what).await;
    }
    let connection = match &cli.command {
        Command::Completions { shell } => return shell::completions(*shell, output),
        Command::Man => return shell::manual(output),
        Command::Acct(Acct::Find(options)) => return find::find(output, options),
        Command::Acct(Acct::Stats(options)) => return stats::stats(output, options),
        Command::Tlsrpt(tlsrpt::Tlsrpt::Show { file }) => return tlsrpt::show(output, file),
        Command::Top => return top::top(target()?, cli.local, output).await,
        Command::Backup(options) => {
            let destination = options.destination(output)?;
            return backup::backup(connect().await?, output, options, destination).await;
        }
        Command::SupportBundle(options) => {
            return support_bundle::run(connect().await?, output, options).await;
        }
        Command::ImportMail(options) => {
            return import_mail::run(connect().await?, output, options).await;
        }
        Command::Restore(options) => {
            return backup::restore(connect().await?, output, options).await;
        }
        Command::Cluster(Cluster::Members(Members::Status { check: true })) => {
            return members::check::run(connect(), output).await;
        }
        Command::Cluster(Cluster::Members(Members::Status { check: false })) => {
            return members::status(connect().await?, output).await;
        }
        Command::Cluster(Cluster::Members(Members::Drain { node, timeout })) => {
            return members::drain(connect().await?, output, *node, *timeout).await;
        }
        Command::Address(what) => {
            return address::run(connect().await?, output, what).await;
        }
        Command::Show(Show::Deferrals(options)) => {
            return queues::deferrals::show(connect().await?, output, options).await;
        }
        Command::Show(Show::Warmup(options)) => {
            return warm_up::warm_up(connect().await?, output, options).await;
        }
        Command::Resolve(options) if options.reply.is_some() => {
            return diagnose::reply::explain(connect().await?, output, options).await;
        }
        Command::Erase(options) => return erase::run(connect().await?, output, options).await,
        Command::History(options) => {
            return history::history(connect().await?, output, options).await;
        }
        Command::Tenant(what) => {
            return tenant::run(connect().await?, output, what).await;
        }
        Command::List(List { filter, .. })
        | Command::Delete(Delete { filter, .. })
        | Command::Reroute(Reroute { filter, .. })
            if filter.tenant.is_some() && filter.user.is_none() =>
        {
            tenant::check_support(connect().await?).await?;
            connect().await?
        }
        Command::List(List { filter, .. })
        | Command::Delete(Delete { filter, .. })
        | Command::Reroute(Reroute { filter, .. })
        | Command::Set(Set::Priority { filter, .. })
            if filter.user.is_some() =>
        {
            let connection = connect().await?;
            senders::check_support(&connection).await?;
            connection
        }
        Command::User(what) => {
            return user::run(connect().await?, output, what).await;
        }
        Command::Apikey(what) => {
            return api_key::run(connect().await?, output, what).await;
        }
        Command::Webhook(what) => {
            return webhook::run(connect().await?, output, what).await;
        }
        Command::Dkim(what) => {
            return dkim::run(connect().await?, output, what).await;
        }
        Command::SendTest(_) if cli.local => {
            let text = "any node may deliver the test message: leave out --local";
            return Err(Error::Local(text.to_owned()));
        }
        _ => connect().await?,
    };
    run_connected(connection, output, cli.command).await
}

/// Runs a command that needs the admin service.
async fn run_connected(
    connection: Connection,
    output: &mut Output,
    command: Command,
) -> CommandStatus {
    let client = admin_client(connection.clone());
    match command {
        Command::Status => status::status(client, output).await,
        Command::Show(what) => run_show(&connection, output, what).await,
        Command::Report(options) => report::run(&connection, output, options).await,
        Command::Why(options) => why::why(&connection, output, options).await,
        Command::List(options) => recipients::list(client, output, options).await,
        Command::Delete(options) => recipients::delete(client, output, options).await,
        Command::Reroute(options) => recipients::reroute(client, output, options).await,
        Command::Pause(what) => pause::pause(&connection, output, what).await,
        Command::Resume(what) => pause::resume(&connection, output, what).await,
        Command::Set(what) => pause::set(&connection, output, what).await,
        Command::Disable(what) => sources::disable(client, output, what).await,
        Command::Enable(what) => sources::enable(client, output, what).await,
        Command::Schedule(options) => pause::schedule(client, output, options).await,
        Command::Reload => config::reload(client, output).await,
        Command::Config(what) => run_config(client, output, what).await,
        Command::Check(what) => spf::check(client, output, what).await,
        Command::Preflight(options) => preflight::run(client, output, options).await,
        Command::Doctor(options) => doctor::run(client, output, options).await,
        Command::SendTest(options) => send_test::run(client, output, options).await,
        Command::Test(Test::Config) => config::check(client, output, None).await,
        Command::Rotate(Rotate::Acct { file }) => acct::rotate(client, output, file).await,
        Command::Rotate(Rotate::Log) => control::rotate_log(client, output).await,
        Command::Acct(Acct::Status) => acct::status(client, output).await,
        Command::Events(options) => events::events(client, output, options).await,
        Command::Trace(options) => diagnose::trace(client, output, options).await,
        Command::Resolve(options) => diagnose::resolve(client, output, options).await,
        Command::Clear(what) => control::clear(client, output, what).await,
        Command::Reset(what) => control::reset(&connection, output, what).await,
        Command::Cluster(what) => cluster::run(client, output, what).await,
        Command::Tls(what) => tls::run(client, output, what).await,
        Command::Audit(options) => audit::audit(client, output, options).await,
        Command::Cert(what) => cert::run(client, output, what).await,
        Command::Drain => control::drain(client, output).await,
        Command::Sts(what) => sts::run(client, output, what).await,
        Command::Tlsrpt(what) => tlsrpt::run(client, output, what).await,
        // `run` handles these commands itself.
        Command::Backup(_)
        | Command::Restore(_)
        | Command::ImportMail(_)
        | Command::SupportBundle(_)
        | Command::Address(_)
        | Command::Erase(_)
        | Command::History(_)
        | Command::Tenant(_)
        | Command::User(_)
        | Command::Apikey(_)
        | Command::Webhook(_)
        | Command::Suppress(_)
        | Command::Dkim(_)
        | Command::Completions { .. }
        | Command::Man
        | Command::Top
        | Command::Acct(Acct::Find(_) | Acct::Stats(_)) => Ok(()),
    }
}

/// Runs a `show` command.
async fn run_show(connection: &Connection, output: &mut Output, what: Show) -> CommandStatus {
    let client = admin_client(connection.clone());
    match what {
        Show::Status => status::status(client, output).await,
        Show::Version => status::version(client, output).await,
        Show::Queues(options) => queues::queues(client, output, options, None).await,
        Show::Topqueues(options) => queues::queues(client, output, options, Some(Sort::Rcpt)).await,
        Show::Domains(options) => totals::domains(client, output, options, None).await,
        Show::Topdomains(options) => {
            totals::domains(client, output, options, Some(Sort::Rcpt)).await
        }
        Show::Vmtas(options) => totals::vmtas(client, output, options).await,
        Show::Jobs(options) => queues::jobs::show(connection, output, options).await,
        Show::Senders(options) => senders::show(connection, output, options).await,
        Show::Pauses => queues::pauses::show(client, output).await,
        Show::Actions(options) => actions::show(client, output, options).await,
        Show::Rates(options) => rates::rates(client, output, options).await,
        Show::Limits(options) => limits::limits(client, output, options).await,
        Show::Shaping(options) => queues::shaping::show(connection, output, options).await,
        // `run` handles these commands itself.
        Show::Deferrals(_) | Show::Warmup(_) => Ok(()),
        Show::Disabled(what) => sources::show(client, output, what).await,
        Show::Tls(options) => tls::show(client, output, options).await,
        Show::Settings { queue } => settings::settings(client, output, &queue).await,
        Show::VmtaSettings { vmta } => settings::of_vmta(client, output, vmta).await,
        Show::Message { id, headers: false, body: false } => {
            message::message(client, output, id).await
        }
        Show::Message { id, headers, body } => {
            queues::content::show(client, output, MessageContentRequest { id, headers, body }).await
        }
    }
}

/// Runs a `config` command.
async fn run_config(client: Client, output: &mut Output, what: Config) -> CommandStatus {
    match what {
        Config::Check { file } => config::check(client, output, file).await,
        Config::Push { file, shared_part, options } => {
            push::push(client, output, &file, shared_part, options).await
        }
        Config::Rollback { version, options } => {
            push::rollback(client, output, version, options).await
        }
        Config::History => versions::history(client, output).await,
        Config::Show { version, secrets } => versions::show(client, output, version, secrets).await,
        Config::Diff { sides, secrets } => versions::diff(client, output, sides, secrets).await,
    }
}

/// Converts the chosen sort order, or else the command's default, to its protobuf value.
fn sort(chosen: Option<Sort>, otherwise: Option<Sort>) -> convoy_schema::admin::Sort {
    match chosen.or(otherwise) {
        None | Some(Sort::Name) => convoy_schema::admin::Sort::Name,
        Some(Sort::Rcpt) => convoy_schema::admin::Sort::Recipients,
        Some(Sort::Size) => convoy_schema::admin::Sort::Size,
    }
}

/// Splits `DOMAIN[/VMTA]` into domain and virtual MTA. The latter is empty if omitted.
fn split_queue(queue: &str) -> (String, String) {
    let (domain, vmta) = queue.split_once('/').unwrap_or((queue, ""));
    (domain.to_owned(), vmta.to_owned())
}

/// The error for a streamed reply that ends before its final item.
fn truncated_reply() -> Error {
    Error::Local("the connection to mtad broke in the middle of the reply".to_owned())
}
