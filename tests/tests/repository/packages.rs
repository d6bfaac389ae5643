//! Tests of `deploy/release`, which package the debug programs. `tutorial.rs` installs and runs the
//! Debian package.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::program;
use convoy_tests::programs::{run, tools, try_run};
use regex::bytes::Regex;
use serde_json::Value;
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Validates the file in its argument against the CycloneDX schema.
const VALIDATOR: &str = "
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(sys.argv[1]).read()))
";

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn repository() -> PathBuf {
    convoy_tests::package_directory().join("..")
}

fn script(name: &str) -> String {
    text(&repository().join("deploy/release").join(name))
}

/// Runs a shell command in `directory`.
async fn shell(directory: &Path, command: &str) -> Result<String> {
    run("env", &["--chdir", &text(directory), "sh", "-ec", command]).await
}

fn ensure_has(text: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(text.contains(part), "`{part}` is missing from:\n{text}");
    }
    Ok(())
}

/// Checks that the programs in `bin` run and are stripped, and that gdb finds a source line.
async fn check_symbols(root: &Path, bin: &str) -> Result<()> {
    for name in ["mtad", "mtactl"] {
        let sections = shell(root, &format!("readelf --sections --wide {bin}/{name}")).await?;
        ensure!(!sections.contains(".symtab") && !sections.contains(".debug_info"), "{sections}");
        ensure_has(&shell(root, &format!("{bin}/{name} --version")).await?, &[VERSION])?;
    }
    let symbols = run("nm", &["--demangle", "--no-sort", &text(&program("mtactl"))]).await?;
    let main = symbols.lines().find(|line| line.ends_with(" mtactl::main"));
    let (address, _) = main.and_then(|line| line.split_once(' ')).context("no main function")?;
    let gdb = format!(
        "gdb -batch -nx -iex \"set debug-file-directory $PWD/usr/lib/debug\" \
         -ex 'info line *0x{address}' {bin}/mtactl"
    );
    ensure_has(&shell(root, &gdb).await?, &["of \"ctl/src/main.rs\""])
}

async fn check_rpm(directory: &Path) -> Result<()> {
    let rpm = "rpm --root $PWD/rpm";
    // An empty root has neither the dependencies nor a shell for the scripts.
    shell(directory, &format!("{rpm} --install --nodeps --noscripts out/*.rpm")).await?;
    let query = async |option| shell(directory, &format!("{rpm} --query {option} convoy")).await;
    let requires = ["libc.so.6(GLIBC_", "libstdc++.so.6", "ca-certificates", "tzdata", "useradd"];
    ensure_has(&query("--requires").await?, &requires)?;
    ensure_has(&query("--scripts").await?, &["useradd --system", "try-restart mtad"])?;
    let format = "--queryformat '[%{FILENAMES} %{FILEGROUPNAME} %{FILEFLAGS:fflags}\\n]'";
    let files = ["/etc/convoy/config convoy cn\n", "/usr/lib/systemd/system/mtad.service root"];
    ensure_has(&query(format).await?, &files)?;
    ensure_has(&query("--list").await?, &["mtad-addresses.service", "aws-move-addresses"])?;
    check_symbols(&directory.join("rpm"), "usr/bin").await
}

/// Only the address service may change addresses, and an installation does not enable it.
async fn check_address_service(directory: &Path) -> Result<()> {
    for units in ["tar/share/convoy", "$(dirname $(find deb -name mtad.service))"] {
        for (unit, expected) in
            [("mtad", "CAP_NET_BIND_SERVICE"), ("mtad-addresses", "CAP_NET_ADMIN CAP_NET_RAW")]
        {
            let found =
                shell(directory, &format!("grep '^[^#]*CAP_' {units}/{unit}.service")).await?;
            let lines = format!("AmbientCapabilities={expected}\nCapabilityBoundingSet={expected}");
            ensure!(found.trim() == lines, "{found}");
        }
    }
    for prefix in ["tar", "deb/usr"] {
        shell(directory, &format!("test -x {prefix}/share/convoy/aws-move-addresses")).await?;
    }
    let postinst = shell(directory, "dpkg-deb --info out/convoy_*.deb postinst").await?;
    // debhelper writes this test only for a unit that a first installation leaves disabled.
    ensure_has(&postinst, &["debian-installed 'mtad-addresses.service'"])
}

/// Every format has the pages that the alerts name, under those names and uncompressed.
fn check_runbooks(directory: &Path) -> Result<()> {
    let root = repository();
    let alerts = std::fs::read_to_string(root.join("deploy/prometheus/alerts.yaml"))?;
    let pages: BTreeSet<&str> =
        alerts.lines().filter_map(|line| line.trim().strip_prefix("runbook: ")).collect();
    ensure!(pages.contains("docs/runbooks/node-down.md"), "the alerts name only {pages:?}");
    // debhelper would rename the changelog, to which the manual links.
    for page in pages.into_iter().chain(["CHANGELOG.md"]) {
        let source = std::fs::read(root.join(page))?;
        for prefix in ["deb/usr", "rpm/usr", "tar"] {
            let file = directory.join(prefix).join("share/doc/convoy").join(page);
            let installed = std::fs::read(&file).with_context(|| text(&file))?;
            ensure!(installed == source, "{} differs from its source", text(&file));
        }
    }
    Ok(())
}

/// `prefix` has the schemas and examples unchanged, and all of them that the manual names.
async fn check_examples(prefix: &Path) -> Result<()> {
    let (root, share) = (repository(), prefix.join("share/convoy"));
    for (source, installed) in [
        ("proto/convoy", "proto/convoy"),
        ("deploy/prometheus", "prometheus"),
        ("deploy/haproxy", "haproxy"),
    ] {
        let [source, installed] = [root.join(source), share.join(installed)].map(|it| text(&it));
        run("diff", &["--recursive", "--brief", &source, &installed]).await?;
    }
    shell(&share, "protoc -I proto --descriptor_set_out=/dev/null proto/convoy/*.proto").await?;
    let search = r"grep -rhoE '/usr/share/convoy/(proto|prometheus|haproxy)[a-z_/.]*\b' docs";
    for path in shell(&root, search).await?.lines() {
        let installed = prefix.join(path.trim_start_matches("/usr/"));
        ensure!(installed.exists(), "the manual names {path}, but {installed:?} does not exist");
    }
    Ok(())
}

/// Runs the commands of the installation page in `out`, whose parent has the keys.
async fn check_signature(out: &Path) -> Result<()> {
    let page = convoy_tests::package_directory().join("../deploy/systemd/README.md");
    let page = std::fs::read_to_string(page)?;
    let (_, section) = page.split_once("## Verify a release").context("no section")?;
    let commands = section.split("```").nth(1).context("no commands")?;
    for (preparation, is_accepted) in [
        ("cp ../other.pub release.pub", false),
        ("cp ../key.pub release.pub", true),
        ("sed -i 1d SHA256SUMS", false),
    ] {
        shell(out, preparation).await?;
        let result = shell(out, commands).await;
        ensure!(result.is_ok() == is_accepted, "{preparation}: {result:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_release_has_packages_symbols_and_signed_checksums() -> Result<()> {
    let temporary = TempDir::new()?;
    let directory = temporary.path();
    let (programs, out) = (text(&program("")), directory.join("out"));
    shell(directory, "for key in key other; do ssh-keygen -q -t ed25519 -N '' -f $key; done")
        .await?;
    let key = format!("RELEASE_KEY={}", text(&directory.join("key")));
    run("env", &["RELEASE_QUICK=1", &key, &script("build"), &programs, &text(&out)]).await?;

    let checked = shell(&out, "sha256sum --check SHA256SUMS").await?;
    ensure!(checked.lines().count() == 7 && std::fs::read_dir(&out)?.count() == 9, "{checked}");
    let (success, output) = try_run(&script("build"), &[&programs, &text(&out)]).await?;
    ensure!(!success && output.contains("is not empty"), "{output}");

    shell(directory, "for file in out/*.deb; do dpkg-deb --extract $file deb; done").await?;
    check_symbols(&directory.join("deb"), "usr/bin").await?;
    let unpack = "mkdir tar; for file in out/*.tar.gz; do tar -xf $file -C tar --strip=1; done";
    shell(directory, unpack).await?;
    check_symbols(&directory.join("tar"), "bin").await?;
    ensure!(directory.join("tar/share/convoy/mtad.service").exists());
    check_address_service(directory).await?;
    check_rpm(directory).await?;
    check_runbooks(directory)?;
    for prefix in ["deb/usr", "rpm/usr", "tar"] {
        check_examples(&directory.join(prefix)).await?;
    }
    check_signature(&out).await
}

/// Runs `make` in the repository, without the options of a `make` that has started the tests.
async fn make(arguments: &[&str]) -> Result<String> {
    let root = text(&repository());
    run("env", &[&["--unset=MAKEFLAGS", "make", "--directory", &root], arguments].concat()).await
}

#[tokio::test]
async fn make_install_copies_the_programs_schemas_and_examples() -> Result<()> {
    let directory = TempDir::new()?;
    let (stage, root) = (text(&directory.path().join("stage")), directory.path().join("root"));
    run("env", &["RELEASE_QUICK=1", &script("stage"), &text(&program("")), &stage]).await?;
    let (stage, root_option) = (format!("STAGE={stage}"), format!("DESTDIR={}", text(&root)));
    make(&["--assume-old=stage", "install", "PREFIX=/usr", &stage, &root_option]).await?;
    ensure_has(&shell(&root, "usr/bin/mtad --version").await?, &[VERSION])?;
    check_examples(&root.join("usr")).await
}

#[tokio::test]
async fn only_the_shipped_programs_are_built_for_an_installation() -> Result<()> {
    for target in ["install", "package", "release"] {
        let commands = make(&["--dry-run", target]).await?;
        let builds = commands.lines().filter_map(|line| line.split_once("deploy/profile/build "));
        let options: Vec<&str> = builds.map(|(_, options)| options).collect();
        // The PGO profile fits only the features of the whole workspace.
        ensure!(options == ["--workspace --bin mtad --bin mtactl"], "{target}:\n{commands}");
    }
    Ok(())
}

/// The debug build of `mtad` is larger than the limit.
#[tokio::test]
async fn a_program_above_the_size_limit_is_not_released() -> Result<()> {
    let directory = TempDir::new()?;
    let arguments = [text(&program("")), text(directory.path())];
    let (success, output) = try_run(&script("build"), &[&arguments[0], &arguments[1]]).await?;
    ensure!(!success && output.contains("mtad is larger than the limit"), "{output}");
    ensure!(std::fs::read_dir(directory.path())?.count() == 0);
    Ok(())
}

/// The references of the components that `start` depends on, directly or indirectly.
fn reachable(sbom: &Value, start: &str) -> Result<BTreeSet<String>> {
    let entries = sbom["dependencies"].as_array().context("no dependencies")?;
    let (mut found, mut open) = (BTreeSet::new(), vec![start]);
    while let Some(next) = open.pop() {
        if found.insert(next.to_owned()) {
            let entry = entries.iter().find(|entry| entry["ref"] == next);
            let below = entry.and_then(|entry| entry["dependsOn"].as_array());
            open.extend(below.context(next.to_owned())?.iter().filter_map(Value::as_str));
        }
    }
    Ok(found)
}

/// The crates, as `NAME@VERSION`, whose source files a program names in its panic messages.
fn crates_named_in(program: PathBuf) -> Result<BTreeSet<String>> {
    let source = Regex::new(r"(?-u)/registry/src/[^/\x00]+/([\w-]+?)-(\d+\.\d+\.[\w.+-]+)/src/")?;
    let bytes = std::fs::read(program)?;
    let name = |found: regex::bytes::Captures<'_>| {
        String::from_utf8_lossy(&[&found[1], b"@", &found[2]].concat()).into_owned()
    };
    Ok(source.captures_iter(&bytes).map(name).collect())
}

#[tokio::test]
async fn the_bill_of_materials_is_valid_and_lists_what_is_linked() -> Result<()> {
    let directory = TempDir::new()?;
    let file = directory.path().join("sbom.json");
    run("sh", &["-c", "\"$0\" > \"$1\"", &script("sbom"), &text(&file)]).await?;
    run(&text(&tools().join("cyclonedx/bin/python")), &["-c", VALIDATOR, &text(&file)]).await?;
    let json = std::fs::read_to_string(file)?;
    for local in ["file:", "file%3A", "/tmp/", "registry+", "repository_url"] {
        ensure!(!json.contains(local), "the bill of materials has `{local}`");
    }

    let sbom: Value = serde_json::from_str(&json)?;
    let components = sbom["components"].as_array().context("no components")?;
    let mut listed: BTreeSet<_> =
        components.iter().filter_map(|one| one["bom-ref"].as_str().map(str::to_owned)).collect();
    listed.insert(format!("convoy@{VERSION}"));
    ensure!(listed == reachable(&sbom, &format!("convoy@{VERSION}"))?);
    let has = |name: &str| components.iter().any(|component| component["name"] == name);
    for library in ["RocksDB", "LZ4", "Zstandard", "jemalloc", "AWS-LC", "uPlot"] {
        ensure!(has(library), "{library} is missing");
    }
    for tool in ["bindgen", "cc", "serde_derive", "proptest", "convoy-tests", "windows-sys"] {
        ensure!(!has(tool), "{tool} is not linked");
    }
    for name in ["mtad", "mtactl"] {
        let listed = reachable(&sbom, &format!("{name}@{VERSION}"))?;
        let named = crates_named_in(program(name))?;
        ensure!(named.len() > 20, "only {named:?} were found in {name}");
        let missing: Vec<_> = named.difference(&listed).collect();
        ensure!(missing.is_empty(), "{name} also contains {missing:?}");
    }
    Ok(())
}
