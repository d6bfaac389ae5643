//! Runs the commands of `docs/tutorial/getting-started.md` as they are written, on three clean
//! Debian machines that have the package installed. A private network stands in for the Internet,
//! with BIND as its name server and aiosmtpd as the MX host of `example.net`.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::machine::Machine;
use convoy_tests::network::Network;
use convoy_tests::node::{eventually, program};
use convoy_tests::programs::{run, try_run};
use regex::Regex;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const TUTORIAL: &str = "docs/tutorial/getting-started.md";
const HOSTS: [&str; 3] = ["mx1", "mx2", "mx3"];
/// The number of the network namespace that has the name server and the receiver.
const INTERNET: u8 = 3;
const FIRST_SCREEN_LINES: usize = 40;

/// An MX host that offers STARTTLS and writes each message unchanged to `N.eml`, counting from 0.
const RECEIVER: &str = r#"
import asyncio, itertools, os, ssl
from aiosmtpd.smtp import SMTP
numbers = itertools.count()
class Handler:
    async def handle_DATA(self, server, session, envelope):
        with open("new", "wb") as file:
            file.write(envelope.original_content)
        os.rename("new", f"{next(numbers)}.eml")
        return "250 2.0.0 stored"
async def main():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("receiver.pem")
    session = lambda: SMTP(Handler(), hostname="mail.example.net", tls_context=tls)
    server = await asyncio.get_running_loop().create_server(session, "0.0.0.0", 25)
    await server.serve_forever()
asyncio.run(main())
"#;

fn repository() -> PathBuf {
    convoy_tests::package_directory().join("..")
}

fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(repository().join(path)).with_context(|| path.to_owned())
}

/// A command of the tutorial.
#[derive(Debug)]
struct Step {
    /// The index in [`HOSTS`] of the machine on which it is typed.
    host: usize,
    command: String,
}

/// The text of one second-level section of the tutorial.
fn section(heading: &str) -> Result<String> {
    let text = read(TUTORIAL)?;
    let mut sections = text.split("\n## ").filter_map(|section| section.split_once('\n'));
    let found = sections.find(|(title, _)| *title == heading);
    Ok(found.with_context(|| format!("the tutorial has no section {heading}"))?.1.to_owned())
}

/// The language and the content of each fenced block that is closed.
fn blocks(text: &str) -> Vec<(&str, &str)> {
    let parts: Vec<&str> = text.split("```").collect();
    let closed = parts[..parts.len() - 1].iter().skip(1).step_by(2);
    closed.filter_map(|block| block.split_once('\n')).collect()
}

/// The commands of a block, without comments, continuations and repeated spaces.
fn commands(block: &str) -> Vec<String> {
    let words = |line: &str| {
        let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        words.collect::<Vec<_>>().join(" ")
    };
    block.replace("\\\n", "").lines().map(words).filter(|line| !line.is_empty()).collect()
}

fn steps(heading: &str) -> Result<Vec<Step>> {
    let mut steps = Vec::new();
    for (language, block) in blocks(&section(heading)?) {
        if language == "text" {
            continue;
        }
        ensure!(language == "sh", "a block is neither commands nor text:\n{block}");
        let host = HOSTS.iter().position(|host| block.starts_with(&format!("# on {host}\n")));
        let host = host.with_context(|| format!("a block names no machine:\n{block}"))?;
        for command in commands(block) {
            let is_single = !command.contains(['&', '|', ';', '`', '$']);
            ensure!(is_single, "this is more than one command: {command}");
            steps.push(Step { host, command });
        }
    }
    ensure!(!steps.is_empty(), "the section {heading} has no commands");
    Ok(steps)
}

#[test]
fn the_tutorial_has_at_most_five_commands_and_then_six() -> Result<()> {
    for (heading, limit) in [("One node", 5), ("Three nodes", 6)] {
        let steps = steps(heading)?;
        ensure!(steps.len() <= limit, "{heading} has more than {limit} commands: {steps:#?}");
    }
    Ok(())
}

#[test]
fn the_first_screen_of_the_readme_leads_to_the_tutorial() -> Result<()> {
    let readme = read("README.md")?;
    let screen: String = readme.split_inclusive('\n').take(FIRST_SCREEN_LINES).collect();
    ensure!(screen.contains(&format!("]({TUTORIAL}")), "the tutorial is not linked:\n{screen}");
    let expected: Vec<String> = steps("One node")?.into_iter().map(|step| step.command).collect();
    let shown = |(_, block): (&str, &str)| {
        commands(block).windows(expected.len()).any(|commands| commands == expected)
    };
    ensure!(blocks(&screen).into_iter().any(shown), "no block has {expected:#?}:\n{screen}");
    Ok(())
}

#[test]
fn the_readme_builds_and_installs_the_package_before_it_uses_it() -> Result<()> {
    let readme = read("README.md")?;
    let (_, first) = *blocks(&readme).first().context("the README has no commands")?;
    let install = "sudo apt install ~/.cache/convoy/package/convoy_*.deb";
    assert_eq!(commands(first), ["make demo", "make test", "make package", install]);
    Ok(())
}

/// Builds the Debian package from the programs under test.
async fn build_package(directory: &Path) -> Result<PathBuf> {
    let script = |name: &str| repository().join("deploy/release").join(name).display().to_string();
    let at = |name: &str| directory.join(name).display().to_string();
    let programs = program("").display().to_string();
    run("env", &["RELEASE_QUICK=1", &script("stage"), &programs, &at("stage")]).await?;
    run("env", &["RELEASE_QUICK=1", &script("deb"), &at("stage"), &at("packages")]).await?;
    let mut files = std::fs::read_dir(at("packages"))?.flatten();
    let package = files.find(|file| file.file_name().to_string_lossy().starts_with("convoy_"));
    Ok(package.context("no package was built")?.path())
}

/// The address of a namespace as the machines see it. It is from a range for documentation, because
/// `mtactl doctor` does not check the records of a private address.
fn public_address(number: u8) -> IpAddr {
    [203, 0, 113, number + 1].into()
}

/// Creates the namespaces. None has a route beyond the bridge, and the machines have only their
/// public addresses.
async fn create_network() -> Result<Network> {
    let mut network = Network::new()?;
    network.grow(INTERNET)?;
    for number in 0..=INTERNET {
        let mut script = format!("ip address add {}/24 dev eth0", public_address(number));
        if number != INTERNET {
            write!(script, "; ip address delete {}/24 dev eth0", network.address(number))?;
        }
        let prefix = network.command_prefix(number);
        let arguments = prefix[1..].iter().map(String::as_str).chain(["sh", "-ec", &script]);
        run(&prefix[0], &arguments.collect::<Vec<_>>()).await?;
    }
    Ok(network)
}

/// The name server and the receiver.
struct Internet {
    directory: PathBuf,
    namespace: Vec<String>,
    /// The address at which this process reaches the servers.
    address: IpAddr,
    /// The whole DNS, as the root zone.
    records: String,
    serial: u32,
    name_server: Option<Child>,
    receiver: Option<Child>,
}

impl Internet {
    /// Starts both servers. The machines have reverse DNS, which their provider would set, and no
    /// other records.
    async fn start(directory: &Path, network: &Network) -> Result<Self> {
        let (address, public) = (network.address(INTERNET), public_address(INTERNET));
        // `mtactl doctor` tests port 25 with the MX host of gmail.com, which is the receiver here.
        let mut records = format!(
            ". NS ns.example.net.\nns.example.net. A {public}\n\
             example.net. MX 10 mail.example.net.\nmail.example.net. A {public}\n\
             example.com. MX 10 mail.example.net.\ngmail.com. MX 10 mail.example.net.\n"
        );
        for (number, host) in (0..).zip(HOSTS) {
            let address = public_address(number).to_string();
            let reversed = address.rsplit('.').collect::<Vec<_>>().join(".");
            writeln!(records, "{reversed}.in-addr.arpa. PTR {host}.example.com.")?;
        }
        let identity = TestCa::new("Receiver CA")?.issue(&["mail.example.net"])?;
        identity.write(&directory.join("receiver.pem"))?;
        let named = "options { directory \".\"; recursion no; pid-file none; session-keyfile none;\n\
            dnssec-validation no; notify no; listen-on-v6 { none; }; };\ncontrols { };\n\
            zone \".\" { type primary; file \"root.zone\"; };\n";
        std::fs::write(directory.join("named.conf"), named)?;
        let mut internet = Self {
            directory: directory.to_owned(),
            namespace: network.command_prefix(INTERNET),
            address,
            records,
            serial: 0,
            name_server: None,
            receiver: None,
        };
        internet.receiver = Some(internet.spawn("python3", &["-c", RECEIVER])?);
        internet.publish("").await?;
        let connect = async || tokio::net::TcpStream::connect((address, 25)).await.ok();
        eventually("the receiver", connect).await.with_context(|| internet.log("python3"))?;
        Ok(internet)
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Result<Child> {
        let child = Command::new(&self.namespace[0])
            .args(&self.namespace[1..])
            // The server also ends if the test is killed.
            .args(["setpriv", "--pdeathsig", "KILL", program])
            .args(arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stderr(std::fs::File::create(self.directory.join(format!("{program}.log")))?)
            .kill_on_drop(true)
            .spawn();
        Ok(child?)
    }

    fn log(&self, program: &str) -> String {
        std::fs::read_to_string(self.directory.join(format!("{program}.log"))).unwrap_or_default()
    }

    async fn look_up(&self, name: &str, kind: &str) -> Result<String> {
        let server = format!("@{}", self.address);
        Ok(try_run("dig", &["+short", "+tries=1", "+timeout=1", &server, name, kind]).await?.1)
    }

    /// Adds records in zone file syntax, and waits until the name server has them.
    async fn publish(&mut self, records: &str) -> Result<()> {
        self.records += records;
        self.serial += 1;
        let soa = format!("ns.example.net. root.example.net. {} 60 60 60 1", self.serial);
        let zone = format!("$TTL 1\n. SOA {soa}\n{}", self.records);
        std::fs::write(self.directory.join("root.zone"), zone)?;
        if let Some(mut server) = self.name_server.take() {
            server.kill().await?;
        }
        self.name_server = Some(self.spawn("named", &["-g", "-n", "1", "-c", "named.conf"])?);
        let loaded = async || self.look_up(".", "SOA").await.ok()?.contains(&soa).then_some(());
        eventually("the name server", loaded).await.with_context(|| self.log("named"))
    }

    /// Replaces the SPF record of `example.com`.
    async fn replace_spf(&mut self, record: &str) -> Result<()> {
        let kept = self.records.lines().filter(|line| !is_spf_record(line));
        self.records = kept.map(|line| format!("{line}\n")).collect();
        self.publish(&format!("{record}\n")).await
    }

    /// Waits for a message, and has dkimpy verify it with the keys that the name server has.
    async fn verify(&self, number: usize) -> Result<()> {
        let path = self.directory.join(format!("{number}.eml"));
        let message = eventually("a message", async || std::fs::read_to_string(&path).ok()).await?;
        let mut keys = DkimKeys::new()?;
        for selector in Regex::new(r";\s*s=([\w.-]+)")?.captures_iter(&message) {
            let name = format!("{}._domainkey.example.com", &selector[1]);
            let record = self.look_up(&name, "TXT").await?;
            keys.records.insert(name, record.split('"').skip(1).step_by(2).collect());
        }
        let verdicts = keys.verify([message.as_bytes()]).await.with_context(|| message.clone())?;
        let is_valid = !verdicts[0].is_empty() && verdicts[0].iter().all(|valid| *valid);
        ensure!(is_valid, "dkimpy's verdicts are {verdicts:?} for\n{message}");
        Ok(())
    }
}

fn is_spf_record(line: &str) -> bool {
    line.starts_with("example.com.") && line.contains("v=spf1")
}

/// Acts as the reader of the tutorial.
struct Reader {
    machines: Vec<Machine>,
    internet: Internet,
    tokens: Vec<String>,
}

impl Reader {
    /// Types the commands of a section, and does what the text between them says.
    async fn follow(&mut self, heading: &str) -> Result<()> {
        for Step { host, mut command } in steps(heading)? {
            for (number, token) in (1..).zip(&self.tokens) {
                command = command.replace(&format!("TOKEN{number}"), token);
            }
            let output = self.machines[host].run(&command).await?;
            println!("{}# {command}\n{output}", HOSTS[host]);
            if command.starts_with("mtad init") {
                self.publish_records(host, &output).await?;
            } else if command.starts_with("mtactl cluster token") {
                let tokens = output.lines().filter(|line| line.starts_with("cj1-"));
                self.tokens = tokens.map(str::to_owned).collect();
            }
        }
        Ok(())
    }

    async fn publish_records(&mut self, host: usize, printed: &str) -> Result<()> {
        let file = self.machines[host].path("/etc/convoy/dns-records.zone");
        let records = std::fs::read_to_string(file)?;
        for record in records.lines().filter(|line| !line.starts_with(';')) {
            ensure!(printed.contains(record), "this record was not printed: {record}");
        }
        self.internet.publish(&records).await
    }

    async fn complete_the_tutorial(&mut self) -> Result<()> {
        self.follow("One node").await?;
        self.internet.verify(0).await?;

        let text = section("Three nodes")?;
        let spf = text.lines().find(|line| is_spf_record(line));
        self.internet.replace_spf(spf.context("the tutorial has no SPF record")?).await?;
        self.follow("Three nodes").await?;
        let first = &self.machines[0];
        let redundant = eventually("three voters", async || {
            let (_, status) = first.try_run("mtactl cluster status").await.ok()?;
            status.contains("Can lose: any one").then_some(())
        });
        let redundant = redundant.await;
        println!("{}", first.try_run("mtactl cluster status").await?.1);
        redundant?;

        println!("{}", first.run("mtactl doctor").await?);

        self.send(1, 1).await?;
        // Any node may deliver a message. Without mx1, a node that has joined must sign it.
        first.run("systemctl stop mtad").await?;
        self.send(2, 2).await
    }

    /// Sends the receiver's message `number` through a node, and verifies its signature.
    async fn send(&self, host: usize, number: usize) -> Result<()> {
        println!("{}", self.machines[host].run("mtactl send-test you@example.net").await?);
        self.internet.verify(number).await
    }
}

async fn install(machine: &Machine, package: &Path) -> Result<()> {
    // This fails if any unit has failed, and some kernels lack what an unrelated unit needs.
    machine.try_run("systemctl is-system-running --wait").await?;
    std::fs::copy(package, machine.path("/tmp/convoy.deb"))?;
    machine.run("apt-get install --yes /tmp/convoy.deb").await?;
    let (_, state) = machine.try_run("systemctl is-active mtad; systemctl is-enabled mtad").await?;
    ensure!(state == "inactive\ndisabled\n", "a node that has run cannot join a cluster: {state}");
    Ok(())
}

#[tokio::test]
async fn clean_machines_send_signed_mail_and_form_a_cluster() -> Result<()> {
    let directory = TempDir::new()?;
    let package = build_package(directory.path()).await?;
    let network = create_network().await?;
    let internet = Internet::start(directory.path(), &network).await?;
    let mut machines = Vec::new();
    for (number, host) in (0..).zip(HOSTS) {
        let (namespace, name) = (network.command_prefix(number), format!("{host}.example.com"));
        machines.push(Machine::boot(
            directory.path(),
            &namespace,
            &name,
            public_address(INTERNET),
        )?);
    }
    let on = |host: usize| install(&machines[host], &package);
    tokio::try_join!(on(0), on(1), on(2))?;

    let mut reader = Reader { machines, internet, tokens: Vec::new() };
    let result = reader.complete_the_tutorial().await;
    if result.is_err() {
        for (machine, host) in reader.machines.iter().zip(HOSTS) {
            let logs = "journalctl --unit mtad --lines 30; tail -n 30 /var/log/convoy/mtad.log";
            println!("The logs of {host}:\n{}", machine.try_run(logs).await?.1);
        }
    }
    result
}
