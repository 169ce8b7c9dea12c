"""
Knows which datacenters an agent's callers reach only through servers, also while no server says so.

The agent caches and stores instances, so its knowledge must last as long as those. A client agent stores it too. And a
datacenter stays relayed until it has responded as an open one, since servers forget a site that has left.

A site may have closed since the servers last named any. So while the agent has no control connection, a
datacenter keeps its own addresses only if it has been open before.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.dial_out.targets import ALL, OPEN_SECONDS, NoWay
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.basics.backoff import Backoff
from txconsul.basics.event_source import EventSource
from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import NoJob
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import RELAYS
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel, in_background

#: Seconds in which the servers would say that a datacenter which has just responded is closed.
ANNOUNCE_SECONDS = 5.0
#: The pauses while a datacenter that may be open again does not respond.
RETRY = Backoff(1.0, 30.0)

#: The kind of the stored item.
_RELAYED = "relayed"
_log = Logger("txconsul.agent")

type Names = frozenset[str]


class _StoredNames(msgspec.Struct):
    relayed: list[str] | None
    open: list[str]


class Announcements(typing.Protocol):
    """What the servers say now; see L{txconsul.agent.dial_out.connections.DialOut}."""

    on_change: EventSource[[], object]

    @property
    def relayed(self) -> Names | None:
        """Return the relayed datacenters; None while no server has named them."""

    @property
    def is_connected(self) -> bool:
        """Return whether a server would announce a change now."""

    def ask_servers(self) -> None:
        """Find them out, and follow their changes for a while."""


class RelayedDatacenters(Service):
    """
    The relayed datacenters as the servers have last named them, and those that are not yet known to be open again.

    @ivar on_change: happens when L{is_relayed} or L{has_servers} may have another result.
    @ivar has_servers: whether a server has said since the agent's start what it relays.
    """

    jobs = NoJob("callers get its errors")

    def __init__(
        self,
        datacenter: str,
        announcements: Announcements,
        own_servers: Callable[[], list[Member]] | None,
        responds: Callable[[str], Awaitable[object]],
        stored: StoredItems,
        clock: IReactorTime,
    ) -> None:
        """
        Begin with no relayed datacenter, until the stored ones are loaded.

        @param own_servers: returns the servers in the LAN pool; None at a server.
        @param responds: sends a request to another datacenter.
        """
        self.on_change: EventSource[[], object] = EventSource()
        self.has_servers = False
        self._datacenter = datacenter
        self._announcements = announcements
        self._own_servers = own_servers
        self._responds = responds
        self._stored = stored
        self._clock = clock
        #: None if the servers relay something, but have never said what.
        self._names: Names | None = frozenset()
        #: Those whose instances have kept their addresses while the servers' announcement was current.
        self._open: set[str] = set()
        self._waiting: dict[Deferred[None], None] = {}
        self._waiting_since = inf
        self._wait_alarm = Alarm(clock, self._end_waits)
        self._probes: dict[str, Deferred[None]] = {}
        announcements.on_change.listen(self.review)
        stored.when_loaded().addCallback(lambda _: self._load())
        stored.on_checked.listen(self._store)  # the check may have dropped all items

    def stopService(self) -> None:
        """Stop waiting for servers and datacenters."""
        super().stopService()
        self._end_waits()
        for probe in [*self._probes.values()]:
            cancel(probe)

    def ask(self) -> None:
        """Have the servers say what they relay, if they relay anything."""
        self._announcements.ask_servers()

    async def is_relayed(self, datacenter: str) -> bool:
        """
        Return whether callers must not connect to the addresses of a datacenter. This waits only while a living server
        is about to say so.

        @raise NoWay: the servers relay something, but have never said what.
        """
        if datacenter in ("", self._datacenter):
            return False
        await self._stored.when_loaded()
        self.ask()
        self.review()
        announced = self._announced()
        if announced is None and any(_relays(one) and one.status is MemberStatus.ALIVE for one in self._servers()):
            await self._wait_for_servers()
        if self._names is None:
            raise _unknown(datacenter)
        is_relayed = _covers(self._names, datacenter)
        if is_relayed and self._may_be_open(datacenter) and datacenter not in self._probes and self.running:
            self._probes[datacenter] = in_background(self._probe(datacenter), _log, "Cannot probe a datacenter")
        return is_relayed

    async def needs_ports(self, datacenter: str) -> bool:
        """
        Return L{is_relayed} for a datacenter whose instances the agent has got.

        @raise NoWay: it may have closed without the agent's knowledge, and was never known to be open.
        """
        if await self.is_relayed(datacenter):
            return True
        if datacenter not in ("", self._datacenter, *self._open):
            if self._is_current():
                self._open.add(datacenter)
                self._store()
            elif self._names:
                raise _unknown(datacenter)
        return False

    # ---- what the servers say ----

    def review(self) -> None:
        """Take over what the servers say now. Call this when the servers in the LAN pool have changed."""
        if not self._stored.loaded:
            return
        announced = self._announced()
        if announced is not None:
            self._waiting_since = inf
            self._set(announced | (self._names or frozenset()), has_servers=True)
            self._end_waits()
        elif not self._names and any(map(_relays, self._servers())):
            self._set(None, self.has_servers)

    def _servers(self) -> list[Member]:
        servers = () if self._own_servers is None else self._own_servers()
        return [server for server in servers if server.status is not MemberStatus.LEFT]

    def _announced(self) -> Names | None:
        """Return what the servers relay now; None if that is unknown. Those of Consul, for example, relay nothing."""
        if self._own_servers is None:
            return self._announcements.relayed or frozenset()
        servers = self._servers()
        if any(map(_relays, servers)):
            return self._announcements.relayed or None
        return frozenset() if servers else None

    def _is_current(self) -> bool:
        """Return whether the agent would know of a datacenter that has just closed."""
        needs_connection = any(map(_relays, self._servers()))
        return self._announced() is not None and (self._announcements.is_connected or not needs_connection)

    def _set(self, names: Names | None, has_servers: bool) -> None:
        is_changed = names != self._names or (has_servers != self.has_servers and bool(names))
        self._names, self.has_servers = names, has_servers
        if is_changed:
            self._store()
            self.on_change.notify()

    async def _wait_for_servers(self) -> None:
        """Wait for their announcement. All callers share one time limit, so that each read does not wait anew."""
        self._waiting_since = min(self._waiting_since, self._clock.seconds())
        deadline = self._waiting_since + (OPEN_SECONDS if self._names is None else TRY_SECONDS)
        if self.running and self._clock.seconds() < deadline:
            waiting: Deferred[None] = Deferred(self._waiting.pop)
            self._waiting[waiting] = None
            self._wait_alarm.set(deadline)
            await waiting

    def _end_waits(self) -> None:
        self._wait_alarm.cancel()
        while self._waiting:
            self._waiting.popitem()[0].callback(None)

    # ---- datacenters that the servers no longer name ----

    def _may_be_open(self, datacenter: str) -> bool:
        announced = self._announced()
        return announced is not None and not _covers(announced, datacenter)

    async def _probe(self, datacenter: str) -> None:
        """Stop relaying to a datacenter if it responds, and the servers still do not name it a little later."""
        failures = 0
        try:
            while self.running:
                await deferLater(self._clock, RETRY.pause(failures) if failures else 0.0)
                if not self._may_be_open(datacenter):
                    return
                failures += 1
                with suppress(TxconsulError):
                    await self._responds(datacenter)
                    await deferLater(self._clock, ANNOUNCE_SECONDS)
                    if self._names and self._may_be_open(datacenter):
                        self._set(self._names - {datacenter, ALL}, has_servers=True)
                        return
        finally:
            del self._probes[datacenter]

    # ---- the stored item ----

    def _load(self) -> None:
        if (item := self._stored.get(_RELAYED, "")) is not None:
            try:
                stored = msgspec.json.decode(item.data, type=_StoredNames)
            except msgspec.DecodeError as error:
                self._stored.drop_damaged(_RELAYED, "", error)
            else:
                self._names = None if stored.relayed is None else frozenset(stored.relayed)
                self._open = set(stored.open)
        if self._stored.was_damaged(_RELAYED, ""):  # so something was relayed
            self._set(None, self.has_servers)
        if self.running:
            self.review()

    def _store(self) -> None:
        """Store the names. An agent whose servers relay nothing has no such item."""
        if self._names != frozenset():
            relayed = None if self._names is None else sorted(self._names)
            data = msgspec.json.encode(_StoredNames(relayed, sorted(self._open)))
            self._stored.put(_RELAYED, "", data, from_server=False)
        elif self._stored.has(_RELAYED, ""):
            self._stored.delete(_RELAYED, "")


def _unknown(datacenter: str) -> NoWay:
    return NoWay(f"a datacenter only dials out, and no server has told this agent whether {datacenter} does")


def _relays(server: Member) -> bool:
    return f"ft_{RELAYS}" in server.tags


def _covers(names: Names, datacenter: str) -> bool:
    return datacenter in names or ALL in names
