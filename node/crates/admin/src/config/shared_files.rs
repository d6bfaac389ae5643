//! Compares files on this machine with the shared configuration, which holds copies of its files.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use convoy_config::diagnostic::has_masked_secret;
use convoy_config::{Bundle, BundleError, Files, text};

/// Reads a shared configuration as `mtactl config push` does, and checks what a push checks before
/// the members see the configuration. Files that cannot be read are left out: loading the
/// configuration reports them, with their positions.
///
/// # Errors
///
/// Returns the reason for which a push would be refused.
pub fn check_push(main: &Path, files: &dyn Files) -> Result<(), String> {
    let root = main.parent().unwrap_or(main);
    let mut gathered = Gathered { root, files, texts: Vec::new(), names: HashSet::new(), bytes: 0 };
    gathered.add(Path::new(main.file_name().unwrap_or_default()));
    if gathered.texts.is_empty() {
        return Ok(());
    }
    let bundle = gathered.complete().map_err(|error| error.to_string())?;
    if bundle.is_blank() {
        return Err("the configuration is empty".to_owned());
    }
    match bundle.files().iter().find(|(_, text)| text.lines().any(has_masked_secret)) {
        Some((name, _)) => Err(format!("{name} has ******** instead of a secret")),
        None => Ok(()),
    }
}

/// Returns the files of a bundle that exist on this node with another content. Relative names are
/// looked up beside `own`, the node's own file.
#[must_use]
pub fn edited(bundle: &Bundle, own: &Path, files: &dyn Files) -> Vec<String> {
    let path = |name: &str| own.parent().unwrap_or(own).join(name);
    let local = |(name, pushed): &(String, String)| {
        let found = read(&path(name), files).ok().filter(|_| path(name) != own);
        (name.clone(), found.map_or_else(|| pushed.clone(), |(text, _)| text))
    };
    let mut local: Vec<_> = bundle.files().iter().map(local).collect();
    let is_shared_part = bundle.is_shared_part();
    if is_shared_part && let Ok(Ok(shared)) = Bundle::new(local.clone()).map(|b| b.shared_part()) {
        local = shared.into_files();
    }
    // Comments replace the node-local lines of a shared part, and name a file's version.
    let counts = |line: &&str| !(line.trim().is_empty() || line.trim_start().starts_with('#'));
    let differs = |((name, pushed), (_, local)): (&(String, String), &(String, String))| {
        let is_copy = pushed.lines().filter(counts).eq(local.lines().filter(counts));
        (!is_copy).then(|| path(name).display().to_string())
    };
    bundle.files().iter().zip(&local).filter_map(differs).collect()
}

/// The text of a regular file, and its size before decoding.
fn read(path: &Path, files: &dyn Files) -> io::Result<(String, usize)> {
    files.check_included(path)?;
    let bytes = files.read(path)?;
    Ok((text::decode(&bytes)?.into_owned(), bytes.len()))
}

/// The files of a configuration that have been read so far.
struct Gathered<'a> {
    /// The directory of the main file.
    root: &'a Path,
    files: &'a dyn Files,
    texts: Vec<(String, String)>,
    names: HashSet<String>,
    /// The size of the files before decoding.
    bytes: usize,
}

impl Gathered<'_> {
    fn add(&mut self, path: &Path) {
        let name = path.to_string_lossy();
        if self.bytes <= Bundle::MAX_BYTES
            && self.names.insert(name.to_string())
            && let Ok((text, bytes)) = read(&self.root.join(path), self.files)
        {
            self.bytes += bytes;
            self.texts.push((name.into_owned(), text));
        }
    }

    /// Adds the files that the configuration names, until none is missing.
    fn complete(mut self) -> Result<Bundle, BundleError> {
        let mut asked = Vec::new();
        loop {
            if self.bytes > Bundle::MAX_BYTES {
                return Err(BundleError::TooLarge);
            }
            let bundle = Bundle::new(self.texts.clone())?;
            let missing = bundle.missing(&asked);
            if missing.is_empty() {
                return Ok(bundle);
            }
            missing.iter().for_each(|name| self.add_matching(name));
            asked.extend(missing);
        }
    }

    fn add_matching(&mut self, name: &str) {
        if !name.contains(['*', '?', '[']) {
            return self.add(Path::new(name));
        }
        let literal = |c: char| if "*?[]".contains(c) { format!("[{c}]") } else { c.to_string() };
        let root: String = self.root.to_string_lossy().chars().map(literal).collect();
        for path in self.files.glob(&Path::new(&root).join(name)).unwrap_or_default() {
            let relative = path.strip_prefix(self.root).ok().filter(|_| !name.starts_with('/'));
            self.add(relative.unwrap_or(&path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use convoy_config::SystemFiles;

    use super::*;

    const MAIN: &str =
        "include d/*.conf\n<address-list gone>\n address-file gone\n</address-list>\n";

    #[test]
    fn the_limits_of_a_push_cover_every_named_file() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let check = || check_push(&dir.path().join("cluster.conf"), &SystemFiles);
        write("cluster.conf", "# nothing\n");
        assert!(check().unwrap_err().contains("empty"));
        write("cluster.conf", MAIN);
        write("gone", "ann@example.com\n");
        fs::create_dir(dir.path().join("d")).unwrap();
        assert_eq!(check(), Ok(()));
        write("d/0.conf", &"#".repeat(1 << 20));
        for n in 1..48 {
            fs::hard_link(dir.path().join("d/0.conf"), dir.path().join(format!("d/{n}.conf")))
                .unwrap();
        }
        assert!(check().unwrap_err().contains("48 MiB"));
    }

    #[test]
    fn a_local_file_that_differs_from_its_pushed_copy_is_found() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("own", "b\n"), ("same", "a\r\n"), ("gone", "a\nb\n")] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let pushed = ["own", "same", "gone", "absent"].map(|name| (name.into(), "a\n".into()));
        let found =
            edited(&Bundle::new(pushed.into()).unwrap(), &dir.path().join("own"), &SystemFiles);
        assert_eq!(found, [dir.path().join("gone").display().to_string()]);
    }

    #[test]
    fn node_local_lines_do_not_count_as_edits_of_a_shared_part() {
        let dir = tempfile::tempdir().unwrap();
        let more = "spool /s\npostmaster a@b.example\n";
        let files = [("own", "log-file l\ninclude more\n"), ("more", more)];
        let files = files.map(|(name, text)| (name.into(), text.into()));
        let pushed = Bundle::new(files.into()).unwrap().shared_part().unwrap();
        for (text, count) in [
            (format!("\n# Submission\nsmtp-listener 127.0.0.1:587\n{more}"), 0),
            (more.replace("spool /s\n", ""), 0),
            (more.replace("spool /s", "relay-domain c.example"), 1),
            (more.replace("a@b", "c@b"), 1),
        ] {
            fs::write(dir.path().join("more"), &text).unwrap();
            let found = edited(&pushed, &dir.path().join("own"), &SystemFiles);
            assert_eq!(found.len(), count, "{text}");
        }
    }
}
