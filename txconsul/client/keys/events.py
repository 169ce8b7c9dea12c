"""The events of keys: each change once and in order. See docs/events.md."""

from __future__ import annotations

import json
import logging
from base64 import b64decode
from collections import deque
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, EventsLost, Refused
from txconsul.client.iterators import Values
from txconsul.client.keys.extensions import KV_PATH, needs_txconsul
from txconsul.client.reads import datacenter_params
from txconsul.client.watch import RETRY
from txconsul.errors import EventsGone

_PATH = f"{KV_PATH}/events"
_FEATURE = "events of keys"

_log = logging.getLogger(__name__)


class Event(Struct, frozen=True):
    """
    One change of a key.

    @ivar type: C{put}, C{delete}, C{expire}, C{lock} or C{unlock}.
    @ivar value: None if there is none; C{old_value} is the one before.
    @ivar session: the ID of the session that holds the key, or held it until this change.
    @ivar index: the Raft index of the change. The events of a transaction have the same.
    @ivar position: save it when the event is handled, and continue with C{events(after=position)}. If the event is not
        the last one of its transaction, the whole transaction then comes again.
    """

    type: str
    key: str
    value: bytes | None
    old_value: bytes | None
    flags: int
    session: str
    index: int
    position: int

    @property
    def text(self) -> str:
        """The value as text; U+FFFD stands for what is not UTF-8."""
        return (self.value or b"").decode("utf-8", "replace")


class Events(Values[Event]):
    """
    An iterator: C{async for event in events}, or C{for} with the blocking client. It ends when the client is closed.

    Without an agent or a server it waits, and then continues where it was. It never skips events: if the servers do not
    have them any more, it raises L{EventsLost}, also at each further try.
    """

    def __init__(self, connection: Connection, prefix: str, after: int | None, datacenter: str) -> None:
        if after is not None and after <= 0:  # the agent would take 0 for the present
            raise ValueError(f"after must be a position above 0, or None for the present one, not {after}")
        super().__init__(connection)
        self._prefix = prefix
        self._params = {"prefix": prefix, **datacenter_params(datacenter)}
        self._read_until = after or 0
        self._events: deque[Event] = deque()

    async def _next(self) -> Event:
        """Wait for the next event. Unlike a watch, it keeps its position after an error, so that none is lost."""
        failures, logged_error = 0, ""
        while not self._events:
            try:
                await self._poll()
                failures, logged_error = 0, ""
            except ClientError as error:
                if isinstance(error, Refused) and error.status == EventsGone.status:
                    raise EventsLost(f"events of {self._prefix!r} are lost: {error}") from None
                if not error.is_temporary:
                    raise
                if logged_error != str(error):  # log a repeated error once
                    logged_error = str(error)
                    _log.warning("reading the events of %r failed, and is tried again: %s", self._prefix, error)
                failures += 1
                await self._connection.sleep(RETRY.pause(failures))
        return self._events.popleft()

    async def _poll(self) -> None:
        after = self._read_until
        with needs_txconsul(_FEATURE):
            response = await self._connection.blocking(_PATH, {**self._params, "from": str(after)}, after)
        if after == self._read_until:  # or else another task has read these events meanwhile
            events, self._read_until = _decode(response.body)
            self._events += events


async def present_position(connection: Connection, prefix: str, datacenter: str) -> int:
    """The position up to which a server has all events now."""
    params = {"prefix": prefix, **datacenter_params(datacenter)}
    with needs_txconsul(_FEATURE):
        return _decode((await connection.request("GET", _PATH, params)).body)[1]


def _decode(body: bytes) -> tuple[list[Event], int]:
    """The events of a response, and the index after which the next ones follow."""
    events = []
    try:
        lines = [json.loads(line) for line in body.splitlines()]
        for line in lines:
            index, changes = int(line["Index"]), line.get("Events") or []
            events += [_event(change, index, index if change is changes[-1] else index - 1) for change in changes]
        return events, int(lines[-1]["Index"])
    except (ValueError, TypeError, LookupError, AttributeError) as error:
        raise ClientError(f"the agent's response has no events of keys: {error!r}") from None


def _event(fields: Mapping[str, Any], index: int, position: int) -> Event:
    value, old_value = (None if fields[name] is None else b64decode(fields[name]) for name in ("Value", "OldValue"))
    return Event(fields["Type"], fields["Key"], value, old_value, fields["Flags"], fields["Session"], index, position)
