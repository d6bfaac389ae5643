//! Differential test of DANE verification against `openssl s_client -dane_tlsa_*`, with the same
//! chains and records.

use std::process::{Command, Stdio};
use std::sync::Arc;

use convoy_dns::tlsa::Tlsa;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls_pki_types::CertificateDer;
use sha2::{Digest as _, Sha256, Sha512};

use super::interop::Server;
use crate::connector::Connector;
use crate::connector::verify::VerifyMode;
use crate::dane;
use crate::policy::HandshakeResult;
use crate::testing::{Files, client, named};

const HOST: &str = "mx.host.example";

/// A certificate as DER and PEM.
#[derive(Clone)]
struct Generated {
    der: CertificateDer<'static>,
    pem: String,
}

fn generated(certificate: &rcgen::Certificate) -> Generated {
    Generated { der: certificate.der().clone(), pem: certificate.pem() }
}

/// A server's certificate chain and private key.
struct Chain {
    what: &'static str,
    /// The server, intermediate and root certificates, or only the server's if it is self-signed.
    all: Vec<Generated>,
    key_pem: String,
    /// The number of certificates that the server sends.
    sent: usize,
}

/// The parameters from which a chain is generated.
struct Plan {
    server: CertificateParams,
    middle: CertificateParams,
    root: CertificateParams,
}

impl Plan {
    fn usual() -> Self {
        let authority = |name: &str| {
            let mut parameters = named(name, &[]);
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters
        };
        Self { server: named("mx", &[HOST]), middle: authority("middle"), root: authority("root") }
    }

    fn chain(self, what: &'static str, sent: usize) -> Chain {
        let [root_key, middle_key, key] =
            [(); 3].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let root = generated(&self.root.self_signed(&root_key).unwrap());
        let issuer = Issuer::new(self.root, root_key);
        let middle = generated(&self.middle.signed_by(&middle_key, &issuer).unwrap());
        let issuer = Issuer::new(self.middle, middle_key);
        let server = generated(&self.server.signed_by(&key, &issuer).unwrap());
        Chain { what, all: vec![server, middle, root], key_pem: key.serialize_pem(), sent }
    }
}

fn past(parameters: &mut CertificateParams) {
    parameters.not_before = rcgen::date_time_ymd(2010, 1, 1);
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
}

fn chains() -> Vec<Chain> {
    let with = |what, change: &dyn Fn(&mut Plan)| {
        let mut plan = Plan::usual();
        change(&mut plan);
        plan.chain(what, 3)
    };
    let alone = {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let server = generated(&named("mx", &[HOST]).self_signed(&key).unwrap());
        let all = vec![server];
        Chain { what: "self-signed", all, key_pem: key.serialize_pem(), sent: 1 }
    };
    vec![
        Plan::usual().chain("good", 3),
        Plan::usual().chain("without its root", 2),
        Plan::usual().chain("alone", 1),
        alone,
        with("expired", &|plan| past(&mut plan.server)),
        with("under an expired intermediate CA", &|plan| past(&mut plan.middle)),
        with("under an expired root", &|plan| past(&mut plan.root)),
        with("for another name", &|plan| plan.server = named(HOST, &["other.example"])),
        with("for all names of the domain", &|plan| {
            plan.server = named("mx", &["*.host.example"]);
        }),
        with("with a common name only", &|plan| plan.server = named(HOST, &[])),
    ]
}

fn record(usage: u8, selector: u8, matching: u8, of: &Generated) -> Tlsa {
    let key = {
        let parsed = crate::cert::summary::parse(&of.der).unwrap();
        parsed.tbs_certificate.subject_pki.raw.to_vec()
    };
    let part = if selector == 0 { of.der.to_vec() } else { key };
    let data = match matching {
        1 => Sha256::digest(part).to_vec(),
        2 => Sha512::digest(part).to_vec(),
        _ => part,
    };
    Tlsa { usage, selector, matching, data }
}

/// Record sets to test for a chain: every record type for every certificate, and sets with
/// competing digests.
fn sets(chain: &Chain, other: &Generated) -> Vec<Vec<Tlsa>> {
    let mut sets = Vec::new();
    for usage in [2, 3] {
        for of in chain.all.iter().chain([other]) {
            for (selector, matching) in [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)] {
                sets.push(vec![record(usage, selector, matching, of)]);
            }
        }
    }
    let own = &chain.all[0];
    let one = |matching, of| record(3, 1, matching, of);
    sets.extend([
        vec![one(1, own), one(2, own)],
        vec![one(1, own), one(2, other)],
        vec![one(1, other), one(2, own)],
        vec![one(0, own), one(2, other)],
        vec![one(1, own), record(3, 0, 2, other)],
        vec![one(1, other), record(2, 1, 1, chain.all.last().unwrap())],
    ]);
    sets
}

/// Whether `openssl s_client` accepts the server.
fn openssl_accepts(server: &Server, records: &[Tlsa]) -> bool {
    let mut command = Command::new("openssl");
    command.args(["s_client", "-brief", "-verify_return_error", "-connect"]);
    command.arg(server.address.to_string()).args(["-dane_tlsa_domain", HOST]);
    // As in mail servers, names are not checked for usage 3 (RFC 7672 3.1.1).
    command.arg("-dane_ee_no_namechecks");
    // The usages 2 and 3 need no trust store, and loading the machine's takes most of the time.
    command.args(["-no-CAfile", "-no-CApath", "-no-CAstore"]);
    for record in records {
        command.args(["-dane_tlsa_rrdata", &record.to_string()]);
    }
    let output = command.stdin(Stdio::null()).output().expect("this test needs openssl");
    let printed = String::from_utf8_lossy(&output.stderr).into_owned()
        + &String::from_utf8_lossy(&output.stdout);
    printed.contains("Verification: OK")
}

async fn convoy_accepts(server: &Server, records: &[Tlsa]) -> bool {
    let check = dane::Check::new(records, vec![HOST.to_owned()]).expect("usable records");
    let stream = tokio::net::TcpStream::connect(server.address).await.expect("connects");
    let connector = Connector::new(&client(), None).expect("settings");
    let result = connector.connect(stream, HOST, &VerifyMode::Tlsa(Arc::new(check))).await;
    result.is_ok_and(|(_, established)| established.seen == HandshakeResult::Matched)
}

/// Whether this is a case in which Convoy deliberately differs from OpenSSL.
fn known_difference(chain: &Chain, records: &[Tlsa]) -> bool {
    let authority = records.iter().any(|record| record.usage == 2);
    // OpenSSL falls back to the common name if there is no subjectAltName.
    let by_common_name = chain.what == "with a common name only" && authority;
    // Convoy accepts a bare key as a trust anchor even if the server does not send its certificate.
    let bare_key = records.iter().any(|r| (r.usage, r.selector, r.matching) == (2, 1, 0));
    by_common_name || (bare_key && chain.sent < chain.all.len())
}

#[tokio::test]
async fn dane_verification_agrees_with_openssl() {
    let other = Plan::usual().chain("other", 1).all[0].clone();
    let (mut pairs, mut taken, mut differences) = (0, 0, 0);
    let mut surprises = Vec::new();
    for chain in chains() {
        let files = Files::new();
        files.write("crt.pem", &chain.all[0].pem);
        files.write("key.pem", &chain.key_pem);
        let above: String = chain.all[1..chain.sent].iter().map(|made| made.pem.as_str()).collect();
        let mut options = "-naccept 1000".to_owned();
        if !above.is_empty() {
            files.write("chain.pem", &above);
            options.push_str(" -cert_chain chain.pem");
        }
        let server = Server::start(&files, &options);
        for records in sets(&chain, &other) {
            let (theirs, ours) =
                (openssl_accepts(&server, &records), convoy_accepts(&server, &records).await);
            pairs += 1;
            taken += usize::from(ours);
            if theirs != ours {
                let shown: Vec<_> = records.iter().map(ToString::to_string).collect();
                if !known_difference(&chain, &records) {
                    let what = chain.what;
                    surprises.push(format!("{what}: openssl {theirs}, Convoy {ours}: {shown:#?}"));
                }
                differences += 1;
            }
        }
    }
    assert!(surprises.is_empty(), "{}", surprises.join("\n"));
    assert!(pairs >= 200, "{pairs} pairs");
    assert!(taken > 40 && taken < pairs - 100, "{taken} of {pairs} accepted");
    assert!(differences < 20, "{differences} of {pairs} differ");
}
