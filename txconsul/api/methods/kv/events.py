"""
KVS: the events of keys, by long poll. A stream is one poll after the other.

The permissions of the token are looked up for every response, as it may be changed or deleted meanwhile.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.api.methods.kv.pages import readable_ranges
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.blocking_query import bounded_seconds
from txconsul.door.method_registry import Rule, server
from txconsul.errors import EventsGone, IndexNotReached, InvalidRequest, NoLeader, NotCaughtUp, TxconsulError
from txconsul.records.kv.events import KVEvents
from txconsul.records.kv.keys import KeyRequest
from txconsul.state.kv_events.history import ReadableKeys, progress_line

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.kv_events.publisher import Feed, PrefixReaders

#: How long a request without C{wait} waits for events. Then it gets the present index.
QUIET_SECONDS = 10.0


class EventsDisabled(InvalidRequest):
    """C{kv_events.enabled} is not set."""

    text = "This server keeps no events of keys. Set kv_events { enabled = true } in the configuration of all servers"


@server("KVS.Events", KeyRequest, Rule.READ, reply=KVEvents)
def events(server: ServerContext, request: KeyRequest, authorizer: Authorizer) -> KVEvents | Deferred[KVEvents]:
    """
    Return the events of the keys with a prefix after the index in the request's options, waiting if there are none.
    Without an index, the response has only the present index.
    """
    feed, after = server.kv_events, request.options.min_query_index
    if feed is None:
        raise EventsDisabled()
    authorizer.require_key_list(request.key)
    try:
        last_index = feed.last(after)
    except IndexNotReached as error:
        if not request.options.allow_stale:  # this server has all that is committed: the index is of another cluster
            raise EventsGone(f"{error}: {EventsGone.text}") from None
        if server.status.leader_known:
            raise
        raise NotCaughtUp() from None  # this server is cut off: another one has these events
    if after <= 0:
        return no_events(last_index)
    if after < last_index:
        after, lines = _read_events(feed, after, request.key, authorizer)
        if lines:
            return KVEvents(index=after, lines=lines)
        if after < last_index:
            return no_events(after)
    if server.closing:
        raise NoLeader()
    return _Poll(server, feed, request, authorizer.secret, after).done


def no_events(index: int) -> KVEvents:
    """Return a response that has only an index."""
    return KVEvents(index=index, lines=progress_line(index))


def _read_events(feed: Feed, after: int, prefix: bytes, authorizer: Authorizer) -> tuple[int, bytes]:
    """Read the events that a token may see; see L{txconsul.state.kv_events.history.EventHistory.read}."""
    if authorizer.reads_all:
        return feed.history.read(after, prefix, None)
    readable = ReadableKeys(
        partial(authorizer.may, "read", "key"), lambda part: bool(readable_ranges(authorizer, part))
    )
    return feed.history.read(after, prefix, readable)


class _Poll:
    """
    A request that waits for the next events. C{done} fires with L{KVEvents}; cancelling it frees everything.
    """

    __slots__ = ("_after", "_feed", "_group", "_prefix", "_secret", "_server", "_timer", "done")

    def __init__(self, server: ServerContext, feed: Feed, request: KeyRequest, secret: str, after: int) -> None:
        self._server = server
        self._feed = feed
        self._prefix = request.key
        self._secret = secret
        self._after = after
        self.done: Deferred[KVEvents] = Deferred(lambda _: self._stop_waiting())
        wait = bounded_seconds(request.options.max_query_time, QUIET_SECONDS, server.max_query_time)
        self._timer = server.clock.callLater(wait, self._on_timeout)
        self._group = feed.wait(request.key, self._on_events)
        server.blocking += 1

    def _stop_waiting(self) -> None:
        self._server.blocking -= 1
        self._feed.cancel(self._group, self._on_events)
        if self._timer.active():
            self._timer.cancel()

    def _on_timeout(self) -> None:
        if self._group.is_over:  # there are events, and it would be called soon
            self._feed.cancel(self._group, self._on_events)
            self._on_events(self._group)
            if self.done.called:
                return
        try:
            last = self._feed.last()  # if the state was replaced, this calls all that wait
        except TxconsulError as error:
            self._stop_waiting()
            self.done.errback(error)
            return
        if not self.done.called:
            self._stop_waiting()
            self.done.callback(no_events(last))

    def _on_events(self, group: PrefixReaders) -> None:
        try:
            response = self._read(group)
        except Exception as error:  # also a bug: the write that has woken this query must not get it
            self._stop_waiting()
            self.done.errback(error)
            return
        if response is None:
            self._group = self._feed.wait(self._prefix, self._on_events)
        else:
            self._stop_waiting()
            self.done.callback(response)

    def _read(self, group: PrefixReaders) -> KVEvents | None:
        """
        Read the events since the last response of this poll.

        @return: None if there is nothing for this token.
        """
        after = group.first - 1 if group.first else self._after  # nothing before that has this prefix
        last = self._feed.last(after)
        if self._server.closing:
            return no_events(self._after)
        try:
            authorizer = self._server.authorizer(self._secret)
        except TokenUnresolved as error:  # the client's next request waits for that
            error.known.addErrback(lambda _: None)
            return no_events(self._after)
        authorizer.require_key_list(self._prefix)
        response = group.shared.get(authorizer.decision)
        if response is None:
            response = _read_events(self._feed, after, self._prefix, authorizer)
            if group.first:
                group.shared[authorizer.decision] = response
        self._after, lines = response
        if lines:
            return KVEvents(index=self._after, lines=lines)
        return no_events(self._after) if self._after < last else None
