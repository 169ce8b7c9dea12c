"""
The recorded releases. Each has a folder in C{data}, named by its version:

  - C{data.tar.gz}: the data directory of a stopped server. Each release has added to that of the one before.
  - C{agent.json}: the configuration of that server, without its directory and ports.
  - C{backup.snap}: a snapshot of it.
  - C{expected.json}: requests, with the release's responses. C{after_restore} is false for what no snapshot has.
  - C{secured.tar.gz}, since 0.3.0: the data directories of a secured server and of its client agent.
    Since 0.15.0, it also has C{before-deletion.snap}, with a management token that the server has deleted since.
    Since 0.16.0, the server has restored an earlier snapshot, and has deleted a second token after taking its rights.
    Since 0.17.0, C{before-restore.snap} is from before that restore. The server has dropped a root of the mesh, and has
    observed calls and the C{SECURED_WRITES} of L{tests.released.additions}. C{founder} has refused to found a cluster.
  - C{federated.tar.gz}, since 0.10.0: the data directories of the promoted datacenter C{dc2} and of its secondary
    C{dc1}, whose list of promotions is in C{promotions.json}. C{dc2} has a service and a check with a C{DefaultToken}.
  - C{configured.tar.gz}, since 0.11.0: the data and the backups of a L{tests.released.agents.ConfiguredServer}.
    Since 0.12.0, that server has restored a snapshot of its own.

C{0.1.0-c158538} is of an earlier commit with the version 0.1.0. C{killed-0.1.0.tar.gz} is the data directory of a
killed server, with its responses in C{answers.json}. C{stopped-0.9.0.tar.gz} has directories of servers that one
request had stopped; see L{tests.released.test_stopped}.

From 21 December 2034, the plain server replaces the recorded root of its mesh, so that its responses differ. The roots
of the secured agents and the states of the TTL checks end in December 2036.
"""

import json
import re
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

DATA = Path(__file__).parent / "data"


def releases(since: tuple[int, ...] = ()) -> list[Path]:
    """Return the folders, the oldest first. @param since: the first release that is wanted."""

    def order(folder: Path) -> tuple[tuple[int, ...], bool]:
        parts = re.split(r"[.-]", folder.name)
        return tuple(map(int, parts[:3])), not parts[3:]

    folders = sorted(DATA.glob("[0-9]*"), key=order)
    assert folders, "no release is recorded"
    return [folder for folder in folders if order(folder)[0] >= since]


def for_each(folders: list[Path]) -> Callable[[type], type]:
    """Return a decorator that gives a class one test for each folder and each method C{check_NAME(folder)}."""

    def decorate(case: type) -> type:
        for name in [name for name in vars(case) if name.startswith("check_")]:
            for folder in folders:
                test = re.sub(r"\W", "_", f"test_{name.removeprefix('check_')}_{folder.name}")
                setattr(case, test, lambda self, name=name, folder=folder: getattr(self, name)(folder))
        return case

    return decorate


def read_requests(release: Path) -> list[dict[str, Any]]:
    """Return a release's requests, with their responses."""
    return json.loads((release / "expected.json").read_bytes())["answers"]


def write_requests(release: Path, requests: list[dict[str, Any]]) -> None:
    """Store requests with their responses, one in each line."""
    (release / "expected.json").write_text('{"answers": [\n' + ",\n".join(map(json.dumps, requests)) + "\n]}\n")


def unpack(archive: Path, folder: Path, only: tuple[str, ...] = ("",)) -> None:
    """Extract the files whose names have one of the prefixes in C{only}."""
    with tarfile.open(archive) as packed:
        packed.extraction_filter = getattr(tarfile, "tar_filter", None)  # since Python 3.11.4
        packed.extractall(folder, (member for member in packed if member.name.startswith(only)))


def pack(folder: Path, archive: Path) -> None:
    """Write the contents of a folder into an archive, without their owner."""

    def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    with tarfile.open(archive, "w:gz") as packed:
        for path in sorted(folder.iterdir()):
            packed.add(path, path.name, filter=without_owner)
