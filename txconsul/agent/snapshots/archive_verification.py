"""
Verifies a snapshot archive: restores it into an empty state, in a process of its own.

That process needs as much memory as the server's state. It runs with low priority, so that requests do not wait for it.
"""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from threading import Event

import msgpack
import msgspec

from txconsul.children import signal_group, start_program
from txconsul.codec.gomsgpack import MESSAGE_BYTES_MAX
from txconsul.errors import Corrupt, TxconsulError
from txconsul.records.command import Command

#: Seconds between two checks whether the verification was cancelled.
_POLL_SECONDS = 0.2
_NICENESS = 10
_PIECE_BYTES = 1 << 20
_KILLED = 9


class Restored(msgspec.Struct, frozen=True):
    """
    The contents of a verified archive.

    @ivar index: of its last log entry.
    @ivar records: all records.
    @ivar keys: those that are keys of the KV store.
    @ivar size: its bytes.
    """

    index: int
    records: int
    keys: int
    size: int


class VerificationFailed(TxconsulError):
    """The archive could not be restored. The message has the reason."""


#: Verifies the archive with this path; it may end early when the event is set. It raises L{VerificationFailed}.
Verify = Callable[[str, Event], Restored]


def restore(path: str) -> Restored:
    """
    Verify the checksums of an archive, restore it into an empty state, and compare that with the archive.

    @raise Corrupt: it is damaged, or the restored state has other records.
    @raise OSError: it cannot be read.
    """
    # Client agents import this module for their stores, and never restore.
    from txconsul.state.snapshot import freeze
    from txconsul.state.snapshot_restore import load
    from txconsul.state.store import Store
    from txconsul.storage.snapshot_archive import open_archive

    with open(path, "rb") as archive, tempfile.TemporaryFile(dir=os.path.dirname(path)) as state:
        meta, _ = open_archive(archive, state)
        size = archive.tell()
        store = Store()
        for _ in load(store, state):
            pass
        state.seek(0)
        index, expected = _count_records(iter(lambda: state.read(_PIECE_BYTES), b""))
    restored_index, counts = _count_records(freeze(store))
    if restored_index != index:
        raise Corrupt(f"the restored state has the index {restored_index}, not {index}")
    for type_ in sorted(expected | counts):
        if expected[type_] != counts[type_]:
            raise Corrupt(f"the restored state has {counts[type_]} records of type {type_}, not {expected[type_]}")
    return Restored(meta.index, counts.total(), counts[Command.KVS], size)


def _count_records(pieces: Iterator[bytes]) -> tuple[int, Counter[int]]:
    """The last index of a state, and its number of records by type. The state is a header, then types and values."""
    values = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=MESSAGE_BYTES_MAX)
    index, type_, counts = -1, -1, Counter[int]()
    for piece in pieces:
        values.feed(piece)
        with suppress(msgpack.OutOfData):
            if index < 0:
                index = values.unpack()[b"LastIndex"]
            while True:
                if type_ < 0:
                    type_ = values.unpack()
                values.skip()
                counts[type_] += 1
                type_ = -1
    return index, counts


def verify_in_process(path: str, stopped: Event) -> Restored:
    """Verify an archive in this process. See L{Verify}."""
    try:
        return restore(path)
    except (Corrupt, OSError) as error:
        raise VerificationFailed(str(error)) from error


def verify_in_child(path: str, stopped: Event) -> Restored:
    """Verify an archive in a process of its own. See L{Verify}."""
    modules = os.pathsep.join(filter(None, sys.path))
    process = start_program(
        [sys.executable, "-P", "-m", __name__, path],
        {**os.environ, "PYTHONPATH": modules},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    while True:
        try:
            output, errors = process.communicate(timeout=_POLL_SECONDS)
            break
        except subprocess.TimeoutExpired:
            if stopped.is_set():
                signal_group(process, _KILLED)
    if process.returncode == 0:
        return msgspec.json.decode(output, type=Restored)
    if process.returncode == -_KILLED:
        raise VerificationFailed(
            "the process that restores the snapshot was killed; the machine may lack memory for it"
        )
    raise VerificationFailed(errors.decode(errors="replace").strip() or f"exit status {process.returncode}")


def main(path: str) -> int:
    """Verify an archive, and print a summary as JSON. @return: the exit status."""
    os.nice(_NICENESS)
    gc.disable()  # nothing becomes garbage before the end
    try:
        restored = restore(path)
    except (Corrupt, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    except MemoryError:
        print("there is not enough memory to restore it", file=sys.stderr)
        return 1
    print(msgspec.json.encode(restored).decode())
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
