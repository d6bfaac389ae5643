//! Sealed copies of the files that the shared configuration names, such as keys and certificates.
//!
//! The copy of `FILE` is the file `FILE.sealed` of the bundle, with the id of the sealing key and
//! the ciphertext. A node prefers its own file, so that it can be renewed or differ between nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use convoy_secret::seal::{Owner, SealingKeys};
use data_encoding::{BASE64, HEXLOWER};
use zeroize::Zeroizing;

use crate::bundle::{Bundle, BundleFiles};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::position::Text;
use crate::schema::directive::{ConfigPlacement, Kind, Scope, Support};
use crate::schema::table::{self, FILE_DIRECTIVES};
use crate::source::{Files, OpenedCopy, quoted};
use crate::syntax::lexer;
use crate::syntax::parser::{self, Item, Statement};

const SUFFIX: &str = ".sealed";

/// The file that a statement names for a node to read.
pub(crate) struct NamedFile {
    pub(crate) path: String,
    /// The arguments before and after it.
    around: [String; 2],
}

impl NamedFile {
    pub(crate) fn of(statement: &Statement, scope: Scope) -> Option<Self> {
        let row = table::resolved(table::row(statement.keyword.as_str(), scope)?, scope);
        if row.name == "domain-key" {
            let rest = statement.rest.as_str();
            let file = rest.splitn(3, ',').nth(2)?;
            let path = file.trim().trim_matches('"').to_owned();
            let around = [rest[..rest.len() - file.len()].to_owned(), String::new()];
            return (!path.starts_with('{')).then_some(Self { path, around });
        }
        let is_read =
            row.args.first().is_some_and(|it| (it.kind, it.label) == (Kind::Path, "FILE"))
                && row.support == Support::Active
                && row.home != ConfigPlacement::NodeLocal
                && !FILE_DIRECTIVES.contains(&row.name);
        let (token, after) = lexer::take_token(&statement.rest).ok()?.filter(|_| is_read)?;
        let around = [String::new(), format!(" {}", after.as_str())];
        (!token.value.is_empty()).then_some(Self { path: token.value, around })
    }

    /// The statement's arguments with another path.
    pub(crate) fn with_path(&self, path: &str) -> String {
        let [before, after] = &self.around;
        format!("{before}{}{}", quoted(path.as_ref()), after.trim_end())
    }
}

fn for_each_named(items: &mut [Item], scope: Scope, visit: &mut dyn FnMut(NamedFile, &mut Text)) {
    for item in items {
        match item {
            Item::Section(it) => for_each_named(&mut it.body, it.scope, visit),
            Item::Statement(it) => {
                NamedFile::of(it, scope).into_iter().for_each(|file| visit(file, &mut it.rest));
            }
        }
    }
}

fn read(files: &dyn Files, path: &str) -> Option<Zeroizing<Vec<u8>>> {
    let path = Path::new(path);
    files.check_included(path).and_then(|()| files.read(path)).ok().map(Zeroizing::new)
}

fn open(keys: &SealingKeys, name: &str, copy: &str) -> Result<Zeroizing<Vec<u8>>, String> {
    let (id, text) = copy.trim().split_once(' ').unwrap_or_default();
    let sealed = BASE64.decode(text.as_bytes()).unwrap_or_default();
    keys.open(id, Owner { tenant: "", name }, &sealed).map_err(|error| error.to_string())
}

/// Returns `old` if it is a current copy of `content`, so that an unchanged push changes nothing.
fn seal(keys: &SealingKeys, name: &str, content: &[u8], old: Option<&str>) -> Option<String> {
    let (id, sealed) = keys.seal(Owner { tenant: "", name }, content).ok()?;
    let is_current =
        |it: &&str| it.starts_with(&id) && open(keys, name, it).is_ok_and(|it| *it == content);
    let new = || format!("{id} {}\n", BASE64.encode(&sealed));
    Some(old.filter(is_current).map_or_else(new, str::to_owned))
}

impl Bundle {
    /// Whether the file of this name is a sealed copy.
    #[must_use]
    pub fn is_copy(name: &str) -> bool {
        name.ends_with(SUFFIX)
    }

    fn copies(&self) -> HashMap<&str, &str> {
        let all = self.files().iter();
        all.filter_map(|(name, text)| Some((name.strip_suffix(SUFFIX)?, &**text))).collect()
    }

    /// The files that directives name, other than those that are part of the configuration's text.
    #[must_use]
    pub fn named_files(&self) -> BTreeSet<String> {
        let (files, mut names) = (BundleFiles::new(self, Path::new("")), BTreeSet::new());
        let mut items = parser::parse(&files.main(), &files, &mut Diagnostics::default());
        for_each_named(&mut items, Scope::Global, &mut |file, _| _ = names.insert(file.path));
        names
    }

    /// Adds a sealed copy of each named file. Its content is the one in `files`, or else a file of
    /// that name in this bundle, or else the copy in `previous`. Also returns the names for which
    /// neither of the first two exists.
    ///
    /// Nothing is added without a sealing key, or if the bundle would exceed its limits.
    #[must_use]
    pub fn with_copies(
        &self,
        previous: &Self,
        keys: &SealingKeys,
        files: &dyn Files,
    ) -> (Self, Vec<String>) {
        let (named, old) = (self.named_files(), previous.copies());
        let (given, mut all): (Vec<_>, Vec<_>) =
            self.files().iter().cloned().partition(|(name, _)| named.contains(name));
        all.retain(|(name, _)| !Self::is_copy(name));
        let plain = Self::new(all.clone()).unwrap_or_else(|_| self.clone());
        let (mut given, mut absent) = (BTreeMap::from_iter(given), Vec::new());
        for name in &named {
            let old = old.get(&**name).copied();
            let sent = given.remove(name).map(|text| Zeroizing::new(text.into_bytes()));
            let content = read(files, name).or(sent);
            absent.extend((content.is_none() && keys.ids().next().is_some()).then(|| name.clone()));
            let content = content.or_else(|| open(keys, name, old?).ok());
            let copy = content.and_then(|it| seal(keys, name, &it, old));
            let copy = copy.or_else(|| old.map(str::to_owned));
            all.extend(copy.map(|text| (format!("{name}{SUFFIX}"), text)));
        }
        (Self::new(all).unwrap_or(plain), absent)
    }
}

/// Makes the `shared` statements name the copies of those files that this node cannot read. `own`
/// has the node's `sealing-key-file`.
pub(crate) fn substitute(
    (own, files): (&[Item], &dyn Files),
    (shared, bundle): (&mut [Item], &Bundle),
    diagnostics: &mut Diagnostics,
) -> Vec<OpenedCopy> {
    let (copies, mut opened) = (bundle.copies(), Vec::new());
    let key_file = own.iter().rev().find_map(|item| match item {
        Item::Statement(it) if it.keyword.as_str().eq_ignore_ascii_case("sealing-key-file") => {
            Some(lexer::take_token(&it.rest).ok()??.0.value)
        }
        _ => None,
    });
    let keys = key_file.and_then(|path| SealingKeys::parse(&read(files, &path)?).ok());
    let keys = keys.unwrap_or_default();
    for_each_named(shared, Scope::Global, &mut |file, rest| {
        let name = &*file.path;
        let Some(copy) = copies.get(name).filter(|_| read(files, name).is_none()) else { return };
        match open(&keys, name, copy) {
            Ok(content) => {
                let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, copy.as_bytes());
                let path = format!("{name}{SUFFIX}@{}", HEXLOWER.encode(&digest.as_ref()[..6]));
                opened.push(OpenedCopy::new(&path, content));
                *rest = rest.replaced(&file.with_path(&path));
            }
            Err(why) => {
                let message = format!("the cluster's copy of {name} cannot be opened: {why}");
                let help = "give this node the sealing-key-file of the others";
                diagnostics.push(Diagnostic::error(rest, message).with_help(help));
            }
        }
    });
    opened
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::{MemoryFiles, SystemFiles, read_text};

    const MAIN: &str = "domain-key s1, a.example, /absent/dkim\n<domain *>\n\
                        smtp-tls-ca-file \"/absent/c a\"\n</domain>\n";

    fn bundle(files: &[(&str, &str)]) -> Bundle {
        Bundle::new(files.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect())
            .unwrap()
    }

    fn keys(text: &str) -> SealingKeys {
        SealingKeys::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_node_without_a_file_reads_the_sealed_copy_while_its_configuration_lasts() {
        let (key, directory) = ("1".repeat(64), tempfile::tempdir().unwrap());
        let files = MemoryFiles::default().with("/absent/dkim", "top secret");
        let pushed = bundle(&[("main", MAIN), ("/absent/c a", "sent along")]);
        let (sealed, absent) = pushed.with_copies(&Bundle::default(), &keys(&key), &files);
        assert!(absent.is_empty() && sealed.files().len() == 3, "{sealed:?}");
        assert!(
            sealed.files().iter().all(|it| !it.1.contains("secret") && !it.1.contains("along"))
        );

        let (own, key_file) = (directory.path().join("own"), directory.path().join("key"));
        std::fs::write(&own, format!("sealing-key-file {}", key_file.display())).unwrap();
        let refused = crate::load_with(&own, &SystemFiles, &sealed, Some(1));
        assert!(refused.diagnostics.iter().any(|it| it.message.contains("cannot be opened")));
        std::fs::write(key_file, key).unwrap();
        let config = crate::load_with(&own, &SystemFiles, &sealed, Some(1)).config.unwrap();
        let dkim = config.domain_keys.all().next().unwrap().file.path.clone();
        assert_eq!(read_text(&dkim, 99).unwrap(), "top secret");
        assert_eq!(read_text(&config.file_positions[1].path, 99).unwrap(), "sent along");
        drop(config);
        assert!(read_text(&dkim, 99).is_err());
    }

    #[test]
    fn a_copy_changes_only_with_its_file_or_the_sealing_key() {
        let (old, new) = ("1".repeat(64), format!("{}\n{}", "2".repeat(64), "1".repeat(64)));
        let push = |previous: &Bundle, key: &str, content: Option<&str>| {
            let files = content
                .iter()
                .fold(MemoryFiles::default(), |all, it| all.with("/absent/dkim", *it));
            bundle(&[("main", MAIN)]).with_copies(previous, &keys(key), &files).0
        };
        let first = push(&Bundle::default(), &old, Some("a"));
        assert_eq!(push(&first, &old, Some("a")), first);
        assert_eq!(push(&first, &old, None), first);
        assert_ne!(push(&first, &old, Some("b")), first);
        let resealed = push(&first, &new, None);
        let copy = resealed.copies()["/absent/dkim"];
        assert_eq!(*open(&keys(&new[..64]), "/absent/dkim", copy).unwrap(), b"a");
    }
}
