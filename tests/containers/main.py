"""Selects and runs the scenarios. run.sh starts it, in the lab or for an existing cluster."""

import argparse
import os
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import compose
import helm
import kustomize
import pages
from installation import Installation, Release, Setup
from shell import Shell

Scenario = Callable[[Any], None]


@dataclass(frozen=True)
class Suite:
    """Scenarios that run one after another, in one place."""

    name: str
    kind: Callable[[str, Setup, Shell], Installation]
    scenarios: list[Scenario]
    # Whether it would disturb other suites, and so runs after them.
    alone: bool = False


SUITES = [
    Suite(
        "helm",
        helm.Helm,
        [
            helm.install,
            helm.helm_test,
            helm.configure,
            helm.rollout,
            helm.delete_pod,
            helm.typo,
            helm.lower_replicas,
            helm.scale,
            helm.lose_volume,
            helm.backup,
            helm.renew,
        ],
    ),
    Suite("release", helm.Helm, [helm.upgrade, helm.reinstall]),
    Suite(
        "kustomize",
        kustomize.Kustomize,
        [kustomize.kustomize, kustomize.kustomize_pod_down, kustomize.kustomize_upgrade],
    ),
    Suite("majority", helm.Helm, [helm.second_pod, helm.two_pods, helm.cold_start]),
    Suite("compose", compose.Compose, [compose.compose, compose.compose_upgrade]),
    Suite("machine", helm.Helm, [helm.user_id, helm.drain, helm.crowd, helm.backlog], alone=True),
]
ONLY_BY_NAME: set[Scenario] = {helm.crowd, helm.backlog}
NEED_PREVIOUS: set[Scenario] = {helm.upgrade, kustomize.kustomize_upgrade, compose.compose_upgrade}
NEED_LAB: set[Scenario] = {compose.compose, compose.compose_upgrade}


def name_of(scenario: Scenario) -> str:
    return scenario.__name__.replace("_", "-")


SCENARIOS = {name_of(scenario): scenario for suite in SUITES for scenario in suite.scenarios}


def obstacle(scenario: Scenario, options: argparse.Namespace) -> str:
    """Why a scenario cannot run, or nothing."""
    if scenario in NEED_LAB and not options.lab:
        return "it needs the lab"
    if scenario in NEED_PREVIOUS and not options.previous_image:
        return "it needs PREVIOUS_IMAGE"
    if scenario is helm.drain and not options.lab and not options.names:
        return "it drains a machine, so it runs only by name"
    return ""


def select(options: argparse.Namespace) -> list[Scenario]:
    usual = [scenario for scenario in SCENARIOS.values() if scenario not in ONLY_BY_NAME]
    selected = []
    for scenario in [SCENARIOS[name] for name in options.names] or usual:
        reason = obstacle(scenario, options)
        if not reason:
            selected.append(scenario)
        elif options.names:
            sys.exit(f"{name_of(scenario)} cannot run: {reason}")
        else:
            print(f"SKIP {name_of(scenario)}: {reason}")
    return selected


def run_scenario(scenario: Scenario, site: Installation) -> bool:
    started = time.monotonic()
    site.mail.summaries.clear()
    problem = ""
    try:
        site.start_agent()
        scenario(site)
    except Exception as error:  # noqa: BLE001 (any error fails only this scenario)
        problem = f"\n     {type(error).__name__}: {error}"
        site.shell.note(traceback.format_exc())
    line = f"{name_of(scenario):18} {time.monotonic() - started:4.0f} s  "
    print(f"{'FAIL' if problem else 'PASS'} {line}{'; '.join(site.mail.summaries)}{problem}")
    return not problem


def run_suite(suite: Suite, selected: list[Scenario], options: argparse.Namespace) -> bool:
    scenarios = [scenario for scenario in suite.scenarios if scenario in selected]
    if not scenarios:
        return True
    setup = Setup(
        current=Release(options.image, pages.TREE / "deploy"),
        previous=Release(options.previous_image, options.work / "previous/deploy"),
        python=options.python_image,
        lab=options.lab,
    )
    shell = Shell(options.work / suite.name, options.work / "logs" / suite.name)
    shutil.rmtree(shell.directory, ignore_errors=True)
    shell.directory.mkdir()
    site = suite.kind(suite.name, setup, shell)
    passed = True
    for scenario in scenarios:
        shell.log = options.work / "logs" / f"{name_of(scenario)}.log"
        if run_scenario(scenario, site):
            continue
        passed = False
        site.describe()
        if options.keep:
            print(f"     the suite {suite.name} stops here, and keeps its installation")
            return False
        site.remove()
    site.close()
    return passed


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument("names", nargs="*")
    parser.add_argument("--list", action="store_true", help="describe the scenarios, and stop")
    parser.add_argument("--lab", action="store_true", help="this process runs in the lab")
    parser.add_argument("--keep", action="store_true", help="keep an installation that has failed")
    parser.add_argument("--jobs", type=int, default=2, help="the suites that run at a time")
    parser.add_argument("--work", type=Path)
    parser.add_argument("--image")
    parser.add_argument("--previous-image", default="")
    parser.add_argument("--python-image")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in SCENARIOS]:
        parser.error(f"no scenario {', '.join(unknown)}; there are {', '.join(SCENARIOS)}")
    return options


def main() -> int:
    options = parse_options()
    if options.list:
        for name in options.names or SCENARIOS:
            print(f"{name:18} {SCENARIOS[name].__doc__}")
        return 0
    # Otherwise the threads would go on with their scenarios.
    signal.signal(signal.SIGINT, lambda *_: os._exit(130))
    selected = select(options)
    passed = True
    for alone in [False, True]:
        suites = [suite for suite in SUITES if suite.alone == alone]
        with ThreadPoolExecutor(1 if alone else options.jobs) as pool:
            passed &= all(list(pool.map(lambda s: run_suite(s, selected, options), suites)))
    if passed and options.lab and not options.names:
        for block in pages.KUBERNETES.unused() + pages.COMPOSE.unused():
            print(f"FAIL no scenario runs {block}")
            passed = False
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
