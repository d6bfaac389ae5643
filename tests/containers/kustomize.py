"""The scenarios of the Kustomize files."""

import re

import yaml
from installation import Release
from kubernetes import Kubernetes, is_ready
from pages import KUBERNETES, UPGRADE, split
from shell import eventually, require

INSTALL = "Install with Kustomize"


class Kustomize(Kubernetes):
    def choose(self, release: Release) -> None:
        """Edits the files as the page says: the image, and the network that may relay."""
        self.check_out(release)
        directory = self.shell.directory / "deploy/kubernetes"
        kustomization = yaml.safe_load((directory / "kustomization.yaml").read_text())
        kustomization["namespace"] = self.namespace
        kustomization["images"][0] |= {"newName": release.repository, "newTag": release.tag}
        (directory / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        shared = (directory / "cluster.conf").read_text()
        shared = re.sub(r"(?m)^<source 10/8>", f"<source {self.agent_network()}>", shared)
        if "\n#<source 10." in shared:
            shared += f"<source {self.agent_network()}>\n    always-allow-relaying yes\n"
            shared += "    process-x-virtual-mta yes\n    process-x-job yes\n</source>\n"
        (directory / "cluster.conf").write_text(shared)

    def install(self, release: Release) -> None:
        self.remove()
        self.choose(release)
        self.run(KUBERNETES.block(INSTALL))
        self.await_ready()

    def append(self, name: str, text: str) -> None:
        with (self.shell.directory / "deploy/kubernetes" / name).open("a") as file:
            file.write(text)


def kustomize(site: Kustomize) -> None:
    """Install, change both configurations, delete everything and install again."""
    site.install(site.setup.current)
    cluster, before = site.status()["cluster"], site.processes()
    with site.mail.flowing():
        site.append("cluster.conf", "<domain configured.test>\n    max-smtp-out 7\n</domain>\n")
        site.run(KUBERNETES.block(INSTALL, 1))
        require("configured.test" in site.mtactl("config show", quiet=True), "nothing was pushed")
        site.append("node.conf", "# A change that replaces the pods.\n")
        site.run(KUBERNETES.block("Upgrade with Kustomize"))
        site.run(KUBERNETES.block("Upgrade with Kustomize", 1))
        site.await_ready()
    require(not site.processes().items() & before.items(), "a pod was not replaced")
    site.run(KUBERNETES.block("Uninstall with Kustomize"))
    site.run(KUBERNETES.block("Uninstall with Kustomize", 1))
    # The namespace stays, with anything that the commands above have left in it.
    site.run(split(KUBERNETES.block(INSTALL), "apply -k")[1])
    require(site.await_ready()["cluster"] != cluster, "the old cluster is still there")
    site.passes_mail()


def kustomize_pod_down(site: Kustomize) -> None:
    """A rollout keeps the majority while a pod is down, and ends once its volume is replaced."""
    site.install(site.setup.current)
    before = site.processes()
    site.break_pod("convoy-0")
    site.append("node.conf", "# A change that replaces the pods.\n")
    with site.mail.flowing():
        site.run(split(KUBERNETES.block("Upgrade with Kustomize", 1), "rollout status")[0])
        site.require_rollout_waits(before)
        site.run(KUBERNETES.block("Replace a lost volume").replace("convoy-1", "convoy-0"))
        site.await_ready()
    require(not site.processes().items() & before.items(), "a pod was not replaced")


def kustomize_upgrade(site: Kustomize) -> None:
    """Upgrade from the previous release, first one pod and then all, and finish."""
    partition, rest = split(UPGRADE.block("Upgrade in Kubernetes"), "set newTag")
    first, others = split(rest, "cluster upgrade")
    site.install(site.setup.previous)
    level = site.status()["level"]

    def one_is_upgraded() -> None:
        pods = site.pods().items()
        images = {n: pod["spec"]["containers"][0]["image"] for n, pod in pods if is_ready(pod)}
        old, new = site.setup.previous.image, site.setup.current.image
        require(images == {"convoy-0": old, "convoy-1": old, "convoy-2": new}, f"images: {images}")

    with site.mail.flowing():
        site.run(partition)
        site.choose(site.setup.current)
        site.run(first)
        eventually(one_is_upgraded)
        site.run(others)
        site.await_ready()
    require(site.status()["level"] > level, "the cluster level has not risen")
