"""Collects the problems of many members by their kinds, with the names that a token may read."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from txconsul.door.authorizer import Authorizer
from txconsul.features.doctor.rules.clients import worst_figure
from txconsul.records.operator.client_problems import (
    GROUP_NAMES_MAX,
    OF_SERVICES,
    UNAPPLIED_SETTINGS,
    ClientProblem,
    ProblemGroup,
)


@dataclass
class _Group:
    """
    The members that have one kind of problem.

    @ivar last: the member that was counted last.
    """

    figure: int
    since: int
    count: int = 0
    last: str | None = None
    nodes: list[str] = field(default_factory=list)
    services: set[str] = field(default_factory=set)
    addresses: set[str] = field(default_factory=set)
    settings: set[str] = field(default_factory=set)


class ProblemGroups:
    """
    Counts the members that have each kind of problem, and keeps a few of their names. Its size does not grow with the
    number of members.
    """

    def __init__(self, authorizer: Authorizer) -> None:
        """Begin with no problems. Only the names that C{authorizer} may read will be kept."""
        self._authorizer = authorizer
        self._groups: dict[tuple[str, str], _Group] = {}

    def add(
        self,
        node: str,
        problem: ClientProblem,
        since: int = 0,
        *,
        is_server: bool = False,
        addresses: Iterable[str] = (),
    ) -> None:
        """
        Record that the gossip member C{node} has C{problem}, in the group for that kind of problem.

        Add all problems of one member before those of the next member. Otherwise a member may be counted twice in a
        group.

        @param since: when the problem began, in seconds since 1970; 0 if that is not known.
        @param is_server: whether the member is a server. A server's name is shown even without C{node:read}.
        @param addresses: the member's addresses. They are shown only if its name is shown.
        """
        may, of_service = self._authorizer.may, problem.code in OF_SERVICES
        is_about_setting = problem.code == UNAPPLIED_SETTINGS
        kind = problem.code, "" if of_service or is_about_setting else problem.name
        group = self._groups.get(kind) or self._groups.setdefault(kind, _Group(problem.figure, since))
        group.figure = worst_figure(problem.code, group.figure, problem.figure)
        group.since = min(group.since or since, since or group.since)
        if group.last != node:
            group.last, group.count = node, group.count + 1
            if len(group.nodes) < GROUP_NAMES_MAX and (is_server or may("read", "node", node)):
                group.nodes.append(node)
                group.addresses.update(addresses)
        is_named = problem.name and group.nodes[-1:] == [node]
        if is_named and is_about_setting and len(group.settings) < GROUP_NAMES_MAX:
            group.settings.add(problem.name)
        if is_named and of_service and len(group.services) < GROUP_NAMES_MAX and may("read", "service", problem.name):
            group.services.add(problem.name)

    def result(self) -> tuple[ProblemGroup, ...]:
        """Return one record for each kind of problem that was added, sorted by the problem's code and name."""
        return tuple(
            ProblemGroup(
                code=code,
                name=name,
                nodes=tuple(sorted(group.nodes)),
                count=group.count,
                services=tuple(sorted(group.services)),
                figure=group.figure,
                since=group.since,
                addresses=tuple(sorted(group.addresses)),
                settings=tuple(sorted(group.settings)),
            )
            for (code, name), group in sorted(self._groups.items())
        )
