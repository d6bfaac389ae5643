//! The `erase` command, which removes people's addresses from the store of all nodes.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use convoy_proto::erasure::erasures_client::ErasuresClient;
use convoy_proto::erasure::{EraseReply, EraseRequest, Findings, Subject};
use serde_json::json;

use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::commands::suppress::import::{all_addresses, open};
use crate::commands::suppress::transfer::Skipped;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

const MAX_ADDRESSES: usize = 10_000;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl erase ann@example.com --dry-run
  mtactl erase ann@example.com --tenant acme
  mtactl erase ann@example.com bob@example.com
  mtactl erase --file people.csv

Deletes the person's queued mail, and replaces the address in the history, the event stream and the
action log. Suppression entries stay in force. Mail to others is never deleted or edited.";

/// Options of `erase`.
#[derive(Args, Debug)]
pub(crate) struct Erase {
    /// The person's address, or up to 10,000 addresses
    #[arg(required_unless_present = "file")]
    address: Vec<String>,
    /// Erase all addresses of a list, in any format of `suppress import`; - is standard input
    #[arg(long, value_name = "PATH", conflicts_with = "address")]
    file: Option<PathBuf>,
    /// Only in the data of this tenant
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// Only count what would be erased
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(connection: Connection, output: &Output, options: &Erase) -> CommandStatus {
    let tenant = options.tenant.clone().unwrap_or_default();
    let mut subject = Subject { tenant, ..Subject::default() };
    let (addresses, unread) = match &options.file {
        Some(path) => read_list(path).await?,
        None => (options.address.clone(), Skipped::default()),
    };
    let count = addresses.len();
    if let [only] = &addresses[..] {
        subject.address.clone_from(only);
    } else {
        subject.addresses = addresses;
    }
    let request = EraseRequest { subject: Some(subject), dry_run: options.dry_run };
    let reply = ErasuresClient::new(connection).erase(request).await?.into_inner();
    let mut answer = render(&reply, options.dry_run, count, unread.count);
    if options.file.is_some() {
        answer.text.insert_str(0, &reading(count, &unread));
    }
    if reply.unfinished.is_empty() {
        return Ok(output.answer(&answer)?);
    }
    let groups = reply.unfinished.join(", ");
    let text = format!(
        "not finished in {groups}: check `mtactl cluster status` and `mtactl acct status`, then \
         repeat the command"
    );
    Err(output.fail_with(&answer, &text))
}

/// Reads on another thread, so that a slow pipe does not stall the connection.
async fn read_list(path: &Path) -> Result<(Vec<String>, Skipped), Error> {
    let failed = |error: io::Error| Error::file(path, format!("{error}. Nothing was erased"));
    let (input, _) = open(path).map_err(failed)?;
    let task = tokio::task::spawn_blocking(move || all_addresses(input, MAX_ADDRESSES));
    task.await.map_err(io::Error::other).flatten().map_err(failed)
}

/// Says what was read from a file, and what was not.
fn reading(count: usize, unread: &Skipped) -> String {
    let mut lines = vec![format!("Read {}.", counted(count as u64, "[address|addresses]"))];
    if unread.count > 0 {
        let text = "[line has|lines have] an address in a comment or another column, which was not \
                    read. To erase it, give it as an argument:";
        lines.push(format!("Warning: {}", counted(unread.count, text)));
        lines.extend(unread.first.iter().map(|(at, it)| format!("  line {at}: {}", plain(it))));
    }
    lines.join("\n") + "\n"
}

fn render(reply: &EraseReply, dry_run: bool, addresses: usize, unread: u64) -> CommandOutput {
    let found = reply.findings.clone().unwrap_or_default();
    let mut data = json!({
        "dryRun": dry_run,
        "addresses": addresses,
        "linesWithUnreadAddress": unread,
        "keptMessages": found.kept_messages,
        "keptMessageId": found.kept_ids,
        "keptSettings": found.kept_settings,
        "outOfReach": reply.out_of_reach,
        "unfinished": reply.unfinished,
        "cause": reply.causes,
    });
    let mut lines = Vec::new();
    for (key, count, what) in places(&found) {
        data[key] = count.into();
        lines.extend((count > 0).then(|| format!("  {}", counted(count, what))));
    }
    let is_finished = reply.unfinished.is_empty();
    let heading = match (lines.is_empty(), dry_run) {
        (true, _) if !is_finished => "Found nothing to erase so far.",
        (true, _) => "Found nothing to erase.",
        (false, true) => "Nothing was changed. The address would be erased from:",
        (false, false) => "Erased the address from:",
    };
    let noun = if addresses == 1 { "address" } else { "addresses" };
    lines.insert(0, heading.replace("address", noun));
    if !is_finished {
        lines.push(format!("Not finished, so the {noun} may remain elsewhere."));
        lines.extend(reply.causes.iter().map(|cause| format!("  {}", plain(cause))));
    } else if !dry_run {
        lines.push(
            "Old copies leave the disks within minutes, or within a day if the store is large. A \
             node that is down follows when it returns."
                .to_owned(),
        );
    }
    if found.kept_messages > 0 {
        let text = "queued [message|messages] to other recipients [keeps|keep] the address until \
                    [it is|they are] finished. [It is|They are] delivered unchanged; repeat the \
                    command afterwards. Ids: ";
        lines.push(counted(found.kept_messages, text) + &found.kept_ids.join(" "));
    }
    if found.kept_settings > 0 {
        let text = "[setting keeps|settings keep] the address, such as [a configuration version, a \
                    user or a pause rule|configuration versions, users or pause rules].";
        lines.push(counted(found.kept_settings, text));
    }
    lines.push("An erasure does not change:".to_owned());
    lines.extend(reply.out_of_reach.iter().map(|what| format!("  {what}")));
    CommandOutput::data(lines.join("\n") + "\n", data)
}

/// The JSON key, the count and the text of each place that an erasure changes.
const fn places(found: &Findings) -> [(&'static str, u64, &'static str); 9] {
    [
        (
            "queuedRecipients",
            found.queued_recipients,
            "queued [recipient|recipients], without a DSN",
        ),
        ("envelopes", found.envelopes, "[envelope|envelopes] of mail that stays queued for others"),
        ("sharedBodies", found.shared_bodies, "[body|bodies] whose shared base has the address"),
        (
            "historyEvents",
            found.history_events,
            "[event|events] of the history and of webhook backlogs",
        ),
        ("streamEvents", found.stream_events, "[record|records] of the event stream"),
        (
            "suppressions",
            found.suppressions,
            "suppression [entry, which stays|entries, which stay] in force",
        ),
        ("actions", found.actions, "[action|actions]"),
        (
            "evidence",
            found.evidence,
            "[text that explains|texts that explain] a delay or an automatic action",
        ),
        ("recentErrors", found.recent_errors, "recent [error|errors] of queues"),
    ]
}

/// The count and the text, with the fitting form of each `[singular|plural]` in it.
fn counted(count: u64, text: &str) -> String {
    let forms = text.split(['[', ']']).map(|part| part.split_once('|').unwrap_or((part, part)));
    let text: String = forms.map(|(one, many)| if count == 1 { one } else { many }).collect();
    format!("{count} {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_one_takes_the_singular() {
        for (count, expected) in [
            (1, ["1 action\n", "1 suppression entry, which stays in", "until it is finished"]),
            (2, ["2 actions\n", "2 suppression entries, which stay in", "until they are finished"]),
        ] {
            let mut reply = EraseReply::default();
            let found = reply.findings.get_or_insert_default();
            (found.actions, found.suppressions, found.kept_messages) = (count, count, count);
            let text = render(&reply, false, 1, 0).text;
            assert!(expected.iter().all(|part| text.contains(part)), "{text}");
        }
    }

    #[test]
    fn an_unfinished_erasure_shows_its_causes_and_promises_nothing() {
        let (unfinished, causes) = (vec!["p1".into()], vec!["p1 on n2: why".into()]);
        let reply = EraseReply { unfinished, causes, ..EraseReply::default() };
        let text = render(&reply, false, 1, 0).text;
        assert!(text.contains("may remain elsewhere.\n  p1 on n2: why\n"), "{text}");
        assert!(!text.contains("Old copies") && !text.contains("nothing to erase."), "{text}");
        assert!(render(&EraseReply::default(), false, 1, 0).text.contains("Old copies"));
    }

    #[test]
    fn an_address_that_is_not_read_is_named() {
        let said = |text: &str| {
            let (addresses, unread) = all_addresses(text.as_bytes(), 9).unwrap();
            reading(addresses.len(), &unread)
        };
        for text in ["email,alternate email\na@x.example,b@x.example", "a@x.example\n#b@x.example"]
        {
            let text = said(text);
            assert!(text.starts_with("Read 1 address.\nWarning: 1 line has"), "{text}");
            assert!(text.contains("line 2: ") && text.contains("b@x.example"), "{text}");
        }
        let quoting = "email,reason\na@x.example,550 <A@x.example>: no\nb@x.example,\n# end";
        assert_eq!(said(quoting), "Read 2 addresses.\n");
    }

    #[test]
    fn a_list_is_read_whole_or_not_at_all() {
        let read = |text: &str| {
            all_addresses(text.as_bytes(), 2).map(|it| it.0).map_err(|it| it.to_string())
        };
        let error = read("email\n\"a@x.example; b@x.example\"\n").unwrap_err();
        assert!(error.starts_with("line 2: several addresses in one cell"), "{error}");
        for text in
            ["\u{feff}a@x.example\rb@x.example\r", "name;email\nA;a@x.example\nB;b@x.example"]
        {
            assert_eq!(read(text).unwrap(), ["a@x.example", "b@x.example"]);
        }
        assert_eq!(read("\n").unwrap_err(), "the list is empty");
        for bad in ["bob", "x.example", "*@x.example"] {
            let error = read(&format!("a@x.example\n{bad}\n")).unwrap_err();
            assert!(error.starts_with("line 2") && !error.contains("--domains"), "{error}");
        }
        assert!(read("a@x.example\nb@x.example\nc@x.example").unwrap_err().contains("at most 2"));
    }
}
