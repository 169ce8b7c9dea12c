"""
Keep the last user events for this agent.

For each event from gossip, L{UserEvents} determines whether it is internal to Consul or from a user, and whether it is
for this agent. It does no I/O.

Source: Consul's documentation of user events; docs/internals/wire/gossip.md, section 7.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from txconsul.errors import PeerMisbehaved, error_text
from txconsul.language.regexp.matching import Allowance, Pattern, TooCostly
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec import gomsgpack
from txconsul.records.event import EVENT_VERSION, EventPayload, UserEvent
from txconsul.records.remote_exec import COMMAND_EVENT
from txconsul.serf.outputs import UserEventReceived
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.agent.pools.pools import Pools

#: Consul's number. A client that polls rarely gets only the last ones.
EVENTS_MAX = 256

_OF_CONSUL = "consul:"
_OF_USERS = "consul:event:"
_NEW_LEADER = "consul:new-leader"


class BadEvent(PeerMisbehaved):
    """The payload of a user event is malformed."""


def is_new_leader(event: object) -> bool:
    """Return whether a gossip event is that of a new leader."""
    return isinstance(event, UserEventReceived) and event.name == _NEW_LEADER


def read_event(payload: bytes, l_time: int) -> UserEvent:
    """
    Decode the payload of a Serf event.

    @raise BadEvent: it is malformed, or its ID, from which indexes are computed, is not a UUID.
    """
    try:
        decoded = gomsgpack.decode(EventPayload, payload)
    except gomsgpack.BadMessage as error:
        raise BadEvent(str(error)) from None
    if not UUID_TEXT.fullmatch(decoded.id):
        raise BadEvent("its ID is no UUID")
    return UserEvent(**asdict(decoded), l_time=l_time)


def matches_filters(event: UserEvent, node: str, services: Mapping[str, NodeService]) -> bool:
    """
    Return whether an event's filters match this agent.

    @param node: the agent's name.
    @param services: its services, by id.
    @raise BadRegexp: a filter is not a valid pattern.
    @raise TooCostly: matching takes too long.
    """
    allowance = Allowance()
    if event.node_filter and not Pattern(event.node_filter, allowance).search(node):
        return False
    if not event.service_filter:
        return True
    service_pattern = Pattern(event.service_filter, allowance)
    tag_pattern = Pattern(event.tag_filter, allowance) if event.tag_filter else None
    return any(
        service_pattern.search(id) and (tag_pattern is None or any(map(tag_pattern.search, service.tags or ())))
        for id, service in services.items()
    )


class UserEvents:
    """Receives the user events of the LAN pool, and stores the last ones that are for this agent."""

    def __init__(
        self,
        node: str,
        services: Callable[[], Mapping[str, NodeService]],
        new_id: Callable[[], str],
        new_leader: Callable[[], object] = lambda: None,
        run_command: Callable[[UserEvent], object] | None = None,
        seconds: Callable[[], float] = lambda: 0.0,
    ) -> None:
        """
        @param node: the agent's name.
        @param services: returns its services, by id.
        @param new_id: returns a random UUID as a string.
        @param new_leader: called when a server reports that it is the leader.
        @param run_command: called with remote execution events; None if they are disabled.
        @param seconds: monotonic, for the limit of the log.
        """
        self.new_id = new_id
        self._log = ThrottledLog(seconds, "txconsul.agent")
        self._new_leader = new_leader
        self._run_command = run_command
        self._node = node
        self._services = services
        self._events: deque[UserEvent] = deque(maxlen=EVENTS_MAX)
        self._waiting: dict[object, Callable[[], object]] = {}

    def recent(self, name: str = "") -> list[UserEvent]:
        """Return the stored events, the oldest first; only those with C{name} if it is given."""
        return [event for event in self._events if not name or event.name == name]

    def watch(self, callback: Callable[[], object]) -> Callable[[], None]:
        """Call C{callback} for each new event. @return: a function that ends this."""
        watch_key = object()
        self._waiting[watch_key] = callback

        def stop() -> None:
            self._waiting.pop(watch_key, None)

        return stop

    def listen_to(self, pools: Pools) -> None:
        """Handle events of the LAN pool, but not of the WAN pool."""

        def on_event(pool: object, event: object) -> None:
            if pool is pools.lan and isinstance(event, UserEventReceived):
                self.receive(event.name, event.payload, event.l_time)

        pools.listen(on_event)

    def receive(self, name: str, payload: bytes, l_time: int) -> None:
        """Handle an event of the LAN pool."""
        if name == _NEW_LEADER:
            self._log.info(
                None, "New leader elected: node={leader}", leader=_escape(payload.decode("utf-8", "replace"))
            )
            self._new_leader()
        elif name.startswith(_OF_USERS):
            self._receive_user_event(name, payload, l_time)
        elif name.startswith(_OF_CONSUL):
            self._log.warn(None, "Unhandled local event: {name}", name=_escape(name))

    def _receive_user_event(self, name: str, payload: bytes, l_time: int) -> None:
        try:
            event = read_event(payload, l_time)
        except BadEvent as error:
            self._log.error(None, "Failed to decode event: error={error}", error=error_text(error))
            return
        if event.version > EVENT_VERSION:
            self._log.warn(
                None,
                "Event version may have unsupported features: version={version} event={name}",
                version=event.version,
                name=_escape(event.name),
            )
        try:
            matches = matches_filters(event, self._node, self._services())
        except (BadRegexp, TooCostly) as error:
            self._log.error(
                None, "Failed to apply the filters of event {id}: error={error}", id=event.id, error=_escape(str(error))
            )
            return
        if matches:
            self._deliver(event)

    def _deliver(self, event: UserEvent) -> None:
        if event.name == COMMAND_EVENT:
            if self._run_command is None:
                self._log.info(None, "ignoring remote exec event, disabled.: event_id={id}", id=event.id)
            else:
                self._run_command(event)
            return
        self._log.logger.debug("new event: event_name={name} event_id={id}", name=_escape(event.name), id=event.id)
        self._events.append(event)
        self.wake()

    def wake(self) -> None:
        """Wake all blocking queries."""
        for waiting in list(self._waiting):
            callback = self._waiting.get(waiting)
            if callback is not None:
                callback()


def _escape(string: str) -> str:
    """Escape a string from other agents for the log, without control characters."""
    return ascii(string)[1:-1]
