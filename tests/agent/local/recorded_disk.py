"""Record the file operations in a real directory, and list all that a crash or a power cut could leave of it."""

import os
from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from twisted.trial.unittest import SynchronousTestCase

from txconsul.storage import file_writer
from txconsul.storage.file_system import Files

#: The paths of files below the directory, with their contents.
Image = frozenset[tuple[str, bytes]]


class _File:
    """@ivar contents: the durable content, then each later one."""

    def __init__(self, content: bytes) -> None:
        self.contents = [content]


class Moment(NamedTuple):
    """
    The disk between two operations.

    @ivar shown: what a killed process leaves.
    @ivar contents: by path, each content that a power cut may leave; None for no file.
    @ivar new_folders: those that a power cut may remove, with all their files.
    """

    shown: Image
    contents: dict[str, set[bytes | None]]
    new_folders: tuple[str, ...]

    def after_power_cut(self) -> Iterator[Image]:
        """Yield the files for each combination of unsynced changes that may have reached the disk."""
        for lost in (None, *self.new_folders):
            paths = [path for path in self.contents if lost is None or not path.startswith(f"{lost}/")]
            for contents in product(*[self.contents[path] for path in paths]):
                yield frozenset(one for one in zip(paths, contents, strict=True) if one[1] is not None)


class RecordedDisk:
    """
    Follows all that L{Files} does in a directory until the end of a test. Nothing is really synced.

    Temporary files and the states of TTL checks are not in the images: nobody reads the first, and the others may be
    lost.

    @ivar on_change: called after each operation.
    @ivar before: called with the name and the path of each operation; it may raise L{OSError}.
    """

    def __init__(self, case: SynchronousTestCase, root: Path) -> None:
        self.on_change: Callable[[], object] = lambda: None
        self.before: Callable[[str, str], object] = lambda operation, path: None
        self._root = f"{root}/"
        #: By path: the file that has it durably, then each later one.
        self._names: dict[str, list[_File | None]] = {}
        for path in root.rglob("*"):
            if path.is_file():
                self._names[str(path)] = [_File(path.read_bytes())]
        self._open: dict[int, tuple[str, _File]] = {}
        self._new_folders: set[str] = set()
        case.patch(file_writer, "start_new_thread", lambda work, arguments: work(*arguments))
        for name in ("open", "write", "sync_data", "sync_directory", "rename", "unlink", "make_directory"):
            case.patch(Files, name, self._recording(name, getattr(Files, name)))

    def moment(self) -> Moment:
        """Return the present state."""
        names = {
            path: files for path, files in self._names.items() if not path.endswith(".tmp") and "/state/" not in path
        }
        names = {path.removeprefix(self._root): files for path, files in names.items()}
        return Moment(
            frozenset((path, files[-1].contents[-1]) for path, files in names.items() if files[-1]),
            {
                path: {one for file in files for one in (file.contents if file else [None])}
                for path, files in names.items()
            },
            tuple([path.removeprefix(self._root) for path in self._new_folders]),
        )

    def _recording(self, name: str, original: Callable[..., Any]) -> Callable[..., Any]:
        def call(files: Files, target: Any, *more: Any) -> Any:
            path = self._open.get(target, ("",))[0] if isinstance(target, int) else target
            is_recorded = f"{path}/".startswith(self._root)
            if is_recorded:
                self.before(name, path)
            result = None if name.startswith("sync") else original(files, target, *more)
            if name == "open":
                self._open.pop(result, None)
            if is_recorded:
                getattr(self, f"_{name}_done")(result, target, *more)
                self.on_change()
            return result

        return call

    def _open_done(self, descriptor: int, path: str, flags: int) -> None:
        names = self._names.setdefault(path, [None])
        file = names[-1] or _File(b"")
        if names[-1] is None:
            names.append(file)
        elif flags & os.O_TRUNC:
            file.contents.append(b"")
        self._open[descriptor] = path, file

    def _write_done(self, count: int, descriptor: int, data: bytes, offset: int) -> None:
        self._open[descriptor][1].contents += [data[: count // 2], data]

    def _sync_data_done(self, _: None, descriptor: int) -> None:
        del self._open[descriptor][1].contents[:-1]

    def _sync_directory_done(self, _: None, folder: str) -> None:
        self._new_folders -= {path for path in self._new_folders if os.path.dirname(path) == folder}
        for path, files in self._names.items():
            if os.path.dirname(path) == folder:
                del files[:-1]

    def _rename_done(self, _: None, old: str, new: str) -> None:
        self._names.setdefault(new, [None]).append(self._names[old][-1])
        self._names[old].append(None)

    def _unlink_done(self, _: None, path: str) -> None:
        self._names[path].append(None)

    def _make_directory_done(self, _: None, path: str) -> None:
        self._new_folders.add(path)


def unpack(image: Image, root: Path) -> None:
    """Create a directory with these files."""
    root.mkdir()
    for name, content in image:
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_bytes(content)
