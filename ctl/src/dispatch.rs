//! Connects to the node if the command needs it, and calls the command's function.

use convoy_proto::admin::MessageContentRequest;

use crate::cli::{Cli, Command, Rotate, Show, Test, shell};
use crate::client::{Client, Connection, Target, admin_client, open};
use crate::commands::acct::options::Acct;
use crate::commands::acct::{find, replay, stats};
use crate::commands::cluster::members::{self, Members};
use crate::commands::cluster::{Cluster, audit};
use crate::commands::config::options::Config;
use crate::commands::config::{push, settings, versions};
use crate::commands::credentials::{api_key, user};
use crate::commands::diagnose::{dkim, doctor, preflight, send_test, spf};
use crate::commands::queues::options::Sort;
use crate::commands::queues::pause::options::Set;
use crate::commands::queues::recipients::options::{Delete, List, Reroute};
use crate::commands::queues::{
    deferrals, limits, message, pause, rates, recipients, sources, totals, warm_up, why,
};
use crate::commands::tls::{cert, sts, tlsrpt};
use crate::commands::{
    CommandStatus, acct, actions, address, backup, cluster, config, control, diagnose, erase,
    events, history, import_mail, notify, queues, report, senders, status, support_bundle,
    suppress, tenant, tls, top, wave, webhook,
};
use crate::error::Error;
use crate::findings;
use crate::output::Output;

/// Runs the command given on the command line.
pub(crate) async fn run(cli: Cli, output: &mut Output) -> CommandStatus {
    let target = || Target::of(cli.socket.clone(), cli.node.clone(), cli.credentials.clone());
    let connect = async || open(&target()?, cli.local).await;
    match &cli.command {
        Command::Completions { shell } => shell::completions(*shell, output),
        Command::Man => shell::manual(output),
        Command::Acct(Acct::Find(options)) => find::find(output, options),
        Command::Acct(Acct::Stats(options)) => stats::stats(output, options),
        Command::Tlsrpt(tlsrpt::Tlsrpt::Show { file }) => tlsrpt::show(output, file),
        Command::Top => top::top(target()?, cli.local, output).await,
        Command::Backup(options) => {
            let destination = options.destination(output)?;
            backup::backup(connect().await?, output, options, destination).await
        }
        Command::Cluster(Cluster::Members(Members::Status { check: true, all_findings })) => {
            members::check::run(connect(), output, *all_findings).await
        }
        Command::SendTest(_) if cli.local => {
            let text = "any node may deliver the test message: leave out --local";
            Err(Error::Local(text.to_owned()))
        }
        _ => {
            let connection = connect().await?;
            check_filter_support(&connection, &cli.command).await?;
            Box::pin(run_connected(connection, output, cli.command)).await
        }
    }
}

/// Fails if the command selects mail by a user or a tenant, and the node is too old for that.
async fn check_filter_support(connection: &Connection, command: &Command) -> CommandStatus {
    let (user, tenant) = match command {
        Command::List(List { filter, .. })
        | Command::Delete(Delete { filter, .. })
        | Command::Reroute(Reroute { filter, .. }) => (&filter.user, filter.tenant.as_ref()),
        Command::Set(Set::Priority { filter, .. }) => (&filter.user, None),
        _ => return Ok(()),
    };
    if user.is_some() || tenant.is_some() {
        crate::client::check_release(connection).await?;
    }
    Ok(())
}

/// Runs a command that needs the node.
async fn run_connected(
    connection: Connection,
    output: &mut Output,
    command: Command,
) -> CommandStatus {
    let client = admin_client(connection.clone());
    match command {
        Command::Status => status::status(client, output).await,
        Command::Findings => findings::list(client, output).await,
        Command::Show(what) => run_show(&connection, output, what).await,
        Command::Report(options) => report::run(&connection, output, *options).await,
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
        Command::Reload { dry_run } => config::reload(client, output, dry_run).await,
        Command::Config(what) => run_config(client, output, what).await,
        Command::Check(what) => spf::check(client, output, what).await,
        Command::Preflight(options) => preflight::run(client, output, options).await,
        Command::Doctor(options) => doctor::run(client, output, options).await,
        Command::SendTest(options) => send_test::run(client, output, options).await,
        Command::Test(Test::Config) => config::check(client, output, None).await,
        Command::Rotate(Rotate::Acct { file }) => acct::rotate(client, output, file).await,
        Command::Rotate(Rotate::Log) => control::rotate_log(client, output).await,
        Command::Acct(Acct::Status) => acct::status(client, output).await,
        Command::Acct(Acct::Replay(options)) => replay::replay(connection, output, options).await,
        Command::Events(options) => events::events(client, output, options).await,
        Command::Trace(options) => diagnose::trace(client, output, options).await,
        Command::Resolve(options) if options.reply.is_some() => {
            diagnose::reply::explain(connection, output, &options).await
        }
        Command::Resolve(options) => diagnose::resolve(client, output, options).await,
        Command::Clear(what) => control::clear(client, output, what).await,
        Command::Reset(what) => control::reset(&connection, output, what).await,
        Command::Cluster(what) => cluster::run(connection, output, what).await,
        Command::Tls(what) => tls::run(client, output, what).await,
        Command::Audit(options) => audit::audit(client, output, options).await,
        Command::Cert(what) => cert::run(client, output, what).await,
        Command::Drain => control::drain(client, output).await,
        Command::Sts(what) => sts::run(client, output, what).await,
        Command::Tlsrpt(what) => tlsrpt::run(client, output, what).await,
        Command::Restore(options) => backup::restore(connection, output, &options).await,
        Command::ImportMail(options) => import_mail::run(connection, output, &options).await,
        Command::SupportBundle(options) => support_bundle::run(connection, output, &options).await,
        Command::Erase(options) => erase::run(connection, output, &options).await,
        Command::History(options) => history::history(connection, output, &options).await,
        Command::Address(what) => address::run(connection, output, &what).await,
        Command::Tenant(what) => tenant::run(connection, output, &what).await,
        Command::User(what) => user::run(connection, output, &what).await,
        Command::Apikey(what) => api_key::run(connection, output, &what).await,
        Command::Webhook(what) => webhook::run(connection, output, &what).await,
        Command::Wave(what) => wave::run(connection, output, what).await,
        Command::Notify(what) => notify::run(connection, output, what).await,
        Command::Suppress(what) => suppress::run(connection, output, what).await,
        Command::Dkim(what) => dkim::run(connection, output, &what).await,
        // `run` handles these commands itself.
        Command::Backup(_)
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
        Show::Deferrals(options) => deferrals::show(connection.clone(), output, &options).await,
        Show::Warmup(options) => warm_up::warm_up(connection.clone(), output, &options).await,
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
        Config::Push { file, shared_part, force, options } => {
            push::push(client, output, &file, (shared_part, force), options).await
        }
        Config::Get { name, secrets } => config::files::get(client, output, name, secrets).await,
        Config::Put { name, file, options } => {
            config::files::edit(client, output, (name, Some(&file)), options).await
        }
        Config::Delete { name, options } => {
            config::files::edit(client, output, (name, None), options).await
        }
        Config::Rollback { version, options } => {
            push::rollback(client, output, version, options).await
        }
        Config::History => versions::history(client, output).await,
        Config::Show { version, secrets } => versions::show(client, output, version, secrets).await,
        Config::Diff { sides, secrets } => versions::diff(client, output, sides, secrets).await,
    }
}
