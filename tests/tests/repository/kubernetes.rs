//! Tests of the Helm chart and the Kustomize files, without a Kubernetes cluster. The names of the
//! tests that need Helm begin with `helm_`.

mod listeners;
mod majority;
mod options;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use convoy_config::Config;
use convoy_tests::certificates::TestCa;
use convoy_tests::node::{Node, program};
use convoy_tests::programs::{free_port, run, tools, try_run};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

/// The oldest and the newest Kubernetes version that the validator has schemas for.
const VERSIONS: [&str; 2] = ["1.25", "1.37"];

fn repository(path: &str) -> String {
    text(&convoy_tests::package_directory().join("..").join(path))
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

async fn helm(command: &[&str], options: &[&str]) -> Result<String> {
    helm_on(&repository("deploy/helm/convoy"), command, options).await
}

/// Runs a command of the Helm that `make test-external` installed, or else of the one on the `PATH`.
async fn helm_on(chart: &str, command: &[&str], options: &[&str]) -> Result<String> {
    let installed = Some(tools().join("bin/helm")).filter(|path| path.exists());
    let output = Command::new(installed.unwrap_or_else(|| PathBuf::from("helm")))
        .args(command)
        .args([chart, "--namespace", "mail"])
        .args(options)
        .env("KUBECONFIG", "/dev/null")
        .stdin(Stdio::null())
        .output()
        .await
        .context("cannot run helm: install it, or micromamba for `make test-external`")?;
    let [said, errors] = [output.stdout, output.stderr].map(String::from_utf8);
    let (said, errors) = (said?, errors?);
    ensure!(output.status.success(), "{said}{errors}");
    Ok(said)
}

/// The notes that Helm prints after an installation. `helm template` omits them, so a copy of the
/// chart gets a template that includes them.
async fn notes(options: &[&str]) -> Result<String> {
    let directory = TempDir::new()?;
    let chart = text(&directory.path().join("convoy"));
    run("cp", &["-R", &repository("deploy/helm/convoy"), &chart]).await?;
    let template = r#"notes: {{ include "convoy/templates/NOTES.txt" . | quote }}"#;
    std::fs::write(format!("{chart}/templates/notes.yaml"), template)?;
    helm_on(&chart, &["template", "convoy", "--show-only", "templates/notes.yaml"], options).await
}

/// Kubernetes objects, with a directory that holds their YAML.
struct Objects {
    all: Vec<Value>,
    directory: TempDir,
}

impl Objects {
    async fn parse(yaml: &str) -> Result<Self> {
        let directory = TempDir::new()?;
        let path = directory.path().join("objects.yaml");
        std::fs::write(&path, yaml)?;
        let script = "import json, sys, yaml\n\
            print(json.dumps([o for o in yaml.safe_load_all(open(sys.argv[1], 'rb')) if o]))";
        let json = run("/usr/bin/python3", &["-c", script, &text(&path)]).await?;
        Ok(Self { all: serde_json::from_str(&json)?, directory })
    }

    async fn of_chart(release: &str, options: &[&str]) -> Result<Self> {
        Self::parse(&helm(&["template", release], options).await?).await
    }

    async fn of_kustomize() -> Result<Self> {
        let read = |name: &str| std::fs::read_to_string(repository("deploy/kubernetes/") + name);
        let kustomization = Self::parse(&read("kustomization.yaml")?).await?;
        let names = kustomization.all[0]["resources"].as_array().context("no resources")?;
        let files: Result<Vec<_>, _> = names.iter().filter_map(Value::as_str).map(read).collect();
        Self::parse(&files?.join("\n---\n")).await
    }

    fn at(&self, name: &str) -> String {
        text(&self.directory.path().join(name))
    }

    /// The value at a JSON pointer, in the first object of this kind that has it.
    fn get(&self, kind: &str, pointer: &str) -> Result<&Value> {
        let mut objects = self.all.iter().filter(|object| object["kind"] == kind);
        objects.find_map(|object| object.pointer(pointer)).context(format!("no {kind}{pointer}"))
    }

    fn string(&self, kind: &str, pointer: &str) -> Result<&str> {
        self.get(kind, pointer)?.as_str().context("not a string")
    }

    fn node_config(&self) -> Result<&str> {
        self.string("StatefulSet", "/spec/template/metadata/annotations/convoy~1config")
    }

    fn shared_config(&self) -> Result<&str> {
        self.string("Secret", "/stringData/cluster.conf")
    }

    /// The kind and the name of each object.
    fn names(&self) -> BTreeSet<(&str, &str)> {
        fn name(object: &Value) -> Option<(&str, &str)> {
            object["kind"].as_str().zip(object["metadata"]["name"].as_str())
        }
        self.all.iter().filter_map(name).collect()
    }

    async fn validate(&self) -> Result<()> {
        let validator = text(&tools().join("kubernetes-validate/bin/kubernetes-validate"));
        let ([oldest, newest], file) = (VERSIONS, self.at("objects.yaml"));
        let said = run(&validator, &["--strict", "-k", oldest, "-k", newest, &file]).await?;
        // The validator only warns about a kind that it has no schema for.
        let passed = said.lines().filter(|line| line.contains(" passed for resource ")).count();
        ensure!(passed > 0 && passed == VERSIONS.len() * self.all.len(), "{said}");
        Ok(())
    }

    /// Runs `mtad --check-config` with the files that the chart would mount from Secrets.
    async fn check_config(&self) -> Result<()> {
        let identity = TestCa::new("test")?.issue(&["mail.example.com"])?;
        let node = self.node_config()?.replace("@HOST@", "convoy-0.convoy.mail.svc.cluster.local");
        let node = node.replace("/secrets/tls/", &self.at(""));
        let node = node.replace("/secrets/sealing/", &self.at(""));
        let spool = |config: &str| config.replace("/var/lib/convoy", &self.at("spool"));
        std::fs::create_dir_all(self.at("spool"))?;
        for (name, content) in [
            ("node.conf", spool(&node).replace("/run/convoy/", &self.at(""))),
            ("cluster.conf", spool(self.shared_config()?)),
            ("tls.crt", identity.certificate_pem),
            ("tls.key", identity.key_pem),
            ("sealing.key", "0123456789abcdef".repeat(4)),
        ] {
            std::fs::write(self.at(name), content)?;
            std::fs::set_permissions(self.at(name), std::fs::Permissions::from_mode(0o440))?;
        }
        let (node, shared) = (self.at("node.conf"), self.at("cluster.conf"));
        // A node starts with only its own file, before it receives the shared configuration.
        for files in [&[&*node, "--shared", &shared][..], &[&*node]] {
            let said = run(&text(&program("mtad")), &[&["--check-config"], files].concat()).await?;
            let mut warnings = said.lines().filter(|line| line.contains("warning: "));
            ensure!(warnings.all(|line| line.contains("no log-file")), "{said}");
        }
        Ok(())
    }
}

#[tokio::test]
async fn the_kustomize_files_match_the_kubernetes_schemas() -> Result<()> {
    Objects::of_kustomize().await?.validate().await?;
    let misspelled = "apiVersion: v1\nkind: Service\nmetadata: {name: a}\nspec: {port: 25}\n";
    ensure!(Objects::parse(misspelled).await?.validate().await.is_err());
    Ok(())
}

#[tokio::test]
async fn helm_renders_valid_objects_and_configurations() -> Result<()> {
    let [production, trial] =
        ["production", "trial"].map(|name| repository(&format!("tests/helm/{name}.yaml")));
    let providers = format!("config.extraShared={}", repository("deploy/sample/providers"));
    let trial = ["--values", &trial, "--set-file", &providers];
    for options in [&[][..], &["--values", &production], &trial] {
        helm(&["lint", "--strict"], options).await?;
        let objects = Objects::of_chart("convoy", options).await?;
        objects.validate().await.with_context(|| format!("{options:?}"))?;
        objects.check_config().await.with_context(|| format!("{options:?}"))?;
    }
    Ok(())
}

#[tokio::test]
async fn helm_refuses_wrong_values() -> Result<()> {
    for (value, named) in [
        ("replica=5", "replica"),
        ("replicas=0", "replicas"),
        ("config.relayNetworks={0.0.0.0/0}", "relayNetworks"),
        ("config.hostName=a b", "hostName"),
        ("service.type=LoadBalancer", "type"),
        ("storage.size=50GB", "size"),
        ("service.ipFamilyPolicy=IPv6", "ipFamilyPolicy"),
    ] {
        let refusal =
            helm(&["template", "convoy"], &["--set", value]).await.err().context(value)?;
        let refusal = refusal.to_string();
        ensure!(refusal.contains("schema") && refusal.contains(named), "{value}: {refusal}");
    }
    Ok(())
}

#[tokio::test]
async fn helm_lets_only_listed_networks_relay_and_only_through_the_internal_service() -> Result<()>
{
    let external = "externalService.enabled=true,config.relayNetworks={10.244.0.0/16}";
    let internal = ["10.244.0.7 0.0.0.0:2525", "10.244.0.7 [::]:2525"];
    for (options, expected) in [(&[][..], &[][..]), (&["--set", external], &internal)] {
        let objects = Objects::of_chart("convoy", options).await?;
        let whole = format!("{}{}", objects.node_config()?, objects.shared_config()?);
        let config = Config::from_text(&whole.replace("@HOST@", "pod.example"));
        let config = config.ok().context(whole)?;
        let mut relaying = Vec::new();
        for listener in &config.listeners {
            for client in ["10.244.0.7", "10.1.0.7", "192.0.2.7", "127.0.0.1", "2001:db8::7"] {
                let source = config.source(client.parse()?, listener.source.as_deref(), None);
                let pair = format!("{client} {}", listener.address);
                relaying.extend(source.always_allow_relaying.then_some(pair));
            }
        }
        assert_eq!(relaying, expected);
    }
    let objects = Objects::of_chart("convoy", &["--set", external]).await?;
    let exposed = objects.all.iter().find(|object| object["spec"]["type"] == "LoadBalancer");
    let target = &exposed.context("no load balancer")?["spec"]["ports"][0]["targetPort"];
    let ports = objects.get("StatefulSet", "/spec/template/spec/containers/0/ports")?;
    let port = json!({"name": target, "containerPort": 2527});
    ensure!(ports.as_array().is_some_and(|ports| ports.contains(&port)), "{ports}");
    Ok(())
}

#[tokio::test]
async fn helm_gives_each_smtp_port_one_listener_for_each_family() -> Result<()> {
    let external = "externalService.enabled=true,externalService.trustedProxies={10.0.0.0/24}";
    let own = "config.extraNode=smtp-listener ::/0:2525 source=own";
    for (options, source) in [(&[][..], ""), (&["--set", own], "own")] {
        let objects =
            Objects::of_chart("convoy", &[&["--set", external], options].concat()).await?;
        let node = objects.node_config()?.replace("@HOST@", "pod.example");
        let whole = format!("{node}{}<source own>\n</source>\n", objects.shared_config()?);
        let config = Config::from_text(&whole).ok().context(whole)?;
        let listeners = config.listeners.iter().map(|listener| {
            let source = listener.source.as_deref().unwrap_or_default();
            (listener.address.to_string(), source, listener.proxies.is_some())
        });
        let expected = [
            ("0.0.0.0:2525".to_owned(), "", false),
            ("[::]:2525".to_owned(), source, false),
            ("0.0.0.0:2527".to_owned(), "external", true),
            ("[::]:2527".to_owned(), "external", true),
        ];
        assert_eq!(listeners.collect::<BTreeSet<_>>(), BTreeSet::from(expected));
    }
    Ok(())
}

/// A second family would move clients to addresses that `config.relayNetworks` may not list.
#[tokio::test]
async fn helm_makes_services_dual_stack_only_on_request() -> Result<()> {
    let production = repository("tests/helm/production.yaml");
    for (options, expected) in [
        (["--set", "externalService.enabled=true"], json!([null, null, null])),
        (["--values", &production], json!([null, "PreferDualStack", "RequireDualStack"])),
    ] {
        let objects = Objects::of_chart("convoy", &options).await?;
        let services = objects.all.iter().filter(|object| object["kind"] == "Service");
        let policies = services.map(|service| service["spec"]["ipFamilyPolicy"].clone());
        assert_eq!(policies.collect::<Value>(), expected);
    }
    Ok(())
}

#[tokio::test]
async fn helm_runs_the_jobs_on_the_image_of_the_nodes_unless_another_is_set() -> Result<()> {
    let (nodes, other) = ("example.org/convoy:7", "example.org/kubectl:1");
    let former_default = "docker.io/alpine/kubectl:1.32.4";
    for (value, expected, warns) in
        [("", nodes, false), (former_default, nodes, true), (other, other, false)]
    {
        let set =
            format!("image.repository=example.org/convoy,image.tag=7,bootstrap.image={value}");
        let options = ["--set-string", &set];
        let objects = Objects::of_chart("convoy", &options).await?;
        let image = "/spec/template/spec/containers/0/image";
        assert_eq!(objects.string("StatefulSet", image)?, nodes);
        assert_eq!(objects.string("Job", image)?, expected);
        assert_eq!(objects.string("CronJob", &format!("/spec/jobTemplate{image}"))?, expected);
        let notes = notes(&options).await?;
        ensure!(notes.contains("WARNING: bootstrap.image") == warns, "{value}: {notes}");
    }
    Ok(())
}

#[tokio::test]
async fn the_chart_and_the_kustomize_files_name_the_version_of_this_tree() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let read = |path: &str| std::fs::read_to_string(repository(path));
    let chart = Objects::parse(&read("deploy/helm/convoy/Chart.yaml")?).await?;
    assert_eq!([&chart.all[0]["version"], &chart.all[0]["appVersion"]], [version; 2]);
    let files = Objects::parse(&read("deploy/kubernetes/kustomization.yaml")?).await?;
    assert_eq!(files.string("Kustomization", "/images/0/newTag")?, version);
    Ok(())
}

#[tokio::test]
async fn helm_keeps_the_releases_of_a_namespace_apart() -> Result<()> {
    let long = |end| format!("1.{}{end}", "a".repeat(50));
    let one = Objects::of_chart(&long("x"), &[]).await?;
    let other = Objects::of_chart(&long("y"), &[]).await?;
    ensure!(one.names().is_disjoint(&other.names()), "{:?}", one.names());
    for (kind, name) in one.names() {
        let limit = if ["StatefulSet", "CronJob"].contains(&kind) { 52 } else { 63 };
        ensure!(name.len() <= limit && name.starts_with('c') && !name.contains('.'), "{name}");
    }
    // No object refers to the default names, and every selector names the release.
    let prefix = one.string("StatefulSet", "/metadata/name")?;
    let yaml = std::fs::read_to_string(one.at("objects.yaml"))?;
    for name in ["-0", "-join"] {
        ensure!(yaml.contains(&format!("value: {prefix}{name}\n")), "the Job lacks {name}");
    }
    let labels = one.get("StatefulSet", "/spec/template/metadata/labels")?;
    assert_eq!(labels["app.kubernetes.io/instance"], long("x"));
    assert_ne!(one.get("Job", "/spec/template/metadata/labels")?, labels);
    let mut pending: Vec<&Value> = one.all.iter().collect();
    let mut selectors = 0;
    while let Some(value) = pending.pop() {
        pending.extend(value.as_array().into_iter().flatten());
        for (key, inner) in value.as_object().into_iter().flatten() {
            if key == "matchLabels" || (key == "selector" && inner["matchLabels"].is_null()) {
                assert_eq!(inner, labels);
                selectors += 1;
            }
            pending.push(inner);
        }
    }
    assert_eq!(selectors, 8);
    Ok(())
}

#[tokio::test]
async fn helm_upgrades_run_a_new_job_and_restart_pods_only_for_node_settings() -> Result<()> {
    let installed = Objects::of_chart("convoy", &[]).await?;
    // With `--wait`, a hook would run only after the pods are ready, which they need it for.
    ensure!(installed.get("Job", "/metadata")?["annotations"].is_null());
    // A pod must not read the configuration of a later revision.
    let volumes = installed.get("StatefulSet", "/spec/template/spec/volumes")?.to_string();
    ensure!(volumes.contains("'convoy/config'") && !volumes.contains("configMap"), "{volumes}");
    let update = "/template/spec/containers/0/env/2";
    let is = |value| json!({"name": "CONVOY_UPDATE", "value": value});
    assert_eq!(installed.get("Job", &format!("/spec{update}"))?, &is("yes"));
    assert_eq!(installed.get("CronJob", &format!("/spec/jobTemplate/spec{update}"))?, &is("no"));
    for (change, restarts) in [
        ("config.relayNetworks={10.244.0.0/16}", false),
        ("replicas=5", false),
        ("config.hostName=mail.example.com", true),
    ] {
        let upgraded = Objects::of_chart("convoy", &["--set", change]).await?;
        let differs = |kind, pointer| -> Result<bool> {
            Ok(installed.get(kind, pointer)? != upgraded.get(kind, pointer)?)
        };
        ensure!(differs("Job", "/metadata/name")?, "{change}");
        ensure!(differs("StatefulSet", "/spec/template")? == restarts, "{change}");
        ensure!(differs("StatefulSet", "/metadata/annotations")? == restarts, "{change}");
    }
    Ok(())
}

#[test]
fn with_kustomize_only_a_login_allows_relaying() -> Result<()> {
    let text = std::fs::read_to_string(repository("deploy/kubernetes/cluster.conf"))?;
    let config = Config::from_text(&text).ok().context("an invalid file")?;
    for client in ["10.1.2.3", "172.16.0.9", "192.168.0.9", "127.0.0.1", "fd00::9"] {
        let may_relay =
            |source| anyhow::Ok(config.source(client.parse()?, source, None).always_allow_relaying);
        ensure!(!may_relay(None)? && may_relay(Some("{auth}"))?, "{client}");
    }
    Ok(())
}

#[tokio::test]
async fn helm_and_kustomize_run_the_same_pods() -> Result<()> {
    let (chart, files) = (Objects::of_chart("convoy", &[]).await?, Objects::of_kustomize().await?);
    let pod = ["securityContext", "terminationGracePeriodSeconds", "automountServiceAccountToken"];
    let container = [
        "command",
        "args",
        "ports",
        "startupProbe",
        "livenessProbe",
        "readinessProbe",
        "lifecycle",
        "securityContext",
        "resources",
        "volumeMounts/0",
        "volumeMounts/1",
        "volumeMounts/2/mountPath",
        "volumeMounts/3",
    ];
    let pointers = ["replicas", "podManagementPolicy", "volumeClaimTemplates"]
        .map(|field| format!("/spec/{field}"))
        .into_iter()
        .chain(pod.map(|field| format!("/spec/template/spec/{field}")))
        .chain(container.map(|field| format!("/spec/template/spec/containers/0/{field}")));
    for pointer in pointers {
        assert_eq!(chart.get("StatefulSet", &pointer)?, files.get("StatefulSet", &pointer)?);
    }
    let directives = |config: &str| -> BTreeSet<String> {
        let is_directive = |line: &&str| !line.is_empty() && !line.starts_with('#');
        config.lines().filter(is_directive).map(str::to_owned).collect()
    };
    let node = std::fs::read_to_string(repository("deploy/kubernetes/node.conf"))?;
    assert_eq!(directives(chart.node_config()?), directives(&node));
    for name in ["found.sh", "common.sh"] {
        let script = std::fs::read_to_string(repository("deploy/kubernetes/") + name)?;
        let copy = chart.string("Secret", &format!("/stringData/{name}"))?;
        assert_eq!(copy, script, "copy it to the chart");
    }
    Ok(())
}

/// A stand-in for `kubectl` that runs the commands for the pod `mta-0` here, and saves the Secret
/// `mta-join`. The first push after the file `restarting` has appeared fails.
const KUBECTL: &str = "#!/bin/sh\ncase \"$*\" in\n\
    *'config push'*) if rm \"$HERE/restarting\" 2> /dev/null; then exit 1; fi;;\nesac\n\
    case \"$*\" in\n\
    'exec -i mta-0 -c mtad -- '*) shift 6; exec \"$@\";;\n\
    'patch secret mta-join '*) cut -d '\"' -f 6 \"$7\" | base64 -d > \"$HERE/secret\";;\n\
    'annotate pod '*) echo \"$3 annotated\";;\n\
    *) exit 1;;\nesac\n";

fn install_kubectl(directory: &Path) -> Result<()> {
    let path = directory.join("kubectl");
    std::fs::write(&path, KUBECTL)?;
    Ok(std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?)
}

/// A `PATH` with the stand-ins in `directory`, the programs under test and the system's tools.
fn search_path(directory: &Path) -> String {
    format!("{}:{}:/usr/sbin:/usr/bin:/sbin:/bin", text(directory), text(&program("")))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_job_bootstraps_a_node_and_updates_its_configuration_if_asked() -> Result<()> {
    let directory = TempDir::new()?;
    let at = |name: &str| text(&directory.path().join(name));
    let own = format!("smtp-listener 127.0.0.1:0\ncluster-listener 127.0.0.1:{}\n", free_port()?);
    let node = Node::start(directory.path(), &own).await?;
    install_kubectl(directory.path())?;
    for (limit, update, succeeds, active) in [
        ("7", "yes", true, "7"),
        ("8", "no", true, "7"),
        ("9", "yes", true, "9"),
        ("9", "yes", true, "9"),
        ("many", "yes", false, "9"),
    ] {
        let shared = format!("# value: config.shared\n<domain *>\n max-smtp-out {limit}\n");
        std::fs::write(at("shared"), shared + "</domain>\n")?;
        if limit == "9" {
            std::fs::write(at("restarting"), "")?;
        }
        let command = [
            &format!("PATH={}", search_path(directory.path())),
            &format!("HERE={}", at("")),
            &format!("MTACTL_SOCKET={}", at("mtad.sock")),
            &format!("CONVOY_SHARED={}", at("shared")),
            &format!("CONVOY_UPDATE={update}"),
            &format!("CONVOY_TIMEOUT={}", if succeeds { 60 } else { 0 }),
            "CONVOY_POD=mta-0",
            "CONVOY_PODS=mta-1",
            "CONVOY_SECRET=mta-join",
            &repository("deploy/helm/convoy/files/found.sh"),
        ];
        let (succeeded, said) = try_run("env", &command).await?;
        ensure!(succeeded == succeeds, "{limit}: {said}");
        ensure!(succeeds || said.contains("config.shared:2:15: error"), "{said}");
        ensure!(said.contains("mta-1 annotated"), "{said}");
        ensure!(std::fs::read_to_string(at("secret"))?.contains("PRIVATE KEY"), "{said}");
        std::fs::remove_file(at("secret"))?;
        let config = node.mtactl(&["config", "show"]).await?;
        ensure!(config.contains(&format!("max-smtp-out {active}\n")), "{limit}: {config}");
    }
    node.stop().await
}

#[tokio::test]
async fn the_job_fails_on_an_image_without_kubectl() -> Result<()> {
    let empty = TempDir::new()?;
    let path = format!("PATH={}", text(empty.path()));
    let (succeeded, said) =
        try_run("env", &[&path, &repository("deploy/kubernetes/found.sh")]).await?;
    ensure!(!succeeded && said.contains("no kubectl"), "{said}");
    Ok(())
}
