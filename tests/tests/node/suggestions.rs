//! Pastes the commands that are suggested for jobs with awkward names into a real shell.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::dns::Zone;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually, program};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

const RESUME: &str = "mtactl resume job --tenant";
const AWKWARD: [&str; 14] =
    ["-", "--", "@", "'", "\"", "`", "*", "\\", "$(", "&", "](", "_", "  ", "\u{202e}"];

/// Each of them makes a file if it loses its quotes, or would resume another job as a pattern.
fn names() -> BTreeSet<String> {
    let each = |part| [format!("{part}a"), format!("b{part}c ; touch marker ; d{part}e")];
    let long = format!("{} ; touch marker", "f".repeat(170));
    let fixed = ["*", "Spring sale", &long].map(str::to_owned);
    AWKWARD.into_iter().flat_map(each).map(|it| it.trim().to_owned()).chain(fixed).collect()
}

/// Runs a line in an empty directory, with `body` as the function `mtactl`. Returns its output.
async fn paste(socket: &Path, body: &str, line: &str) -> Result<String> {
    let (place, mut shell) = (TempDir::new()?, Command::new("sh"));
    shell.arg("-c").arg(format!("mtactl() {{ {body} \"$@\"; }}; {line}")).arg(program("mtactl"));
    let done = shell.env("MTACTL_SOCKET", socket).current_dir(place.path()).output().await?;
    ensure!(done.status.success(), "{line}: {done:?}");
    ensure!(place.path().read_dir()?.next().is_none(), "{line} has made a file");
    Ok(String::from_utf8(done.stdout)?)
}

/// The commands that end the lines of `text`, without their backticks.
fn commands(text: &str) -> Vec<&str> {
    let found = text.lines().filter_map(|line| line.get(line.find(RESUME)?..));
    found.map(|command| command.strip_suffix('`').unwrap_or(command)).collect()
}

/// All strings of a JSON value, each on its own line.
fn strings(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{text}\n"),
        Value::Array(items) => items.iter().map(strings).collect(),
        Value::Object(fields) => fields.values().map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => String::new(),
    }
}

fn posted(endpoint: &Endpoint) -> String {
    let parsed = |body: &str| strings(&serde_json::from_str(body).unwrap_or_default());
    endpoint.posts().iter().map(|post| parsed(&post.body)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suggested_command_resumes_only_its_job() -> Result<()> {
    let (directory, names) = (TempDir::new()?, names());
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone", "550 5.1.1 no such user");
    let (sink, dns) = (Sink::start(behaviour).await?, Zone::default().serve().await?);
    let (chat, alerts) = (Endpoint::start(200).await?, Endpoint::start(200).await?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {dns}\nnotify slack {} 1s\n\
         notify alertmanager {} 1s\nnotify mail findings@ops.test 1s\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n default-tenant acme\n\
         </source>\n<domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n<circuit-breaker jobs>\n \
         applies-to job\n max-hard-bounce-rate 10%\n min-recipients 1\n \
         trip-notify trips@ops.test\n</circuit-breaker>\n",
        chat.url(),
        alerts.url(),
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.mtactl(&["tenant", "create", "acme"]).await?;
    node.mtactl(&["pause", "job", "--tenant", "acme", "suspicious"]).await?;
    for (n, name) in names.iter().enumerate() {
        node.submit(&format!("gone{n}@list.test"), &format!("x-job: {name}\n")).await?;
    }
    let mail = |to: &str| -> String {
        let own = sink.messages().into_iter().filter(|it| it.recipients.concat().contains(to));
        own.map(|it| String::from_utf8_lossy(&it.data).into_owned()).collect()
    };
    let has_all =
        |text: String, part: &str| (text.matches(part).count() >= names.len()).then_some(text);
    let notified = eventually("the notifications", async || {
        // This makes the node collect its findings now.
        node.mtactl(&["cluster", "status"]).await.ok()?;
        let shown = posted(&chat).replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
        Some([
            has_all(shown, "WARNING BreakerTripped")?,
            has_all(posted(&alerts), "BreakerTripped")?,
            has_all(mail("findings@"), "WARNING BreakerTripped")?,
            has_all(mail("trips@"), "Subject: circuit breaker")?,
        ])
    });
    let notified = notified.await?;
    for name in &names {
        node.submit("waits@list.test", &format!("x-job: {name}\n")).await?;
    }
    let [top, list] = [node.json(&["top"]).await?, node.json(&["list", "--maxitems", "0"]).await?];
    let live = [strings(&top), strings(&list), node.mtactl(&["why", "list.test"]).await?];

    let (socket, mut checked) = (directory.path().join("mtad.sock"), BTreeSet::new());
    for text in notified.iter().chain(&live) {
        ensure!(!commands(text).is_empty(), "no command in {text}");
        for command in commands(text).into_iter().filter(|it| checked.insert(*it)) {
            let words = paste(&socket, "printf '%s\\n'", command).await?;
            let name =
                words.strip_prefix("resume\njob\n--tenant\nacme\n").context(words.clone())?;
            let name = name.strip_prefix("--\n").unwrap_or(name).trim_end_matches('\n');
            ensure!(names.contains(name), "{command} names {name:?}");
        }
    }
    // Several operators get a notification, so a command may be pasted after its pause has ended.
    let again: BTreeSet<_> = notified.iter().flat_map(|text| commands(text)).collect();
    for command in checked.iter().chain(&again) {
        paste(&socket, "\"$0\"", command).await?;
    }
    let pauses = node.mtactl(&["show", "pauses"]).await?;
    ensure!(pauses.contains("suspicious"), "{pauses}");
    ensure!(!pauses.contains("Spring sale") && !pauses.contains("--a"), "{pauses}");
    node.stop().await
}
