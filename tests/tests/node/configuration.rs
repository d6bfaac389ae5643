//! Tests of `mtad --check-config` and of reload, from the operator's point of view.

use std::path::Path;

use anyhow::{Result, ensure};
use convoy_tests::node::{Node, base_config, program};
use convoy_tests::programs::try_run;
use tempfile::TempDir;

async fn check_config(directory: &Path, text: &str) -> Result<(bool, String)> {
    let path = directory.join("checked");
    std::fs::write(&path, text)?;
    let mtad = program("mtad").display().to_string();
    try_run(&mtad, &["--check-config", &path.display().to_string()]).await
}

#[tokio::test]
async fn every_error_is_shown_with_its_position_and_a_suggestion() -> Result<()> {
    let directory = TempDir::new()?;
    let text = "host-name a.example\n\
                smtp-listner 127.0.0.1:25\n\
                <domain *>\n    use-starttls maybe\n    max-smtp-out\n\
                \x20   smtp-listener 127.0.0.1:26\n</domain>\n";
    let (good, said) = check_config(directory.path(), text).await?;
    ensure!(!good, "accepted:\n{said}");
    for part in [
        "checked:2:1: error",
        "smtp-listener",
        "checked:4:18: error",
        "yes",
        "checked:5:",
        "checked:6:5: error",
    ] {
        ensure!(said.contains(part), "no {part:?} in\n{said}");
    }
    Ok(())
}

#[tokio::test]
async fn directives_without_effect_are_reported_with_the_reason() -> Result<()> {
    let directory = TempDir::new()?;
    let text = format!(
        "{}smtp-listener 127.0.0.1:0\nthread-reuse no\n<domain *>\n dk-sign yes\n</domain>\n",
        base_config(directory.path())
    );
    let (good, said) = check_config(directory.path(), &text).await?;
    ensure!(good, "refused:\n{said}");
    for part in ["`thread-reuse` has no effect: connections", "`dk-sign` has no effect: receivers"]
    {
        ensure!(said.contains(part), "no {part:?} in\n{said}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_settings_are_reported_wherever_a_configuration_is_loaded() -> Result<()> {
    let directory = TempDir::new()?;
    let listener = "smtp-listener 127.0.0.1:0\n";
    let shared = "<domain *>\n use-starttls no\n</domain>\n\
                  <domain bank.example>\n require-starttls yes\n</domain>\n";
    let warning = "warning: require-starttls has no effect while use-starttls is no";
    let (good, said) = check_config(directory.path(), &format!("{shared}{listener}")).await?;
    ensure!(good && said.contains(&format!("checked:5:2: {warning}")), "{said}");

    let node = Node::start(directory.path(), listener).await?;
    let config = directory.path().join("config");
    std::fs::write(&config, std::fs::read_to_string(&config)? + shared)?;
    for is_new in [true, false] {
        let said = node.mtactl(&["reload"]).await?;
        ensure!(said.contains(warning) == is_new, "{said}");
    }
    let file = directory.path().join("cluster.conf");
    std::fs::write(&file, shared)?;
    let said = node.mtactl(&["config", "push", &file.display().to_string()]).await?;
    ensure!(said.contains(&format!("cluster.conf:5:2: {warning}")), "{said}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_keeps_the_old_configuration_and_a_good_one_takes_effect() -> Result<()> {
    let directory = TempDir::new()?;
    let good = "smtp-listener 127.0.0.1:0\n<domain x.example>\n max-smtp-out 7\n</domain>\n";
    let node = Node::start(directory.path(), good).await?;
    let settings = ["show", "settings", "x.example"];
    let setting = |text: &str| {
        // `max-smtp-out` appears twice in the output, first for the virtual MTA and then for the
        // queue. Take the last one.
        let line = text.lines().rfind(|line| line.trim_start().starts_with("max-smtp-out "));
        line.unwrap_or_default().trim().to_owned()
    };
    ensure!(
        setting(&node.mtactl(&settings).await?).contains('7'),
        "the initial configuration is not in effect"
    );

    let config = directory.path().join("config");
    let before = std::fs::read_to_string(&config)?;
    std::fs::write(&config, before.replace("max-smtp-out 7", "max-smtp-out seven"))?;
    let refused = node.mtactl(&["reload"]).await;
    let said = format!("{refused:?}");
    ensure!(refused.is_err() && said.contains("config:"), "{said}");
    ensure!(
        setting(&node.mtactl(&settings).await?).contains('7'),
        "the failed reload replaced the old configuration"
    );

    std::fs::write(&config, before.replace("max-smtp-out 7", "max-smtp-out 9"))?;
    node.mtactl(&["reload"]).await?;
    ensure!(
        setting(&node.mtactl(&settings).await?).contains('9'),
        "the new configuration is not in effect"
    );

    let elsewhere = before.replace("/spool\n", "/spool-of-tomorrow\n");
    ensure!(elsewhere != before, "{before}");
    std::fs::write(&config, elsewhere)?;
    node.mtactl(&["reload"]).await?;
    let status = node.json(&["status"]).await?;
    ensure!(status["status"]["spool"]["freeBytes"].as_u64() > Some(0), "{status}");
    node.stop().await
}

#[tokio::test]
async fn a_closed_output_pipe_is_not_an_error() -> Result<()> {
    let mtad = program("mtad").display().to_string();
    let script = format!("({mtad} --manual conf | head -1 > /dev/null) 2>&1");
    let (_, said) = try_run("sh", &["-c", &script]).await?;
    ensure!(said.trim().is_empty(), "unexpected output:\n{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_moves_a_listener_between_all_addresses_and_one() -> Result<()> {
    let (directory, port) = (TempDir::new()?, convoy_tests::programs::free_port()?);
    let node = Node::start(directory.path(), &format!("smtp-listener 0/0:{port}\n")).await?;
    let config = directory.path().join("config");
    let before = std::fs::read_to_string(&config)?;
    let is_open = |host| {
        std::net::TcpStream::connect((std::net::Ipv4Addr::new(127, 0, 0, host), port)).is_ok()
    };
    for (address, is_all) in [("127.0.0.2", false), ("0/0", true)] {
        std::fs::write(&config, before.replace("0/0", address))?;
        node.mtactl(&["reload"]).await?;
        let has_moved = async || (is_open(2) && is_open(3) == is_all).then_some(());
        convoy_tests::node::eventually("the move", has_moved).await?;
    }
    node.stop().await
}
