//! Differential test of DANE: Postfix (`posttls-finger -l dane`) and Convoy verify the same servers
//! against the same TLSA records.
//!
//! Postfix uses the system resolver, so the test runs in its own network namespace with a
//! validating name server. It fails if it is not permitted to create one.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_dns::tlsa::Tlsa;
use convoy_tests::certificates::{Identity, TestCa};
use convoy_tests::dnssec::{Files, Signing, Zone};
use convoy_tests::programs::try_run;
use convoy_tls::dane::Check;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use tempfile::TempDir;

/// A server and the TLSA records published for it.
struct Case {
    /// The label `NAME` in the host name `mx.NAME.signed`.
    name: String,
    server: usize,
    records: Vec<String>,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect()
}

fn chain(identity: &Identity) -> Result<Vec<CertificateDer<'static>>> {
    let pem = identity.certificate_pem.as_bytes();
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}

fn cases(servers: &[Identity]) -> Result<Vec<Case>> {
    let ([own, authority], other) = (chain_in_hex(&servers[0])?, chain_in_hex(&servers[1])?);
    let sets = [
        vec![format!("3 0 0 {own}")],
        vec![format!("3 0 0 {}", other[0])],
        vec![format!("2 0 0 {authority}")],
        vec![format!("2 0 0 {}", other[1])],
        vec![format!("3 0 0 {}", other[0]), format!("2 0 0 {authority}")],
        vec![format!("3 0 0 {own}"), format!("2 0 0 {}", other[1])],
    ];
    let case = |(number, (server, records)): (usize, (usize, &Vec<String>))| Case {
        name: format!("c{number}"),
        server,
        records: records.clone(),
    };
    let each = sets.iter().flat_map(|records| [(0, records), (1, records)]);
    Ok(each.enumerate().map(case).collect())
}

/// The server certificate and the CA certificate, in hexadecimal.
fn chain_in_hex(identity: &Identity) -> Result<[String; 2]> {
    let chain = chain(identity)?;
    ensure!(chain.len() == 2, "the chain must have two certificates");
    Ok([hex(&chain[0]), hex(&chain[1])])
}

fn convoy_verifies(case: &Case, servers: &[Identity]) -> Result<bool> {
    let records =
        case.records.iter().map(|record| record.parse()).collect::<Result<Vec<Tlsa>, _>>()?;
    let names = vec![format!("mx.{}.signed", case.name)];
    let check = Check::new(&records, names).context("no usable TLSA records")?;
    let chain = chain(&servers[case.server])?;
    let algorithms =
        rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    Ok(check.verify(&chain[0], &chain[1..], UnixTime::now(), algorithms).is_ok())
}

const SCRIPT: &str = "set -u
cd \"$1\"
export MAIL_CONFIG=$PWD
ip link set lo up
ip addr add 127.0.0.2/32 dev lo
mount --bind resolv.conf /etc/resolv.conf
/usr/sbin/named -g -n 1 -c zones.conf > zones.log 2>&1 &
/usr/sbin/named -g -n 1 -c resolver.conf > resolver.log 2>&1 &
for n in 0 1; do
  openssl s_server -accept 127.0.0.1:246$n -cert $n.pem -cert_chain $n.pem -key $n.key -quiet \\
    -naccept 100 < /dev/zero > /dev/null 2>&1 &
done
tries=0
until dig @127.0.0.1 +time=1 +tries=1 +adflag mx.c0.signed a | grep -q 'flags:.* ad'; do
  tries=$((tries + 1)); [ $tries -lt 60 ] || { cat zones.log resolver.log; exit 1; }
done
tries=0
until [ $(ss -Hltn 'sport = :2460 or sport = :2461' | wc -l) -eq 2 ]; do
  tries=$((tries + 1)); [ $tries -lt 600 ] || { echo 'openssl s_server did not start'; exit 1; }
  sleep 0.1
done
while read -r name port; do
  posttls-finger -w -c -t 2 -l dane \"[mx.$name.signed]:$port\" > $name.out 2>&1 &
  fingers=\"${fingers:-} $!\"
done < cases
wait $fingers
kill $(jobs -p)
exit 0
";

/// Writes the files that the script needs.
async fn prepare(directory_path: &Path, servers: &[Identity], cases: &[Case]) -> Result<()> {
    let mut records = String::new();
    let mut list = String::new();
    for Case { name, server, records: set } in cases {
        records.push_str(&format!("mx.{name} 300 IN A 127.0.0.1\n"));
        for record in set {
            records.push_str(&format!("_246{server}._tcp.mx.{name} 300 IN TLSA {record}\n"));
        }
        list.push_str(&format!("{name} 246{server}\n"));
    }
    let zones = [Zone { name: "signed", signing: Signing::Valid, records }];
    let Files { clauses, anchors } = Files::write(directory_path, &zones).await?;
    let key = std::fs::read_to_string(anchors)?;
    let key = key.split("DNSKEY ").nth(1).context("the trust anchor file has no key")?;
    let mut words = key.split_ascii_whitespace();
    let head: Vec<_> = words.by_ref().take(3).collect();
    let (head, key) = (head.join(" "), words.collect::<String>());
    let options = |listen: &str, rest: &str| {
        format!(
            "options {{ directory \"{}\"; listen-on port 53 {{ {listen}; }}; \
             listen-on-v6 {{ none; }}; pid-file none; session-keyfile none; {rest} }};\n\
             controls {{ }};\n",
            directory_path.display()
        )
    };
    let zones = options("127.0.0.2", "recursion no; dnssec-validation no;") + &clauses;
    let forward = "recursion yes; forward only; forwarders { 127.0.0.2; }; \
                   dnssec-validation yes; empty-zones-enable no;";
    let anchor = format!("trust-anchors {{ . static-key {head} \"{key}\"; }};\n");
    std::fs::write(directory_path.join("zones.conf"), zones)?;
    std::fs::write(directory_path.join("resolver.conf"), options("127.0.0.1", forward) + &anchor)?;
    std::fs::write(
        directory_path.join("resolv.conf"),
        "nameserver 127.0.0.1\noptions edns0 trust-ad\n",
    )?;
    std::fs::write(directory_path.join("main.cf"), "compatibility_level = 3.6\n")?;
    std::fs::write(directory_path.join("cases"), list)?;
    std::fs::write(directory_path.join("run.sh"), SCRIPT)?;
    for (number, identity) in servers.iter().enumerate() {
        std::fs::write(directory_path.join(format!("{number}.pem")), &identity.certificate_pem)?;
        std::fs::write(directory_path.join(format!("{number}.key")), &identity.key_pem)?;
    }
    Ok(())
}

#[tokio::test]
async fn dane_verification_agrees_with_postfix() -> Result<()> {
    let (allowed, said) = try_run("unshare", &["-mn", "true"]).await?;
    ensure!(allowed, "this test needs mount and network namespaces: {said}");
    let directory = TempDir::new()?;
    let names: Vec<String> = (0..12).map(|n| format!("mx.c{n}.signed")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    // The first certificate covers all names, the second none of them.
    let servers = [
        TestCa::new("ours")?.issue(&names)?,
        TestCa::new("theirs")?.issue(&["elsewhere.example"])?,
    ];
    let cases = cases(&servers)?;
    prepare(directory.path(), &servers, &cases).await?;
    let directory_path = directory.path().display().to_string();
    let script = format!("{directory_path}/run.sh");
    let (done, said) = try_run("unshare", &["-mn", "bash", &script, &directory_path]).await?;
    ensure!(done, "{said}");
    let mut verified = 0;
    for case in &cases {
        let said = std::fs::read_to_string(directory.path().join(format!("{}.out", case.name)))?;
        ensure!(said.contains("TLS connection established"), "{}: {said}", case.name);
        let theirs = said.contains("Verified TLS connection established");
        let ours = convoy_verifies(case, &servers)?;
        assert_eq!(ours, theirs, "{} {:?}: {said}", case.server, case.records);
        verified += usize::from(ours);
    }
    ensure!(
        verified > 3 && verified < cases.len() - 3,
        "{verified} of {} servers were verified",
        cases.len()
    );
    Ok(())
}
