//! `make playground`: starts the playground, stages the incidents that are asked for, and says how
//! to explore it with the console and `mtactl`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use convoy_tests::node::program;
use convoy_tests::outcomes::Generator;
use convoy_tests::playground::{DOMAINS, Domain, Incident, Playground};
use tokio::signal::unix::{SignalKind, signal};

const EARLIER_MAIL: Generator =
    Generator { tenants: 4, sources: 2, providers: 12, days: 42, repeats: false };

/// Runs three nodes with simulated providers and traffic until Ctrl-C
#[derive(Parser)]
struct Options {
    /// The incidents to stage
    incidents: Vec<Incident>,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(&Options::parse().incidents).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("playground: failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(incidents: &[Incident]) -> Result<()> {
    let stop = stop_signal()?;
    tokio::pin!(stop);
    let directory = tempfile::Builder::new().prefix("convoy-playground-").tempdir()?;
    println!("Starting three nodes in {}", directory.path().display());
    let mut playground = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        started = Box::pin(Playground::start(directory.path(), incidents)) => started?,
    };
    print_guide(&playground);
    tokio::select! {
        biased;
        () = &mut stop => {}
        staged = Box::pin(stage(&mut playground, incidents)) => {
            staged?;
            println!("Press Ctrl-C to stop everything and remove the files.");
            stop.await;
        }
    }
    playground.stop().await?;
    directory.close()?;
    println!("\nplayground: stopped the nodes and removed their files");
    Ok(())
}

async fn stage(playground: &mut Playground, incidents: &[Incident]) -> Result<()> {
    EARLIER_MAIL.restore(&playground.cluster.member(0).directory).await?;
    println!("The reports also have six weeks of generated figures.");
    for &incident in incidents {
        let story = playground.stage(incident).await?;
        println!("\nIncident: {story}\nRunbook: {}\n", incident.runbook());
    }
    Ok(())
}

/// Resolves on Ctrl-C, on SIGTERM, and when the terminal closes.
fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

fn print_guide(playground: &Playground) {
    let Playground { cluster, consoles, configuration, .. } = playground;
    println!("\nSimulated providers:");
    for Domain { name, description, .. } in DOMAINS {
        println!("  {name:18} {description}");
    }
    println!("\nNodes:");
    for (number, port) in cluster.all().into_iter().zip(consoles) {
        let (member, pid) = (cluster.member(number), cluster.pid(number).unwrap_or_default());
        let (id, smtp) = (&member.id, member.smtp);
        println!("  {id}  process {pid}  SMTP on {smtp}  http://127.0.0.1:{port}/console/");
    }
    println!(
        "\nIn another terminal:\n  export PATH='{}':$PATH\n  export MTACTL_SOCKET='{}'\n  \
         mtactl top\n  mtactl why throttled.example\n  \
         mtactl config push '{}'    # after you have edited it\n  \
         kill -9 {}    # n3 fails, and the other nodes take over its mail",
        program("mtactl").parent().unwrap_or(Path::new(".")).display(),
        cluster.member(0).directory.join("mtad.sock").display(),
        configuration.display(),
        cluster.pid(2).unwrap_or_default(),
    );
    println!("\nConsole: http://127.0.0.1:{}/console/", consoles[0]);
}
