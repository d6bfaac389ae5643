"""Lets a new clone reuse what another clone has compiled into the shared build directory.

Cargo judges a source file by its modification time, so it would compile every crate of a new clone
again. `record` notes the content and the time of each file after a build. `restore` gives that time
to each file with the same content, and the present time to the others.
"""

import argparse
import hashlib
import json
import os
import subprocess
from pathlib import Path


def digests() -> dict[str, str]:
    """The hash of each file of the clone, and of the names in each of their directories."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout.split(b"\0")
    files = [path for name in listed if (path := Path(os.fsdecode(name))).is_file()]
    found = {str(file): hashlib.sha256(file.read_bytes()).hexdigest() for file in files}
    for directory in {parent for file in files for parent in file.parents[:-1]}:
        names = b"/".join(sorted(os.listdir(bytes(directory))))
        found[str(directory)] = hashlib.sha256(names).hexdigest()
    return found


def record(file: Path) -> None:
    times = {path: (digest, os.stat(path).st_mtime_ns) for path, digest in digests().items()}
    file.write_text(json.dumps(times))


def restore(file: Path) -> None:
    if not file.exists():
        return
    # A build after the record may have had other sources.
    builds = file.parent.glob("*/build/*/*/fingerprint/invoked.timestamp")
    last_build = max((build.stat().st_mtime_ns for build in builds), default=None)
    is_valid = last_build is not None and last_build < file.stat().st_mtime_ns
    recorded = json.loads(file.read_text()) if is_valid else {}
    for path, digest in digests().items():
        old_digest, time = recorded.get(path, (None, 0))
        if digest == old_digest:
            os.utime(path, ns=(time, time))
        else:
            os.utime(path)


def main() -> None:
    actions = {"record": record, "restore": restore}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=actions)
    parser.add_argument("directory", type=Path, help="Cargo's target directory")
    arguments = parser.parse_args()
    actions[arguments.action](arguments.directory / "source-times.json")


if __name__ == "__main__":
    main()
