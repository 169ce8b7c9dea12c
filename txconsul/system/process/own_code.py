"""
Lets an agent import only the code with which it has started, although an upgrade replaces or deletes its files.

An agent loads many modules at their first use, since loading all would cost it 13 MB and 0.4 s. So at its start it
copies the others into one temporary file without a name, and later imports them from there. Libraries are not copied.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from glob import glob
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, spec_from_file_location
from tempfile import TemporaryFile
from typing import BinaryIO

import txconsul

#: The packages that no agent imports.
_OTHER_PROGRAMS = frozenset({"txconsul.cli", "txconsul.client", "txconsul.demo", "txconsul.testing"})
#: The start of a file with bytecode: the magic number, flags, and the time and size of the source (PEP 552).
_BYTECODE_HEADER = struct.Struct("<4sIII")


class _CopyLoader(SourceFileLoader):
    """Loads one module as Python does, but reads copies of its files."""

    def __init__(self, name: str, path: str, copies: BinaryIO) -> None:
        """Append the module's bytecode to C{copies}, and also its source unless the bytecode was made from that."""
        super().__init__(name, path)
        status = os.stat(path)
        self._copies = copies
        self._stats = {"mtime": status.st_mtime, "size": status.st_size}
        #: The offset and size of each copy, by the path of its original.
        self._places: dict[str, tuple[int, int]] = {}
        header = _BYTECODE_HEADER.pack(MAGIC_NUMBER, 0, int(status.st_mtime) & 0xFFFFFFFF, status.st_size)
        with suppress(FileNotFoundError, PermissionError):
            if self._copy(cache_from_source(path)).startswith(header):
                return
        self._copy(path)

    def _copy(self, path: str) -> bytes:
        content = super().get_data(path)
        self._places[path] = self._copies.tell(), len(content)
        self._copies.write(content)
        return content

    def get_data(self, path: str) -> bytes:
        """Return the former content of a file."""
        if path not in self._places:
            raise FileNotFoundError(path)
        offset, size = self._places[path]
        return os.pread(self._copies.fileno(), size, offset)

    def path_stats(self, path: str) -> Mapping[str, float]:
        """Return the former time and size of the source."""
        return self._stats


class CopiedModules:
    """An entry of C{sys.meta_path} that imports modules as they were when it was made."""

    def __init__(self, modules: Iterable[tuple[str, str]], copies: BinaryIO) -> None:
        """
        @param modules: the name of each, and the path of its source.
        @param copies: an empty file that stays open.
        """
        self._loaders = {name: _CopyLoader(name, path, copies) for name, path in modules}
        copies.flush()

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return how to import a module from its copy; None if it has none."""
        loader = self._loaders.get(name)
        if loader is None:
            return None
        # The stubs demand load_module, which Python 3.15 has removed.
        return spec_from_file_location(name, loader.path, loader=loader)  # type: ignore[arg-type]


def modules_in(directory: str, package: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the path of each module in a package, without those of other programs."""
    with os.scandir(directory) as entries:
        for entry in entries:
            name = f"{package}.{entry.name.removesuffix('.py')}".removesuffix(".__init__")
            if entry.name.endswith(".py"):
                yield name, entry.path
            elif entry.name != "__pycache__" and name not in _OTHER_PROGRAMS and entry.is_dir():
                yield from modules_in(entry.path, name)


def _own_modules() -> Iterator[tuple[str, str]]:
    package = txconsul.__path__[0]
    yield from modules_in(package, "txconsul")
    plugins = os.path.join(os.path.dirname(package), "twisted", "plugins")
    for name in glob("txconsul_*.py", root_dir=plugins):
        yield f"twisted.plugins.{name.removesuffix('.py')}", os.path.join(plugins, name)


def keep_own_code() -> None:
    """
    Copy txconsul's modules that are not loaded yet, and import them from the copies from now on.

    @raise OSError: there is no room for the temporary file.
    """
    modules = ((name, path) for name, path in _own_modules() if name not in sys.modules)
    sys.meta_path.insert(0, CopiedModules(modules, TemporaryFile()))  # noqa: SIM115
