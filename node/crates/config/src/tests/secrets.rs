//! Password hashes, secrets from files and the environment, and secrets in URLs.

use std::io;
use std::path::PathBuf;

use super::*;
use crate::diagnostic::has_masked_secret;
use crate::settings::UserMethod;

const HASH: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
const KEY: &str = "0123456789abcdef0123456789abcdef";

/// A node's files. Its variable `NAME` has the content of the file `env/NAME`.
struct Node(MemoryFiles);

impl Files for Node {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.read(path)
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.glob(pattern)
    }

    fn host_name(&self) -> String {
        self.0.host_name()
    }

    fn variable(&self, name: &str) -> Option<Vec<u8>> {
        self.0.read(&Path::new("env").join(name)).ok()
    }
}

fn node(text: &str, files: &[(&str, &str)]) -> Node {
    let main = MemoryFiles::default().with("config", format!("{QUIET}{text}"));
    Node(files.iter().fold(main, |all, (name, content)| all.with(*name, *content)))
}

fn user(line: &str) -> String {
    format!("<smtp-user ann>\n{line}\n</smtp-user>\n")
}

#[test]
fn a_user_has_either_a_password_or_a_valid_hash() {
    let config = parse_valid(&user(&format!("password-hash {{BLF-CRYPT}}{HASH}")));
    let method = &config.users["ann"].method;
    assert!(matches!(method, UserMethod::Hash(hash) if hash.verify("correct horse")));
    assert!(config.password_forms().hashed && !config.password_forms().plaintext);
    assert_eq!(without_secrets(&format!("password-hash {HASH}")), "password-hash ********");
    assert_eq!(
        diagnostics_of(&user(&format!("password a\npassword-hash {HASH}"))),
        ["1:12 error this user has both a password and a password-hash"]
    );
    assert_eq!(
        diagnostics_of(&user("password-hash $6$abc")),
        ["2:15 error the SHA-crypt hash is incomplete or damaged"]
    );
}

#[test]
fn each_node_reads_the_secrets_of_the_shared_configuration_itself() {
    let shared = user("password-file /s/ann")
        + "http-api-key-env KEY\n<domain *>\nauth-username a\nauth-password-file /s/ann\n\
           http-delivery-url-env URL\n</domain>\n<acct-file a.json>\nhttp-webhook-url-env URL\n\
           </acct-file>\n<transmissions-api>\napi-key-env KEY\napi-key other\n</transmissions-api>\n";
    let bundle = Bundle::new(vec![("cluster.conf".to_owned(), shared)]).unwrap();
    assert!(bundle.missing(&[]).is_empty());
    let url = "https://a.example/hidden";
    let files =
        node("", &[("/s/ann", "\u{feff}a#b \"c\"\r\n"), ("env/KEY", KEY), ("env/URL", url)]);
    let loaded = load_with(Path::new("config"), &files, &bundle, Some(1));
    let config = loaded.config.unwrap_or_else(|| panic!("{}", printed(&loaded.diagnostics)));
    assert_eq!(config.users["ann"].method, UserMethod::Password("a#b \"c\"".to_owned()));
    assert!(config.api.admits(KEY.as_bytes()) && config.api.admits(b"other"));
    assert!(config.server.web.access.knows(Some(KEY.as_bytes())));
    let shown = config.show_settings("a.example", "{default}");
    for name in ["auth-password", "http-delivery-url"] {
        let rows: Vec<_> = shown.iter().filter(|row| row.0.starts_with(name)).collect();
        assert!(rows.len() == 1 && rows[0].1 == "********", "{rows:?}");
    }
}

#[test]
fn every_indirect_directive_has_its_plain_directive() {
    for row in schema::directives::INDIRECT {
        let (plain, _) = row.name.rsplit_once('-').unwrap();
        let target = schema::table::row(plain, row.scopes[0]).unwrap();
        assert_eq!((target.repeats, target.args.len()), (row.repeats, 1), "{plain}");
    }
}

#[test]
fn an_unusable_secret_is_one_error_that_does_not_show_it() {
    let large = "x".repeat(20_000);
    let files = [("two", "hunter2\nb\n"), ("empty", "\n"), ("large", large.as_str())];
    for (line, message) in [
        ("password-file none", "none cannot be read"),
        ("password-file two", "two has more than one line"),
        ("password-file empty", "empty is empty"),
        ("password-file large", "large is larger than 16 KiB"),
        ("password-env NONE", "the environment variable NONE is not set"),
        ("password-env $NONE", "without $ or braces"),
    ] {
        let loaded = load(Path::new("config"), &node(&user(line), &files));
        let text = printed(&loaded.diagnostics);
        assert!(loaded.config.is_none() && text.matches("error:").count() == 1, "{text}");
        assert!(text.contains(message) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn the_password_of_tls_keys_can_come_from_a_file() {
    let text = "tls-key-password-file pw\nsmtp-server-tls-certificate a.pem\n";
    let files = node(text, &[("pw", "sesame\n")]);
    let config = load(Path::new("config"), &files).config.unwrap();
    let tls = config.listeners[0].tls.as_ref().unwrap();
    assert_eq!(tls.certificate.password.as_deref(), Some("sesame"));
}

#[test]
fn suspicious_passwords_get_a_warning_and_keep_their_meaning() {
    for (written, used, warning) in [
        (HASH, HASH, "looks like a hash"),
        ("${SMTP_PASSWORD}", "${SMTP_PASSWORD}", "looks like a variable"),
        ("$PASSWORD", "$PASSWORD", "looks like a variable"),
        ("{{ password }}", "{{ password }}", "looks like a variable"),
        ("hunter#2", "hunter", "ends at the #"),
        ("hunter # comment", "hunter", ""),
        ("$tar", "$tar", ""),
    ] {
        let loaded = load(Path::new("config"), &node(&user(&format!("password {written}")), &[]));
        let text = printed(&loaded.diagnostics);
        assert_eq!(text.contains("the secret of"), !warning.is_empty(), "{written}: {text}");
        assert!(text.contains(warning) && !text.contains(used), "{text}");
        let method = UserMethod::Password(used.to_owned());
        assert_eq!(loaded.config.unwrap().users["ann"].method, method);
    }
}

#[test]
fn tokens_in_urls_are_not_shown() {
    let line = "http-delivery-url http://a.example/in?token=hunter2";
    let shown = without_secrets(line);
    assert_eq!(shown, "http-delivery-url http://a.example/in?********");
    assert!(has_masked_secret(&shown) && !has_masked_secret(line));
    let config = parse_valid(&format!("<domain *>\ntype http-delivery\n{line}\n</domain>\n"));
    let settings = format!("{:?}", config.show_settings("a.example", "{default}"));
    assert!(settings.contains("http://a.example/in?********") && !settings.contains("hunter2"));
    for url in ["http://a:b:c/?t=hunter2", "a.example/?t=hunter2", "http://a:hunter2@b.example"] {
        let text = format!("<domain *>\nhttp-delivery-url {url}\n</domain>\n");
        let errors = printed(&Config::from_text(&text).unwrap_err());
        assert!(!errors.contains("hunter2"), "{errors}");
    }
}

#[test]
fn a_blank_last_line_is_ignored_and_trailing_spaces_get_a_warning() {
    for (content, used, warns) in [("a b\n  \n\t", "a b", false), ("a \r\n ", "a ", true)] {
        let files = node(&user("password-file pw"), &[("pw", content)]);
        let loaded = load(Path::new("config"), &files);
        let text = printed(&loaded.diagnostics);
        assert_eq!(text.contains("pw ends in white space"), warns, "{text}");
        let method = UserMethod::Password(used.to_owned());
        assert_eq!(loaded.config.unwrap().users["ann"].method, method);
    }
}

#[test]
fn webhook_secrets_come_from_all_three_places_and_errors_do_not_show_them() {
    let key = format!("whsec_{KEY}");
    for (lines, secrets) in [
        (format!("http-webhook-secret {key}\nhttp-webhook-secret-file good"), Some(2)),
        ("http-webhook-secret-env GOOD".to_owned(), Some(1)),
        (format!("http-webhook-secret {KEY}"), None),
        ("http-webhook-secret-file bad".to_owned(), None),
        ("http-webhook-secret-file missing".to_owned(), None),
    ] {
        let text = format!("<acct-file h>\nhttp-webhook-url http://a\n{lines}\n</acct-file>\n");
        let files = node(&text, &[("good", &key), ("env/GOOD", &key), ("bad", KEY)]);
        let loaded = load(Path::new("config"), &files);
        let said = printed(&loaded.diagnostics);
        let webhook = loaded.config.and_then(|config| config.acct_files[0].webhook.clone());
        assert_eq!(webhook.map(|webhook| webhook.secrets.len()), secrets, "{lines}: {said}");
        assert!(!said.contains(KEY), "{said}");
    }
}
