"""
Serf's snapshot file: the alive members, the clocks and the incarnation, so that a restarted node can rejoin its pool.

Lines are appended, and the file is sometimes rewritten (compacted). L{Snapshot} provides the content; its caller does
the writing. Lines are C{alive: NAME ADDR:PORT}, C{not-alive: NAME}, C{clock: N}, C{event-clock: N}, C{query-clock: N},
C{leave}, C{coordinate: JSON} (of old versions; ignored) and C{#} comments. The node's own incarnation is the comment
C{# incarnation: N}, since Serf has no line for it. It is repeated just before C{leave}; otherwise another program has
written that line. The comment C{# failed: NAME} says that a member that is not alive has not left. The next line about
that member ends it.

Source: docs/internals/wire/gossip.md, section 5 (snapshot file).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from ipaddress import ip_address

from txconsul.language.host_port import join_address
from txconsul.language.ip_addresses import unmapped
from txconsul.serf.lamport import LTIME_MAX
from txconsul.serf.members import Member
from txconsul.serf.outputs import EventKind, MemberEvent, UserEventReceived
from txconsul.serf.tags import decode_string
from txconsul.swim.members import Address

#: Smaller files are not compacted.
COMPACT_MIN_BYTES = 128 * 1024
#: The assumed length of a member's line. The file may have twice as much for each member.
_MEMBER_BYTES = 128
#: The longest valid line: a name arrives in a packet, which has at most 64 KiB.
LINE_BYTES_MAX = 128 * 1024
#: The most problems that are reported one by one.
_PROBLEMS_MAX = 10
#: The length to which an invalid line is cut in a message.
_EXCERPT_BYTES = 80
#: A larger incarnation is not continued. Only a false claim leads to one, and claims with the last cannot be refuted.
CONTINUED_INCARNATION_MAX = 1 << 30
#: By how much a run is assumed to have raised the incarnation if it has left without storing it, as Consul does.
UNSTORED_INCARNATIONS = 1000

_ALIVE, _NOT_ALIVE = b"alive: ", b"not-alive: "
_CLOCK, _EVENT_CLOCK, _QUERY_CLOCK = b"clock: ", b"event-clock: ", b"query-clock: "
_CLOCKS = (_CLOCK, _EVENT_CLOCK, _QUERY_CLOCK)
_LEAVE = b"leave"
_INCARNATION = b"# incarnation: "
_FAILED = b"# failed: "
_IGNORED = (b"#", b"coordinate: ")


class Snapshot:
    """
    The state that the lines of the file describe.

    Every method that returns bytes returns the lines to append, in order.

    @ivar has_lost_event_clock: an earlier run has left the pool, so it is unknown which events that run has seen.
    @ivar failed: the names of L{record_failure}, until these members return, leave or are reaped.
    """

    def __init__(self, *, rejoin_after_leave: bool = False, compact_min: int = COMPACT_MIN_BYTES) -> None:
        """
        @param rejoin_after_leave: whether a node that left rejoins its pool after a restart.
        @param compact_min: bytes, as C{COMPACT_MIN_BYTES}.
        """
        self._rejoins = rejoin_after_leave
        self._compact_min = compact_min
        self._members: dict[str, Address] = {}
        #: The line of each member. To format thousands of addresses at once would take too long.
        self._lines: dict[str, bytes] = {}
        self._times = dict.fromkeys(_CLOCKS, 0)
        self._incarnation = 0
        self._follows_incarnation = False
        self._size = 0
        self._compacted_size = 0
        self._damaged = False
        self._left = False
        self.has_lost_event_clock = False
        self.failed: set[str] = set()

    @property
    def members(self) -> Mapping[str, Address]:
        """The addresses of alive members, possibly including this node."""
        return self._members

    @property
    def clocks(self) -> tuple[int, int, int]:
        """The last seen times of the member, event and query clocks."""
        return self._times[_CLOCK], self._times[_EVENT_CLOCK], self._times[_QUERY_CLOCK]

    @property
    def incarnation(self) -> int:
        """The incarnation above which this node begins after a restart."""
        return self._incarnation if self._incarnation <= CONTINUED_INCARNATION_MAX else 0

    # ---- reading ----

    def replay(self, lines: Iterable[bytes]) -> list[str]:
        """
        Read the lines of a file. Invalid lines are skipped, and the others are used.

        @param lines: with their newlines, in pieces of at most C{LINE_BYTES_MAX} bytes. A line without a newline was
            not written completely or is too long; it is skipped.
        @return: messages about skipped lines.
        """
        problems: list[str] = []
        skipped = 0
        is_incomplete = False
        for number, line in enumerate(lines, 1):
            self._size += len(line)
            is_continuation, is_incomplete = is_incomplete, not line.endswith(b"\n")
            if is_continuation:
                continue
            problem = "incomplete or too long" if is_incomplete else self._replay(line[:-1])
            if problem:
                skipped += 1
                if skipped <= _PROBLEMS_MAX:
                    excerpt = line[:_EXCERPT_BYTES].decode("utf-8", "backslashreplace").rstrip("\n")
                    problems.append(f"Skipped line {number}: {problem}: {excerpt!r}")
        if skipped > _PROBLEMS_MAX:
            problems.append(f"Skipped {skipped - _PROBLEMS_MAX} more lines")
        self._damaged = skipped > 0
        return problems

    def _replay(self, line: bytes) -> str:
        """Apply one line of the file. Return why it is invalid; empty if it is valid."""
        follows_incarnation, self._follows_incarnation = self._follows_incarnation, False
        if line.startswith(_ALIVE):
            name, space, address_text = line[len(_ALIVE) :].rpartition(b" ")
            address = _read_address(address_text)
            if not space or address is None:
                return "no address"
            self._members[decode_string(name)] = address
            self._lines[decode_string(name)] = line + b"\n"
            self.failed.discard(decode_string(name))
        elif line.startswith(_NOT_ALIVE):
            gone_name = decode_string(line[len(_NOT_ALIVE) :])
            self._members.pop(gone_name, None)
            self._lines.pop(gone_name, None)
            self.failed.discard(gone_name)
        elif line.startswith(_FAILED):
            self.failed.add(decode_string(line[len(_FAILED) :]))
        elif line.startswith(_CLOCKS):
            name, _, digits = line.partition(b" ")
            time = _read_time(digits)
            if time is None:
                return "no time"
            self._times[name + b" "] = time
            self.has_lost_event_clock &= not self._times[_EVENT_CLOCK]
        elif line.startswith(_INCARNATION):
            incarnation = _read_time(line[len(_INCARNATION) :])
            if incarnation is None:
                return "no incarnation"
            self._incarnation, self._follows_incarnation = incarnation, True
        elif line == _LEAVE:
            if not follows_incarnation:
                self._incarnation += UNSTORED_INCARNATIONS
            if not self._rejoins:
                self._forget_all()
                self.has_lost_event_clock |= self._times[_EVENT_CLOCK] > 0
                self._times = dict.fromkeys(_CLOCKS, 0)
        elif not line.startswith(_IGNORED):
            return "unknown type"
        return ""

    # ---- writing ----

    def receive(self, event: MemberEvent | UserEventReceived) -> bytes:
        """
        Record an event of the pool. After L{leave} nothing is recorded.

        A member with a newline in its name cannot be stored and is skipped.
        """
        if self._left:
            return b""
        if isinstance(event, UserEventReceived):
            return self._count_bytes(self._advance_clock(_EVENT_CLOCK, event.l_time))
        name, stored_address = event.member.name, self._members.get(event.member.name)
        is_alive = event.kind is EventKind.JOIN or (event.kind is EventKind.UPDATE and stored_address is not None)
        if is_alive and _can_be_written(event.member):
            address = _address(event.member)
            if address == stored_address:
                return b""
            self._members[name] = address
            self.failed.discard(name)
            self._lines[name] = _alive_line(name, address)
            return self._count_bytes(self._lines[name])
        if (stored_address is None and name not in self.failed) or event.kind is EventKind.UPDATE:
            return b""
        return self.forget(name)

    def record_failure(self, member: Member) -> bytes:
        """Record that a member which L{receive} has removed has failed, and not left."""
        if self._left or not _can_be_written(member):
            return b""
        self.failed.add(member.name)
        return self._count_bytes(_failed_line(member.name))

    def forget(self, name: str) -> bytes:
        """Remove one of the L{members}, or of those that have failed."""
        self._members.pop(name, None)
        self._lines.pop(name, None)
        self.failed.discard(name)
        return self._count_bytes(_NOT_ALIVE + _encode(name) + b"\n")

    def tick(self, l_time: int, query_l_time: int) -> bytes:
        """
        Record the clocks.

        @param l_time: the last time of the member clock; C{query_l_time} is that of the query clock.
        """
        if self._left:
            return b""
        return self._count_bytes(self._advance_clock(_CLOCK, l_time) + self._advance_clock(_QUERY_CLOCK, query_l_time))

    def skip_events(self, l_time: int) -> bytes:
        """Record that user events up to this time are old, although they were not received."""
        return b"" if self._left else self._count_bytes(self._advance_clock(_EVENT_CLOCK, l_time))

    def record_incarnation(self, incarnation: int) -> bytes:
        """Record this node's incarnation, also after L{leave}: a node refutes claims until it declares itself dead."""
        if incarnation == self._incarnation:
            return b""
        self._incarnation = incarnation
        return self._count_bytes(self._incarnation_line())

    def leave(self) -> bytes:
        """Record that this node leaves. It will not rejoin after a restart, unless C{rejoin_after_leave} is set."""
        if self._left:
            return b""
        self._left = True
        if not self._rejoins:
            self._forget_all()
        return self._count_bytes(self._incarnation_line() + _LEAVE + b"\n")

    def _forget_all(self) -> None:
        self._members.clear()
        self._lines.clear()
        self.failed.clear()

    def _incarnation_line(self) -> bytes:
        return b"%s%d\n" % (_INCARNATION, self._incarnation) if self._incarnation else b""

    def _advance_clock(self, clock: bytes, time: int) -> bytes:
        if not self._times[clock] < time < LTIME_MAX:
            return b""
        self._times[clock] = time
        return b"%s%d\n" % (clock, time)

    def _count_bytes(self, lines: bytes) -> bytes:
        self._size += len(lines)
        return lines

    # ---- compacting ----

    @property
    def is_due(self) -> bool:
        """Whether to replace the file with L{contents}: it is too large, or has invalid lines."""
        most = max(self._compact_min, 2 * _MEMBER_BYTES * len(self._members), 2 * self._compacted_size)
        return self._damaged or self._size > most

    def contents(self) -> bytes:
        """The whole compacted file. The caller must replace the file with it."""
        lines = [*self._lines.values(), *map(_failed_line, sorted(self.failed))]
        lines += [b"%s%d\n" % (clock, time) for clock, time in self._times.items()]
        lines.append(self._incarnation_line())
        if self._left:
            lines.append(_LEAVE + b"\n")
        whole = b"".join(lines)
        self._size = self._compacted_size = len(whole)
        self._damaged = False
        return whole


def _failed_line(name: str) -> bytes:
    return _FAILED + _encode(name) + b"\n"


def _alive_line(name: str, address: Address) -> bytes:
    """The line of an alive member."""
    addr, port = address
    if len(addr) == 4:  # much faster, and a start writes a line for each member
        return b"%s%s %d.%d.%d.%d:%d\n" % (_ALIVE, _encode(name), *addr, port)
    return b"%s%s %s\n" % (_ALIVE, _encode(name), join_address(ip_address(addr), port).encode())


def _can_be_written(member: Member) -> bool:
    """Whether a line can represent this member."""
    return "\n" not in member.name and len(member.addr) in (4, 16)


def _address(member: Member) -> Address:
    """A member's address. IPv4 mapped into IPv6 becomes IPv4, as in Go."""
    return member.addr if len(member.addr) == 4 else unmapped(ip_address(member.addr)).packed, member.port


def _read_address(text: bytes) -> Address | None:
    host, _, port = text.rpartition(b":")
    if host[:1] == b"[" and host[-1:] == b"]":
        host = host[1:-1]
    if not port.isdigit() or len(port) > 5 or int(port) >= 1 << 16:
        return None
    try:
        address = ip_address(host.decode("ascii").partition("%")[0])
    except ValueError:
        return None
    return address.packed, int(port)


def _read_time(digits: bytes) -> int | None:
    """Parse a time. The last possible time is invalid: with it the node would ignore all later messages."""
    if not digits.isdigit() or len(digits) > len(str(LTIME_MAX)):
        return None
    time = int(digits)
    return time if time < LTIME_MAX else None


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
