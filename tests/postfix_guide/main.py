"""Runs each row of the Postfix guide's table of settings against Postfix and against Convoy.

Usage, as root: main.py GUIDE MTAD PORT [ROW...]

Convoy has the configuration of `mtad init`, the guide's examples and the lines of the row's case.
"""

import re
import subprocess
import sys
import traceback
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from rows import CASES
from site_under_test import MAIN_CF, Site


def table(guide: str) -> dict[str, list[str]]:
    """The two cells of each row, by the name with which the row begins."""
    lines = guide.split("|---|---|\n")[1].split("\n\n")[0].splitlines()
    rows = [line.strip("| ").split(" | ") for line in lines]
    return {cells[0].split(",")[0].strip("`"): cells for cells in rows}


def examples(guide: str) -> str:
    """The guide's sections. A source has one rewrite list, which the rows choose themselves."""
    blocks = [block for block in guide.split("```\n")[1::2] if block.startswith("<")]
    text = "".join(block for block in blocks if not block.startswith("<rewrite-list"))
    text = re.sub(r"smtp-hosts .*", "smtp-hosts $relay", text)
    return "host-name mx.example.com\nsmtp-listener 127.0.0.1:$port\n" + text


def check_is_used(cell: str, settings: str) -> None:
    for name in re.findall(r"`(.*?)>?`", cell):
        assert name in settings or name == "master.cf", f"the case does not use {name}"


def initialise(mtad: str, directory: Path) -> None:
    names = ["--domain", "example.com", "--host-name", "mx.example.com"]
    place = ["--listen-address", "127.0.0.1", "--out", str(directory)]
    subprocess.check_output([mtad, "init", *names, *place])
    subprocess.check_output(["openssl", "genrsa", "-out", directory / "dkim.pem", "2048"])
    relay = directory / "relay.pem"
    subject = ["-subj", "/CN=relay", "-addext", "subjectAltName=IP:127.0.0.1"]
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject]
    subprocess.check_output([*request, "-keyout", relay, "-out", relay], stderr=subprocess.DEVNULL)


def main(path: str, mtad: str, port: str, *chosen: str) -> int:
    guide, failures = Path(path).read_text(), 0
    rows = table(guide)
    assert rows.keys() == CASES.keys(), f"rows and cases differ: {rows.keys() ^ CASES.keys()}"
    with TemporaryDirectory() as initial:
        initialise(mtad, Path(initial))
        for name in chosen or rows:
            case = CASES[name]
            convoy = examples(guide) + case.convoy
            check_is_used(rows[name][0], MAIN_CF + case.postfix)
            check_is_used(rows[name][1], convoy)
            for server, settings in ("Postfix", case.postfix), ("Convoy", convoy):
                with TemporaryDirectory(ignore_cleanup_errors=True) as here, ExitStack() as stack:
                    Path(here).chmod(0o755)
                    site = Site(stack, Path(here), Path(initial), int(port))
                    try:
                        if "$here/milter" in settings:
                            site.start_opendkim()
                        if server == "Postfix":
                            site.start_postfix(settings)
                        else:
                            site.start_convoy(mtad, settings)
                        case.check(site)
                        print(f"ok: {name} with {server}", flush=True)
                    except Exception:  # noqa: BLE001 (reported below; the other rows still run)
                        failures += 1
                        log = (site.here / "log").read_text()[-2000:]
                        print(f"FAILED: {name} with {server}\n{traceback.format_exc()}{log}")
    return min(failures, 1)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
