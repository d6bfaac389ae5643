"""The scenarios of the Helm chart. Most continue with the installation of the one before."""

import json
import re
import time

import yaml
from installation import Json, Release
from kubernetes import Kubernetes, is_ready, restarts
from pages import KUBERNETES, line, split
from shell import eventually, require

INSTALL = "Install with Helm"
UPGRADE = "Upgrade and roll back"
POD_DOWN = "Roll out while a pod is down"
UNINSTALL = "Uninstall with Helm"


class Helm(Kubernetes):
    # The contents of mail.yaml, and the release that they install.
    values: Json
    release: Release | None = None

    def choose(self, release: Release) -> None:
        self.check_out(release)
        self.values["image"] = {"repository": release.repository, "tag": release.tag}
        self.release = release

    def helm(self, heading: str, index: int = 0) -> str:
        """Saves the values, and returns a block of the page."""
        (self.shell.directory / "mail.yaml").write_text(yaml.safe_dump(self.values))
        return self.adapt(KUBERNETES.block(heading, index))

    def install(self, release: Release, **values: object) -> None:
        self.remove()
        self.values = yaml.safe_load(KUBERNETES.blocks(INSTALL, ("yaml",))[0]) | values
        self.values["config"]["relayNetworks"] = [self.agent_network()]
        self.choose(release)
        self.run(self.helm(INSTALL))
        self.await_ready()

    def ensure(self) -> None:
        """Installs this tree, unless that is done. Five pods must fit on three machines."""
        if self.release != self.setup.current:
            self.install(self.setup.current, allowSharedMachines=True)

    def remove(self) -> None:
        self.release = None
        super().remove()

    def upgrade(self) -> None:
        self.run(self.helm(UPGRADE))
        self.await_ready()

    def ready_processes(self) -> dict[str, tuple[str, int]]:
        ready = [name for name, pod in self.pods().items() if is_ready(pod)]
        return {name: process for name, process in self.processes().items() if name in ready}

    def refused_upgrade(self) -> str:
        """Runs an upgrade that must fail and touch no node, and returns the errors."""
        before = self.ready_processes()
        output = self.shell.refused(line(self.helm(UPGRADE), "helm upgrade") + " --timeout 2m")
        require(self.ready_processes() == before, "the failed upgrade has stopped a pod")
        return output + self.logs("job/convoy-check")

    def require_no_failed_job(self) -> None:
        for pod in self.get("pods -l job-name")["items"]:
            name = pod["metadata"]["name"]
            require(not restarts(pod) and pod["status"]["phase"] != "Failed", f"{name} has failed")


def install(site: Helm) -> None:
    """Install the chart: the members have names of their own, and mail arrives."""
    site.ensure()
    site.passes_mail()
    names = {member["name"] for member in site.status()["member"]}
    require(len(names) == 3, f"with config.hostName, the members have the names {names}")
    site.require_no_failed_job()


def helm_test(site: Helm) -> None:
    """The chart has a test, and it passes."""
    site.ensure()
    output = site.run(line(KUBERNETES.block(INSTALL), "helm test"))
    require(re.search(r"Phase:\s+Succeeded", output), "helm test has run no test")


def configure(site: Helm) -> None:
    """A change of the shared configuration restarts no pod."""
    site.ensure()
    before, shown = site.processes(), site.mtactl("config show", quiet=True)
    require("gmail.com" not in shown, "the limits for providers are there already")
    with site.mail.flowing():
        site.run(site.helm("Change the configuration"))
    require("gmail.com" in site.mtactl("config show", quiet=True), "nothing was pushed")
    require(site.processes() == before, "a pod has restarted")


def rollout(site: Helm) -> None:
    """A node-local change replaces every pod, and no submission is refused."""
    site.ensure()
    before = site.processes()
    site.values["config"]["extraNode"] = "worker-threads 2"
    with site.mail.flowing():
        site.upgrade()
    require(not site.processes().items() & before.items(), "a pod was not replaced")
    site.require_no_failed_job()


def second_pod(site: Helm) -> None:
    """With a pod down, Helm refuses a rollout. Without the check, the rollout waits for the pod."""
    site.ensure()
    before = site.processes()
    site.break_pod("convoy-0")
    site.values["config"]["extraNode"] = "worker-threads 1"
    with site.mail.flowing():
        require("convoy-0 is not ready" in site.refused_upgrade(), "no error names the pod")
        site.run(site.helm(POD_DOWN))
        site.require_rollout_waits(before)
        site.run(KUBERNETES.block(POD_DOWN, 1))
        config = site.pods()["convoy-0"]["metadata"]["annotations"]["convoy/config"]
        require("worker-threads 1" in config, "convoy-0 has returned without the change")
        site.await_ready()


def two_pods(site: Helm) -> None:
    """Two pods that are deleted together stop one after the other."""
    site.ensure()
    with site.mail.flowing():
        site.run("kubectl delete pod convoy-0 convoy-2")
        site.await_ready()


def cold_start(site: Helm) -> None:
    """All pods can stop together, even with one down, and queued mail survives."""
    site.ensure()
    with site.queued():
        site.break_pod("convoy-0")
        site.run("kubectl scale statefulset convoy --replicas 0")
        eventually(lambda: require(not site.pods(), "a pod does not stop"))
        site.run("kubectl scale statefulset convoy --replicas 3")
        site.await_ready()


def delete_pod(site: Helm) -> None:
    """A deleted pod returns as the same member."""
    site.ensure()
    member = site.member("convoy-1")
    with site.mail.flowing():
        site.run(KUBERNETES.block("Restart a pod"))
        site.run(KUBERNETES.block("Operate the cluster"))
        site.await_ready()
    require(site.member("convoy-1") == member, "the pod has joined as another member")


def typo(site: Helm) -> None:
    """A typo in config.extraNode fails the upgrade, and a pod can still restart."""
    site.ensure()
    correct = site.values["config"].get("extraNode", "")
    with site.mail.flowing():
        site.values["config"]["extraNode"] = "worker-thraeds 2"
        said = site.refused_upgrade()
        require("config.extraNode" in said, "no error names config.extraNode")
        require("worker-thraeds" in said, "no error names the directive")
        site.run("kubectl delete pod convoy-1")
        site.await_ready()
        site.values["config"]["extraNode"] = correct
        site.upgrade()


def lower_replicas(site: Helm) -> None:
    """The chart refuses fewer replicas than the cluster has members."""
    site.ensure()
    with site.mail.flowing():
        site.values["replicas"] = 2
        said = site.refused_upgrade()
    require("cluster remove" in said, "no error says how to remove a member")
    site.values["replicas"] = 3
    site.upgrade()


def scale(site: Helm) -> None:
    """Scale to five nodes and back to three."""
    site.ensure()
    with site.mail.flowing():
        site.run(site.helm("Scale with Helm"))
        site.await_ready(5)
        # A node waits for its load balancer only after it has passed two readiness checks.
        time.sleep(5)
        site.run(KUBERNETES.block("Remove nodes"))
        site.run(site.helm("Scale with Helm", 1))
        site.await_ready()


def lose_volume(site: Helm) -> None:
    """A pod that has lost its volume joins again, and queued mail survives."""
    site.ensure()
    member = site.member("convoy-1")
    with site.queued():
        site.run(KUBERNETES.block("Replace a lost volume"))
        site.await_ready()
    require(site.member("convoy-1") != member, "the pod has kept its volume")
    site.passes_mail()


def backup(site: Helm) -> None:
    """A backup leaves a pod, and restores a deleted tenant."""
    site.ensure()
    site.back_up_and_restore(KUBERNETES.block("Back up and restore"))


def renew(site: Helm) -> None:
    """The CronJob renews the credentials with which nodes join."""
    site.ensure()
    before = site.get("secret convoy-join")["data"]
    site.run(KUBERNETES.block("Renew the credentials for joining"))
    require(site.get("secret convoy-join")["data"] != before, "the Secret has not changed")


def reinstall(site: Helm) -> None:
    """A new release continues with the volumes of an uninstalled one, or starts over."""
    site.ensure()
    cluster = site.status()["cluster"]
    with site.queued():
        site.run(KUBERNETES.block(UNINSTALL))
        require(not site.pods(), "the commands have not waited for the pods")
        site.run(site.helm(INSTALL))
        require(site.await_ready()["cluster"] == cluster, "the volumes were not used")
    site.run(KUBERNETES.block(UNINSTALL))
    site.run(KUBERNETES.block(UNINSTALL, 1))
    site.run(site.helm(INSTALL))
    require(site.await_ready()["cluster"] != cluster, "the old cluster is still there")
    site.passes_mail()


def user_id(site: Helm) -> None:
    """The nodes run with a user ID that the image does not know."""
    user = 1000680000
    context = {"runAsUser": user, "runAsGroup": 0, "fsGroup": user}
    site.install(site.setup.current, podSecurityContext=context)
    actual = site.run("kubectl exec convoy-0 -c mtad -- id -u").strip()
    require(actual == str(user), f"the node runs as user {actual}")
    site.passes_mail()


def drain(site: Helm) -> None:
    """Drain a machine. Meanwhile, the disruption budget protects the other pods."""
    site.ensure()
    machines = {name: pod["spec"]["nodeName"] for name, pod in site.pods().items()}
    taken = [*machines.values(), site.agent["spec"]["nodeName"]]
    alone = [name for name, machine in machines.items() if taken.count(machine) == 1]
    require(alone, f"no pod has a machine to itself: {machines}")
    machine = machines.pop(alone[0])
    block = KUBERNETES.block("Drain a machine").replace("convoy-1", alone[0])
    if not site.setup.lab:
        # Other workloads stay on the machine.
        site.run(f"kubectl label pod {alone[0]} convoy-test=drain")
        block = block.replace("kubectl drain", "kubectl drain --pod-selector convoy-test=drain")
    before, after = split(block, "uncordon")
    with site.mail.flowing():
        try:
            site.run(before)
            eventually(lambda: require_budget(site, min(machines)), 30)
        finally:
            site.run(f"machine={machine}\n{after}")
        site.await_ready()


def require_budget(site: Helm, pod: str) -> None:
    """A pod may be evicted only if all are ready, as they are if the drained one could move."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/{site.namespace}/pods/{pod}/eviction?dryRun=All"
    result = site.shell.attempt(f"kubectl create --raw '{path}' -f -", json.dumps(eviction))
    ready = sum(map(is_ready, site.pods().values()))
    require(ready == 3 or "disruption budget" in result.stderr, f"{pod} could be evicted too")


def upgrade(site: Helm) -> None:
    """Upgrade from the chart and image of the previous release, roll back, and upgrade again."""
    site.install(site.setup.previous)
    versions, level = site.versions(), site.status()["level"]
    with site.mail.flowing():
        site.choose(site.setup.current)
        site.upgrade()
    require(not site.versions() & versions, "a node has the old version")
    site.require_no_failed_job()
    with site.mail.flowing():
        site.run(KUBERNETES.block(UPGRADE, 1))
        site.release = site.setup.previous
        site.await_ready()
    require(site.versions() == versions, "a node has the new version")
    with site.queued():
        site.choose(site.setup.current)
        # The check also refuses to replace the pods of the previous release while one is down.
        site.break_pod("convoy-0")
        require("convoy-0 is not ready" in site.refused_upgrade(), "no error names the pod")
        site.run("kubectl delete pod convoy-0")
        site.await_ready()
        site.upgrade()
        site.run(KUBERNETES.block(UPGRADE, 2))
    require(site.status()["level"] > level, "the cluster level has not risen")


def survive(site: Helm, options: str) -> None:
    site.install(site.setup.current)
    before = site.processes()
    with site.queued(f"{options} --pause 0 --timeout 600"):
        pass
    require(site.processes() == before, "a node has restarted")


def crowd(site: Helm) -> None:
    """With the default limits, the pods survive 200 sessions that each send 5 MiB."""
    survive(site, f"--sessions 200 --messages 200 --size {5 << 20}")


def backlog(site: Helm) -> None:
    """With the default limits, the pods survive a queue of 100,000 recipients."""
    survive(site, "--sessions 20 --messages 10000 --recipients 10")
