//! Tests of the chart's optional parts, and of the scripts that its hooks run.

use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::Node;
use convoy_tests::programs::{free_port, try_run};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Objects, helm, notes, repository, search_path, text};

const POD: &str = "/spec/template/spec";

/// A stand-in for `kubectl`. The StatefulSet has five pods, and only the second one answers.
const KUBECTL: &str = "#!/bin/sh\ncase \"$*\" in\n\
    'get statefulset convoy '*template*) echo \"$INSTALLED\";;\n\
    'get pod '*) case $DOWN in *${3#convoy-}*) ;; *) echo True;; esac;;\n\
    'get statefulset convoy '*) printf 5;;\n\
    'exec convoy-1 '*) cat \"$CHECK_RUN/status\";;\n\
    *) exit 1;;\nesac\n";

/// Runs the check of an upgrade with this value, while the pods with these numbers are members.
async fn check(value: &str, members: &[u8]) -> Result<(bool, String)> {
    check_with(value, members, &[]).await
}

/// Likewise, with the variables `INSTALLED` (a template) and `DOWN` (pods) for the stand-in.
async fn check_with(value: &str, members: &[u8], variables: &[String]) -> Result<(bool, String)> {
    let objects = Objects::of_chart("convoy", &["--set", value]).await?;
    let is_check = |object: &&Value| object["metadata"]["name"] == "convoy-check";
    let hook = |pointer: &str| {
        let found = objects.all.iter().filter(is_check).find_map(|object| object.pointer(pointer));
        found.cloned().context(pointer.to_owned())
    };
    for (name, content) in hook("/stringData")?.as_object().context("no files")? {
        std::fs::write(objects.at(name), content.as_str().context("no text")?)?;
    }
    let address = |number| format!("convoy-{number}.convoy.mail.svc.cluster.local:2526");
    let status: Value = members.iter().map(|number| json!({"address": address(number)})).collect();
    std::fs::write(objects.at("status"), status.to_string())?;
    std::fs::write(objects.at("kubectl"), KUBECTL)?;
    std::fs::set_permissions(objects.at("kubectl"), std::fs::Permissions::from_mode(0o755))?;
    let here = text(objects.directory.path());
    let mut command = vec![format!("PATH={}", search_path(objects.directory.path()))];
    for variable in hook(&format!("{POD}/containers/0/env"))?.as_array().context("no env")? {
        let [name, value] = ["name", "value"].map(|key| variable[key].as_str().unwrap_or_default());
        let value = value.replace("/convoy-check", &here).replace("/run/convoy", &here);
        command.push(format!("{name}={value}"));
    }
    command.extend_from_slice(variables);
    command.extend(["sh".to_owned(), objects.at("check.sh")]);
    try_run("env", &command.iter().map(String::as_str).collect::<Vec<_>>()).await
}

#[tokio::test]
async fn helm_checks_the_configuration_before_an_upgrade_and_names_the_value() -> Result<()> {
    let key = "config.extraShared=domain-key a\\,example.com\\,/var/lib/convoy/absent.pem";
    for (value, passes, expected) in [
        ("config.extraNode=log-format json", true, "has passed"),
        ("config.extraNode=\nlog-formt json", false, "config.extraNode:2:1: error"),
        ("config.extraShared=nonsense 1", false, "config.extraShared:1:1: error"),
        ("config.check=false,config.extraNode=log-formt json", true, "has passed"),
        (key, true, "cannot be checked here"),
    ] {
        let (passed, said) = check(value, &[0, 1, 2]).await?;
        ensure!(passed == passes && said.contains(expected), "{value}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn helm_refuses_to_stop_the_pod_of_a_member() -> Result<()> {
    for (value, members, passes, expected) in [
        ("replicas=3", &[0, 1, 2, 3, 4][..], false, "members: convoy-3 convoy-4."),
        ("replicas=3", &[0, 1, 4], false, "members: convoy-4."),
        ("replicas=3", &[0, 1, 1, 2], true, "has passed"),
        ("replicas=3", &[], false, "no pod lists the members"),
        ("replicas=5", &[], true, "has passed"),
    ] {
        let (passed, said) = check(value, members).await?;
        ensure!(passed == passes && said.contains(expected), "{value} {members:?}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn helm_refuses_a_rollout_that_would_delete_a_second_pod() -> Result<()> {
    let objects = Objects::of_chart("convoy", &[]).await?;
    let same = objects.string("StatefulSet", "/metadata/annotations/convoy~1template")?;
    let restart = "replicas=5,config.extraNode=log-format json";
    for (value, installed, down, expected) in [
        (restart, same, "0", "convoy-0 is not ready"),
        (restart, same, "3", "convoy-3 is not ready"),
        (restart, same, "1 4", "convoy-1 is not ready"),
        (restart, same, "4", "has passed"),
        (restart, same, "0 1 2 3 4", "has passed"),
        ("replicas=7,config.relayNetworks={10.0.0.0/8}", same, "0", "has passed"),
        // The charts before 0.5.0 record no template.
        ("replicas=5", "", "0", "convoy-0 is not ready"),
        ("replicas=3", "", "3", "has passed"),
    ] {
        let variables = [format!("INSTALLED={installed}"), format!("DOWN={down}")];
        let (passed, said) = check_with(value, &[0, 1, 2], &variables).await?;
        let passes = expected == "has passed";
        ensure!(passed == passes && said.contains(expected), "{value} {down}: {said}");
    }
    Ok(())
}

/// `helm upgrade --reuse-values` keeps the default of release 0.4.0 (540) or 0.5.0 (2592000).
#[tokio::test]
async fn helm_applies_any_grace_period_and_warns_of_one_that_is_too_short_or_long() -> Result<()> {
    let pointer = format!("{POD}/terminationGracePeriodSeconds");
    let default = Objects::of_chart("convoy", &[]).await?.get("StatefulSet", &pointer)?.clone();
    ensure!(!notes(&[]).await?.contains("terminationGracePeriodSeconds"));
    let (short, long) = (Some("loses its majority"), Some("Karpenter"));
    for (seconds, risk) in
        [(540, short), (3599, short), (3600, None), (43200, None), (43201, long), (2_592_000, long)]
    {
        // As in a file or a stored release, Helm reads this number as a float.
        let options = ["--set-json", &format!("terminationGracePeriodSeconds={seconds}")];
        let objects = Objects::of_chart("convoy", &options).await?;
        assert_eq!(objects.get("StatefulSet", &pointer)?, &json!(seconds));
        let said = notes(&options).await?;
        let warns = said.contains(&format!("WARNING: terminationGracePeriodSeconds is {seconds}."));
        ensure!(warns == risk.is_some(), "{seconds}: {said}");
        if let Some(risk) = risk {
            let names_default = said.contains(&format!("The default is {default} "));
            ensure!(said.contains(risk) && names_default, "{seconds}: {said}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn helm_gives_each_http_interface_a_listener_a_service_and_a_network_rule() -> Result<()> {
    let values = "httpApi.enabled=true,tls.secretName=tls,management.enabled=true,\
        management.access={10.1.0.0/24 monitor},management.from[0].ipBlock.cidr=10.1.0.0/16";
    let objects = Objects::of_chart("convoy", &["--set", values]).await?;
    objects.validate().await?;
    let ports = objects.get("StatefulSet", &format!("{POD}/containers/0/ports"))?;
    assert_eq!(ports[3], json!({"name": "api", "containerPort": 8443}));
    assert_eq!(ports[4], json!({"name": "management", "containerPort": 8081}));
    let (node, shared) = (objects.node_config()?, objects.shared_config()?);
    ensure!(node.contains("<transmissions-api-listener 0.0.0.0:8443>\n"), "{node}");
    ensure!(node.contains("\nhttp-mgmt-port 8081\n"), "{node}");
    ensure!(shared.contains("\nhttp-access 10.1.0.0/24 monitor\n"), "{shared}");
    for name in ["convoy-api", "convoy-management"] {
        ensure!(objects.names().contains(&("Service", name)), "{name}");
    }
    let rules = objects.get("NetworkPolicy", "/spec/ingress")?;
    assert_eq!(rules[2], json!({"ports": [{"port": "api"}]}));
    let from = json!([{"ipBlock": {"cidr": "10.1.0.0/16"}}]);
    assert_eq!(rules[3], json!({"ports": [{"port": "management"}], "from": from}));
    for (value, needs) in
        [("httpApi.enabled=true", "tls.secretName"), ("management.enabled=true", "access")]
    {
        let refusal =
            helm(&["template", "convoy"], &["--set", value]).await.err().context(value)?;
        ensure!(refusal.to_string().contains(needs), "{refusal}");
    }
    Ok(())
}

#[tokio::test]
async fn helm_renders_the_alerts_and_the_pod_monitor_on_request() -> Result<()> {
    let values = "podMonitor.enabled=true,prometheusRule.enabled=true";
    let objects = Objects::of_chart("convoy", &["--set", values]).await?;
    let read = |name: &str| std::fs::read_to_string(repository("deploy/prometheus/") + name);
    let alerts = Objects::parse(&read("alerts.yaml")?).await?;
    let is_current = objects.get("PrometheusRule", "/spec")? == &alerts.all[0];
    ensure!(is_current, "copy deploy/prometheus/alerts.yaml to deploy/helm/convoy/files");
    let monitor = Objects::parse(&read("podmonitor.yaml")?).await?;
    for pointer in ["/spec/jobLabel", "/spec/podMetricsEndpoints"] {
        assert_eq!(objects.get("PodMonitor", pointer)?, monitor.get("PodMonitor", pointer)?);
    }
    Ok(())
}

#[tokio::test]
async fn helm_runs_every_pod_as_the_chosen_user() -> Result<()> {
    let values = "podSecurityContext.runAsUser=1000660000,podSecurityContext.fsGroup=null";
    let objects = Objects::of_chart("convoy", &["--set", values]).await?;
    let pods = [POD, "/spec", "/spec/jobTemplate/spec/template/spec"];
    let contexts = objects.all.iter().flat_map(|object| {
        pods.iter().filter_map(move |pod| object.pointer(&format!("{pod}/securityContext")))
    });
    let ids: Vec<_> = contexts.map(|found| json!([found["runAsUser"], found["fsGroup"]])).collect();
    assert_eq!(ids, vec![json!([1_000_660_000, null]); 5]);
    Ok(())
}

/// `helm upgrade --reuse-values` renders the chart without the values that are new.
#[tokio::test]
async fn helm_needs_no_value_that_release_0_3_lacks() -> Result<()> {
    let values = "podSecurityContext=null,securityContext=null,httpApi=null,management=null,\
        podMonitor=null,prometheusRule=null,config.check=null,networkPolicy.extraIngress=null";
    let reused = Objects::of_chart("convoy", &["--set", values]).await?;
    let installed = Objects::of_chart("convoy", &[]).await?;
    for (kind, pointer) in [("StatefulSet", "/spec"), ("Secret", "/stringData/node.conf")] {
        assert_eq!(reused.get(kind, pointer)?, installed.get(kind, pointer)?);
    }
    Ok(())
}

#[tokio::test]
async fn helm_limits_the_threads_unless_the_cpu_is_limited() -> Result<()> {
    for (value, expected) in [
        ("resources=null", json!("4")),
        ("resources.requests.cpu=6500m", json!("7")),
        ("resources.requests.cpu=8", json!("8")),
        ("resources.limits.cpu=2", Value::Null),
    ] {
        let objects = Objects::of_chart("convoy", &["--set", value]).await?;
        let variables = objects.get("StatefulSet", &format!("{POD}/containers/0/env"))?;
        let mut variables = variables.as_array().into_iter().flatten();
        let most = variables.find(|variable| variable["name"] == "CONVOY_MAX_THREADS");
        assert_eq!(most.map_or(Value::Null, |most| most["value"].clone()), expected, "{value}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_script_of_the_chart_test_accepts_a_ready_node() -> Result<()> {
    let directory = TempDir::new()?;
    let (smtp, health) = (free_port()?, free_port()?);
    let own = format!("smtp-listener 127.0.0.1:{smtp}\nhealth-listener 127.0.0.1:{health}\n");
    let node = Node::start(directory.path(), &own).await?;
    let nodes = format!("CONVOY_NODES=127.0.0.1:{health}");
    let service = format!("CONVOY_SMTP=127.0.0.1:{smtp}");
    let script = repository("deploy/helm/convoy/files/test.sh");
    let (passed, said) = try_run("env", &[&nodes, &service, &script]).await?;
    ensure!(passed && said.contains(" 200 ") && said.contains(": 220"), "{said}");
    node.stop().await
}
