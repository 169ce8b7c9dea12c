"""
Leave a server that has no leader or is frozen, if another one is current.

Such a server responds, but its state no longer changes, so whatever waits there misses all changes. The agent asks each
server that it uses when it has last heard from a leader, which works with Consul's servers too. This call is also the
ping that finds a lost connection. If no server is current, everything stays where it is.

A follower says itself that it is I{frozen}: it has a leader, but applies nothing (L{txconsul.raft.runner.backlog}).
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import drop_frames
from txconsul.net.link_limits import IDLE_PING_SECONDS, LOST_SECONDS
from txconsul.raft.stats import Stats
from txconsul.rpc.router import RoutableServer, Router
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.throttled_log import ThrottledLog

#: A server has no leader after so many seconds without contact. The rarest heartbeats come every two seconds.
CONTACT_SECONDS_MAX = 3.0
#: Old responses cause at most one check in so many seconds.
OLD_RESPONSE_SECONDS = 2.0


class ServerUser(typing.Protocol):
    """Has reads that wait at servers."""

    def servers_in_use(self) -> Iterable[RoutableServer]:
        """Return these servers."""

    def leave(self, server: RoutableServer) -> None:
        """Repeat the reads of a server at the one that the router prefers."""


class LeaderChecks:
    """@ivar users: their servers are checked."""

    def __init__(self, router: Router, stats: Callable[[RoutableServer], Deferred[Stats]], clock: IReactorTime) -> None:
        self.users: list[ServerUser] = []
        self._router = router
        self._stats = stats
        self._checking: set[tuple[str, str]] = set()
        self._clock = clock
        self._old_response_at = float("-inf")
        self._log = ThrottledLog(clock)
        self._alarm = Alarm(clock, self._check_all)

    def start(self) -> None:
        """Schedule the next round."""
        self._alarm.start(IDLE_PING_SECONDS)

    def stop(self) -> None:
        """Start no more rounds. Pending calls end with their connections."""
        self._alarm.close()

    def check(self, server: RoutableServer) -> None:
        """Check a server now, unless that is in progress."""
        Deferred.fromCoroutine(self._check(server))

    def note_old_response(self, server: RoutableServer) -> None:
        """Check a server before the next round, because it has responded from an old state."""
        if (now := self._clock.seconds()) >= self._old_response_at + OLD_RESPONSE_SECONDS:
            self._old_response_at = now
            self.check(server)

    def is_current(self, server: RoutableServer) -> Deferred[bool]:
        """Ask a server whether it has a leader and applies its entries."""
        return self._ask_for_problem(server).addCallback(lambda problem: problem == "")

    def _ask_for_problem(self, server: RoutableServer) -> Deferred[str | None]:
        """Ask a server for a reason to leave it. The result is None if it does not respond."""
        if self._router.is_suspected(server):
            return succeed(None)
        asking = self._stats(server).addTimeout(LOST_SECONDS, self._clock)
        return asking.addCallbacks(_problem, drop_frames)

    def _check_all(self) -> None:
        self.start()
        for server in [server for user in self.users for server in user.servers_in_use()]:
            self.check(server)

    async def _check(self, server: RoutableServer) -> None:
        if (key := (server.datacenter, server.address)) in self._checking:
            return
        self._checking.add(key)
        try:
            if problem := await self._ask_for_problem(server):
                await self._leave(server, problem)
        finally:
            self._checking.remove(key)

    async def _leave(self, server: RoutableServer, problem: str) -> None:
        """Move the reads of a server to the first other one that is current, if any."""
        for other in self._router.servers_of(server.datacenter):
            if other.address != server.address and await self.is_current(other):
                self._log.warn(
                    server.address,
                    "Leaving a server that {problem}: server={server.name} next={other.name}",
                    problem=problem,
                    server=server,
                    other=other,
                )
                self._router.prefer(other, instead_of=server)
                for user in self.users:
                    user.leave(server)
                return


def _problem(stats: Stats) -> str:
    """Return why a server's state no longer changes; empty if it does."""
    if not 0 <= stats.last_contact <= CONTACT_SECONDS_MAX:
        return "has no leader"
    return "has stopped applying its leader's entries" if stats.is_frozen else ""
