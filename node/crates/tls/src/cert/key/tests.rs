use std::path::PathBuf;
use std::process::Command;

use super::*;
use crate::cert::summary;

const PASSWORD: &str = "pässword with blanks";

/// A temporary directory in which `openssl` generates keys.
struct OpensslDir {
    directory: tempfile::TempDir,
}

impl OpensslDir {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("a directory") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs `openssl` with the arguments split at spaces. `%` stands for the password.
    fn openssl(&self, arguments: &str) {
        let arguments = arguments.split(' ').map(|a| if a == "%" { PASSWORD } else { a });
        let output = Command::new("openssl")
            .args(arguments)
            .current_dir(self.directory.path())
            .output()
            .expect("this test needs the program openssl");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Generates a key `NAME.key` with `genpkey`, and a certificate `NAME.crt` for it.
    fn pair(&self, name: &str, options: &str) {
        self.openssl(&format!("genpkey {options} -out {name}.key"));
        self.certificate(name);
    }

    fn certificate(&self, name: &str) {
        self.openssl(&format!(
            "req -x509 -new -key {name}.key -out {name}.crt -days 30 -subj /CN={name}"
        ));
    }

    /// Concatenates files into one certificate file.
    fn file(&self, name: &str, parts: &[&str]) -> CertificateFile {
        let content: Vec<u8> =
            parts.iter().flat_map(|part| std::fs::read(self.path(part)).expect(part)).collect();
        let path = self.path(name);
        std::fs::write(&path, content).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, private).unwrap();
        CertificateFile { path, password: None }
    }

    /// Checks an encrypted key with the right password, wrong ones, and none.
    fn check_encrypted(&self, name: &str, key: &str) {
        let file = self.file(&format!("{key}.pem"), &[&format!("{name}.crt"), key]);
        let with = |password: &str| CertificateFile {
            password: Some(password.to_owned()),
            ..file.clone()
        };
        let loaded = load(&with(PASSWORD)).unwrap_or_else(|error| panic!("{key}: {error}"));
        assert_eq!(loaded.certified.cert.len(), 1, "{key}");
        assert!(loaded.warnings.is_empty(), "{key}: {:?}", loaded.warnings);
        for wrong in ["wrong", "", "pässword with blanks "] {
            assert_eq!(load_error(&with(wrong)), KeyError::WrongPassword, "{key} with {wrong:?}");
        }
        assert_eq!(load_error(&file), KeyError::PasswordNeeded, "{key}");
    }
}

fn load_error(file: &CertificateFile) -> KeyError {
    match load(file) {
        Err(TlsError::Key { fault, .. }) => fault,
        other => panic!("{other:?}"),
    }
}

#[test]
fn unencrypted_keys_load_in_every_format() {
    let dir = OpensslDir::new();
    dir.pair("rsa", "-algorithm RSA -pkeyopt rsa_keygen_bits:2048");
    dir.openssl("rsa -in rsa.key -traditional -out rsa.pkcs1");
    dir.pair("p256", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    dir.openssl("ec -in p256.key -out p256.sec1");
    dir.openssl("ecparam -name prime256v1 -genkey -out params.key");
    dir.certificate("params");
    dir.pair("p384", "-algorithm EC -pkeyopt ec_paramgen_curve:P-384");
    dir.pair("p521", "-algorithm EC -pkeyopt ec_paramgen_curve:P-521");
    dir.pair("ed", "-algorithm ED25519");
    let check = |parts: &[&str]| {
        let loaded = load(&dir.file("file.pem", parts)).expect(parts[0]);
        assert_eq!(loaded.certified.cert.len(), 1);
        assert!(loaded.certified.keys_match().is_ok(), "{parts:?}");
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    };
    check(&["rsa.key", "rsa.crt"]);
    check(&["rsa.crt", "rsa.pkcs1"]);
    check(&["p256.crt", "p256.key"]);
    check(&["p256.sec1", "p256.crt"]);
    check(&["params.key", "params.crt"]);
    check(&["p384.crt", "p384.key"]);
    check(&["p521.crt", "p521.key"]);
    check(&["ed.crt", "ed.key"]);
}

#[test]
fn legacy_encrypted_keys_need_their_password() {
    let dir = OpensslDir::new();
    dir.pair("rsa", "-algorithm RSA -pkeyopt rsa_keygen_bits:2048");
    dir.pair("ec", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    for cipher in ["des", "des3", "aes128", "aes192", "aes256"] {
        // Single DES requires OpenSSL's legacy provider.
        let common = format!("-provider legacy -provider default -{cipher} -passout");
        for (name, program) in [("rsa", "rsa -traditional"), ("ec", "ec")] {
            let key = format!("{name}.{cipher}");
            let out = format!("-in {name}.key -out {key}");
            let arguments = format!("{program} {out} {common} file:password");
            std::fs::write(dir.path("password"), PASSWORD).unwrap();
            dir.openssl(&arguments);
            dir.check_encrypted(name, &key);
        }
    }
}

#[test]
fn keys_encrypted_in_pkcs8_need_their_password() {
    let dir = OpensslDir::new();
    std::fs::write(dir.path("password"), PASSWORD).unwrap();
    dir.pair("ec", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    let forms = [
        "-v2 aes-256-cbc",
        "-v2 aes-128-cbc -v2prf hmacWithSHA512",
        "-v2 aes-256-cbc -v2prf hmacWithSHA1",
        "-v2 des3",
        "-scrypt -scrypt_N 1024",
    ];
    for (index, form) in forms.iter().enumerate() {
        let key = format!("form{index}");
        let files = format!("-in ec.key -out {key} -passout file:password");
        dir.openssl(&format!("pkcs8 -topk8 {files} {form}"));
        dir.check_encrypted("ec", &key);
    }
}

#[test]
fn obsolete_encryption_is_rejected_with_a_conversion_command() {
    let dir = OpensslDir::new();
    dir.pair("ec", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    for scheme in ["PBE-SHA1-3DES", "PBE-MD5-DES"] {
        dir.openssl(&format!(
            "pkcs8 -topk8 -in ec.key -out old -passout pass:x -v1 {scheme} \
             -provider legacy -provider default"
        ));
        let file = dir.file("old.pem", &["ec.crt", "old"]);
        let file = CertificateFile { password: Some("x".to_owned()), ..file };
        assert_eq!(load_error(&file), KeyError::UnsupportedEncryption(scheme.to_owned()));
        let text = load(&file).unwrap_err().to_string();
        assert!(text.contains("old.pem: ") && text.contains("openssl pkcs8 -topk8"), "{text}");
    }
}

#[test]
fn unsupported_keys_are_rejected_with_their_type() {
    let dir = OpensslDir::new();
    let check = |name: &str, options: &str, expected: KeyError| {
        dir.pair(name, options);
        let parts = [format!("{name}.crt"), format!("{name}.key")];
        let file = dir.file("file.pem", &[&parts[0], &parts[1]]);
        assert_eq!(load_error(&file), expected, "{name}");
    };
    let kind = |name: &str| KeyError::UnsupportedKind(name.to_owned());
    check("small", "-algorithm RSA -pkeyopt rsa_keygen_bits:1024", KeyError::TooSmall(1024));
    check("pss", "-algorithm RSA-PSS -pkeyopt rsa_keygen_bits:2048", kind("RSA-PSS-only"));
    check("koblitz", "-algorithm EC -pkeyopt ec_paramgen_curve:secp256k1", kind("secp256k1"));
    check("ed448", "-algorithm ED448", kind("Ed448"));
    dir.openssl("ec -in koblitz.key -out koblitz.sec1");
    let file = dir.file("file.pem", &["koblitz.crt", "koblitz.sec1"]);
    assert_eq!(load_error(&file), kind("secp256k1"));
    dir.openssl("rsa -in small.key -traditional -out small.pkcs1");
    let file = dir.file("file.pem", &["small.crt", "small.pkcs1"]);
    assert_eq!(load_error(&file), KeyError::TooSmall(1024));
}

#[test]
fn explicit_curve_parameters_are_rejected_with_a_conversion_command() {
    let dir = OpensslDir::new();
    let curve = "-algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:explicit";
    dir.pair("long", curve);
    dir.openssl("ec -in long.key -out long.sec1");
    // Run the command that the error message suggests.
    dir.openssl("ec -in long.sec1 -param_enc named_curve -out named.key");
    dir.certificate("named");
    for parts in [["long.crt", "long.key"], ["long.crt", "long.sec1"], ["long.crt", "named.key"]] {
        let fault = load_error(&dir.file("file.pem", &parts));
        assert_eq!(fault, KeyError::UnnamedCurve, "{parts:?}");
        assert!(fault.to_string().contains("openssl ec -in OLD -param_enc named_curve"), "{fault}");
    }
    let alone = dir.file("alone.pem", &["long.crt"]);
    let key = dir.file("alone.key", &["named.key"]);
    let text = load_with(&alone, &[key]).unwrap_err().to_string();
    assert!(text.contains("alone.pem: the EC key has explicit parameters"), "{text}");
    load(&dir.file("file.pem", &["named.crt", "named.key"]))
        .expect("the suggested conversion produces a usable key");
}

#[test]
fn errors_for_incomplete_files_name_the_missing_part() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    dir.pair("two", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    std::fs::write(dir.path("text"), "nothing of PEM here\n").unwrap();
    std::fs::write(
        dir.path("torn"),
        "-----BEGIN PRIVATE KEY-----\n!!\n-----END PRIVATE KEY-----\n",
    )
    .unwrap();
    let check = |parts: &[&str], expected: &str| {
        let text = load(&dir.file("file.pem", parts)).unwrap_err().to_string();
        assert!(text.contains("file.pem: ") && text.contains(expected), "{parts:?}: {text}");
    };
    check(&["one.crt"], "no private key");
    check(&["one.key"], "no certificate");
    check(&["text"], "no private key");
    check(&["torn"], "not a PEM file");
    check(&["one.crt", "two.key"], "does not belong to the certificate");
    check(&["one.crt", "two.key", "two.key"], "does not belong to the certificate");
    let missing = CertificateFile { path: dir.path("missing"), password: None };
    assert!(load(&missing).unwrap_err().to_string().contains("missing: No such file"));
}

#[test]
fn the_matching_key_is_chosen_among_several() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    dir.pair("two", "-algorithm ED25519");
    dir.pair("locked", "-algorithm ED25519");
    dir.openssl("pkcs8 -topk8 -in locked.key -out locked.pkcs8 -passout pass:sesame");
    for keys in [["one.key", "two.key"], ["two.key", "one.key"], ["locked.pkcs8", "one.key"]] {
        let file = dir.file("file.pem", &[&keys[..], &["one.crt"]].concat());
        let loaded = load(&file).unwrap_or_else(|error| panic!("{keys:?}: {error}"));
        assert!(loaded.certified.keys_match().is_ok(), "{keys:?}");
    }
    let file = dir.file("file.pem", &["two.key", "locked.pkcs8", "one.crt"]);
    assert_eq!(load_error(&file), KeyError::PasswordNeeded);
}

#[test]
fn errors_never_contain_key_material() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm ED25519");
    let text = std::fs::read_to_string(dir.path("one.key")).unwrap();
    let secret = text.lines().nth(1).unwrap();
    for (from, to) in [("\n", "\n:\n"), ("MC4", "!C4"), ("END", "XND")] {
        std::fs::write(dir.path("damaged"), text.replace(from, to)).unwrap();
        let file = dir.file("file.pem", &["damaged", "one.crt"]);
        let error = load(&file).unwrap_err();
        for text in [error.to_string(), format!("{error:?}")] {
            assert!(!text.contains(&secret[8..24]), "{from:?} as {to:?}: {text}");
        }
    }
}

#[test]
fn copied_and_converted_pem_files_load() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    let crt = std::fs::read_to_string(dir.path("one.crt")).unwrap();
    let key = std::fs::read_to_string(dir.path("one.key")).unwrap();
    let both = format!("{key}{crt}");
    let utf16 = format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_be_bytes).collect();
    let saved = [
        format!("\u{feff}{key}\u{feff}{crt}\x1a"),
        format!("{}{crt}", key.trim_end()),
        both.replace('\n', "\r"),
        both.replace('\n', " "),
        both.replace('\n', "\n\n\u{a0} "),
    ];
    for content in saved.map(String::into_bytes).into_iter().chain([utf16]) {
        std::fs::write(dir.path("saved"), content).unwrap();
        load(&dir.file("file.pem", &["saved"])).expect("loads");
        let roots = crate::cert::roots::certificates(&dir.path("saved")).expect("loads");
        assert_eq!(roots.len(), 1);
    }
}

#[test]
fn other_formats_are_rejected_with_a_conversion_command() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    dir.openssl("x509 -in one.crt -outform DER -out one.der");
    dir.openssl("pkcs12 -export -in one.crt -inkey one.key -passout pass:x -out one.p12");
    dir.openssl("crl2pkcs7 -nocrl -certfile one.crt -out one.p7");
    let pem = std::fs::read_to_string(dir.path("one.crt")).unwrap();
    std::fs::write(dir.path("cut"), &pem[..pem.len() - 30]).unwrap();
    for (parts, expected) in [
        (&["one.der"][..], "this is DER, not PEM; convert it with: openssl x509 "),
        (&["one.p12"], "this is PKCS#12, not PEM; convert it with: openssl pkcs12 "),
        (&["one.key", "one.p7"], "this is PKCS#7, not PEM; convert it with: openssl pkcs7 "),
        (&["one.key", "one.crt", "cut"], "not a PEM file: the end of a block is missing"),
    ] {
        let text = load(&dir.file("file.pem", parts)).unwrap_err().to_string();
        assert!(text.contains(expected), "{parts:?}: {text}");
    }
    // The trust settings in OpenSSL's `TRUSTED CERTIFICATE` format are stripped.
    dir.openssl("x509 -in one.crt -trustout -addtrust serverAuth -out one.trusted");
    let loaded = load(&dir.file("file.pem", &["one.key", "one.trusted"])).expect("loads");
    let plain = load(&dir.file("file.pem", &["one.key", "one.crt"])).expect("loads");
    assert_eq!(loaded.certified.cert, plain.certified.cert);
}

#[test]
fn the_key_may_be_in_a_separate_file() {
    let dir = OpensslDir::new();
    for name in ["one", "two"] {
        dir.pair(name, "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    }
    dir.openssl("pkcs8 -topk8 -in two.key -out locked.key -passout pass:sesame");
    let private = |name: &str, password: Option<&str>| {
        let file = dir.file(&format!("{name}.alone"), &[name]);
        CertificateFile { password: password.map(str::to_owned), ..file }
    };
    let one = dir.file("one.pem", &["one.crt"]);
    let keys = [private("locked.key", Some("sesame")), private("one.key", None)];
    let loaded = load_with(&one, &keys).expect("the second file has the key");
    assert!(loaded.certified.keys_match().is_ok());
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    let two = dir.file("two.pem", &["two.crt"]);
    assert!(load_with(&two, &keys).is_ok(), "the first file has the key");

    let check = |keys: &[CertificateFile], expected: &str| {
        let text = load_with(&one, keys).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
    };
    check(&[], "one.pem: no private key in this file");
    check(&keys[..1], "one.pem: no private key in this file, and none of the key files");
    check(&[private("locked.key", Some("x"))], "locked.key.alone: wrong password");
    check(&[private("locked.key", None)], "locked.key.alone: the private key is encrypted");
    check(std::slice::from_ref(&two), "two.pem: no private key");
    // Only the permissions of the file that holds the key matter.
    let open = |path: &Path| {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        std::fs::set_permissions(path, mode).unwrap();
    };
    open(&one.path);
    assert!(load_with(&one, &keys).unwrap().warnings.is_empty());
    open(&keys[1].path);
    let warnings = load_with(&one, &keys).unwrap().warnings;
    assert!(warnings[0].contains("one.key.alone: the private key can be read by others"));
}

#[test]
fn loose_key_file_permissions_cause_a_warning() {
    let dir = OpensslDir::new();
    dir.pair("one", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    let file = dir.file("file.pem", &["one.crt", "one.key"]);
    let check = |mode: u32, expected: bool| {
        let mode_bits = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(&file.path, mode_bits).unwrap();
        let warnings = load(&file).expect("loads").warnings;
        assert_eq!(!warnings.is_empty(), expected, "{mode:o}: {warnings:?}");
    };
    check(0o600, false);
    check(0o640, false);
    check(0o644, true);
    check(0o660, true);
}

#[test]
fn a_chain_in_any_order_is_sorted() {
    let dir = OpensslDir::new();
    let authority = rcgen_authority("root");
    let (middle, middle_pem) = issued_authority("middle", &authority);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["mx.example".to_owned()]).unwrap();
    let leaf = parameters.signed_by(&key, &middle).unwrap();
    let check = |content: String, warnings: usize| {
        std::fs::write(dir.path("content"), content).unwrap();
        let loaded = load(&dir.file("file.pem", &["content"])).expect("loads");
        let order: Vec<_> = loaded
            .certified
            .cert
            .iter()
            .map(|der| summary::parse(der).unwrap().subject().to_string())
            .collect();
        assert_eq!(order, ["CN=rcgen self signed cert", "CN=middle"]);
        assert_eq!(loaded.warnings.len(), warnings);
    };
    let (leaf, key) = (leaf.pem(), key.serialize_pem());
    check(format!("{leaf}{middle_pem}{key}"), 0);
    check(format!("{key}{leaf}{middle_pem}"), 0);
    check(format!("{middle_pem}{key}{leaf}"), 1);
    check(format!("{leaf}{leaf}{middle_pem}{key}{middle_pem}"), 0);
}

fn authority_parameters(name: &str) -> rcgen::CertificateParams {
    let mut parameters = rcgen::CertificateParams::new(Vec::new()).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
    parameters
}

fn rcgen_authority(name: &str) -> rcgen::Issuer<'static, rcgen::KeyPair> {
    rcgen::Issuer::new(
        authority_parameters(name),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
}

fn issued_authority(
    name: &str,
    by: &rcgen::Issuer<'static, rcgen::KeyPair>,
) -> (rcgen::Issuer<'static, rcgen::KeyPair>, String) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = authority_parameters(name).signed_by(&key, by).unwrap();
    (rcgen::Issuer::new(authority_parameters(name), key), certificate.pem())
}

/// Generates files with PEM blocks of every supported type, arbitrary content and arbitrary
/// encryption headers.
fn any_file() -> impl proptest::strategy::Strategy<Value = Vec<u8>> {
    use proptest::prelude::*;
    let tags = [
        "CERTIFICATE",
        "RSA PRIVATE KEY",
        "EC PRIVATE KEY",
        "PRIVATE KEY",
        "ENCRYPTED PRIVATE KEY",
        "DSA PRIVATE KEY",
        "X",
    ];
    let info = prop_oneof![
        Just(String::new()),
        "(DES-CBC|DES-EDE3-CBC|AES-(128|192|256)-CBC|RC4),[0-9A-F]{0,40}"
            .prop_map(|info| format!("Proc-Type: 4,ENCRYPTED\nDEK-Info: {info}\n\n")),
        "[ -~\n]{0,60}\n",
    ];
    let content = prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..200),
        // Bytes that resemble nested DER sequences with arbitrary lengths.
        proptest::collection::vec(
            prop_oneof![Just(0x30), Just(0x02), Just(0x82), any::<u8>()],
            0..90
        ),
    ];
    let block = (proptest::sample::select(tags.to_vec()), info, content).prop_map(
        |(tag, info, content)| {
            let body = pem::encode(&Pem::new(tag, content));
            let (first, rest) = body.split_once("\r\n").unwrap_or((&body, ""));
            format!("{first}\n{info}{}", rest.replace("\r\n", "\n"))
        },
    );
    prop_oneof![
        proptest::collection::vec(block, 0..4).prop_map(|blocks| blocks.concat().into_bytes()),
        proptest::collection::vec(any::<u8>(), 0..400),
    ]
}

proptest::proptest! {
    #[test]
    fn arbitrary_file_content_does_not_panic(bytes in any_file(), password in ".{0,8}") {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("any.pem");
        std::fs::write(&path, &bytes).unwrap();
        let file = CertificateFile { path, password: Some(password) };
        // Random bytes are never a valid certificate.
        proptest::prop_assert!(load_with(&file, std::slice::from_ref(&file)).is_err());
    }
}
