"""Each file and folder of Raft is damaged in each way. The start is refused, has all data, or leads to a warning."""

import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.raft_data.servers import (
    MANY_SEGMENTS,
    ONE_SEGMENT,
    PLUGIN,
    Group,
    contents,
    like_former_release,
    snapshots,
    start,
)
from txconsul.errors import TxconsulError

#: The other clusters: how often they have run, which is about their term, and how many writes each run had.
OTHERS = {"low": (1, 12), "one": (2, 16), "big": (2, 22), "top": (3, 16), "few": (4, 4)}


def remove(path: Path) -> None:
    shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def put(source: Path, path: Path) -> None:
    remove(path)
    shutil.copytree(source, path) if source.is_dir() else shutil.copy(source, path)


def cut(share: float, path: Path) -> None:
    data = path.read_bytes()
    path.write_bytes(data[: int(len(data) * share)])


def counterpart(name: Path, own: Path, other: Path) -> Path:
    """Return the same file in another directory. Snapshots have other names there, and are matched by their order."""
    for folder, theirs in zip(snapshots(own), snapshots(other), strict=False):
        if (own / name).is_relative_to(folder):
            return theirs / (own / name).relative_to(folder)
    return other / name


def damages(own: Path, sources: dict[str, Path]) -> Iterator[tuple[str, Callable[[Path], object]]]:
    """Yield a description of each damage, and a function that does it to a copy of the directory."""

    def at(name: Path, change: Callable[[Path], object]) -> Callable[[Path], object]:
        return lambda path: change(path / name)

    def replace_snapshots(old: list[Path], new: list[Path], path: Path) -> None:
        for folder in old:
            remove(path / folder.relative_to(own))
        for folder in new:
            put(folder, path / "raft/snapshots" / folder.name)

    for found in sorted([own / "node-id", *own.glob("raft*"), *own.glob("raft/**/*")]):
        name = found.relative_to(own)
        if name.name not in ("raft", "node-id"):  # the agent's start finds these two
            yield f"{name} deleted", at(name, remove)
        if found.is_file() and name.name != "node-id":
            yield f"{name} emptied", at(name, partial(cut, 0))
            yield f"{name} halved", at(name, partial(cut, 0.5))
        for source, other in sources.items():
            if (theirs := counterpart(name, own, other)).exists():
                yield f"{name} from {source}", at(name, partial(put, theirs))
    for source, other in sources.items():
        yield f"snapshot added from {source}", partial(replace_snapshots, [], snapshots(other)[:1])
        yield f"snapshots added from {source}", partial(replace_snapshots, [], snapshots(other))
        yield f"snapshot replaced from {source}", partial(replace_snapshots, snapshots(own)[:1], snapshots(other)[:1])


@slow
class DamageTests(SynchronousTestCase):
    def wrong_results(self, size, backend, *, has_snapshots=True, former=False, killed=False, has_id=False) -> set[str]:
        """
        Return the damages after which a server would run with other data than it has acknowledged.

        In a directory of 0.3.0, the warning that it is outside of its group is enough.
        """
        root = Path(self.mktemp()).absolute()
        own = Group(root / "own", size, backend, has_id=has_id)
        own.run(16, snapshot_after=12 * has_snapshots)
        sources = {"older": own.copy("older")}
        own.run(16, snapshot_after=10 * has_snapshots, killed=killed)
        if size > 1:
            sources["peer"] = own.paths[1]
        for name, (runs, writes) in OTHERS.items():
            other = Group(root / name, size, backend, has_id=has_id, ids_of="own" * has_id)
            for _ in range(runs):
                other.run(writes, snapshot_after=writes * 5 // 8)
            sources[name] = other.paths[0]
        if former:
            for path in (own.paths[0], *sources.values()):
                like_former_release(path)
        wrong = set()
        for description, damage in damages(own.paths[0], sources):
            path = own.copy("damaged")
            damage(path)
            (path / "raft/snapshots/1-1-1.tmp").mkdir(parents=True)  # as after a crash; a start removes it
            before = contents(path)
            try:
                words, is_in_group = start(path, backend)
            except TxconsulError as error:
                self.assertRegex(str(error), f"{path}|raft/vote", description)
                after = contents(path)
                if backend is PLUGIN:  # a plugin creates its missing folders when it is opened
                    before, after = ({name: data for name, data in one.items() if data} for one in (before, after))
                self.assertEqual(after, before, description)
                continue
            if words != own.words and (is_in_group or not former):
                wrong.add(description)
        return wrong

    def test_single(self) -> None:
        """No damage to a Raft file lets a single server start with other data than it has acknowledged."""
        self.assertEqual(self.wrong_results(1, MANY_SEGMENTS), set())

    def test_oneOfThree(self) -> None:
        """No damage to a Raft file lets one of three servers start with other data than it has acknowledged."""
        self.assertEqual(self.wrong_results(3, ONE_SEGMENT), set())

    def test_groupIDs(self) -> None:
        """Group IDs tell the files of two clusters apart, although their servers have the same IDs."""
        self.assertEqual(self.wrong_results(3, ONE_SEGMENT, has_id=True), set())

    def test_plugin(self) -> None:
        """
        No damage to a Raft file lets a server with a storage plugin start with other data than it has acknowledged.
        """
        self.assertEqual(self.wrong_results(1, PLUGIN), set())

    def test_killedWithoutSnapshots(self) -> None:
        """
        No damage to a Raft file lets a killed server without snapshots start with other data than it has acknowledged.
        """
        self.assertEqual(self.wrong_results(1, ONE_SEGMENT, has_snapshots=False, killed=True), set())

    def test_formerRelease(self) -> None:
        """
        The files of a former release cannot show that the log is an older copy. No other damage gives a wrong result.
        """
        expected = {"raft from older", "raft/000000000001.log from older"}
        self.assertEqual(self.wrong_results(1, ONE_SEGMENT, former=True), expected)
