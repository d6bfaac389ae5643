"""An installation in Kubernetes. It has a namespace of its own, and its agent has another."""

import ipaddress
import json
import re
import time
from pathlib import Path

from installation import Installation, Json, Setup
from mail import Mail
from shell import Failure, Shell, eventually, require


class Kubernetes(Installation):
    def __init__(self, name: str, setup: Setup, shell: Shell) -> None:
        super().__init__(name, setup, shell)
        self.namespace = f"convoy-test-{name}"
        self.agent_namespace = f"{self.namespace}-agent"
        self.agent: Json = {}
        # A service has no MX record, so mail for its name goes to its address.
        self.mail = Mail(
            shell,
            agent=f"kubectl -n {self.agent_namespace} exec agent -- python3 /agent/agent.py",
            host=f"convoy-smtp.{self.namespace}.svc.cluster.local.",
            domain=f"agent.{self.agent_namespace}.svc.cluster.local",
        )

    def adapt(self, command: str) -> str:
        """Puts a command of the manual into this namespace: `mail` may be a real installation."""
        command = re.sub(r"(-n|namespace) mail\b", rf"\1 {self.namespace}", command)
        if re.search(rf"(-n|namespace) {self.namespace}", command):
            return command
        return re.sub(r"\b(kubectl|helm) ", rf"\1 -n {self.namespace} ", command)

    def run(self, command: str, quiet: bool = False) -> str:
        return self.shell.run(self.adapt(command), quiet=quiet)

    def mtactl(self, arguments: str, quiet: bool = False) -> str:
        return self.run(f"kubectl exec convoy-0 -c mtad -- mtactl {arguments}", quiet)

    def get(self, what: str) -> Json:
        found: Json = json.loads(self.run(f"kubectl get {what} -o json", quiet=True))
        return found

    def pods(self) -> dict[str, Json]:
        """The pods of the nodes, by name."""
        pods = {pod["metadata"]["name"]: pod for pod in self.get("pods")["items"]}
        return {name: pod for name, pod in pods.items() if re.fullmatch(r"convoy-\d+", name)}

    def processes(self) -> dict[str, tuple[str, int]]:
        """A value that changes when a node's pod is replaced or its container restarts."""
        return {name: (pod["metadata"]["uid"], restarts(pod)) for name, pod in self.pods().items()}

    def await_ready(self, count: int = 3) -> Json:
        """Waits for the end of a rollout and for a healthy cluster, and returns its status."""

        def check() -> None:
            revision = self.get("statefulset convoy")["status"].get("updateRevision")
            pods = self.pods()
            require(len(pods) == count, f"expected {count} pods, but found {list(pods)}")
            for name, pod in pods.items():
                require(is_ready(pod), f"{name} is not ready")
                labels = pod["metadata"]["labels"]
                require(labels["controller-revision-hash"] == revision, f"{name} is outdated")

        eventually(check, 420)
        return self.await_members(count)

    def break_pod(self, pod: str) -> None:
        """Keeps a node down until its pod is deleted, by giving it an image without Convoy."""
        self.run(f"kubectl set image pod/{pod} mtad={self.setup.python}")
        eventually(lambda: require(restarts(self.pods()[pod]), f"{pod} is still running"))

    def require_rollout_waits(self, before: dict[str, tuple[str, int]]) -> None:
        """With convoy-0 down, a rollout has reached convoy-2, and both other nodes keep running."""
        waiting = "the majority needs this node"
        log = "kubectl logs convoy-2 -c mtad"
        eventually(lambda: require(waiting in self.run(log, quiet=True), "convoy-2 does not wait"))
        # This outlasts each limited wait of the preStop hook.
        time.sleep(100)
        for pod in ["convoy-1", "convoy-2"]:
            require(self.processes().get(pod) == before[pod], f"{pod} has stopped")
        self.passes_mail()

    def member(self, pod: str) -> str:
        """The ID of the node in a pod, such as n5."""
        members = [m for m in self.status()["member"] if m["address"].startswith(f"{pod}.")]
        require(len(members) == 1, f"{pod} has the members {members}")
        return f"n{members[0]['node']}"

    def agent_network(self) -> str:
        """The only network that may relay, so that no other pod of the cluster can."""
        return str(ipaddress.ip_network(self.agent["status"]["podIP"]))

    def start_agent(self) -> None:
        if self.agent:
            return
        kubectl = f"kubectl -n {self.agent_namespace}"
        self.shell.run(f"{kubectl} delete namespace {self.agent_namespace} --ignore-not-found")
        self.shell.run(f"kubectl create namespace {self.agent_namespace}")
        eventually(lambda: self.shell.run(f"{kubectl} get serviceaccount default"))
        here = Path(__file__).parent
        self.shell.run(f"{kubectl} create configmap agent --from-file '{here}/agent.py'")
        manifest = (here / "agent.yaml").read_text().replace("@IMAGE@", self.setup.python)
        self.shell.run(f"{kubectl} apply -f -", manifest)
        self.shell.run(f"{kubectl} wait --for condition=Ready pod/agent --timeout 5m")
        self.agent = json.loads(self.shell.run(f"{kubectl} get pod agent -o json", quiet=True))

    def remove(self) -> None:
        # The pods get no time to drain.
        self.run("kubectl delete statefulset,job --all --cascade=orphan")
        self.run("kubectl delete pods --all --now")
        self.run(f"kubectl delete namespace {self.namespace} --ignore-not-found")

    def close(self) -> None:
        self.remove()
        self.run(f"kubectl delete namespace {self.agent_namespace} --ignore-not-found --wait=false")
        self.agent = {}

    def logs(self, pod: str) -> str:
        command = self.adapt(f"kubectl logs {pod} --all-containers --tail 200")
        return "".join(self.shell.attempt(command + more).stdout for more in [" --previous", ""])

    def describe(self) -> None:
        try:
            self.run("kubectl get pods,jobs,pvc -o wide")
            self.run("kubectl get events --sort-by .lastTimestamp")
            for pod in self.run("kubectl get pods -o name").split():
                self.logs(pod)
            self.mtactl("cluster status")
            self.mtactl("show queues")
        except Failure as failure:
            self.shell.note(str(failure))


def restarts(pod: Json) -> int:
    return sum(status["restartCount"] for status in pod["status"].get("containerStatuses", []))


def is_ready(pod: Json) -> bool:
    conditions = {c["type"]: c["status"] for c in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
