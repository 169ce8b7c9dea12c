"""Makes events from the changes of members and checks. Equal changes within a minute are one event."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from txconsul.api.methods.acl import filters
from txconsul.basics.steps import Steps
from txconsul.basics.wording import join_names
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import in_steps
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.health import PASSING, SERF_HEALTH
from txconsul.records.operator.doctor import CRITICAL, WARNING
from txconsul.records.operator.timeline import (
    CHECK_CHANGED,
    CHECK_FLAPPING,
    GOOD,
    INFO,
    MEMBER_FAILED,
    MEMBER_JOINED,
    MEMBER_LEFT,
    TimelineEvent,
)
from txconsul.state.catalog.check_history import RecentChange

#: The most names in an event.
NODES_MAX = 10
_TOGETHER_SECONDS = 60
_MEMBER_WORDS = {MEMBER_JOINED: ("joined", GOOD), MEMBER_FAILED: ("failed", WARNING), MEMBER_LEFT: ("left", INFO)}


class MemberTransition(NamedTuple):
    """
    A change of a member.

    @ivar time: in ns since 1970.
    """

    time: int
    kind: str
    node: str


@dataclass
class _Batch:
    """Equal changes. @ivar members: the node of each member or check."""

    time: int
    members: dict[Hashable, str] = field(default_factory=dict)

    def nodes(self) -> list[str]:
        return list(dict.fromkeys(self.members.values()))


class _Batches:
    """@ivar all: with their keys, the oldest first."""

    def __init__(self) -> None:
        self.all: list[tuple[tuple[str, ...], _Batch]] = []
        #: The position of the last batch with each key, and of that with each member.
        self._of_key: dict[tuple[str, ...], int] = {}
        self._of_member: dict[Hashable, int] = {}

    def add(self, key: tuple[str, ...], time: int, member: Hashable, node: str) -> None:
        """Add a change to a batch that is later than that of the member's last change, so that their order stays."""
        at = self._of_key.get(key, -1)
        if at <= self._of_member.get(member, -1) or time - self.all[at][1].time > _TOGETHER_SECONDS * SECOND:
            at = self._of_key[key] = len(self.all)
            self.all.append((key, _Batch(time)))
        self._of_member[member] = at
        self.all[at][1].members[member] = node


def member_events(
    changes: Iterable[MemberTransition], authorizer: Authorizer, *, servers: bool
) -> Steps[list[TimelineEvent]]:
    """Return the member events that a token may read, the oldest first. C{operator:read} shows servers' names."""
    batches = _Batches()
    for chunk in in_steps(list(changes)):
        for time, kind, node in chunk:
            if servers or authorizer.may("read", "node", node):
                batches.add((kind, node if servers else ""), time, node, node)
        yield
    events = []
    for (kind, _), batch in batches.all:
        nodes, (verb, severity) = batch.nodes(), _MEMBER_WORDS[kind]
        role = "Server" if servers else "Node" if len(nodes) == 1 else "Nodes"
        events.append(
            TimelineEvent(
                time=pack_time(batch.time),
                kind=kind,
                title=f"{role} {join_names(nodes)} {verb}",
                severity=CRITICAL if servers and kind == MEMBER_FAILED else severity,
                nodes=tuple(nodes[:NODES_MAX]),
                count=len(nodes),
            )
        )
        yield
    return events


def check_events(changes: Iterable[RecentChange], authorizer: Authorizer) -> Steps[list[TimelineEvent]]:
    """Return the check events that a token may read, the oldest first. Gossip's check is in the member events."""
    batches = _Batches()
    for chunk in in_steps(list(changes)):
        for time, check, flaps in chunk:
            if (flaps or check.check_id != SERF_HEALTH) and filters.check(authorizer, check):
                key = check.service_name, "" if check.service_name else check.check_id, "" if flaps else check.status
                batches.add(key, time, (check.node, check.check_id), check.node)
        yield
    events = []
    for (service, check_id, status), batch in batches.all:
        nodes, count = batch.nodes(), len(batch.members)
        if service:
            subject = f"A check of {service}" if count == 1 else f"{count} checks of {service}"
        else:
            subject = f"Check {check_id}"
        events.append(
            TimelineEvent(
                time=pack_time(batch.time),
                kind=CHECK_CHANGED if status else CHECK_FLAPPING,
                title=f"{subject} {f'became {status}' if status else 'started to flap'} on {join_names(nodes)}",
                severity=GOOD if status == PASSING else CRITICAL if status == CRITICAL else WARNING,
                nodes=tuple(nodes[:NODES_MAX]),
                service=service,
                status=status,
                count=count,
            )
        )
        yield
    return events
