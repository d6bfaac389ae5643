//! A shared configuration that is stored in parts, and that exceeds gRPC's usual message size.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec, STEADY_LEADERS};
use convoy_tests::many_virtual_mtas;
use tempfile::TempDir;

/// Writes a few customers, and 4.4 MB of comments in 1,100 files, which are quick to load.
fn configuration(directory: &Path) -> Result<String> {
    let customers = many_virtual_mtas::write(directory, 10)?;
    fs::create_dir(directory.join("notes"))?;
    for n in 0..1100 {
        fs::write(directory.join(format!("notes/{n}")), format!("# {n}{:-<4000}\n", ""))?;
    }
    let main = directory.join("cluster.conf");
    fs::write(&main, format!("{STEADY_LEADERS}{customers}include notes/*\n"))?;
    Ok(main.display().to_string())
}

/// Checks the rate of the customer whose file the test changes.
async fn check_rate(cluster: &Cluster, node: u8, expected: &str) -> Result<()> {
    let queue = format!("gmail.com/{}", many_virtual_mtas::name(7));
    let settings = cluster.mtactl(node, &["show", "settings", &queue]).await?;
    ensure!(settings.contains(expected), "node {node}: {settings}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_configuration_is_pushed_joined_saved_and_restored() -> Result<()> {
    let directory = TempDir::new()?;
    let path = directory.path();
    let bootstrap = async |name: &str| {
        let shared = "queue-partitions 1\n".to_owned();
        Cluster::bootstrap(ClusterSpec::steady(2, &path.join(name), shared)).await
    };
    let mut cluster = bootstrap("old").await?;
    let main = configuration(path)?;
    cluster.mtactl(0, &["config", "push", &main]).await?;

    let file = many_virtual_mtas::file(path, 7);
    fs::write(&file, fs::read_to_string(&file)?.replace("10007/h", "4321/h"))?;
    let said = cluster.mtactl(1, &["config", "push", &main]).await?;
    ensure!(said.contains("Version 2 is active: 2 nodes run with it."), "{said}");
    let joined = cluster.join().await?;
    check_rate(&cluster, joined, "4321/h").await?;

    cluster.wait_healthy().await?;
    let backup = path.join("backup").display().to_string();
    cluster.mtactl(0, &["backup", &backup]).await?;
    let bytes = fs::metadata(&backup)?.len();
    ensure!((4_400_000..5_500_000).contains(&bytes), "the versions share no parts: {bytes}");
    drop(cluster);

    let new = bootstrap("new").await?;
    new.mtactl(1, &["restore", &backup]).await?;
    check_rate(&new, 0, "4321/h").await?;
    let said = new.mtactl(1, &["config", "rollback", "1"]).await?;
    ensure!(said.contains("Version 3 is active: 2 nodes run with it."), "{said}");
    check_rate(&new, 0, "10007/h").await?;
    let diff = new.mtactl(0, &["config", "diff", &main]).await?;
    ensure!(diff.contains("+  max-msg-rate 4321/h") && diff.lines().count() < 15, "{diff}");

    fs::write(path.join("notes/0"), "#".repeat(48 << 20))?;
    let refusal = new.mtactl(0, &["config", "push", &main]).await.err();
    ensure!(format!("{refusal:?}").contains("larger than 48 MiB"), "{refusal:?}");
    Ok(())
}
