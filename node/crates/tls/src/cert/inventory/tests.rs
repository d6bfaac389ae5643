use std::process::Command;

use super::*;
use crate::testing::{Authority, Files, named};

#[test]
fn certificate_details_match_openssl() {
    let files = Files::new();
    let root = Authority::new("root");
    let middle = root.under("middle");
    let leaf = middle.issue(&named("mx", &["mx.example", "192.0.2.1"]));
    let path = files.write("chain.pem", &format!("{leaf}{}", middle.pem));
    let chain = roots::certificates(&path).unwrap();
    let facts =
        CertInfo::of(&path, &chain, CertPurpose::Server, &["noted".to_owned()], Timestamp::now())
            .unwrap();
    assert_eq!(facts.names, ["mx.example", "192.0.2.1"]);
    assert_eq!((facts.leaf.subject.as_str(), facts.key.as_str()), ("/CN=mx", "ECDSA P-256"));
    assert_eq!((facts.leaf.issuer.as_str(), facts.issuers.len()), ("/CN=middle", 1));
    assert_eq!(facts.warnings(Timestamp::now()), ["noted"]);
    let mut set = [facts.clone(), facts.clone()];
    CertInfo::compare(&mut set, "mx.example");
    assert_eq!(set, [facts.clone(), facts.clone()]);
    CertInfo::compare(&mut set, "mx2.example");
    let warnings = set.each_ref().map(|facts| facts.warnings(Timestamp::now()).len());
    assert_eq!(warnings, [2, 1], "the warning is added only once");
    let late = facts.leaf.until + std::time::Duration::from_secs(1);
    let warnings: Vec<String> = facts.dates(late).collect();
    assert_eq!(warnings[0], "the certificate has expired");
    assert_eq!(facts.until(), facts.leaf.until.min(facts.issuers[0].until));

    let output = Command::new("openssl")
        .args(["x509", "-noout", "-fingerprint", "-sha256", "-serial", "-in"])
        .arg(&path)
        .output()
        .expect("this test needs the program openssl");
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.contains(&facts.leaf.fingerprint), "{printed}\n{}", facts.leaf.fingerprint);
    let serial = facts.leaf.serial.replace(':', "").to_uppercase();
    assert!(printed.contains(&format!("serial={serial}")), "{printed}\n{serial}");
}

#[test]
fn key_types_have_their_usual_names() {
    let files = Files::new();
    let check = |options: &str, expected: &str| {
        let run = |line: String| {
            let status = Command::new("openssl")
                .args(line.split(' '))
                .current_dir(files.path(""))
                .status()
                .expect("this test needs the program openssl");
            assert!(status.success(), "{line}");
        };
        run(format!("genpkey -quiet {options} -out key.pem"));
        run("req -x509 -new -key key.pem -out crt.pem -days 30 -subj /CN=x".to_owned());
        let chain = roots::certificates(&files.path("crt.pem")).unwrap();
        let facts = CertInfo::of(Path::new(""), &chain, CertPurpose::Server, &[], Timestamp::now())
            .unwrap();
        assert_eq!(facts.key, expected);
    };
    check("-algorithm RSA -pkeyopt rsa_keygen_bits:2048", "RSA 2048");
    check("-algorithm EC -pkeyopt ec_paramgen_curve:P-384", "ECDSA P-384");
    check("-algorithm EC -pkeyopt ec_paramgen_curve:P-521", "ECDSA P-521");
    check("-algorithm ED25519", "Ed25519");
}

#[test]
fn a_short_lived_certificate_causes_no_warning_until_its_renewal_is_overdue() {
    let (files, root) = (Files::new(), Authority::new("root"));
    let hours = |n: u64| std::time::Duration::from_secs(n * 3600);
    for (days, last_quiet_hour) in [(6, 108), (45, 810), (90, 76 * 24)] {
        let mut parameters = named("mx", &["mx.example"]);
        parameters.not_before = rcgen::date_time_ymd(2030, 1, 1);
        parameters.not_after = parameters.not_before + hours(days * 24);
        let path = files.write("chain.pem", &format!("{}{}", root.issue(&parameters), root.pem));
        let chain = roots::certificates(&path).unwrap();
        let info = CertInfo::of(&path, &chain, CertPurpose::Server, &[], Timestamp(0)).unwrap();
        let warnings = |hour| info.dates(info.leaf.from + hours(hour)).collect::<String>();
        assert_eq!(info.warning_start(), info.leaf.from + hours(last_quiet_hour));
        assert_eq!(warnings(0) + &warnings(last_quiet_hour), "", "{days}");
        assert!(warnings(last_quiet_hour + 1).starts_with("the certificate expires on"), "{days}");
    }
}
