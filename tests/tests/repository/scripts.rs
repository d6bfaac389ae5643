//! Tests of the scripts behind `make check-staged`, `make quick` and `make reuse-build`, in a small
//! repository.

use std::fs;
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use tempfile::TempDir;

/// A repository with the committed crates `one` and `one/inner`, and a directory for builds.
struct Repository {
    files: TempDir,
    build: TempDir,
}

impl Repository {
    fn new() -> Result<Self> {
        let repository = Self { files: TempDir::new()?, build: TempDir::new()? };
        repository.write("Cargo.toml", "[workspace]\nmembers = [\"one\", \"one/inner\"]\n")?;
        for (directory, name) in [("one", "one"), ("one/inner", "inner")] {
            let manifest = format!("[package]\nname = \"{name}\"\n[lib]\nname = \"lib{name}\"\n");
            repository.write(&format!("{directory}/Cargo.toml"), &manifest)?;
            repository.write(&format!("{directory}/src/lib.rs"), "")?;
        }
        repository.shell(
            "cargo generate-lockfile --offline && git init && git add . \
             && git -c user.name=test -c user.email=test@example.com commit -m first",
        )?;
        Ok(repository)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.files.path().join(file);
        path.parent().map(fs::create_dir_all).transpose()?;
        Ok(fs::write(path, text)?)
    }

    /// Runs a command, in which `$SCRIPTS` is the directory of the scripts.
    fn try_shell(&self, command: &str) -> Result<Output> {
        Ok(Command::new("sh")
            .args(["-c", command])
            .current_dir(self.files.path())
            .env("SCRIPTS", convoy_tests::package_directory())
            .env("CARGO_TARGET_DIR", self.build.path())
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .output()?)
    }

    fn shell(&self, command: &str) -> Result<String> {
        let output = self.try_shell(command)?;
        ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

#[test]
fn the_staged_tree_is_checked_without_the_other_files_of_the_clone() -> Result<()> {
    const CHECK: &str = r#""$SCRIPTS/check-staged.sh" "$CARGO_TARGET_DIR/staged" --offline"#;
    let repository = Repository::new()?;
    let lacks_the_module = || -> Result<()> {
        let output = repository.try_shell(CHECK)?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && said.contains("file not found for module"), "{said}");
        Ok(())
    };
    repository.write("one/src/lib.rs", "mod later;")?;
    repository.write("one/src/later.rs", "")?;
    repository.shell("git add one/src/lib.rs")?;
    lacks_the_module()?;

    repository.shell("git add one/src/later.rs")?;
    repository.write("one/src/later.rs", "this change is not staged")?;
    repository.shell(CHECK)?;

    repository.shell("git rm --cached --force one/src/later.rs")?;
    lacks_the_module()
}

#[test]
fn a_changed_file_selects_its_crate() -> Result<()> {
    const CHANGED: &str = r#""$SCRIPTS/changed-crates.sh" HEAD"#;
    let repository = Repository::new()?;
    assert_eq!(repository.shell(CHANGED)?, "");
    for (change, expected) in [
        ("echo >> one/inner/src/lib.rs", "rdeps(=inner)"),
        ("touch 'one/src/a b.rs' one/src/c.rs", "rdeps(=one)"),
        ("git mv one/inner/src/lib.rs one/moved.rs", "rdeps(=inner)|rdeps(=one)"),
        ("touch README.md", "package(=convoy-tests)"),
        ("echo >> Cargo.lock", "all()"),
    ] {
        repository.shell(&format!("git reset --hard && git clean -fd && {change}"))?;
        assert_eq!(repository.shell(CHANGED)?.trim_end(), expected, "{change}");
    }
    ensure!(!repository.try_shell(&format!("{CHANGED}-unknown"))?.status.success());
    Ok(())
}

#[test]
fn a_new_clone_compiles_only_the_crates_that_may_differ_from_the_last_build() -> Result<()> {
    const NOTE: &str = r#"note() { python3 "$SCRIPTS/source_times.py" $1 "$CARGO_TARGET_DIR"; }"#;
    let repository = Repository::new()?;
    for (before, in_clone, expected) in [
        ("true", "true", ""),
        ("true", "echo >> one/src/lib.rs", "one"),
        ("echo >> one/src/lib.rs && cargo build --offline", "true", "inner one"),
    ] {
        let clone = TempDir::new()?;
        let clone = clone.path().display();
        let built = repository.shell(&format!(
            "{NOTE}; touch one/src/lib.rs one/inner/src/lib.rs && cargo build --offline \
             && sleep 0.1 && note record && {before} && git clone . '{clone}' && cd '{clone}' \
             && {in_clone} && note restore && cargo build --offline --color never 2>&1"
        ))?;
        let compiled = built.lines().filter_map(|line| line.trim().strip_prefix("Compiling "));
        let mut names: Vec<_> = compiled.filter_map(|rest| rest.split(' ').next()).collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), expected, "{before}; {in_clone}");
    }
    Ok(())
}
