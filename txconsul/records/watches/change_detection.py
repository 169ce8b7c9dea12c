"""
The state of a watch: the next request, the detection of changes, and the pause after a failure.

Requests are blocking queries. The first one has no index and returns at once. Whether its response is a change
depends on the cursor, which identifies the last reported data and may be from an earlier run of the program. So a
restarted watch, or one that reconnects to a server, does not report the same data twice.

Source: Consul's documentation of blocking queries, and of watches.
"""

from __future__ import annotations

import codecs
import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from txconsul.basics.backoff import Backoff
from txconsul.basics.steps import Steps, finish
from txconsul.errors import TxconsulError
from txconsul.language.jsonstream import elements
from txconsul.language.jsontext import BadJSONText
from txconsul.records.watches.result_json import render

if TYPE_CHECKING:
    from txconsul.records.watches.plan import Params, Plan

#: The pauses after failed requests. The first and the longest are those of C{consul watch}.
RETRY = Backoff(5.0, 180.0)
#: A longer list is read in pieces of this size, and converted element by element.
_STEP_BYTES = 1 << 14


class BadResponse(TxconsulError):
    """The agent's response is not valid for this watch."""


class Cursor(NamedTuple):
    """
    Identifies the last reported data.

    @ivar digest: of the data, in hexadecimal; empty before the first report.
    @ivar event: the ID of the last event.
    """

    digest: str = ""
    event: str = ""

    @classmethod
    def read(cls, value: object) -> Cursor:
        """Read the cursor from a JSON object written by L{write}; for any other value, return that of a new watch."""
        if not isinstance(value, Mapping):
            return cls()
        digest, event = value.get("digest", ""), value.get("event", "")
        return cls(digest, event) if isinstance(digest, str) and isinstance(event, str) else cls()

    def write(self) -> dict[str, str]:
        """Return a JSON object for L{read}."""
        return {"digest": self.digest, **({"event": self.event} if self.event else {})}


@dataclass(frozen=True)
class WatchUpdate:
    """
    New data for the handler.

    @ivar index: the response's; 0 if changes are detected by hash.
    @ivar data: in the form that handlers expect. A list that was processed in steps has only C{line}.
    @ivar line: the data as JSON with a newline.
    @ivar cursor: to be stored after the handler was called.
    """

    index: int
    data: object
    line: bytes | bytearray
    cursor: Cursor


class ChangeDetector:
    """Detects the changes of one watch. @param cursor: from an earlier run; by default, any response is a change."""

    def __init__(self, plan: Plan, cursor: Cursor = Cursor()) -> None:  # noqa: B008
        self._plan = plan
        self._cursor = cursor
        self._index = 0
        self._hash = ""
        self._failures = 0

    def next_params(self) -> Params:
        """The parameters of the next request: those of the plan, and the index or hash to wait for."""
        params = dict(self._plan.params)
        if self._plan.datacenter:
            params["dc"] = self._plan.datacenter
        if self._index:
            params["index"] = str(self._index)
        if self._hash:
            params["hash"] = self._hash
        return params

    def response_received(self, status: int, index: int, body: bytes) -> WatchUpdate | None:
        """
        Process the response to a watch's query.

        @param index: its X-Consul-Index.
        @return: the new data, or None if nothing changed.
        @raise BadResponse: it is invalid. Call L{failed} then.
        """
        data = self._parse_response(status, body)
        if self._plan.by_hash:
            self._hash = str(data.get("ContentHash") or "") if isinstance(data, dict) else ""
            if not self._hash:
                raise BadResponse("the agent's response has no ContentHash to wait with")
            self._failures = 0
            return finish(self._detect_change(0, data, [render(data)]))
        index = self._advance_index(index)
        if self._plan.is_events:
            return self._new_events(index, data)
        return finish(self._detect_change(index, data, [render(data)]))

    def process_in_steps(self, status: int, index: int, body: bytes) -> Steps[WatchUpdate | None]:
        """
        Process a response as L{response_received} does, with a step for each element of a long list.

        The plan must convert each element by itself, as the plans of configured watches do.
        """
        is_long_list = status == 200 and len(body) > _STEP_BYTES and body.startswith(b"[")
        if not is_long_list or self._plan.single or self._plan.is_events:
            return self.response_received(status, index, body)
        return (yield from self._detect_change(self._advance_index(index), None, self._render_elements(body)))

    def _advance_index(self, index: int) -> int:
        """Note the index of a valid response, and return the one for the handler."""
        self._failures = 0
        index = max(index, 1)  # a request with index 0 would not block
        # After a restore the index may be lower. Then the next request must not wait for the old one. With the same
        # index the data may differ too, since the token's permissions may have changed.
        self._index = index if index >= self._index or self._plan.is_events else 0
        return index

    def skip_wait(self) -> None:
        """Let the next request return at once."""
        self._index, self._hash = 0, ""

    def failed(self) -> float:
        """
        The request failed. The next one will not block.

        @return: the pause before it, in seconds.
        """
        self.skip_wait()
        self._failures += 1
        return RETRY.pause(self._failures)

    def _parse_response(self, status: int, body: bytes) -> object:
        if status == 404 and self._plan.absent:
            return None
        if status != 200:
            raise BadResponse(f"Unexpected response code: {status} ({body.decode('utf-8', 'replace').strip()})")
        try:
            data = json.loads(body)
        except (ValueError, RecursionError) as error:
            raise BadResponse(f"the agent's response is not JSON: {error}") from None
        if self._plan.single:
            if not isinstance(data, list) or not data:
                raise BadResponse("the agent's response is not a list")
            data = data[0]
        return self._convert(data)

    def _render_elements(self, body: bytes) -> Iterator[bytes]:
        """Yield the handler's JSON for a list in parts. Only one element at a time is decoded."""
        pieces = (body[at : at + _STEP_BYTES] for at in range(0, len(body), _STEP_BYTES))
        yield b"["
        try:
            for number, element in enumerate(elements(codecs.iterdecode(pieces, "utf-8", "surrogatepass"))):
                yield (b"," if number else b"") + render(self._convert([element]))[1:-1]
        except (BadJSONText, ValueError) as error:
            raise BadResponse(f"the agent's response is not JSON: {error}") from None
        yield b"]"

    def _convert(self, data: object) -> object:
        try:
            return self._plan.shape(data)
        except (TypeError, AttributeError, LookupError, RecursionError) as error:
            raise BadResponse(f"unexpected format of the agent's response: {error}") from None

    def _detect_change(self, index: int, data: object, parts: Iterable[bytes]) -> Steps[WatchUpdate | None]:
        digest, line = hashlib.sha256(), bytearray()  # joining the parts would copy all of them in one step
        for part in parts:
            digest.update(part)
            line += part
            yield
        cursor = Cursor(digest.hexdigest())
        if cursor == self._cursor:
            return None
        self._cursor = cursor
        line += b"\n"
        return WatchUpdate(index, data, line, cursor)

    def _new_events(self, index: int, data: object) -> WatchUpdate | None:
        """Return an update with the events after the last reported event; with all if the agent has dropped that."""
        events = data if isinstance(data, list) else []
        ids = [str(event.get("ID", "")) if isinstance(event, dict) else "" for event in events]
        previous = self._cursor
        new_events = events[ids.index(previous.event) + 1 :] if previous.event in ids else events
        if previous.digest and not new_events:
            return None
        self._cursor = Cursor("events", ids[-1] if ids else previous.event)
        return WatchUpdate(index, new_events, render(new_events) + b"\n", self._cursor)
