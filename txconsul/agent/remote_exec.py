"""
Runs the commands of C{consul exec}, if C{disable_remote_exec} is false.

A user event names a session and a key prefix. The command is stored below that prefix. Each agent that runs it writes
there an acknowledgement, the output in chunks, and in the end the exit code. The session locks all these keys: when it
ends, writes fail, and the agent ends the command. No other failure ends it.

Source: Consul's documentation of C{consul exec}.
"""

from __future__ import annotations

import os
import posixpath
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.checks.programs import Program, Start
from txconsul.api.methods.kv import keys
from txconsul.door.method_registry import call_method
from txconsul.errors import PermissionDenied, TxconsulError, drop_frames
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import NoJob
from txconsul.records.codec import json
from txconsul.records.event import UserEvent
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.records.remote_exec import (
    ACK,
    EXIT,
    JOB,
    OUTAGE_SECONDS,
    OUTPUT,
    OVERDUE_SECONDS,
    RETRY_SECONDS,
    CommandEvent,
    CommandSpec,
)
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.child_processes import CannotStartProgram
from txconsul.system.scheduling.timers import cancel, in_background

#: The exit code that is written when a command did not start, or its output could not be stored.
FAILED = 255
#: Commands at a time. The events that start them cost their sender nothing.
COMMANDS_MAX = 64
#: The size of a chunk, which is the value of one key. Consul's.
PIECE_BYTES_MAX = 4096
#: Seconds after which a smaller chunk is stored.
FLUSH_SECONDS = 0.5
#: Output that waits to be stored. A command that writes more is paused: Consul's 16 chunks.
BUFFER_BYTES_MAX = 16 * PIECE_BYTES_MAX
_SCRIPT_MODE = 0o750
_CONTEXT = Context(source="remote exec")


class _SessionEnded(Exception):
    """The lock of a key failed, because the session has ended. The text says why."""


class RemoteExec(Service):
    """Runs commands. When the agent stops they continue, but their output is no longer stored."""

    jobs = NoJob("it works for the command exec, which gets its errors")
    _log = Logger("txconsul.agent")

    def __init__(
        self, door: ICaller, datacenter: str, node: str, start: Start, clock: IReactorTime, worker: Worker
    ) -> None:
        """
        @param door: stores the output.
        @param node: the agent's name.
        @param start: starts a program.
        @param worker: writes and deletes the files of scripts.
        """
        self._worker = worker
        self._door = door
        self._datacenter = datacenter
        self._node = node
        self._start = start
        self._clock = clock
        self._running: set[Deferred[None]] = set()

    def stopService(self) -> None:
        """Store no more output."""
        super().stopService()
        for running in list(self._running):
            running.cancel()

    def run(self, event: UserEvent) -> None:
        """Run the command that a user event asks for."""
        self._log.debug("received remote exec event: id={id}", id=event.id)
        if len(self._running) >= COMMANDS_MAX:
            self._log.error("too many remote exec jobs, event ignored: max={max}", max=COMMANDS_MAX)
            return
        try:
            job = json.decode(CommandEvent, event.payload or b"")
        except json.BadJSON as error:
            self._log.error("failed to decode remote exec event: error={error}", error=error)
            return
        running = in_background(self._run_job(job), self._log, "remote exec failed")
        self._running.add(running)
        running.addCallback(lambda _: self._running.discard(running))

    # ---- one command ----

    async def _run_job(self, job: CommandEvent) -> None:
        try:
            spec = await self._read_spec(job)
            if spec is None:
                return
            await self._write(job, ACK, None)
        except (TxconsulError, _SessionEnded) as error:
            self._log.error("failed to read or acknowledge remote exec job: error={error}", error=error)
            return
        exit_code = await self._execute(job, spec)
        try:
            await self._write(job, EXIT, str(exit_code).encode())
        except (TxconsulError, _SessionEnded) as error:
            self._log.error("failed to write exit code for remote exec job: error={error}", error=error)

    async def _read_spec(self, job: CommandEvent) -> CommandSpec | None:
        """Read the command: from any server, and from the leader if that server does not have it yet."""
        for stale in (True, False):
            request = KeyRequest(
                datacenter=self._datacenter,
                key=_key(job.prefix, job.session, JOB),
                options=QueryOptions(allow_stale=stale),
            )
            response = await self._retry(partial(call_method, self._door.call, keys.get, request, _CONTEXT))
            if response.value is not None:
                return json.decode(CommandSpec, response.value.value or b"")
        self._log.debug("remote exec aborted, job spec missing")
        return None

    async def _execute(self, job: CommandEvent, spec: CommandSpec) -> int:
        """Run a command until it ends. @return: its exit code."""
        script_path = ""
        try:
            script_path = await self._worker.run(_write_script, spec.script) if spec.script else ""
            args = [*map(_as_typed, spec.args or ())] or _shell_arguments(script_path or _as_typed(spec.command))
            self._log.info("running remote exec job: args={args}", args=ascii(args))
            pieces = Pieces(self._clock)
            program = self._start(args, pieces)
            return await self._upload_output(job, spec, program, pieces)
        except (CannotStartProgram, OSError, ValueError) as error:
            self._log.debug("failed to start remote exec: error={error}", error=error)
            return FAILED
        finally:
            if script_path:
                self._worker.run(os.unlink, script_path).addErrback(lambda reason: reason.trap(OSError))

    async def _upload_output(self, job: CommandEvent, spec: CommandSpec, program: Program, pieces: Pieces) -> int:
        pieces.hold = program.hold
        program.ended.addCallback(pieces.end)
        number = 0
        try:
            while (piece := await pieces.next(max(spec.wait / SECOND, FLUSH_SECONDS))) is not None:
                write_started_at = self._clock.seconds()
                await self._write(job, f"{OUTPUT}/{number:05x}", piece)
                number += 1
        except (TxconsulError, _SessionEnded) as error:
            self._log.error("failed to write output for remote exec job: error={error}", error=error)
            # Later, consul exec may have ended its session only because this agent was silent.
            if isinstance(error, _SessionEnded) and self._clock.seconds() - write_started_at < OVERDUE_SECONDS:
                program.end()
            return FAILED
        finally:
            pieces.discard()
        exit_code = await program.ended
        return -1 if exit_code is None else exit_code

    async def _write(self, job: CommandEvent, name: str, value: bytes | None) -> None:
        """Write one key of this node's result. @raise _SessionEnded: the session cannot lock it."""
        entry = DirEntry(key=_key(job.prefix, job.session, self._node, name), value=value, session=job.session)
        request = KVSRequest(datacenter=self._datacenter, op="lock", dir_ent=entry)
        if await self._retry(lambda: call_method(self._door.call, keys.apply, request, _CONTEXT)) is not True:
            raise _SessionEnded("write failed")

    async def _retry[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """
        Repeat a request for up to L{OUTAGE_SECONDS}, unless the token or the session is refused.

        @raise _SessionEnded: the servers do not have the session.
        """
        deadline = self._clock.seconds() + OUTAGE_SECONDS
        while True:
            try:
                return await request()
            except TxconsulError as error:  # an error of another agent has only its text
                drop_frames(error)
                if "invalid session" in str(error):
                    raise _SessionEnded(str(error)) from None
                if PermissionDenied.text in str(error) or self._clock.seconds() >= deadline:
                    raise
            await deferLater(self._clock, RETRY_SECONDS)


def _key(*parts: str) -> bytes:
    """Join the parts of a key. Empty parts and dots are removed."""
    joined = posixpath.normpath("/".join([part for part in parts if part]))
    return joined.encode("utf-8", "surrogateescape")


def _as_typed(word: str) -> str:
    """Return the string that Python passes to a program as the word's UTF-8, in any locale."""
    return os.fsdecode(word.encode())


def _shell_arguments(line: str) -> Sequence[str]:
    return [os.environ.get("SHELL") or "/bin/sh", "-c", line]


def _write_script(script: bytes) -> str:
    """Write a script to a file that this user may execute. @return: its path."""
    descriptor, path = tempfile.mkstemp(prefix="rexec")
    with os.fdopen(descriptor, "wb") as file:
        os.fchmod(descriptor, _SCRIPT_MODE)
        file.write(script)
    return path


class Pieces(OutputTail):
    """
    Collects the output, and returns it in chunks.

    @ivar hold: called with True to pause the output of the command, and with False to resume it.
    """

    def __init__(self, clock: IReactorTime) -> None:
        super().__init__(0)
        self.hold: Callable[[bool], object] = lambda held: None
        self._clock = clock
        self._buffer = bytearray()
        self._ended = self._discarded = self._held = False
        self._waiting: Deferred[bool] | None = None

    def add(self, data: bytes) -> None:
        """Add output of the command."""
        self.size += len(data)
        if self._discarded:
            return
        self._buffer += data
        if len(self._buffer) > BUFFER_BYTES_MAX:
            self._change_hold(True)
        self._wake()

    def end(self, code: int | None) -> int | None:
        """Mark the end of the output. @return: C{code}."""
        self._ended = True
        self._wake()
        return code

    def discard(self) -> None:
        """Drop this output and all that follows, and let the command write freely."""
        self._discarded = True
        self._waiting = None
        self._buffer.clear()
        self._change_hold(False)

    async def next(self, quiet: float) -> bytes | None:
        """
        Wait for the next chunk.

        @param quiet: seconds without output after which the chunk is empty.
        @return: None after the last chunk.
        """
        if not self._buffer and not self._ended:
            await self._wait_for_output(quiet)
        flush_at = self._clock.seconds() + FLUSH_SECONDS
        while 0 < len(self._buffer) < PIECE_BYTES_MAX and not self._ended:
            if not await self._wait_for_output(max(0.0, flush_at - self._clock.seconds())):
                break
        if self._ended and not self._buffer:
            return None
        piece = bytes(self._buffer[:PIECE_BYTES_MAX])
        del self._buffer[:PIECE_BYTES_MAX]
        if len(self._buffer) <= BUFFER_BYTES_MAX:
            self._change_hold(False)
        return piece

    def _change_hold(self, held: bool) -> None:
        if held is not self._held:
            self._held = held
            self.hold(held)

    def _wait_for_output(self, seconds: float) -> Deferred[bool]:
        """@return: a Deferred that fires with whether output, or its end, came within these seconds."""
        waiting: Deferred[bool] = Deferred()
        self._waiting = waiting

        def time_out() -> None:
            self._waiting = None
            waiting.callback(False)

        timer = self._clock.callLater(seconds, time_out)

        def cancel_timer(result: bool) -> bool:
            cancel(timer)
            return result

        return waiting.addBoth(cancel_timer)

    def _wake(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.callback(True)
