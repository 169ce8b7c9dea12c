"""
The queries of a Serf node: its own, received ones, and the internal ones that Serf handles itself.

Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.records.codec import gomsgpack
from txconsul.serf.dedup_buffer import DedupBuffer
from txconsul.serf.keyring_queries import INSTALL, LIST, REMOVE, USE, carry_out, list_keys, truncate_keys
from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import (
    BadSerfMessage,
    ConflictResponse,
    KeyResponse,
    MemberStatus,
    Query,
    QueryFlag,
    QueryResponse,
    RelayAddress,
    RelayHeader,
    SerfMessageKind,
    read,
    write,
    write_relay,
)
from txconsul.serf.outputs import Event, NameLost, QueryAck, QueryAnswer, QueryEnded, QueryReceived, RingChanged
from txconsul.serf.query import QueryParameters, SentQuery, default_timeout, matches_filters, write_filters
from txconsul.serf.settings import MessageTooLarge, Settings
from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.keyring import Keyring
from txconsul.swim.members import Address
from txconsul.swim.outputs import LogLine

_INTERNAL = "_serf_"
_PING = "_serf_ping"
_CONFLICT = "_serf_conflict"
#: The most received queries that wait for a response. Beyond that, the oldest is dropped. Each lasts seconds.
RECEIVED_MAX = 1024
#: The error message for a failed save of the keyring is cut to this length, because it may contain a long path.
PROBLEM_CHARACTERS_MAX = 200
#: The bytes that time and id may add to a response.
_NUMBERS = 16
_KEY_CHANGES = (INSTALL, USE, REMOVE)
_KEY_QUERIES = (*_KEY_CHANGES, LIST)
#: A query is repeated after this share of its timeout. By then gossip has spread it.
_REPEAT_SHARE = 1 / 3
#: It is repeated to so many members at a time, with so many seconds between two steps.
REPEAT_STEP_MEMBERS, _REPEAT_PAUSE = 16, 0.002


class SerfQueries:
    """
    @ivar queue: queries to send.
    @ivar seen: the queries seen so far.
    """

    def __init__(
        self,
        name: str,
        settings: Settings,
        random: Random,
        members: MemberStates,
        keyring: Keyring | None,
        *,
        home: Callable[[], Address],
        tags: Callable[[], Mapping[str, str]],
        send: Callable[[Address, bytes, str], None],
        emit: Callable[[Event | LogLine], None],
        later: Callable[[float, Callable[[float], object]], None],
    ) -> None:
        """
        @param name: this node's name; C{home} returns its address, C{tags} its tags.
        @param send: sends a Serf message to the member with an address and a name.
        @param emit: receives the outputs.
        @param later: calls a function at a given time.
        """
        self.queue = Broadcasts()
        self.seen: DedupBuffer[int] = DedupBuffer()
        self._name = name
        self._settings = settings
        self._random = random
        self._members = members
        self._keyring = keyring
        self._home = home
        self._tags = tags
        self._send = send
        self._emit = emit
        self._later = later
        self._received: dict[tuple[int, int], tuple[Query, float]] = {}
        self._running: dict[tuple[int, int], SentQuery] = {}
        self._votes: dict[tuple[int, int], list[bool]] = {}
        self._last_key_change: Query | None = None

    def ask(self, name: str, payload: bytes, now: float, parameters: QueryParameters | None = None) -> tuple[int, int]:
        """
        Send a query to all members, including this one, or to those that pass its filters.

        @return: a key, which L{QueryAck}, L{QueryAnswer} and L{QueryEnded} contain.
        @raise MessageTooLarge: the query is too long.
        """
        parameters = parameters or QueryParameters()
        timeout = parameters.timeout
        if timeout is None:
            timeout = default_timeout(self._settings.timing.gossip_interval, len(self._members))
        addr, port = self._home()
        message = Query(
            addr=addr,
            filters=write_filters(parameters),
            flags=QueryFlag.ACK if parameters.wants_acks else 0,
            id=self._random.getrandbits(31),
            l_time=self.seen.clock.time,
            name=name,
            payload=payload or None,
            port=port,
            relay_factor=parameters.relay_factor,
            source_node=self._name,
            timeout=round(timeout * 1e9),
        )
        raw = write(message)
        if len(raw) > self._settings.query_bytes_max:
            raise MessageTooLarge(f"query exceeds limit of {self._settings.query_bytes_max} bytes")
        key = (message.l_time, message.id)
        self._running[key] = SentQuery(key, now + timeout, max(1, len(self._members)))
        self._later(now + timeout, lambda later: self._end_query(key))
        self.receive_query(message, now)
        self.queue.queue("", raw)
        if name in _KEY_QUERIES or parameters.repeats:
            members, running = list(self._members), self._running[key]
            self._later(now + timeout * _REPEAT_SHARE, lambda later: self._repeat(message, running, members, later))
        return key

    def _repeat(self, query: Query, running: SentQuery, members: list[Member], now: float) -> None:
        """
        Send a query directly to each member whose response is missing, a few at a time.

        Gossip can miss a member by chance. And all members respond within about a second, so in a large pool the kernel
        drops what exceeds the socket's buffer. The repeated query has another ID, because members ignore one that they
        have seen. A change of keys is not repeated after a later change, which it could undo.

        @param members: those at the query's start. The response of a newer one would count for a missing one.
        """
        present = (MemberStatus.ALIVE, MemberStatus.LEAVING)
        missing = [member for member in members if member.name not in running.responded and member.status in present]
        if not missing:
            return
        repeated = replace(query, id=self._random.getrandbits(31), flags=query.flags | QueryFlag.NO_BROADCAST)
        key, raw = (repeated.l_time, repeated.id), write(repeated)
        self._running[key] = running
        self._later(running.deadline, lambda _: self._running.pop(key, None))
        self._send_some(query, raw, missing, running.deadline, now)

    def _send_some(self, query: Query, raw: bytes, missing: list[Member], deadline: float, now: float) -> None:
        """Send a repeated query to some of the missing members, and to the others after a pause."""
        is_superseded = query.name in _KEY_CHANGES and query is not self._last_key_change
        if missing and now < deadline and not is_superseded:
            for member in missing[-REPEAT_STEP_MEMBERS:]:
                self._send(member.address, raw, member.name)
            del missing[-REPEAT_STEP_MEMBERS:]
            self._later(now + _REPEAT_PAUSE, lambda later: self._send_some(query, raw, missing, deadline, later))

    def answer(self, key: tuple[int, int], payload: bytes, now: float) -> None:
        """
        Respond to a received query.

        @raise MessageTooLarge: the response is too long; the caller may send another one.
        @raise InvalidRequest: it has a response already, or has timed out.
        """
        query_and_deadline = self._received.get(key)
        if query_and_deadline is None or query_and_deadline[1] < now:
            raise InvalidRequest("response is past the deadline, or was already given")
        query = query_and_deadline[0]
        response = QueryResponse(from_=self._name, id=query.id, l_time=query.l_time, payload=payload or None)
        most = self._settings.answer_bytes_max
        if len(write(response)) > most:
            raise MessageTooLarge(f"response exceeds limit of {most} bytes")
        del self._received[key]
        self._respond(query, response, now)

    def keyring_saved(self, key: tuple[int, int], problem: str, now: float) -> None:
        """
        Respond to a query that changed the keyring, if it has not timed out.

        @param problem: why the keyring was not saved; empty if it was.
        """
        query = self._received.get(key)
        if query is not None and query[1] >= now:
            self.answer(key, write(KeyResponse(message=problem[:PROBLEM_CHARACTERS_MAX], result=not problem)), now)
        self._received.pop(key, None)

    def receive_query(self, query: Query, now: float) -> bool:
        """
        Handle a query.

        @return: whether to send it on.
        """
        if not self.seen.is_new(query.l_time, query.id, _NUMBERS):
            return False
        if matches_filters(query.filters or (), self._name, self._tags()):
            if query.flags & QueryFlag.ACK:
                ack = QueryResponse(flags=QueryFlag.ACK, from_=self._name, id=query.id, l_time=query.l_time)
                self._respond(query, ack, now)
            self._take_query(query, now)
        return not query.flags & QueryFlag.NO_BROADCAST

    def receive_response(self, response: QueryResponse, now: float) -> None:
        running = self._running.get((response.l_time, response.id))
        if running is None or running.deadline < now:
            return
        key, ack = running.key, bool(response.flags & QueryFlag.ACK)
        if not running.is_new(response.from_, ack=ack):
            return
        if key in self._votes:
            self._count_vote(key, response)
        elif ack:
            self._emit(QueryAck(key, response.from_))
        else:
            self._emit(QueryAnswer(key, response.from_, response.payload or b""))

    def _take_query(self, query: Query, now: float) -> None:
        if query.name in _KEY_QUERIES and not self._settings.serves_key_queries:
            return
        key = (query.l_time, query.id)
        payload = query.payload or b""
        deadline = now + query.timeout / 1e9
        if len(self._received) >= RECEIVED_MAX:
            del self._received[next(iter(self._received))]
        self._received[key] = (query, deadline)
        if not query.name.startswith(_INTERNAL):
            self._emit(QueryReceived(key, query.name, payload, query.source_node, deadline))
            return
        if query.name in _KEY_CHANGES:
            self._last_key_change = query
            response = carry_out(query.name, payload, self._keyring)
            if response.result:
                self._emit(RingChanged(key))
                return
            response_payload: bytes | None = write(response)
        else:
            response_payload = self._internal_response(query.name, payload)
        if response_payload is not None:
            try:
                self.answer(key, response_payload, now)
                return
            except MessageTooLarge as error:
                self._emit(LogLine(f"Cannot respond to internal query name={query.name}: {error}", False))
        del self._received[key]

    def _respond(self, query: Query, response: QueryResponse, now: float) -> None:
        """Send a response to the node that sent the query, and copies through relays if requested."""
        destination = (query.addr, query.port)
        if query.source_node == self._name and destination == self._home():
            self.receive_response(response, now)
            return
        raw = write(response)
        self._send(destination, raw, query.source_node)
        relay_count = query.relay_factor
        if not relay_count or len(self._members) < relay_count + 1:
            return
        header = RelayHeader(dest_addr=RelayAddress(ip=query.addr, port=query.port), dest_name=query.source_node)
        relayed = write_relay(header, raw)
        if len(relayed) > self._settings.answer_bytes_max:
            return
        others = [
            member for member in self._members if member.status is MemberStatus.ALIVE and member.name != self._name
        ]
        for member in self._random.sample(others, min(relay_count, len(others))):
            self._send(member.address, relayed, member.name)

    def _end_query(self, key: tuple[int, int]) -> None:
        del self._running[key]
        votes = self._votes.pop(key, None)
        if votes is None:
            self._emit(QueryEnded(key))
        elif sum(votes) < len(votes) // 2 + 1:
            self._emit(NameLost())

    # ---- internal queries ----

    def _internal_response(self, name: str, payload: bytes) -> bytes | None:
        """The response to an internal query, or None."""
        if name == _CONFLICT:
            member_name = payload.decode("utf-8", "surrogateescape")
            return None if member_name == self._name else _conflict_response(self._members.get(member_name))
        if name == LIST:
            return self._encode_truncated(list_keys(self._keyring))
        if name != _PING:
            self._emit(LogLine(f"Ignored unknown internal query name={name}", False))
        return None

    def _encode_truncated(self, response: KeyResponse) -> bytes:
        """Encode a list of keys, truncated so that it fits into a response."""
        original, key_count = response, len(response.keys or ())
        limit = self._settings.answer_bytes_max
        while key_count > 0 and len(write(QueryResponse(from_=self._name, payload=write(response)))) + _NUMBERS > limit:
            key_count -= 1
            response = truncate_keys(original, key_count)
        return write(response)

    def resolve_conflict(self, now: float) -> None:
        """
        Another node has this node's name: ask the other members which of the two they know. L{NameLost} may follow.
        """
        if self._votes:
            return
        key = self.ask(_CONFLICT, self._name.encode("utf-8", "surrogateescape"), now)
        self._votes[key] = []

    def _count_vote(self, key: tuple[int, int], response: QueryResponse) -> None:
        """Count the response of a member: whether it knows this node under the name."""
        try:
            known = read(ConflictResponse, response.payload or b"")
        except BadSerfMessage:
            return
        self._votes[key].append((known.addr, known.port) == self._home())


def _conflict_response(member: Member | None) -> bytes:
    """Encode the member that this node knows under a name; nil for none."""
    if member is None:
        return bytes([SerfMessageKind.CONFLICT_RESPONSE]) + gomsgpack.pack(None)
    vsn = member.vsn.ljust(6, b"\0")
    return write(
        ConflictResponse(
            addr=member.addr,
            delegate_cur=vsn[5],
            delegate_max=vsn[4],
            delegate_min=vsn[3],
            name=member.name,
            port=member.port,
            protocol_cur=vsn[2],
            protocol_max=vsn[1],
            protocol_min=vsn[0],
            status=int(member.status),
            tags=dict(member.tags),
        )
    )
