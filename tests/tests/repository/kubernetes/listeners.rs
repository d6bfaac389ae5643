//! Runs a pod's configuration and scripts with each combination of address families. Every pod is a
//! network namespace that has only a loopback interface.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::eventually;
use convoy_tests::programs::{run, try_run};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{install_kubectl, repository, search_path, text};

const IPV4: &str = "127.0.0.1";
const IPV6: &str = "[::1]";

const SHARED: &str = "<source 127/8>\n always-allow-relaying yes\n</source>\n\
    <source ::1>\n always-allow-relaying yes\n</source>\n\
    <domain *>\n type discard\n</domain>\n";

/// The first pod of the StatefulSet.
struct Pod {
    node: Child,
    directory: TempDir,
}

impl Pod {
    /// Runs the shell command `prepare` in new namespaces, and then the container's entry script.
    fn start(prepare: &str) -> Result<Self> {
        let directory = TempDir::new()?;
        let at = |name: &str| directory.path().join(name);
        let config = std::fs::read_to_string(repository("deploy/kubernetes/node.conf"))?
            .replace("/var/lib/convoy", &text(&at("spool")))
            .replace("/run/convoy", &text(directory.path()));
        std::fs::write(at("node.conf"), config)?;
        let output = std::fs::File::create(at("output"))?;
        let script = format!("ip link set lo up; {prepare}; exec \"$0\"");
        let node = Command::new("unshare")
            .args(["--mount", "--net", "sh", "-ec", &script])
            .arg(repository("deploy/container/convoy-start"))
            .env("PATH", search_path(directory.path()))
            .env("CONVOY_CONFIG", at("node.conf"))
            .env("CONVOY_HOST", "localhost")
            .env("CONVOY_SPOOL", at("spool"))
            .env("CONVOY_RUN", directory.path())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self { node, directory })
    }

    fn at(&self, name: &str) -> String {
        text(&self.directory.path().join(name))
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.at("output")).unwrap_or_default()
    }

    /// Runs the Job's script, which leaves the credentials in the file `secret`.
    async fn bootstrap(&self) -> Result<()> {
        let started = async || self.output().contains("mtad: not ready: ").then_some(());
        eventually("the node", started).await.with_context(|| self.output())?;
        install_kubectl(self.directory.path())?;
        std::fs::write(self.at("shared"), SHARED)?;
        let command = [
            &format!("PATH={}", search_path(self.directory.path())),
            &format!("HERE={}", self.at("")),
            &format!("MTACTL_SOCKET={}", self.at("mtad.sock")),
            &format!("CONVOY_SHARED={}", self.at("shared")),
            "CONVOY_POD=mta-0",
            "CONVOY_SECRET=mta-join",
            &repository("deploy/kubernetes/found.sh"),
        ];
        run("env", &command).await.map(drop)
    }

    /// Runs a client in the pod's network, and returns whether it succeeded.
    async fn succeeds(&self, client: &[&str]) -> Result<bool> {
        let network = format!("--net=/proc/{}/ns/net", self.node.id().context("no node")?);
        let path = format!("PATH={}", search_path(self.directory.path()));
        Ok(try_run("nsenter", &[&[&*network, "env", "-i", &path], client].concat()).await?.0)
    }

    async fn is_ready_at(&self, host: &str) -> Result<bool> {
        let url = format!("http://{host}:8080/health/ready");
        self.succeeds(&["curl", "--disable", "--fail", &url]).await
    }

    async fn relays_at(&self, host: &str) -> Result<bool> {
        let (url, message) = (format!("smtp://{host}:2525/client.example"), self.at("message"));
        std::fs::write(&message, "Subject: x\r\n\r\nhello\r\n")?;
        let envelope = ["--mail-from", "ann@example.org", "--mail-rcpt", "bob@example.com"];
        let curl = ["curl", "--disable", "--upload-file", &message, &url];
        self.succeeds(&[&curl[..], &envelope].concat()).await
    }

    async fn serves_the_cluster_at(&self, host: &str) -> Result<bool> {
        let (node, credentials) = (format!("{host}:2526"), self.at("secret"));
        self.succeeds(&["mtactl", "--node", &node, "--credentials", &credentials, "status"]).await
    }
}

/// Checks that all listeners serve the addresses in `reachable`, and that none serves another one.
async fn check(prepare: &str, reachable: &[&str]) -> Result<()> {
    let pod = Pod::start(prepare)?;
    pod.bootstrap().await?;
    let is_up = async || {
        let is_ready = pod.is_ready_at(reachable[0]).await.ok()?;
        (is_ready && pod.serves_the_cluster_at(reachable[0]).await.ok()?).then_some(())
    };
    eventually("readiness", is_up).await.with_context(|| pod.output())?;
    for host in [IPV4, IPV6] {
        let served = [
            pod.is_ready_at(host).await?,
            pod.relays_at(host).await?,
            pod.serves_the_cluster_at(host).await?,
        ];
        ensure!(served == [reachable.contains(&host); 3], "{host}: {served:?}\n{}", pod.output());
    }
    Ok(())
}

#[tokio::test]
async fn a_dual_stack_pod_serves_both_families() -> Result<()> {
    check("true", &[IPV4, IPV6]).await
}

#[tokio::test]
async fn a_pod_without_an_ipv4_address_serves_ipv6() -> Result<()> {
    check("ip address del 127.0.0.1/8 dev lo", &[IPV6]).await
}

#[tokio::test]
async fn a_pod_with_ipv6_turned_off_serves_ipv4() -> Result<()> {
    check("echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6", &[IPV4]).await
}

/// Such a kernel has no `/proc/net/if_inet6`. This one still has IPv6, which shows that the node
/// opens no IPv6 socket.
#[tokio::test]
async fn a_pod_on_a_kernel_without_ipv6_serves_ipv4() -> Result<()> {
    check("mount -t tmpfs none /proc/$$/net", &[IPV4]).await
}
