"""
All services with the tags of their instances, as in the catalog's list of services.

The list is long, and blocking queries request it after each change, although a change affects one name. So the tags of
each name are cached until one of its instances changes.
"""

from __future__ import annotations

from bisect import bisect_left, insort

from txconsul.basics.steps import Steps, finish
from txconsul.records.catalog.services import NodeService
from txconsul.state.schema.catalog_order import ServicesFollower

Pair = tuple[str, str]
#: The instances of one service as two parallel tuples: the names of their nodes in lower case, and their tags.
#: The second is empty if all instances have equal tags.
NodesAndTags = tuple[tuple[str, ...], tuple[tuple[str, ...], ...]]

#: Instances whose tags are read in one step: a few hundred microseconds of work.
STEP_ROWS = 1000


class ServiceTags:
    """Follows the table of services."""

    __slots__ = ("_changed", "_instances", "_names", "_nodes_and_tags", "_services", "_spellings", "_tags_by_name")

    def __init__(self, services: ServicesFollower) -> None:
        self._services = services
        self._tags_by_name: dict[str, list[str]] = {}
        self._nodes_and_tags: dict[str, NodesAndTags] = {}
        #: The names, sorted.
        self._names: list[str] = []
        #: Name in lower case -> the spellings of its instances.
        self._spellings: dict[str, list[str]] = {}
        #: The names whose tags are outdated, each with a mark that is replaced at each change.
        self._changed: dict[str, object] = {}
        #: The number of instances, by the name in lower case.
        self._instances: dict[str, int] = {}

    def move(self, key: Pair, before: NodeService | None, after: NodeService | None) -> None:
        """Mark the tags of a changed instance's service as outdated, and drop a service without instances."""
        if before is not None and after is not None and (before.service, before.tags) == (after.service, after.tags):
            return
        for service, delta in ((after, 1), (before, -1)):
            if service is not None:
                name = service.service.lower()
                count = self._instances[name] = self._instances.get(name, 0) + delta
                self._changed[name] = object()
                if not count:  # there may never be a read that would drop the name
                    del self._instances[name]
                    self._set(name, {})

    def build_in_steps(self) -> Steps[None]:
        """Prepare L{all} in small steps, so that it returns at once unless the services change again."""
        for name in [*self._changed]:
            yield from self._renew_in_steps(name)
            yield

    def all(self) -> dict[str, list[str]]:
        """C{name -> tags}, sorted by name; the tags without duplicates, in the order of the instances."""
        for name in [*self._changed]:
            self._renew(name)
        return dict(zip(self._names, map(self._tags_by_name.__getitem__, self._names), strict=True))

    def nodes_and_tags(self) -> dict[str, NodesAndTags]:
        """Return the nodes and tags of each service's instances. Later changes do not alter the result."""
        for name in [*self._changed]:
            self._renew(name)
        return self._nodes_and_tags.copy()

    def _renew(self, name: str) -> None:
        finish(self._renew_in_steps(name))

    def _renew_in_steps(self, name: str) -> Steps[None]:
        """
        Compute the tags of a name again if it has changed, in steps. It stays marked as changed until the last step,
        since others may read between two steps. The result is dropped if the name changes or is renewed meanwhile.
        """
        change_mark = self._changed.get(name)
        if change_mark is None:
            return
        tags: dict[str, dict[str, None]] = {}
        instances: dict[str, tuple[list[str], list[tuple[str, ...]]]] = {}
        for count, (key, service) in enumerate(self._services.of_name(name), 1):
            spelling = service.service
            if spelling not in tags:
                tags[spelling], instances[spelling] = {}, ([], [])
            nodes, tags_of_each = instances[spelling]
            nodes.append(key[0])
            tags_of_each.append(service.tags or ())
            if service.tags:
                tags[spelling].update(dict.fromkeys(service.tags))
            if count % STEP_ROWS == 0:
                yield
                if self._changed.get(name) is not change_mark:
                    return
        self._set(name, tags)
        for spelling, (nodes, tags_of_each) in instances.items():
            are_equal = tags_of_each.count(tags_of_each[0]) == len(nodes)
            self._nodes_and_tags[spelling] = tuple(nodes), () if are_equal else tuple(tags_of_each)

    def _set(self, name: str, tags: dict[str, dict[str, None]]) -> None:
        """Store the tags of each spelling of a name that has changed."""
        del self._changed[name]
        old_spellings, tags_by_name = self._spellings.pop(name, []), self._tags_by_name
        for spelling in old_spellings:
            del tags_by_name[spelling], self._nodes_and_tags[spelling]
        if tags:
            self._spellings[name] = list(tags)
            tags_by_name.update((spelling, list(service_tags)) for spelling, service_tags in tags.items())
        if old_spellings != list(tags):
            for spelling in old_spellings:
                del self._names[bisect_left(self._names, spelling)]
            for spelling in tags:
                insort(self._names, spelling)
