"""
Verifies a snapshot archive: restores it into an empty state, in a process of its own.

That process needs as much memory as the server's state. It runs with low priority, so that requests do not wait for it,
and Linux kills it first when memory ends. It prints a dot whenever it has used some CPU time. So the server sees that
it makes progress, and it ends by itself when the server is gone.
"""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from threading import Event, Lock
from typing import BinaryIO, NamedTuple

import msgspec

from txconsul.errors import Corrupt, TxconsulError
from txconsul.records.codec.gomsgpack import unpack
from txconsul.records.codec.msgpack_scanner import split
from txconsul.records.command import Command
from txconsul.system.process.child_processes import signal_group, start_program

#: The time limit of a trial restore, in seconds.
TRIAL_SECONDS = 1800.0
#: Seconds without progress after which a trial restore is killed: while another one waits for it, and otherwise.
BLOCKING_SECONDS, STALLED_SECONDS = 10.0, 45.0
#: Seconds between two checks of the process. The limits count these checks, so a pause of the machine kills nothing.
_POLL_SECONDS = 0.2
#: Seconds for which the next trial restore waits for the end of a killed one. A hanging disk can prevent that end.
_DYING_SECONDS = 5.0
#: The CPU seconds for which the process prints a dot.
_DOT_SECONDS = 0.01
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


class Trial(NamedTuple):
    """
    An archive to verify.

    @ivar archive: its open file, at the beginning.
    @ivar scratch: the directory for the unpacked state, which gets no name there; None for the system's.
    @ivar stopped: set when the result is no longer needed.
    @ivar progress: called repeatedly while the verification advances, or waits for its turn.
    """

    archive: BinaryIO
    scratch: str | None
    stopped: Event
    progress: Callable[[], object]


#: Verifies an archive. It blocks, and raises L{VerificationFailed}.
Verify = Callable[[Trial], Restored]


def restore(archive: BinaryIO, scratch: str | None) -> Restored:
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

    with tempfile.TemporaryFile(dir=scratch) as state:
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
    """Return the last index of a state, and its record counts by type. A state is a header, then types and values."""
    messages = split(pieces)
    return unpack(next(messages))[b"LastIndex"], Counter(map(unpack, islice(messages, 0, None, 2)))


def verify_in_process(trial: Trial) -> Restored:
    """Verify an archive in this process. See L{Verify}."""
    try:
        return restore(trial.archive, trial.scratch)
    except (Corrupt, OSError) as error:
        raise VerificationFailed(str(error)) from error


class TrialRestores:
    """Runs the trial restores of all destinations: each in a process of its own, and one at a time."""

    def __init__(self) -> None:
        self._turn = Lock()
        self._waiting: set[Trial] = set()

    def verify(self, trial: Trial) -> Restored:
        """Verify an archive when no other trial restore runs. Each destination calls this in its thread."""
        self._wait_for_turn(trial)
        try:
            process = _start_process(trial)
            if exceeded := self._watch(process, trial):
                signal_group(process, _KILLED)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_DYING_SECONDS)
        finally:
            self._turn.release()
        output, errors = process.communicate()
        if exceeded:
            raise VerificationFailed(f"the trial restore was killed, because {exceeded}")
        if process.returncode == 0:
            return msgspec.json.decode(output.lstrip(b"."), type=Restored)
        if process.returncode == -_KILLED:
            raise VerificationFailed(
                "the process that restores the snapshot was killed; the machine may lack memory for it"
            )
        raise VerificationFailed(errors.decode(errors="replace").strip() or f"exit status {process.returncode}")

    def _wait_for_turn(self, trial: Trial) -> None:
        self._waiting.add(trial)
        try:
            while not self._turn.acquire(timeout=_POLL_SECONDS):
                trial.progress()
                if trial.stopped.is_set():
                    raise VerificationFailed("the trial restore is no longer needed")
        finally:
            self._waiting.discard(trial)

    def _watch(self, process: subprocess.Popen[bytes], trial: Trial) -> str:
        """Wait for the end of the process, and return an empty string. Or return the reason for killing it."""
        seconds = stalled = 0.0
        dots = 0
        while True:
            try:
                process.communicate(timeout=_POLL_SECONDS)
                return ""
            except subprocess.TimeoutExpired as running:
                dots_before, dots = dots, len(running.output or b"")
            seconds, stalled = seconds + _POLL_SECONDS, stalled + _POLL_SECONDS
            if dots > dots_before:
                stalled = 0.0
                trial.progress()
            if trial.stopped.is_set():
                return "it is no longer needed"
            if seconds >= TRIAL_SECONDS:
                return f"it took longer than {TRIAL_SECONDS:.0f} s"
            # Until its first dot, the process only starts Python, which takes long on a busy machine.
            if stalled >= (BLOCKING_SECONDS if self._waiting and dots else STALLED_SECONDS):
                return f"it made no progress for {stalled:.0f} s; its disk may hang"


def _start_process(trial: Trial) -> subprocess.Popen[bytes]:
    return start_program(
        [sys.executable, "-P", "-m", __name__, trial.scratch or ""],
        {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        stdin=trial.archive,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def _print_dot(*_: object) -> None:
    try:
        os.write(sys.stdout.fileno(), b".")
    except BrokenPipeError:  # the server was killed
        os._exit(1)


def main(scratch: str) -> int:
    """Verify the archive on standard input, and print a summary as JSON. @return: the exit status."""
    from txconsul.system.memory import be_killed_first

    be_killed_first()
    os.nice(_NICENESS)
    gc.disable()  # nothing becomes garbage before the end
    _print_dot()
    signal.signal(signal.SIGPROF, _print_dot)
    signal.setitimer(signal.ITIMER_PROF, _DOT_SECONDS, _DOT_SECONDS)
    try:
        restored = restore(sys.stdin.buffer, scratch or None)
    except (Corrupt, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    except MemoryError:
        print("there is not enough memory to restore it", file=sys.stderr)
        return 1
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, signal.SIG_IGN)
    print(msgspec.json.encode(restored).decode(), flush=True)
    return 0


if __name__ == "__main__":
    os._exit(main(sys.argv[1]))  # an orderly exit would free the whole state, and print no dots meanwhile
