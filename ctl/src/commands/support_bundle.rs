//! The `support-bundle` command, which describes a cluster in one text file that is safe to send.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use convoy_presentation::redact;
use convoy_proto::admin::{
    Missing, StatusReply, StatusRequest, SupportBundleReply, SupportBundleRequest,
};
use serde_json::json;

use super::cluster::members;
use super::diagnose::doctor::{self, Doctor};
use super::{CommandStatus, status};
use crate::client::{Connection, admin_client};
use crate::error::Error;
use crate::format::plain;
use crate::new_file::NewFile;
use crate::output::{CommandOutput, Output};

/// How long the connected node has for each part. `doctor` alone may take 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `support-bundle`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl support-bundle support.txt
  mtactl support-bundle - | gzip > support.txt.gz

The text has the versions, status, cluster status, the findings of doctor (which probes port 25),
the shared configuration, and each node's configuration files as they are on disk, its metrics and
its last 1,000 log lines since it started. A section has at most 4 MiB. The role admin is required.

Left out are passwords, keys, tokens, mail addresses, message ids, the paths of URLs, transcripts,
quoted text, replies after their codes, and the configuration's comments, patterns, commands and
free text. *** replaces a word, and [left out] the rest of a line. IP addresses and the names of
hosts, domains, files, tenants and users remain, so read the file before you send it.

The command waits for a minute at most. If a node is down, does not answer or is too old, the rest
is written, the file and the output say what is missing, and the exit code is 4.")]
pub(crate) struct SupportBundle {
    /// The file to create, with mode 0600; it must not exist; - for standard output
    file: PathBuf,
    #[command(flatten)]
    doctor: Doctor,
}

/// The sections of a bundle, and a line for each thing that they lack.
#[derive(Default)]
struct Bundle {
    sections: String,
    missing: Vec<String>,
}

impl Bundle {
    fn add(&mut self, title: &str, text: &str) {
        self.sections.push_str(&format!("\n==== {} ====\n", plain(title)));
        self.sections.extend(text.lines().map(|line| plain(line) + "\n"));
    }

    /// Adds the output of another command, of which `safe` redacts each line.
    fn add_output(&mut self, title: &str, text: Result<String, Error>, safe: fn(&str) -> String) {
        match text {
            Ok(text) => self.add(title, &text.lines().map(safe).collect::<Vec<_>>().join("\n")),
            Err(error) => self.lacks(title, &error.to_string()),
        }
    }

    fn add_nodes(&mut self, reply: Result<SupportBundleReply, Error>) {
        let what = "configuration, metrics and log";
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => return self.lacks(&format!("{what} of all nodes"), &error.to_string()),
        };
        self.lacks_nodes(what, &reply.missing);
        for section in reply.sections {
            let title = match section.node {
                0 => section.title,
                node => format!("n{node}: {}", section.title),
            };
            self.add(&title, &section.text);
            if !section.fault.is_empty() {
                self.lacks(&title, &section.fault);
            }
        }
    }

    fn lacks(&mut self, what: &str, reason: &str) {
        self.missing.push(format!("{}: {}", plain(what), redact::values(reason)));
    }

    fn lacks_nodes(&mut self, what: &str, nodes: &[Missing]) {
        for gone in nodes {
            self.lacks(&format!("n{}: {what}", gone.node), &gone.reason);
        }
    }

    fn missing_text(&self) -> String {
        self.missing.iter().map(|line| format!("missing: {line}\n")).collect()
    }
}

pub(crate) async fn run(
    connection: Connection,
    output: &mut Output,
    options: &SupportBundle,
) -> CommandStatus {
    let path = (options.file != Path::new("-")).then_some(options.file.as_path());
    let name = path.map_or_else(|| "standard output".to_owned(), |it| it.display().to_string());
    match path {
        None => output.use_stderr(),
        Some(path) if path.symlink_metadata().is_ok() => {
            return Err(Error::Local(format!("{name} exists: remove it, or give another name")));
        }
        Some(_) => {}
    }
    let bundle = Box::pin(collect(connection, &options.doctor)).await;
    let (now, missing) = (jiff::Timestamp::now(), bundle.missing_text());
    let text = format!("Convoy support bundle of {now:.0}\n{missing}{}", bundle.sections);
    write(path, &text).map_err(|error| Error::Local(format!("{name}: {error}")))?;
    let bytes = text.len();
    let file = options.file.to_string_lossy();
    let data = json!({"file": file, "bytes": bytes, "missing": bundle.missing});
    let answer = CommandOutput::data(missing, data);
    if !bundle.missing.is_empty() {
        let message = format!("Wrote {name} ({bytes} bytes), but parts are missing.");
        return Err(output.inconclusive(&answer, &message));
    }
    let message = format!("Wrote {name} ({bytes} bytes). Read it before you send it.");
    Ok(output.answer(&CommandOutput { message, ..answer })?)
}

async fn collect(connection: Connection, checks: &Doctor) -> Bundle {
    let (mut first, mut second) =
        (admin_client(connection.clone()), admin_client(connection.clone()));
    let (state, cluster, findings, nodes) = tokio::join!(
        in_time(first.status(StatusRequest {})),
        in_time(members::describe(connection.clone())),
        in_time(doctor::report(admin_client(connection), checks)),
        in_time(second.support_bundle(SupportBundleRequest { omits_shared: false })),
    );
    let state = state.map(tonic::Response::into_inner);
    let mut bundle = Bundle::default();
    bundle.add("versions", &versions(state.as_ref().ok()));
    if let Ok(reply) = &state {
        bundle.lacks_nodes("version and status", &reply.missing);
    }
    bundle.add_output("status", state.map(|reply| status::text(&reply)), redact::values);
    bundle.add_output("cluster status", cluster.map(|answer| answer.text), redact::values);
    bundle.add_output("doctor", findings, redact::sentence);
    bundle.add_nodes(nodes.map(tonic::Response::into_inner));
    bundle
}

async fn in_time<T, E: Into<Error>>(call: impl Future<Output = Result<T, E>>) -> Result<T, Error> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(Error::Local(format!("no answer within {} s", TIMEOUT.as_secs()))),
    }
}

fn versions(reply: Option<&StatusReply>) -> String {
    let mut text = format!("mtactl {}\n", env!("CARGO_PKG_VERSION"));
    let Some(reply) = reply else { return text };
    let nodes = if reply.nodes.is_empty() { std::slice::from_ref(reply) } else { &reply.nodes[..] };
    for node in nodes {
        text.push_str(&format!("mtad {} on n{} ({})\n", node.version, node.node, node.host_name));
    }
    text
}

/// Writes a new private file, or to standard output if there is no path.
fn write(path: Option<&Path>, text: &str) -> io::Result<()> {
    let Some(path) = path else {
        let mut out = io::stdout().lock();
        return out.write_all(text.as_bytes()).and_then(|()| out.flush());
    };
    let mut file = NewFile::create(path)?;
    file.write_all(text.as_bytes())?;
    file.commit_new().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn missing_nodes_and_unknown_calls_are_named() {
        let mut bundle = Bundle::default();
        let missing = vec![Missing { node: 3, reason: "it does not answer".to_owned() }];
        bundle.add_nodes(Ok(SupportBundleReply { sections: Vec::new(), missing }));
        bundle.add_nodes(Err(tonic::Status::unimplemented("").into()));
        assert_eq!(bundle.missing[0], "n3: configuration, metrics and log: it does not answer");
        assert!(bundle.missing[1].contains("older than mtactl"), "{}", bundle.missing[1]);
    }

    #[test]
    fn the_abbreviations_of_suppress_keep_their_meaning() {
        for word in ["su", "sup", "supp", "suppr"] {
            let cli = Cli::read(["mtactl", word, "add", "ann@example.org"]).unwrap();
            assert!(matches!(cli.command, Command::Suppress(_)), "{word}");
        }
    }
}
