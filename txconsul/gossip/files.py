"""
The files of a gossip pool: Serf's snapshot, from which a restarted node rejoins, and the keyring.

Gossip continues if a file cannot be written: the error is logged, and the file is written again later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from txconsul.remedies.gossip_keys import replace_keyring_file
from txconsul.serf.keyring_file import KEYRING_BYTES_MAX, read_keyring, write_keyring
from txconsul.serf.outputs import EventKind, MemberEvent, UserEventReceived
from txconsul.serf.snapshot import LINE_BYTES_MAX, Snapshot
from txconsul.storage.background_file_writer import Journal
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import Files
from txconsul.swim.keyring import BadKey, Keyring

_log = Logger()


class SnapshotFile:
    """
    Serf's snapshot file.

    @ivar state: its content.
    @ivar earlier_members: the names of the alive and failed members of an earlier run, of which this run has no news.
    """

    def __init__(
        self,
        path: str,
        clock: IReactorTime,
        worker: Worker,
        *,
        rejoin_after_leave: bool,
        files: Files | None = None,
        measured: Callable[[bool, float], object] = lambda is_whole, seconds: None,
    ) -> None:
        """
        @param worker: runs the file operations.
        @param measured: see L{Journal}.
        """
        self.state = Snapshot(rejoin_after_leave=rejoin_after_leave)
        self._journal = Journal(path, clock, worker, self.state.contents, files=files, measured=measured)
        self._records_failures = False
        self._clock = clock
        self.earlier_members: set[str] = set()
        self._expiry: IDelayedCall | None = None

    async def open(self) -> None:
        """
        Read the file into C{state}, if there is one.

        @raise DiskFailed: the file cannot be read.
        """
        lines = await self._journal.read(LINE_BYTES_MAX)
        for problem in self.state.replay(lines or ()):
            _log.warn("gossip snapshot {path}: {problem}", path=self._journal.path, problem=problem)
        self._append(b"")

    def record(self, event: MemberEvent | UserEventReceived) -> None:
        """Write an event of the pool; a user event at once, because its handler may restart the agent."""
        self._append(self.state.receive(event))
        if isinstance(event, UserEventReceived):
            self._journal.write_now()
            return
        self.earlier_members.discard(event.member.name)
        if self._records_failures and event.kind is EventKind.FAILED:
            self._append(self.state.record_failure(event.member))

    def remember_members(self, seconds: float) -> None:
        """Fill C{earlier_members} for so many seconds, and write the names of failed members from now on."""
        self._records_failures = True
        self.earlier_members = {*self.state.members, *self.state.failed}
        self._expiry = self._clock.callLater(seconds, self._forget_earlier_members)

    def _forget_earlier_members(self) -> None:
        self.forget(sorted(self.earlier_members & self.state.failed))
        self.earlier_members.clear()

    def forget_earlier(self, name: str) -> None:
        """Remove one of C{earlier_members}, also from the file."""
        self.earlier_members.remove(name)
        self.forget([name])

    def forget(self, names: Iterable[str]) -> None:
        """Remove members."""
        self._append(b"".join([self.state.forget(name) for name in names]))

    def tick(self, l_times: tuple[int, int, int]) -> None:
        """
        Write the Lamport clocks, if they have changed.

        @param l_times: those of C{SerfNode.l_times}.
        """
        lines = self.state.tick(l_times[0] - 1, l_times[2] - 1)
        if lines:
            self._append(lines)

    def skip_events(self, l_time: int) -> None:
        """Write that user events up to this time are old."""
        if lines := self.state.skip_events(l_time):
            self._append(lines)
            self._journal.write_now()

    def record_incarnation(self, incarnation: int) -> None:
        """Write the node's incarnation at once, if it has changed."""
        if lines := self.state.record_incarnation(incarnation):
            self._append(lines)
            self._journal.write_now()

    def leave(self) -> None:
        """Write at once that the node leaves."""
        self._append(self.state.leave())
        self._journal.flush()

    def close(self) -> Deferred[None]:
        """Close the file. The Deferred fires when everything is written, or the write has failed."""
        if self._expiry is not None and self._expiry.active():
            self._expiry.cancel()
        return self._journal.close()

    def _append(self, lines: bytes) -> None:
        self._journal.append(lines)
        if self.state.is_due:
            self._journal.replace()


def keyring_in(path: str, content: bytes) -> Keyring:
    """
    Decode the content of a keyring file.

    @raise BadKey: it is invalid. The text has the path and the repair.
    """
    try:
        return read_keyring(content)
    except BadKey as error:
        raise BadKey(f"keyring {path}: {error}. {replace_keyring_file()}") from None


class KeyringFile:
    """Serf's keyring file."""

    def __init__(self, path: str, clock: IReactorTime, worker: Worker, *, files: Files | None = None) -> None:
        """@param worker: runs the file operations."""
        self._ring: Keyring | None = None
        self._journal = Journal(path, clock, worker, self._contents, files=files)

    async def open(self, configured: Keyring | None) -> Keyring:
        """
        Read the keys. An existing file is used instead of C{configured}, as the keys may have changed since. Otherwise
        the file is created from C{configured}.

        @raise BadKey: the file is invalid, or there are no keys.
        @raise DiskFailed: it cannot be read.
        """
        path = self._journal.path
        pieces = await self._journal.read(KEYRING_BYTES_MAX + 1)
        if pieces is None:
            if configured is None:
                raise BadKey(f"there is no keyring {path}")
            self._ring = configured
            self._journal.replace()
            return configured
        ring = self._ring = keyring_in(path, b"".join(pieces))
        if configured is not None and not set(configured.keys) <= set(ring.keys):
            _log.warn("keyring {path} lacks a configured key: the keys of the file are used", path=path)
        return ring

    def save(self) -> Deferred[str]:
        """
        Write the changed keys at once.

        @return: a Deferred of an empty string when they are written, or of the reason why they cannot be.
        """
        return self._journal.replace()

    def close(self) -> Deferred[None]:
        """Close the file. The Deferred fires when everything is written, or the write has failed."""
        return self._journal.close()

    def _contents(self) -> bytes:
        assert self._ring is not None, "nothing is written before the keys are known"
        return write_keyring(self._ring)
