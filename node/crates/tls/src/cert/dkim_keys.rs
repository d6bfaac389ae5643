//! Loads the DKIM private keys that `domain-key` names. They are read with the configuration and
//! stay in use as long as it does, even if the files change.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Weak};

use convoy_base::serial::Mutex;
use convoy_config::model::domain_keys::{DomainKey, InlineKey, SigningKeys};
use convoy_config::{Config, Diagnostic, Severity};
use convoy_mailauth::dkim::{Algorithm, Key};
use sha2::{Digest as _, Sha256};

use super::key::{dkim, mode_warning};
use crate::cert::error::{KeyError, TlsError, read_as_it_is};

/// RSA keys with fewer bits cause a warning (RFC 8301 3.2).
const RECOMMENDED_RSA_BITS: usize = 2048;
/// Maximum number of errors, so that a problem is not repeated for thousands of keys.
const ERRORS_MAX: usize = 100;

/// The keys that any configuration in this process holds, by a hash of their text and password.
/// Validating an RSA key costs many times more than reading it.
static PARSED: Mutex<BTreeMap<[u8; 32], Weak<Key>>> = Mutex::new(BTreeMap::new());

/// Reads each key file once. Any error rejects the configuration, because mail would otherwise go
/// out unsigned.
#[must_use]
pub fn load(config: &Config) -> (SigningKeys, Vec<Diagnostic>) {
    PARSED.lock().retain(|_, key| key.strong_count() > 0);
    let mut lines: Vec<&DomainKey> = config.domain_keys.all().collect();
    lines.sort_by(|a, b| a.position.cmp(&b.position));
    let mut seen: HashSet<&Path> = HashSet::new();
    lines.retain(|line| seen.insert(&line.file.path));
    let mut keys = HashMap::with_capacity(lines.len());
    let mut errors = Vec::new();
    let (mut world_readable, mut short) = (GroupedWarning::default(), GroupedWarning::default());
    for line in lines {
        match load_key(line) {
            Ok((key, warning)) => {
                let is_short =
                    key.algorithm() == Algorithm::RsaSha256 && key.bits() < RECOMMENDED_RSA_BITS;
                short.note(line, is_short.then(|| format!("the RSA key has {} bits", key.bits())));
                world_readable.note(line, warning);
                keys.insert(line.file.path.clone(), key);
            }
            Err(error) => errors.push(load_error(line, &error)),
        }
        if errors.len() >= ERRORS_MAX {
            break;
        }
    }
    errors.extend(world_readable.warning("the same applies to the files of", None));
    let advice = "receivers may start to reject such signatures: 2048 bits are recommended";
    errors.extend(short.warning("likewise", Some(advice)));
    (keys, errors)
}

/// Also returns a warning if the permissions of the key's file are too wide.
fn load_key(line: &DomainKey) -> Result<(Arc<Key>, Option<String>), TlsError> {
    let (path, password) = (&line.file.path, line.file.password.as_deref());
    let failed = |fault| TlsError::Key { path: path.clone(), fault };
    if let Some(InlineKey(text)) = &line.inline {
        let key =
            parsed_once(["inline", ""], text.as_bytes(), || dkim::parse_inline_dkim_key(text));
        return Ok((key.map_err(failed)?, None));
    }
    let (text, how) = (read_as_it_is(path)?, password.map_or(["file", ""], |it| ["password", it]));
    let key = parsed_once(how, &text, || dkim::parse_dkim_key(&text, password));
    Ok((key.map_err(failed)?, mode_warning(path)))
}

/// Calls `parse` unless a key that is in use came from the same `text` in the same way.
fn parsed_once(
    how: [&str; 2],
    text: &[u8],
    parse: impl FnOnce() -> Result<Key, KeyError>,
) -> Result<Arc<Key>, KeyError> {
    let hash = Sha256::new().chain_update(Sha256::digest(text));
    let hash: [u8; 32] = hash.chain_update(how[0]).chain_update(how[1]).finalize().into();
    if let Some(known) = PARSED.lock().get(&hash).and_then(Weak::upgrade) {
        return Ok(known);
    }
    let key = Arc::new(parse()?);
    PARSED.lock().insert(hash, Arc::downgrade(&key));
    Ok(key)
}

fn load_error(line: &DomainKey, error: &TlsError) -> Diagnostic {
    let help = match error {
        TlsError::Key { fault: KeyError::PasswordNeeded, .. } => {
            Some("give it with domain-key-password".to_owned())
        }
        _ => None,
    };
    diagnostic(Severity::Error, line, error.to_string(), help)
}

fn diagnostic(
    severity: Severity,
    line: &DomainKey,
    message: String,
    help: Option<String>,
) -> Diagnostic {
    let width = line.file.path.display().to_string().chars().count().max(1);
    Diagnostic { severity, message, position: Some(line.position.clone()), width, help }
}

/// Collects a warning that applies to several keys, so that it is reported once, at the first of
/// them.
#[derive(Default)]
struct GroupedWarning<'a> {
    first: Option<(&'a DomainKey, String)>,
    others: usize,
}

impl<'a> GroupedWarning<'a> {
    fn note(&mut self, line: &'a DomainKey, remark: Option<String>) {
        match (&self.first, remark) {
            (_, None) => {}
            (None, Some(remark)) => self.first = Some((line, remark)),
            (Some(_), Some(_)) => self.others += 1,
        }
    }

    fn warning(self, what: &str, help: Option<&str>) -> Option<Diagnostic> {
        let (line, remark) = self.first?;
        let others = match self.others {
            0 => String::new(),
            1 => format!(" ({what} 1 other key)"),
            n => format!(" ({what} {n} other keys)"),
        };
        let message = format!("{}: {remark}{others}", line.file.path.display());
        Some(diagnostic(Severity::Warning, line, message, help.map(str::to_owned)))
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::source::MemoryFiles;

    use super::*;

    fn loaded(text: &str) -> (SigningKeys, Vec<String>) {
        let files = MemoryFiles::default().with("config", text);
        let config = convoy_config::load(Path::new("config"), &files).config.expect("no errors");
        let (keys, said) = load(&config);
        (keys, said.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn an_inline_key_is_loaded_and_a_damaged_one_is_not_printed() {
        let key = Key::generate(Algorithm::Ed25519Sha256, 256).unwrap();
        let text = data_encoding::BASE64.encode(&key.to_pkcs8().unwrap());
        let (keys, said) = loaded(&format!(
            "domain-key-inline s1 x.example {text}\ndomain-key-inline s2 * {}\n",
            &text[..40]
        ));
        assert_eq!((keys.len(), said.len()), (1, 1), "{said:?}");
        assert_eq!(keys[Path::new("config:1")].public(), key.public());
        assert!(
            said[0].contains("damaged private key") && !said[0].contains(&text[..20]),
            "{said:?}"
        );
    }

    #[test]
    fn a_key_in_use_is_parsed_again_only_if_its_file_has_changed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = || {
            let (mut keys, _) = loaded(&format!("domain-key s, *, {}\n", file.path().display()));
            keys.remove(file.path()).unwrap()
        };
        let write_new_key = || {
            let key = Key::generate(Algorithm::Ed25519Sha256, 256).unwrap();
            std::fs::write(file.path(), &*key.to_pkcs8().unwrap()).unwrap();
            key.public()
        };
        write_new_key();
        let first = load();
        assert!(Arc::ptr_eq(&first, &load()));
        let replaced = write_new_key();
        assert_eq!(load().public(), replaced);
    }

    #[test]
    fn keys_are_loaded_and_problems_are_reported_at_their_directive() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        for (name, algorithm) in [("a", "rsa:1024"), ("b", "rsa:1024"), ("c", "rsa:2048")] {
            let bits = algorithm.strip_prefix("rsa:").unwrap();
            let made = std::process::Command::new("openssl")
                .args(["genrsa", "-out", &path(name), bits])
                .output();
            assert!(made.expect("this test needs the program openssl").status.success());
        }
        let (a, b, c, gone) = (path("a"), path("b"), path("c"), path("gone"));
        let text = format!(
            "domain-key s1,x.example,{a}\ndomain-key s2, *, {b}\n\
             <virtual-mta v1>\n domain-key s3,x.example,{c}\n domain-key s1,y.example,{a}\n\
             </virtual-mta>\n<domain-key-list l1>\n domain-key s4,x.example,{gone}\n\
             </domain-key-list>\n"
        );
        let (keys, said) = loaded(&text);
        assert_eq!(keys.len(), 3);
        assert_eq!(said.len(), 2, "{said:?}");
        let begins = format!("config:8:26: error: {gone}: No such file");
        assert!(said[0].starts_with(&begins), "{}", said[0]);
        let short =
            format!("config:1:25: warning: {a}: the RSA key has 1024 bits (likewise 1 other key)");
        assert!(said[1].starts_with(&short), "{}", said[1]);
    }
}
