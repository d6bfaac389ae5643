//! Tests for `type discard`, `type file` and `type pipe`.

use super::*;

#[actix_rt::test]
async fn discarded_mail_is_accounted_as_configured() {
    let text = "<domain x.example>\n type discard\n</domain>\n\
        <domain y.example>\n type discard\n discard-as-bounce yes\n</domain>\n";
    let site = Harness::start(text);
    site.send(to(&["a@x.example"])).await;
    site.send(to(&["a@y.example"])).await;
    let rows = site.queue.inspect(testing::State::rows);
    assert_eq!(rows.iter().map(|row| row.kind.short()).collect::<Vec<_>>(), ["d", "b"]);
    assert!(rows.iter().all(|row| row.dlv_type == "discard"));
    site.queue.inspect(|state| assert!(state.reports.iter().all(|report| report.notice.is_none())));
}

#[actix_rt::test]
async fn type_file_writes_messages_to_files() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "<domain x.example>\n type file\n file-format newfile-plain\n\
         file-destination {}/$user\n</domain>\n",
        directory.path().display()
    );
    let site = Harness::start(&text);
    site.send(to(&["Alice@x.example"])).await;
    let file = std::fs::read_dir(directory.path().join("alice")).unwrap().next().unwrap().unwrap();
    let written = std::fs::read_to_string(file.path()).unwrap();
    assert_eq!(written, Message::default().body);
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!((row.dlv_type.as_str(), row.dsn_action.as_str()), ("file", "delivered"));
}

#[actix_rt::test]
async fn a_requiretls_message_is_not_written_in_pickup_format() {
    let directory = tempfile::tempdir().unwrap();
    for (format, kind) in [("newfile-pickup", "b"), ("newfile-plain", "d")] {
        let text = format!(
            "<domain x.example>\n type file\n file-format {format}\n\
             file-destination {}\n</domain>\n",
            directory.path().display()
        );
        let site = Harness::start(&text);
        site.send(Message { require_tls: RequireTls::Required, ..to(&["a@x.example"]) }).await;
        let row = site.queue.inspect(|state| state.rows().remove(0));
        assert_eq!(row.kind.short(), kind, "{format}: {}", row.dsn_status);
    }
}

/// A `<domain>` section that pipes mail to a shell script.
fn piped(directory: &std::path::Path, script: &str, rest: &str) -> String {
    let path = directory.join("script");
    std::fs::write(&path, script).unwrap();
    let path = path.display();
    format!(
        "<domain x.example>\n type pipe\n command \"/bin/sh {path} $user\"\n{rest}\n</domain>\n"
    )
}

#[actix_rt::test]
async fn type_pipe_runs_the_command_once_per_recipient() {
    let directory = tempfile::tempdir().unwrap();
    let script = "cat > \"$0.$1\"; echo \"seen $1\"; [ $1 = alice ] || exit 67";
    let site = Harness::start(&piped(directory.path(), script, ""));
    site.send(to(&["Alice@x.example", "bob@x.example"])).await;
    for name in ["script.alice", "script.bob"] {
        let given = std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(given, Message::default().body.replace("\r\n", "\n"));
    }
    let mut rows = site.queue.inspect(testing::State::rows);
    rows.sort_by_key(|row| row.rcpt.to_lowercase());
    let [alice, bob] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!((alice.kind.short(), alice.dsn_action.as_str()), ("d", "delivered"));
    assert_eq!((bob.kind.short(), bob.dlv_type.as_str()), ("b", "pipe"));
    assert_eq!(bob.dsn_status, "5.1.1 (bad destination mailbox address)");
    assert!(bob.dsn_diag.ends_with("67: seen bob"), "{}", bob.dsn_diag);
    site.queue.inspect(|state| assert!(state.dots.iter().all(|(_, known)| *known == Some(true))));
}

/// Waits until a process has exited or is a zombie.
async fn until_gone(id: &str) {
    let runs = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", id.trim())).unwrap_or_default();
        !stat.is_empty() && !stat.contains(") Z ")
    };
    while runs() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[actix_rt::test]
async fn a_pipe_command_that_times_out_is_killed_with_its_children() {
    let directory = tempfile::tempdir().unwrap();
    let script = "sleep 1000 & echo $! > \"$0.id\"; wait";
    let limit = "smtp-data-termination-timeout 1s";
    let site = Harness::start(&piped(directory.path(), script, limit));
    site.queue.submit(Message::default());
    let row = site.queue.until(|state| state.rows().first().cloned()).await;
    assert_eq!(
        (row.kind.short(), row.dsn_status.as_str()),
        ("t", "4.3.0 (unknown mail system-related status)")
    );
    until_gone(&std::fs::read_to_string(directory.path().join("script.id")).unwrap()).await;
}

#[actix_rt::test]
async fn a_pipe_command_is_killed_when_the_node_loses_leadership() {
    let directory = tempfile::tempdir().unwrap();
    let script = "echo $$ > \"$0.new\"; mv \"$0.new\" \"$0.id\"; exec sleep 1000";
    let site = Harness::start(&piped(directory.path(), script, ""));
    site.queue.submit(Message::default());
    let id = loop {
        match std::fs::read_to_string(directory.path().join("script.id")) {
            Ok(id) => break id,
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    *site.queue.may_send.lock() = false;
    until_gone(&id).await;
    site.queue.inspect(|state| assert!(state.reports.is_empty(), "no result should be committed"));
}

#[actix_rt::test]
async fn a_delivery_type_with_a_missing_setting_defers_the_queue() {
    let other = "<domain y.example>\n http-delivery-url http://127.0.0.1:1/\n</domain>\n";
    let site =
        Harness::start(&format!("{other}<domain x.example>\n type http-delivery\n</domain>\n"));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_diag.contains("http-delivery"), "{row:?}");
    site.queue.inspect(|state| assert_eq!(state.messages.len(), 1));
}
